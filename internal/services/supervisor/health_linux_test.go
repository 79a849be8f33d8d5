package supervisor

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/services/sockets"
	"roost/internal/services/supervisor/protocol"
	"roost/internal/testkit/waittest"
)

// countsChecks prints a line for each request of /up.
const countsChecks = `require("http").createServer((q, a) => { if (q.url == "/up") console.log("checked", process.pid); a.end() }).listen(3000)`

func TestRunningProgramIsCheckedAndStillSleeps(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: command(t, "node", "-e", countsChecks), Ready: core.Readiness{HTTP: "/up"}, Stop: 2 * time.Second})
	requestConcurrently(t, 1, h.address())
	requestConcurrently(t, 1, h.address()) // the first client came before the check for readiness
	s := h.until("stopped again", func(s protocol.Status) bool { return s.State == "stopped" && s.Starts > 0 })
	log, _ := os.ReadFile(logPath(h.o.State, "shop"))
	if checks := strings.Count(string(log), "checked"); checks < 2 || s.Starts != 1 {
		t.Errorf("the program had %d checks and %d starts, want a second check after the one for readiness, and 1 start", checks, s.Starts)
	}
}

func TestChecksReachEveryInstanceBehindOneAddress(t *testing.T) {
	if testing.Short() {
		t.Skip("the first check is due after 5 s")
	}
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: command(t, "node", "-e", countsChecks), Ready: core.Readiness{HTTP: "/up"}, Min: 3, Max: 3})
	waittest.For(t, "three instances were checked twice each", func() bool {
		requestConcurrently(t, 1, h.address()) // only a client makes a check due
		log, _ := os.ReadFile(logPath(h.o.State, "shop"))
		checks := map[string]int{}
		twice := 0
		for line := range strings.Lines(string(log)) {
			if checks[line]++; checks[line] == 2 && strings.Contains(line, "checked") {
				twice++
			}
		}
		return twice == 3
	})
}

// After a deployment, each instance has a queue of its own.
func TestHungInstanceGetsNoNewClientsOnItsOwnListener(t *testing.T) {
	if testing.Short() {
		t.Skip("a hang is reported after 10 s")
	}
	t.Parallel()
	const hangsOnRequest = `require("http").createServer((q, a) => {
		a.end(() => q.url == "/hang" && process.kill(process.pid, "SIGSTOP")) }).listen(3000)`
	h := newHost(t)
	h.apply(core.Service{Command: command(t, "node", "-e", hangsOnRequest), Ready: core.Readiness{HTTP: "/up"}, Min: 2, Max: 2})
	defer h.Kill(t.Context())
	h.untilAllListen(2)
	if err := h.Restart(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	h.until("deployed", func(s protocol.Status) bool { return s.Starts > 1 && s.Deploying == "" && s.Instances == 2 })
	if _, err := get("127.0.0.1", h.address(), "/hang"); err != nil {
		t.Fatal(err)
	}
	h.untilLogged("does not respond to GET /up")
	h.untilLogged("gets no new clients")
	if _, err := h.Status(t.Context()); err != nil { // returns after the step that has logged
		t.Fatal(err)
	}
	requestConcurrently(t, 30, h.address())
}

func TestDemandRespectsTheBackoff(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: []string{"false"}})
	waittest.For(t, "the program has failed twice in a row", func() bool {
		err := h.Demand(t.Context(), "shop")
		all, _ := h.Status(t.Context())
		return err == nil && len(all) == 1 && all[0].Retry >= 2*time.Second
	})
}

// unblocksItself connects to its own listener after SIGTERM, as Tomcat does. Its argument is l_onoff of SO_LINGER.
const unblocksItself = `
import signal, socket, struct, sys
def stop(*_):
    with socket.create_connection(server.getsockname()) as c:
        c.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", int(sys.argv[1]), 0))
    open("called", "w").close()
    sys.exit()
signal.signal(signal.SIGTERM, stop)
server = socket.create_server(("127.0.0.1", 3000))
while True: server.accept()[0].close()`

func TestConnectionToItsOwnListenerAtShutdownDoesNotRestartAProgram(t *testing.T) {
	t.Parallel()
	for linger, name := range []string{"closed", "reset"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHost(t)
			dir := t.TempDir()
			h.apply(core.Service{Command: command(t, "python3", "-c", unblocksItself, fmt.Sprint(linger)), Dir: dir, Stop: time.Second})
			if err := h.Wake(t.Context(), "shop"); err != nil {
				t.Fatal(err)
			}
			h.until("stopped or started again", func(s protocol.Status) bool { return s.Starts > 1 || (s.Starts == 1 && s.State == "stopped") })
			if _, err := os.Stat(filepath.Join(dir, "called")); err != nil {
				t.Fatalf("the program has not connected to itself: %v", err)
			}
			files, err := h.Take(t.Context(), "shop")
			if err != nil || len(files) != 1 {
				t.Fatalf("Take() = %v, %v; want one listener", files, err)
			}
			defer protocol.CloseAll(files)
			queued, _ := sockets.Queued(files[0].File)
			if all, err := h.Status(t.Context()); err != nil || queued != 0 || all[0].Starts != 1 {
				t.Errorf("%d connections are queued, and the status is %+v, %v; want none, and 1 start", queued, all, err)
			}
		})
	}
}
