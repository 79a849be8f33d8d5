package supervisor

import (
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/services/supervisor/protocol"
)

// checksItsPort reads back the ports of both families, as Bokeh does.
const checksItsPort = `
import http.server, socket
server = http.server.HTTPServer(("0.0.0.0", 3000), http.server.SimpleHTTPRequestHandler)
assert server.socket.getsockname()[1] == 3000
if socket.has_dualstack_ipv6():
    assert socket.create_server(("::", 3000), family=socket.AF_INET6).getsockname()[1] == 3000
server.serve_forever()`

func TestProgramThatChecksItsPortStarts(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		command     []string
		extraStarts int // only the first start is repeated
	}{
		"directly":        {[]string{"python3", "bokeh", "serve"}, 0},
		"behind a script": {[]string{"sh", "-c", "exec python3 bokeh serve"}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			command(t, "python3")
			dir := t.TempDir()
			write(t, filepath.Join(dir, "bokeh"), checksItsPort)
			h := newHost(t)
			h.apply(core.Service{Command: c.command, Dir: dir})
			for _, starts := range []int{1 + c.extraStarts, 2 + c.extraStarts} {
				requestConcurrently(t, 3, h.address())
				if err := h.Stop(t.Context(), "shop"); err != nil {
					t.Fatal(err)
				}
				if s := h.until("stopped", func(s protocol.Status) bool { return s.State == "stopped" && s.Starts >= starts }); s.Starts != starts || s.Problem != "" {
					t.Errorf("status after Stop = %+v, want %d starts and no problem", s, starts)
				}
			}
		})
	}
}

func TestPortCheckersAreRecognizedByTheirCommand(t *testing.T) {
	for line, want := range map[string]string{
		"/usr/bin/chromedriver --port=9515":       "chromedriver",
		"python3 -m bokeh serve app.py":           "bokeh",
		"uv run panel serve app.py":               "panel",
		"gunicorn --chdir /srv/panel app:app":     "",
		"php -S 127.0.0.1:3000 -t /var/www/panel": "",
	} {
		if got := portChecker(strings.Fields(line)); got != want {
			t.Errorf("portChecker(%q) = %q, want %q", line, got, want)
		}
	}
}

// failsOnce fails after its first bind, as gunicorn does if its database is late, and then prints whether
// it sees the listener's port.
const failsOnce = `
import os, signal, socket
server = socket.socket()
server.bind(("127.0.0.1", 3000))
os.mkdir(str(os.getpid()))
assert len(os.listdir()) > 1
print("hidden:", server.getsockname()[1] == 3000, flush=True)
server.listen()
signal.pause()`

func TestOtherFailureDoesNotHideThePort(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: command(t, "python3", "-c", failsOnce), Dir: t.TempDir(), Min: 1, Max: 1})
	h.untilWritten("hidden: False", 1)
}

func TestCrashAtTheFirstRequestIsReported(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: command(t, "python3", "-c", `import socket; socket.create_server(("127.0.0.1", 3000)).accept(); exit(7)`)})
	get("127.0.0.1", h.address(), "/")
	h.untilLogged("exited with status 7")
}
