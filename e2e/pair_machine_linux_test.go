package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"roost/internal/core"
)

const floatingIP = "10.0.0.100"

// pairMachine is a host with a balancer and keepalived.
type pairMachine struct {
	*host
	t    testing.TB
	site *site
	dir  string // holds the binary, the files and the state
}

func newPairMachine(t testing.TB, s *site, name, address, binary, key string) *pairMachine {
	m := &pairMachine{host: s.addHost(name), t: t, site: s, dir: shortDir(t)}
	m.addAddress(address)
	install(t, binary, m.path("roost"))
	files(m.dir).write(t, "gossip.key", []byte(readText(t, key)))
	t.Cleanup(m.killAll)
	return m
}

func (m *pairMachine) path(name string) string { return filepath.Join(m.dir, name) }

func (m *pairMachine) addAddress(prefix string) {
	m.site.run("ip", "-n", m.ns, "addr", "add", prefix, "dev", "eth0", "nodad")
}

func (m *pairMachine) startRoost() *child {
	cmd := m.command("unshare", "-u", "sh", "-c", `hostname "$0" && exec "$@"`, m.name,
		m.path("roost"), "serve", "-c", m.path("roost.yaml"), "--drain-delay", "5s")
	cmd.Env = append(os.Environ(), "STATE_DIRECTORY="+m.dir)
	return start(m.t, cmd)
}

func (m *pairMachine) boot() {
	m.startRoost()
	m.startKeepalived()
}

func (m *pairMachine) startKeepalived() {
	dir := files(m.t.TempDir())
	conf := dir.write(m.t, "keepalived.conf", []byte(readText(m.t, "../examples/pair/keepalived.conf")))
	start(m.t, m.command(program(m.t, "keepalived"), "--dont-fork", "--log-console", "--no-syslog", "--vrrp", "--use-file", conf,
		"--pid", conf+".pid", "--vrrp_pid", conf+".vrrp.pid"))
	m.t.Cleanup(m.killAll) // before those of start, which wait for the output to end
}

// unplug drops all packets to and from the machine, until site.heal.
func (m *pairMachine) unplug() {
	mac := strings.Fields(mustRun(m.t, "", "ip", "-n", m.ns, "-brief", "link", "show", "eth0"))[2]
	for name := range m.site.hosts {
		m.site.drop(name, "ether saddr "+mac)
	}
	m.site.drop(m.name, "iifname eth0")
}

// losePower ends the machine that has the floating address. It stays unplugged.
func (m *pairMachine) losePower() {
	m.unplug()
	m.killAll()
	if m.hasAddress() {
		m.site.run("ip", "-n", m.ns, "addr", "del", floatingIP+"/24", "dev", "eth0")
	}
}

// killAll kills the machine's processes, including the successors of upgrades.
func (m *pairMachine) killAll() {
	for word := range strings.FieldsSeq(mustRun(m.t, "", "ip", "netns", "pids", m.ns)) {
		if pid, err := strconv.Atoi(word); err == nil {
			syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

func (m *pairMachine) hasAddress() bool {
	return strings.Contains(mustRun(m.t, "", "ip", "-n", m.ns, "addr"), floatingIP)
}

// output returns what a command prints, whether it succeeds or not.
func (m *pairMachine) output(args ...string) string {
	stdout, _, _ := command(m.t, patience, "", m.path("roost"), append(args, "--socket", m.path("roost.sock"))...)
	return stdout
}

func (m *pairMachine) run(args ...string) {
	mustRun(m.t, "", m.path("roost"), append(args, "--socket", m.path("roost.sock"))...)
}

// status is empty while the balancer does not respond.
func (m *pairMachine) status() (s core.Status) {
	json.Unmarshal([]byte(m.output("status", "-o", "json")), &s)
	return s
}
