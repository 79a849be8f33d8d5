package supervisor

import (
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
	h := newHost(t)
	h.apply(core.Service{Command: command(t, "python3", "-c", checksItsPort), Dir: t.TempDir()})
	for _, starts := range []int{2, 3} { // only the first start is repeated
		requestConcurrently(t, 3, h.address())
		if err := h.Stop(t.Context(), "shop"); err != nil {
			t.Fatal(err)
		}
		if s := h.until("stopped", func(s protocol.Status) bool { return s.State == "stopped" && s.Starts >= starts }); s.Starts != starts || s.Problem != "" {
			t.Errorf("status after Stop = %+v, want %d starts and no problem", s, starts)
		}
	}
}

// failsTwice fails after its first two binds, and then prints whether it sees the listener's port.
const failsTwice = `
import os, signal, socket
server = socket.socket()
server.bind(("127.0.0.1", 3000))
os.mkdir(str(os.getpid()))
assert len(os.listdir()) > 2
print("hidden:", server.getsockname()[1] == 3000, flush=True)
server.listen()
signal.pause()`

func TestOtherFailureDoesNotHideThePort(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: command(t, "python3", "-c", failsTwice), Dir: t.TempDir(), Min: 1, Max: 1})
	h.untilWritten("hidden: False", 1)
}

func TestCrashAtTheFirstRequestIsReported(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: command(t, "python3", "-c", `import socket; socket.create_server(("127.0.0.1", 3000)).accept(); exit(7)`)})
	get("127.0.0.1", h.address(), "/")
	h.untilLogged("exited with status 7")
}
