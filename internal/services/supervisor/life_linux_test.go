package supervisor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/services/supervisor/protocol"
	"roost/internal/testkit/waittest"
)

// processes returns the PIDs of a service that has the environment from marked.
func (h *host) processes(id core.ServiceID) (pids []int) {
	h.t.Helper()
	files, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, f := range files {
		text, _ := os.ReadFile(f)
		var pid int
		if strings.Contains(string(text), "SERVICE_OF_TEST="+h.o.State+string(id)+"\x00") {
			fmt.Sscanf(f, "/proc/%d/", &pid)
			pids = append(pids, pid)
		}
	}
	return pids
}

// marked returns the environment by which processes finds a service's programs.
func (h *host) marked(id core.ServiceID) []string {
	return []string{"SERVICE_OF_TEST=" + h.o.State + string(id)}
}

func TestAFrozenProgramWakesForConnectionsAndBytes(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: node(t), Freeze: 200 * time.Millisecond})
	address := h.address()
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := requestOn(c, false); err != nil {
		t.Fatal(err)
	}
	frozen := h.untilState("frozen")
	before := h.cpu()

	if err := requestOnce(address); err != nil {
		t.Errorf("request to the frozen program on a new connection: %v", err)
	}
	again := h.until("frozen again", func(s protocol.Status) bool { return s.State == "frozen" && s.Since.After(frozen.Since) })
	if err := requestOn(c, false); err != nil {
		t.Errorf("request to the frozen program on an open connection: %v", err)
	}
	h.until("frozen for the third time", func(s protocol.Status) bool { return s.State == "frozen" && s.Since.After(again.Since) })
	if s := h.untilState("frozen"); s.Starts != 1 || s.Problem != "" {
		t.Errorf("status = %+v, want 1 start and no problem", s)
	}
	if used := h.cpu() - before; used > time.Second {
		t.Errorf("the program used %v of CPU time for its requests, want at most 1s", used)
	}
}

func (h *host) cpu() time.Duration {
	h.t.Helper()
	all, err := h.Status(h.t.Context())
	if err != nil || len(all) == 0 {
		h.t.Fatalf("Status() = %+v, %v; want at least one service", all, err)
	}
	return all[0].CPU
}

func TestSleepingServiceUsesNoCPU(t *testing.T) {
	h := newHost(t)
	h.apply(core.Service{Command: goServer(), Freeze: 100 * time.Millisecond}, core.Service{ID: "stopped", Command: goServer()})
	requestConcurrently(t, 1, h.address())
	h.untilState("frozen")
	program := h.cpu()
	before := h.used()
	time.Sleep(time.Second)                                    // the period of the measurement
	if used := h.used() - before; used > 10*time.Millisecond { // allows for serving this test's own calls
		t.Errorf("the idle supervisor used %v of CPU time in a second, want at most 10ms", used)
	}
	if used := h.cpu() - program; used != 0 {
		t.Errorf("the frozen program used %v of CPU time, want 0", used)
	}
}

// used returns the CPU time of the supervisor.
func (h *host) used() (sum time.Duration) {
	h.t.Helper()
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", h.pid()))
	for _, file := range threads {
		text, _ := os.ReadFile(file)
		var used time.Duration
		if _, err := fmt.Sscan(string(text), &used); err != nil {
			h.t.Fatal(err)
		}
		sum += used
	}
	return sum
}

// startLoad sends requests from concurrent clients, each request on a new connection, until stop is called.
func startLoad(t *testing.T, clients int, address string) (stop func() int64) {
	return startCountedLoad(t, clients, address, new(atomic.Int64))
}

// startCountedLoad is startLoad with a counter of finished requests that the caller can watch.
func startCountedLoad(t *testing.T, clients int, address string, asked *atomic.Int64) (stop func() int64) {
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	for range clients {
		all.Go(func() {
			for ctx.Err() == nil {
				if err := requestOnce(address); err != nil {
					t.Errorf("request %d to %s failed: %v", asked.Load(), address, err)
					cancel()
				}
				asked.Add(1)
			}
		})
	}
	return func() int64 {
		cancel()
		all.Wait()
		return asked.Load()
	}
}

func TestStopAndStartUnderContinuousLoad(t *testing.T) {
	t.Parallel()
	stops := 300
	if testing.Short() {
		stops = 20
	}
	h := newHost(t)
	h.apply(core.Service{Command: goServer()})
	stop := startLoad(t, 4, h.address())
	for i := range stops {
		h.until("running", func(s protocol.Status) bool { return s.State == "running" && s.Starts > i })
		if t.Failed() {
			break
		}
		if err := h.Restart(t.Context(), "shop"); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("%d requests over %d stops", stop(), stops)
}

// isStopped reports whether all threads of a process are stopped.
func isStopped(pid int) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	for _, file := range threads {
		text, _ := os.ReadFile(file)
		if !strings.Contains(string(text), ") T ") {
			return false
		}
	}
	return true
}

// queue stops the process pid with SIGSTOP, and connects clients that each send a request. done waits for their responses.
func (h *host) queue(clients, pid int) (done func()) {
	syscall.Kill(pid, syscall.SIGSTOP)
	waittest.For(h.t, "the program has stopped", func() bool { return isStopped(pid) })
	address := h.address()
	var all sync.WaitGroup
	for range clients {
		c, err := net.Dial("tcp", address)
		if err != nil {
			h.t.Fatal(err)
		}
		all.Go(func() {
			defer c.Close()
			if err := requestOn(c, true); err != nil {
				h.t.Errorf("request of a queued client: %v", err)
			}
		})
	}
	return all.Wait
}

