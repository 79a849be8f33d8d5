package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"roost/internal/testkit/porttest"
)

// nginx is a real server that logs every request it gets.
type nginx struct {
	*child
	addr, log string
}

const nginxConf = `
daemon off;
master_process off;
pid %[1]s/nginx.pid;
error_log stderr;
events { worker_connections 4096; }
http {
	log_format calls '$request_method $request_uri $status';
	access_log %[1]s/access.log calls;
	client_body_temp_path %[1]s; proxy_temp_path %[1]s; fastcgi_temp_path %[1]s; uwsgi_temp_path %[1]s; scgi_temp_path %[1]s;
	default_type text/plain;
	server { %[2]s }
}
`

// startNginxWith starts nginx with the contents of a server block, in which ADDRESS stands for a free address.
func startNginxWith(t testing.TB, server string) *nginx {
	t.Helper()
	addr := porttest.Free(t)
	cmd, log := nginxCommand(t, strings.ReplaceAll(server, "ADDRESS", addr))
	n := &nginx{child: start(t, cmd), addr: addr, log: log}
	n.listens(t, addr)
	return n
}

// nginxCommand returns the command for an nginx with one server block, and the path of its access log.
func nginxCommand(t testing.TB, server string) (cmd *exec.Cmd, log string) {
	t.Helper()
	path := program(t, "nginx")
	dir := t.TempDir()
	conf := filepath.Join(dir, "nginx.conf")
	if err := os.WriteFile(conf, fmt.Appendf(nil, nginxConf, dir, server), 0o600); err != nil {
		t.Fatal(err)
	}
	return exec.Command(path, "-e", "stderr", "-p", dir, "-c", conf), filepath.Join(dir, "access.log")
}

// calls stops the server, and returns the number of successful requests for each target.
func (n *nginx) calls(t testing.TB) map[string]int {
	t.Helper()
	n.signal(t, syscall.SIGQUIT) // ends after the last request is logged
	n.wait(t, patience)
	text, err := os.ReadFile(n.log)
	if err != nil {
		t.Fatal(err)
	}
	calls := map[string]int{}
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) == 3 && f[2] == "200" {
			calls[f[1]]++
		}
	}
	return calls
}
