package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"roost/internal/testkit/waittest"
)

const nginxPage = "../docs/uses/nginx-and-haproxy.md"

// recipeBlock is a block of code in the recipe for nginx.
type recipeBlock struct {
	language, text string
	path           string // where the page tells the reader to save the block, or ""
}

// nginxRecipeBlocks returns the blocks below a heading of the recipe, up to the next heading.
func nginxRecipeBlocks(t *testing.T, page, heading string) (blocks []recipeBlock) {
	t.Helper()
	_, section, _ := strings.Cut(page, "### "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	fence := regexp.MustCompile("(?s)(?:Save this as `([^`]+)`[^`]*)?```(\\w+)[^\n]*\n(.*?)```")
	for _, m := range fence.FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, recipeBlock{path: m[1], language: m[2], text: m[3]})
	}
	if len(blocks) < 2 {
		t.Fatalf("%s has %d blocks below %q, want at least 2", nginxPage, len(blocks), heading)
	}
	return blocks
}

// recipeScript returns a shell script that follows the blocks in order. It runs copyKey before it saves a file,
// because the page describes that step only in prose.
func recipeScript(t *testing.T, blocks []recipeBlock, copyKey string) (script string) {
	t.Helper()
	for _, b := range blocks {
		switch {
		case b.path != "":
			script += fmt.Sprintf("%s\ncat > %s <<'EOF'\n%sEOF\n", copyKey, b.path, b.text)
		case b.language == "sh":
			script += b.text
		case b.language == "nginx":
			if !strings.Contains(readText(t, "/etc/nginx/nginx.conf"), b.text) {
				t.Fatalf("Debian's nginx.conf lacks %q, but the page states that it has this line", b.text)
			}
			script += "nginx\n"
		default:
			t.Fatalf("%s: cannot follow this %s block:\n%s", nginxPage, b.language, b.text)
		}
	}
	return script
}

// The recipe runs on three machines, with the distribution's nginx.conf and its default site. Only the addresses are replaced.
func TestNginxRecipeServesAnnouncedServers(t *testing.T) {
	t.Parallel()
	nginx := program(t, "nginx")
	program(t, "curl")
	if _, err := os.Stat("/etc/nginx/sites-enabled"); err != nil {
		missing(t, "the recipe needs Debian's configuration of nginx")
	}
	s := newSite(t, "lb1", "app1", "app2")
	addresses := strings.NewReplacer("10.0.0.11", s.hosts["app1"].ip, "10.0.0.12", s.hosts["app2"].ip, "10.0.0.1", s.hosts["lb1"].ip)
	page := addresses.Replace(readText(t, nginxPage))
	dir := t.TempDir()
	s.run("ln", "-s", roostBinary(t), dir+"/roost")
	env := []string{"HOME=/run", "PATH=" + dir + ":" + filepath.Dir(nginx) + ":" + os.Getenv("PATH")}
	boot := func(host, heading, copyKey string) *child {
		script := privateMachine + recipeScript(t, nginxRecipeBlocks(t, page, heading), copyKey)
		cmd := s.hosts[host].command(program(t, "unshare"), "--uts", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", script, host)
		cmd.Dir = dir
		cmd.Env = env
		return start(t, cmd)
	}

	balancer := boot("lb1", "On the balancer", "cp -p /etc/roost/gossip.key .")
	awaitLine(t, balancer, "admin listening")
	applications := map[string]*httptest.Server{}
	var agents []*child
	for _, host := range []string{"app1", "app2"} {
		handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprintf(w, "%s on %s", r.Host, host) })
		application := &httptest.Server{Listener: s.hosts[host].listen(t, 3000), Config: &http.Server{Handler: handler}}
		application.Start()
		t.Cleanup(application.Close)
		applications[host] = application
		agents = append(agents, boot(host, "On each server", "cp -p gossip.key /etc/roost/"))
	}
	for _, agent := range agents {
		awaitLine(t, agent, "service is served")
	}

	// await repeats commands on the balancer until their output has all the given parts. It ignores the width of columns.
	await := func(commands string, parts ...string) {
		t.Helper()
		args := append([]string{"--mount", "--net", "--target", fmt.Sprint(balancer.cmd.Process.Pid), "env", "-i"}, env...)
		args = append(args, "sh", "-ec", commands)
		oneLine := func(text string) string { return strings.Join(strings.Fields(text), " ") }
		waittest.Until(t, func() string {
			out, errs, _ := command(t, patience, dir, program(t, "nsenter"), args...)
			for _, part := range parts {
				if !strings.Contains(oneLine(out), oneLine(part)) {
					return fmt.Sprintf("%s\nprinted\n%s%s\nwant\n%s", commands, out, errs, part)
				}
			}
			return ""
		})
	}
	check := nginxRecipeBlocks(t, page, "Checking the result")
	await(check[0].text, check[1].text, "Server: nginx", "shop.example.com on app")

	// Each path has one server, so many paths reach both.
	await("curl -s -H 'Host: shop.example.com' 'http://"+s.hosts["lb1"].ip+"/[1-40]'", "on app1", "on app2")

	// nginx would also retry on app2 by itself, so look at the file.
	applications["app1"].Close()
	await("grep -c 'server "+s.hosts["app1"].ip+":3000' /etc/nginx/conf.d/roost.conf", "0")
	await(check[0].text, "1 of 2", "200 OK", "shop.example.com on app2")
}
