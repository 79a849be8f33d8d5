package e2e

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// frontProxy is nginx or HAProxy with a master process, and the Roost that writes its file.
type frontProxy struct {
	*balancer
	master          *child
	name, dir, addr string
	settings        string // of its entry in render
	listeners       string
}

func startFrontProxy(t *testing.T, name string) *frontProxy {
	t.Helper()
	path := program(t, name)
	idle := porttest.Free(t)
	f := &frontProxy{name: name, dir: shortDir(t), addr: porttest.Free(t), balancer: &balancer{state: shortDir(t), admin: porttest.Free(t)}}
	f.listeners = fmt.Sprintf("web: { address: %q }", f.addr)
	f.write(t, "roost.conf", "")
	f.write(t, "other.conf", "")
	args := fmt.Sprintf("-W -db -p %[1]s/pid -f %[1]s/main -f %[1]s/roost.conf", f.dir)
	if name == "nginx" {
		args = fmt.Sprintf("-e stderr -p %[1]s -c %[1]s/main", f.dir)
		f.write(t, "main", fmt.Sprintf(`daemon off; pid pid; error_log stderr; events { worker_connections 10000; } worker_rlimit_nofile 10000;
			http { access_log off; client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
			server { listen %s; return 204; } include *.conf; }`, idle))
		f.settings = fmt.Sprintf("test: %[1]s %[2]s -t, reload: %[1]s %[2]s -s reload", path, args)
	} else {
		f.write(t, "main", fmt.Sprintf("global\n maxconn 4000\n stats socket %s/sock level admin\nfrontend idle\n mode http\n timeout client 1m\n bind %s\n", f.dir, idle))
		f.settings = fmt.Sprintf(`socket: sock, test: %s -c -f main -f roost.conf, reload: [ sh, -c, "kill -USR2 $(cat pid)" ]`, path)
	}
	f.master = start(t, exec.Command(path, strings.Fields(args)...))
	f.master.listens(t, idle)
	askOnce(idle, "a.test") // a worker runs, so the pid file is written
	f.awaitMaster(t, 0)
	return f
}

// awaitMaster waits until HAProxy's master has completed the given number of reloads, and accepts signals again.
func (f *frontProxy) awaitMaster(t *testing.T, reloads int) {
	t.Helper()
	if f.name == "haproxy" {
		f.master.stderr.await(t, reloads+1, "Loading success", func(line string) bool { return strings.Contains(line, "Loading success") })
	}
}

func (f *frontProxy) write(t *testing.T, name, text string) {
	t.Helper()
	replaceFile(t, filepath.Join(f.dir, name), text)
}

func (f *frontProxy) text(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(f.dir, "roost.conf"))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// configure starts or reloads Roost with routes and pools.
func (f *frontProxy) configure(t *testing.T, format string, args ...any) {
	t.Helper()
	f.write(t, "roost.yaml", fmt.Sprintf("admin: { listen: %q }\nlisteners: { %s }\nrender: { %s: { file: roost.conf, interval: 10ms, %s } }\n", f.admin, f.listeners, f.name, f.settings)+
		fmt.Sprintf(format, args...))
	if f.child == nil {
		f.balancer = launchCommand(t, exec.Command(roostBinary(t), "serve", "-c", filepath.Join(f.dir, "roost.yaml")), f.state, f.admin)
		f.listens(t, f.admin)
		askOnce(f.admin, "localhost") // Roost writes its token before it responds
	} else if status, body := f.post(t, "/api/v1/reload"); status != http.StatusOK {
		t.Fatalf("POST /api/v1/reload: status %d, want 200\n%s", status, body)
	}
}

// await waits until rendering is in the given state, with a problem that contains words. With "", it must have no problem.
func (f *frontProxy) await(t *testing.T, state, words string) (s core.RenderStatus) {
	t.Helper()
	waittest.Until(t, func() string {
		if all := f.status(t).Render; len(all) > 0 {
			s = all[0]
		}
		if s.State != state || !strings.Contains(s.Problem, words) || (words == "" && s.Problem != "") {
			return fmt.Sprintf("render status = %+v, want state %s and problem %q", s, state, words)
		}
		return ""
	})
	return s
}

// change calls do, and waits until the rendered file has changed and is in effect.
func (f *frontProxy) change(t *testing.T, do func()) core.RenderStatus {
	t.Helper()
	before := f.text(t)
	do()
	waittest.Within(t, promptly, func() string {
		if f.text(t) == before {
			return "the rendered file has not changed"
		}
		return ""
	})
	return f.await(t, core.RenderInForce, "")
}

// serves waits for the expected response. It polls, because old workers accept connections for a moment after a reload.
func (f *frontProxy) serves(t *testing.T, host, want string) {
	t.Helper()
	waittest.Within(t, promptly, func() string {
		if got := askOnce(f.addr, host); got != want {
			return fmt.Sprintf("GET for host %s = %q, want %q", host, got, want)
		}
		return ""
	})
}
