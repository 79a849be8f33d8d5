package supervisor

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// untilWritten waits until the output of "shop" contains text n times.
func (h *host) untilWritten(text string, n int) {
	h.t.Helper()
	waittest.For(h.t, fmt.Sprintf("the program has printed %q %d times", text, n), func() bool {
		log, _ := os.ReadFile(logPath(h.o.State, "shop"))
		return strings.Count(string(log), text) >= n
	})
}

// Each server fails /ready until the file "ready" exists. The servers differ in how they wait for connections.
func TestClientsWaitUntilTheProgramIsReady(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	byHTTP := core.Readiness{HTTP: "/ready"}
	for name, service := range map[string]func(*testing.T) core.Service{
		"edge-triggered": func(*testing.T) core.Service { return core.Service{Command: goServer(), Ready: byHTTP} },
		"level-triggered": func(t *testing.T) core.Service {
			return core.Service{Ready: byHTTP, Command: command(t, "node", "-e", `require("http").createServer((q, a) => {
				if (!require("fs").existsSync("ready")) { console.log("not ready"); a.statusCode = 503 }
				a.end() }).listen(3000)`)}
		},
		"blocking": func(t *testing.T) core.Service {
			return core.Service{Ready: byHTTP, Command: command(t, "python3", "-u", "-c", `import os, socket
s = socket.create_server(("", 3000))
while True:
    c = s.accept()[0]
    if c.recv(4096):
        ready = os.path.exists("ready")
        if not ready: print("not ready")
        c.sendall(b"HTTP/1.0 %d \r\n\r\n" % (200 if ready else 503))
    c.close()`)}
		},
		"command": func(t *testing.T) core.Service {
			command(t, "curl")
			return core.Service{Command: goServer(), Ready: core.Readiness{Command: []string{"sh", "-c", "curl -fs http://127.0.0.1:$ROOST_PORT/ready"}}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHost(t)
			of := service(t)
			of.Dir = t.TempDir()
			h.apply(of)
			address := h.address()
			result := make(chan error, 1)
			go func() {
				_, err := get("127.0.0.1", address, "/ready")
				result <- err
			}()
			h.untilWritten("not ready", 2)
			if err := h.Upgrade(t.Context(), self); err != nil {
				t.Fatal(err)
			}
			h.untilWritten("not ready", 5)
			write(t, filepath.Join(of.Dir, "ready"), "")
			if err := <-result; err != nil {
				t.Errorf("request sent before the program was ready: %v, want it held until it gets 200", err)
			}
			requestConcurrently(t, 10, address)
		})
	}
}

func TestFurtherInstancesBecomeReady(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: goServer(), Min: 3, Max: 3, Ready: core.Readiness{Delay: time.Millisecond, HTTP: "/"}})
	h.untilAllListen(3)
	requestConcurrently(t, 30, h.address())
}
