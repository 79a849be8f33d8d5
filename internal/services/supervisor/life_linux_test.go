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
	"roost/internal/machine/waittest"
)

// processes returns those of a service.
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

// marked is an environment by which processes finds a program.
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
	if err := askOn(c, false); err != nil {
		t.Fatal(err)
	}
	frozen := h.untilState("frozen")
	before := h.cpu()

	if err := ask(address); err != nil {
		t.Error("on a new connection:", err)
	}
	again := h.until("frozen again", func(s Status) bool { return s.State == "frozen" && s.Since.After(frozen.Since) })
	if err := askOn(c, false); err != nil {
		t.Error("on an open connection:", err)
	}
	h.until("frozen for the third time", func(s Status) bool { return s.State == "frozen" && s.Since.After(again.Since) })
	if s := h.untilState("frozen"); s.Starts != 1 || s.Problem != "" {
		t.Errorf("%+v", s)
	}
	if used := h.cpu() - before; used > time.Second {
		t.Errorf("it used %v for three requests", used)
	}
}

func (h *host) cpu() time.Duration {
	h.t.Helper()
	all, err := h.Status(h.t.Context())
	if err != nil || len(all) == 0 {
		h.t.Fatal(all, err)
	}
	return all[0].CPU
}

func TestSleepingServiceUsesNoCPU(t *testing.T) {
	h := newHost(t)
	h.apply(core.Service{Command: goServer(), Freeze: 100 * time.Millisecond}, core.Service{ID: "stopped", Command: goServer()})
	askTogether(t, 1, h.address())
	h.untilState("frozen")
	program := h.cpu()
	before := h.used()
	time.Sleep(time.Second)                                    // the period of the measurement
	if used := h.used() - before; used > 10*time.Millisecond { // which our questions need
		t.Errorf("the supervisor used %v of a second", used)
	}
	if used := h.cpu() - program; used != 0 {
		t.Errorf("the program used %v", used)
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

// knock lets clients ask without a pause, each time on a new connection, until stop is called.
func knock(t *testing.T, clients int, address string) (stop func() int64) {
	return knockCounting(t, clients, address, new(atomic.Int64))
}

// knockCounting is knock with a counter of finished requests that the caller can watch.
func knockCounting(t *testing.T, clients int, address string, asked *atomic.Int64) (stop func() int64) {
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	for range clients {
		all.Go(func() {
			for ctx.Err() == nil {
				if err := ask(address); err != nil {
					t.Errorf("request %d: %v", asked.Load(), err)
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
	stop := knock(t, 4, h.address())
	for i := range stops {
		s := h.until("running", func(s Status) bool { return s.State == "running" && s.Starts > i })
		if t.Failed() {
			break
		}
		if err := h.Restart(t.Context(), "shop"); err != nil {
			t.Fatal(err)
		}
		_ = s
	}
	t.Logf("%d requests over %d stops", stop(), stops)
}

// isStopped reports whether no thread of a process runs.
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

// queue stops a program, lets clients connect, and returns when all wait. They expect an answer until done is called.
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
			if err := askOn(c, true); err != nil {
				h.t.Error(err)
			}
		})
	}
	return all.Wait
}

// What a program has not accepted is answered by the next instance.
func TestKilledPrograms(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: goServer(), Environment: h.marked("shop")})
	address := h.address()
	askTogether(t, 1, address)
	for i, drains := range []bool{false, true, false, true} {
		pids := h.processes("shop")
		if len(pids) != 1 {
			t.Fatal(pids)
		}
		done := h.queue(20, pids[0])
		if drains { // new connections go elsewhere
			if err := h.Restart(t.Context(), "shop"); err != nil {
				t.Fatal(err)
			}
			h.untilState("draining")
			var more sync.WaitGroup
			for range 5 {
				more.Go(func() {
					if err := ask(address); err != nil {
						t.Error(err)
					}
				})
			}
			defer more.Wait()
		}
		syscall.Kill(pids[0], syscall.SIGKILL)
		done()
		h.until("started again", func(s Status) bool { return s.State == "running" && s.Starts == i+2 })
	}
	h.untilLogged("shop: was terminated by SIGKILL after")
}

// A service leaves the configuration, its program dies, and its address is nobody's. Who still waits there is not kept waiting.
func TestQueuedClientsOfRemovedServiceAreNotLeftWaiting(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	files, address := openShared(t, 1)
	closeAll(files)
	h.apply(core.Service{Command: goServer(), Environment: h.marked("shop"), Listeners: []string{address}})
	askTogether(t, 1, address)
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
	closeAll(released)
	syscall.Kill(pid, syscall.SIGKILL)
	for _, c := range waiting {
		if err := askOn(c, true); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error(err)
		}
	}
	if used := h.used(); used > time.Second {
		t.Errorf("the supervisor used %v", used)
	}
}

func TestTwoServices(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	h := newHost(t)
	h.apply(core.Service{ID: "a", Command: goServer()}, core.Service{ID: "b", Command: node(t)})
	a := h.untilOf("a", "there", func(s Status) bool { return true })
	b := h.untilOf("b", "there", func(s Status) bool { return true })
	askTogether(t, 10, a.Address)
	h.untilOf("a", "running", func(s Status) bool { return s.State == "running" })
	if s := h.untilOf("b", "there", func(s Status) bool { return true }); s.State != "stopped" {
		t.Error("b was started for a:", s)
	}
	askTogether(t, 10, b.Address)

	// They change places, and what waits goes along.
	files, first := openShared(t, 1)
	closeAll(files)
	files, second := openShared(t, 1)
	closeAll(files)
	for i, at := range [][]string{{first, second}, {second, first}, {first, second}} {
		h.apply(core.Service{ID: "a", Command: goServer(), Listeners: at[:1]}, core.Service{ID: "b", Command: node(t), Listeners: at[1:]})
		askTogether(t, 10, first)
		askTogether(t, 10, second)
		if s := h.untilOf("b", "running", func(s Status) bool { return s.State == "running" }); s.Starts != i+2 || s.Address != at[1] {
			t.Error(s)
		}
	}
	h.apply(core.Service{ID: "a", Command: goServer()}, core.Service{ID: "b", Command: node(t)})
	a = h.untilOf("a", "elsewhere", func(s Status) bool { return s.Address != first })
	b = h.untilOf("b", "elsewhere", func(s Status) bool { return s.Address != second })
	askTogether(t, 1, a.Address)
	askTogether(t, 1, b.Address)
	starts := h.untilOf("a", "running", func(s Status) bool { return s.State == "running" }).Starts

	// One leaves, the other doesn't notice.
	h.apply(core.Service{ID: "a", Command: goServer(), Listeners: []string{"127.0.0.1:0"}})
	h.untilOf("b", "removed", func(s Status) bool { return s.State == "removed" })
	if err := ask(b.Address); err == nil {
		t.Error("b still answers")
	}
	askTogether(t, 10, a.Address)
	if s := h.untilOf("a", "running", func(s Status) bool { return s.State == "running" }); s.Starts != starts {
		t.Error(s)
	}
	if err := h.Wake(t.Context(), "b"); err == nil || err.Error() != "no such service: b" {
		t.Error(err)
	}
}
