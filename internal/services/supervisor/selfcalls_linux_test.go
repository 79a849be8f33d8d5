package supervisor

import (
	"context"
	"fmt"
	"os"
	"sync"
	"testing"

	"roost/internal/core"
	"roost/internal/services/supervisor/protocol"
	"roost/internal/testkit/porttest"
)

func TestProgramsSharingAPortNumberReachThemselves(t *testing.T) {
	t.Parallel()
	port := porttest.FreePort(t)
	command := []string{"/proc/self/exe", "serve", fmt.Sprint(port)}
	h := newHost(t)
	h.apply(core.Service{ID: "a", Command: command, Port: uint16(port), Environment: []string{"NAME=a"}},
		core.Service{ID: "b", Command: command, Port: uint16(port), Environment: []string{"NAME=b"}})
	h.checkSelfCalls("a", "b")
	if got, err := get("127.0.0.1", fmt.Sprint("127.0.0.1:", port), "/name"); err == nil {
		t.Errorf("an outside process reached service %s at the program's own port, want a connection error", got)
	}
}

func TestOwnCallsSucceedDuringAnUpgrade(t *testing.T) {
	t.Parallel()
	path, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	port := porttest.FreePort(t)
	h := newHost(t)
	var services []core.Service
	for _, id := range []string{"a", "b", "c", "d"} {
		services = append(services, core.Service{ID: core.ServiceID(id), Command: []string{"/proc/self/exe", "serve", fmt.Sprint(port)},
			Port: uint16(port), Environment: []string{"NAME=" + id}})
	}
	h.apply(services...)
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for _, s := range services {
		address := h.untilOf(s.ID, "bound to an address", func(s protocol.Status) bool { return s.Address != "" }).Address
		callsItself := func() bool {
			got, err := get("127.0.0.1", address, "/self")
			if got != string(s.ID) {
				t.Errorf("service %s called its own port and got %q, %v; want its own name", s.ID, got, err)
			}
			return got == string(s.ID)
		}
		callsItself() // starts the program
		clients.Go(func() {
			for ctx.Err() == nil && callsItself() {
			}
		})
	}
	for range 3 {
		if err := h.Upgrade(t.Context(), path); err != nil {
			t.Fatal(err)
		}
	}
}

func TestAContainerReachesItself(t *testing.T) {
	t.Parallel()
	port := porttest.FreePort(t) // without root, the supervisor listens for these calls in the host's network
	command := append(docker(t), "--env", "NAME=shop", "shop", "serve", fmt.Sprint(port))
	h := newHost(t)
	h.apply(core.Service{Command: command, Port: uint16(port)})
	h.checkSelfCalls("shop")
}

// checkSelfCalls checks that each program reaches itself at its own port, before and after an upgrade.
func (h *host) checkSelfCalls(ids ...core.ServiceID) {
	h.t.Helper()
	path, err := os.Executable()
	if err != nil {
		h.t.Fatal(err)
	}
	for range 2 {
		for _, id := range ids {
			address := h.untilOf(id, "bound to an address", func(s protocol.Status) bool { return s.Address != "" }).Address
			if got, err := get("127.0.0.1", address, "/self"); got != string(id) {
				h.t.Errorf("service %s called its own port and got %q, %v; want its own name", id, got, err)
			}
		}
		if err := h.Upgrade(h.t.Context(), path); err != nil {
			h.t.Fatal(err)
		}
	}
}

// callsItselfAtStart calls its own port twenty times, and exits if another process responds. It is ready after that.
const callsItselfAtStart = `
const http = require("http"), port = process.argv[1]
let ready = false
const call = left => (ready = left == 0) ? console.log("reached itself") : http.get({host: "127.0.0.1", port, agent: false}, a => {
	a.headers.pid == process.pid ? a.resume().on("end", () => call(left - 1)) : process.exit(1)
})
http.createServer((q, a) => a.writeHead(ready ? 200 : 503, {pid: process.pid}).end()).listen(port, () => call(20))`

func TestEachInstanceReachesItselfAlsoInADeployment(t *testing.T) {
	t.Parallel()
	for name, ready := range map[string]core.Readiness{"separate queues": {}, "a shared queue": {HTTP: "/up"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			port := porttest.FreePort(t)
			h := newHost(t)
			h.apply(core.Service{Command: command(t, "node", "-e", callsItselfAtStart, fmt.Sprint(port)), Port: uint16(port), Ready: ready, Min: 2, Max: 2})
			h.untilWritten("reached itself", 2)
			if err := h.Restart(t.Context(), "shop"); err != nil {
				t.Fatal(err)
			}
			h.untilWritten("reached itself", 4)
		})
	}
}

// callsItselfForAPage has a single thread, so another instance must respond to its call.
const callsItselfForAPage = `
import http.server, sys, urllib.request
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/page":
            urllib.request.urlopen(f"http://127.0.0.1:{sys.argv[1]}/part").read()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"done")
http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()`

func TestInstancesThatShareAQueueServeEachOthersCalls(t *testing.T) {
	t.Parallel()
	port := porttest.FreePort(t)
	h := newHost(t)
	h.apply(core.Service{Command: command(t, "python3", "-c", callsItselfForAPage, fmt.Sprint(port)), Port: uint16(port),
		Ready: core.Readiness{HTTP: "/up"}, Min: 2, Max: 2})
	h.untilLogged("shop#2: listens")
	for range 3 {
		if got, err := get("127.0.0.1", h.address(), "/page"); got != "done" {
			t.Fatalf("GET /page = %q, %v; want done", got, err)
		}
	}
}

// callsItselfAtExit closes its listener at SIGTERM, and then calls its own port.
const callsItselfAtExit = `
const http = require("http"), port = process.argv[1]
const server = http.createServer((q, a) => a.end()).listen(port)
process.on("SIGTERM", () => server.close(() => http.get({host: "127.0.0.1", port, agent: false}, () => {
	console.log("got a response")
	process.exit()
}).on("error", () => process.exit())))`

func TestSuccessorServesCallsAfterSIGTERM(t *testing.T) {
	t.Parallel()
	port := porttest.FreePort(t)
	h := newHost(t)
	h.apply(core.Service{Command: command(t, "node", "-e", callsItselfAtExit, fmt.Sprint(port)), Port: uint16(port),
		Ready: core.Readiness{HTTP: "/up"}, Min: 1, Max: 1, Deploy: core.Overlap})
	h.untilLogged("shop: listens")
	if err := h.Restart(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	h.untilWritten("got a response", 1)
}
