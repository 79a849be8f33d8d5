package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// privateMachine is the start of a script that lets the commands after it write to /etc and /var, and reload nginx,
// without affecting the real machine. Its argument is the host name.
const privateMachine = `hostname "$0"
for dir in /run /var/lib /var/log; do mount -t tmpfs tmpfs $dir; done
mkdir /run/upper /run/work /var/lib/nginx /var/log/nginx
mount -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work overlay /etc
`

// scrimpExampleCommands returns the commands under a heading of the example's README.
func scrimpExampleCommands(t *testing.T, heading string) string {
	t.Helper()
	_, section, _ := strings.Cut(readText(t, "../examples/scrimplb/README.md"), "## "+heading+"\n")
	_, block, found := strings.Cut(section, "```sh\n")
	if !found {
		t.Fatalf("the example's README has no commands under %q", heading)
	}
	commands, _, _ := strings.Cut(block, "```")
	return commands
}

// The README's commands run with the unchanged files, and with the distribution's nginx.conf.
func TestScrimplbExampleServesItsApplications(t *testing.T) {
	program(t, "nginx")
	if _, err := os.Stat("/etc/nginx/sites-enabled"); err != nil {
		missing(t, "the example needs Debian's configuration of nginx")
	}
	s := newScrimpSite(t, "lb1", "app1", "app2")
	s.run("ip", "-n", s.hosts["lb1"].ns, "addr", "add", "10.0.0.1/32", "dev", "eth0")
	s.run("cp", "-r", "../examples/scrimplb/.", s.dir)
	s.run("cp", s.cert.cert, s.dir+"/chain.pem")
	s.run("cp", s.cert.key, s.dir+"/key.pem")
	s.run("ln", "-s", roostBinary(t), s.dir+"/roost")
	env := []string{"HOME=/run", "PATH=" + s.dir + ":" + filepath.Dir(program(t, "nginx")) + ":" + os.Getenv("PATH")}
	boot := func(host, commands string) *child {
		s.run("ip", "-n", s.hosts[host].ns, "route", "add", "default", "dev", "eth0")
		cmd := s.hosts[host].command(program(t, "unshare"), "--uts", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", privateMachine+commands, host)
		cmd.Dir = s.dir
		cmd.Env = env
		machine := start(t, cmd)
		awaitLine(t, machine, "gossiping")
		return machine
	}

	balancer := boot("lb1", "nginx\n"+scrimpExampleCommands(t, "The balancer"))
	for _, host := range []string{"app1", "app2"} {
		s.application(host+":3000", s.hosts[host].listen(t, 3000))
		s.application(host+":4000", s.hosts[host].listen(t, 4000))
		boot(host, scrimpExampleCommands(t, "Each backend"))
	}
	for _, host := range []string{"app1", "app2"} {
		s.await(s.get, "https://shop.example.com", "200 ", "on "+host+":3000")
		s.await(s.get, "https://www.example.com", "200 ", "on "+host+":3000")
		s.await(s.get, "https://api.example.com:8443", "200 ", "on "+host+":4000")
	}
	s.await(s.get, "http://shop.example.com", "301 ")

	onBalancer := func(commands string) string {
		enter := []string{"--mount", "--target", fmt.Sprint(balancer.cmd.Process.Pid), "env", "-i"}
		enter = append(enter, env...)
		out, errs, _ := command(t, patience, s.dir, program(t, "nsenter"), append(enter, "sh", "-ec", commands)...)
		return out + errs
	}
	s.await(onBalancer, scrimpExampleCommands(t, "Checking the result"), "443-shop", "8443-api", "(app1)", "(app2)")
}