// The next instance serves the connections that the killed program had not accepted.
func TestQueuedClientsSurviveKilledProgram(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: goServer(), Environment: h.marked("shop")})
	address := h.address()
	requestConcurrently(t, 1, address)
	for i, drains := range []bool{false, true, false, true} {
		pids := h.processes("shop")
		if len(pids) != 1 {
			t.Fatalf("processes of the service = %v, want one", pids)
		}
		done := h.queue(20, pids[0])
		if drains { // a restart diverts new connections to another socket
			if err := h.Restart(t.Context(), "shop"); err != nil {
				t.Fatal(err)
			}
			h.untilState("draining")
			var more sync.WaitGroup
			for range 5 {
				more.Go(func() {
					if err := requestOnce(address); err != nil {
						t.Errorf("request while the program drains: %v", err)
					}
				})
			}
			defer more.Wait()
		}
		syscall.Kill(pids[0], syscall.SIGKILL)
		done()
		h.until("started again", func(s protocol.Status) bool { return s.State == "running" && s.Starts == i+2 })
	}
	h.untilLogged("shop: was terminated by SIGKILL after")
}

// A service is removed, its address is released and its program dies. Clients still in the queue must get an error, not hang.
func TestQueuedClientsOfRemovedServiceAreNotLeftWaiting(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	files, address := openShared(t, 1)
	protocol.CloseAll(files)
	h.apply(core.Service{Command: goServer(), Environment: h.marked("shop"), Listeners: []string{address}})
	requestConcurrently(t, 1, address)
	pid := h.processes("shop")[0]
	h.queue(0, pid)()
	var waiting []net.Conn
	for range 10 {
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		waiting = append(waiting, c)
	}
	released, err := h.Apply(t.Context(), nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	protocol.CloseAll(released)
	syscall.Kill(pid, syscall.SIGKILL)
	for _, c := range waiting {
		if err := requestOn(c, true); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("request of a queued client: error %v, want a closed connection", err)
		}
	}
	if used := h.used(); used > time.Second {
		t.Errorf("the supervisor used %v of CPU time, want at most 1s", used)
	}
}

func TestTwoServicesAreIndependent(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	h := newHost(t)
	h.apply(core.Service{ID: "a", Command: goServer()}, core.Service{ID: "b", Command: node(t)})
	a := h.untilOf("a", "reported", func(s protocol.Status) bool { return true })
	b := h.untilOf("b", "reported", func(s protocol.Status) bool { return true })
	requestConcurrently(t, 10, a.Address)
	h.untilOf("a", "running", func(s protocol.Status) bool { return s.State == "running" })
	if s := h.untilOf("b", "reported", func(s protocol.Status) bool { return true }); s.State != "stopped" {
		t.Errorf("state of service b after requests to a = %s, want stopped", s.State)
	}
	requestConcurrently(t, 10, b.Address)

	// The services swap addresses. Queued connections follow the address.
	files, first := openShared(t, 1)
	protocol.CloseAll(files)
	files, second := openShared(t, 1)
	protocol.CloseAll(files)
	for i, at := range [][]string{{first, second}, {second, first}, {first, second}} {
		h.apply(core.Service{ID: "a", Command: goServer(), Listeners: at[:1]}, core.Service{ID: "b", Command: node(t), Listeners: at[1:]})
		requestConcurrently(t, 10, first)
		requestConcurrently(t, 10, second)
		if s := h.untilOf("b", "running", func(s protocol.Status) bool { return s.State == "running" }); s.Starts != i+2 || s.Address != at[1] {
			t.Errorf("service b has %d starts and address %s, want %d and %s", s.Starts, s.Address, i+2, at[1])
		}
	}
	h.apply(core.Service{ID: "a", Command: goServer()}, core.Service{ID: "b", Command: node(t)})
	a = h.untilOf("a", "at a new address", func(s protocol.Status) bool { return s.Address != first })
	b = h.untilOf("b", "at a new address", func(s protocol.Status) bool { return s.Address != second })
	requestConcurrently(t, 1, a.Address)
	requestConcurrently(t, 1, b.Address)
	starts := h.untilOf("a", "running", func(s protocol.Status) bool { return s.State == "running" }).Starts

	// Removing b does not affect a.
	h.apply(core.Service{ID: "a", Command: goServer(), Listeners: []string{"127.0.0.1:0"}})
	h.untilOf("b", "removed", func(s protocol.Status) bool { return s.State == "removed" })
	if err := requestOnce(b.Address); err == nil {
		t.Error("service b still responds after it was removed")
	}
	requestConcurrently(t, 10, a.Address)
	if s := h.untilOf("a", "running", func(s protocol.Status) bool { return s.State == "running" }); s.Starts != starts {
		t.Errorf("service a has %d starts after b was removed, want %d", s.Starts, starts)
	}
	if err := h.Wake(t.Context(), "b"); err == nil || err.Error() != "no such service: b" {
		t.Errorf("Wake of the removed service = %v, want the error \"no such service: b\"", err)
	}
}
