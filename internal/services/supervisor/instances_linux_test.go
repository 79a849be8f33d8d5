package supervisor

import (
	"bytes"
	"flag"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/services/sockets"
	"roost/internal/services/supervisor/protocol"
	"roost/internal/testkit/waittest"
)

var ramps = flag.Int("ramps", 2, "how often the load of TestInstancesFollowTheLoad goes up and down")

// slowServer returns the command of a server that handles one client at a time.
func slowServer() []string { return []string{"/proc/self/exe", "slow", "3000"} }

func (h *host) untilInstances(n int) protocol.Status {
	h.t.Helper()
	return h.until(fmt.Sprintf("at %d instances", n), func(s protocol.Status) bool { return s.Instances == n })
}

// instanceCounts returns the history of the number of instances since the last call.
func (h *host) instanceCounts() []int {
	h.mu.Lock()
	defer h.mu.Unlock()
	sizes := h.sizes
	h.sizes = sizes[len(sizes)-1:]
	return sizes
}

// untilAnswered waits until n more requests have finished.
func (h *host) untilAnswered(answered *atomic.Int64, n int64) {
	h.t.Helper()
	want := answered.Load() + n
	waittest.Until(h.t, func() string {
		if left := want - answered.Load(); left > 0 {
			return fmt.Sprintf("%d of %d requests are still unanswered", left, n)
		}
		return ""
	})
}

func TestInstancesFollowTheLoad(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: slowServer(), Max: 4})
	address := h.address()
	var steadyAnswers, loadAnswers atomic.Int64
	steady := startCountedLoad(t, 1, address, &steadyAnswers)
	h.untilInstances(1)
	h.instanceCounts()
	n := *ramps
	if testing.Short() {
		n = 1
	}
	var ups, downs []time.Duration
	for range n {
		began := time.Now()
		load := startCountedLoad(t, 12, address, &loadAnswers)
		h.untilInstances(4)
		ups = append(ups, time.Since(began))
		h.untilAnswered(&loadAnswers, 200) // 20 ms each on four instances: longer than the scaler waits before it shrinks
		if got := h.instanceCounts(); !slices.Equal(got, []int{1, 2, 3, 4}) {
			t.Errorf("instance counts while scaling up = %v, want [1 2 3 4]", got)
		}
		load()
		began = time.Now()
		h.untilInstances(1)
		downs = append(downs, time.Since(began))
		h.untilAnswered(&steadyAnswers, 100) // outlasts the scaler's backoff for growing again
		if got := h.instanceCounts(); !slices.IsSortedFunc(got, func(a, b int) int { return b - a }) {
			t.Errorf("instance counts while scaling down = %v, want them in descending order", got)
		}
	}
	requests := steady()
	t.Logf("%d requests of the steady client; up after %v, down after %v", requests, ups, downs)
	if s := h.untilInstances(1); s.Starts != 1 || s.Problem != "" {
		t.Errorf("status = %+v, want 1 start and no problem", s)
	}
}

func TestWaitingClientsAreSpreadOverNewInstances(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	service := core.Service{Command: slowServer(), Environment: h.marked("shop"), Min: 1, Max: 2}
	h.apply(service)
	h.untilState("running")
	first := h.processes("shop")[0]
	served := h.queue(20, first) // the first instance accepts none of them
	served()
	syscall.Kill(first, syscall.SIGCONT)
	stop := startLoad(t, 1, h.address())
	h.untilInstances(1)
	stop()
}

// untilAllListen waits for the first start of n instances.
func (h *host) untilAllListen(n int) {
	h.t.Helper()
	h.untilLogged("shop: listens after")
	for i := 2; i <= n; i++ {
		h.untilLogged(fmt.Sprintf("shop#%d: listens after", i))
	}
}

// untilReplaced waits until n instances run and none of their PIDs is in old.
func (h *host) untilReplaced(n int, old []int) (pids []int) {
	h.t.Helper()
	waittest.Until(h.t, func() string {
		pids = h.processes("shop")
		if len(pids) != n || slices.ContainsFunc(pids, func(pid int) bool { return slices.Contains(old, pid) }) {
			return fmt.Sprintf("the processes are %v, want %d that are not among %v", pids, n, old)
		}
		return ""
	})
	h.untilInstances(n)
	return pids
}

// No request fails across restarts, reloads, upgrades and scaling.
func TestEveryClientIsServedWhileInstancesChange(t *testing.T) {
	t.Parallel()
	path, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	h := newHost(t)
	service := core.Service{Command: goServer(), Environment: h.marked("shop"), Min: 3, Max: 3}
	h.apply(service)
	stop := startLoad(t, 4, h.address())
	pids := h.untilReplaced(3, nil)

	if err := h.Restart(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	pids = h.untilReplaced(3, pids)
	service.Environment = append(service.Environment, "ANOTHER=one")
	h.apply(service)
	pids = h.untilReplaced(3, pids)

	h.instanceCounts()
	for range 2 {
		if err := h.Upgrade(t.Context(), path); err != nil {
			t.Fatal(err)
		}
		if now := h.untilReplaced(3, nil); !slices.Equal(now, pids) {
			t.Errorf("PIDs after an upgrade = %v, want the same as before, %v", now, pids)
		}
	}
	if got := h.instanceCounts(); !slices.Equal(got, []int{3}) {
		t.Errorf("instance counts reported during the upgrades = %v, want [3]", got)
	}
	if err := h.Restart(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	h.untilReplaced(3, pids)

	service.Min, service.Max = 1, 1
	h.apply(service)
	h.untilReplaced(1, nil)
	service.Min, service.Max = 3, 3
	h.apply(service)
	pids = h.untilReplaced(3, nil)

	if err := h.Stop(t.Context(), "shop"); err != nil { // the next client starts them again
		t.Fatal(err)
	}
	h.untilReplaced(3, pids)
	t.Log("requests:", stop())
}

// An instance that shares the first one's queue is woken by every new connection, even when it may not accept any.
func TestSurplusInstanceOnASharedQueueStopsUnderLoad(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	service := core.Service{Command: goServer(), Environment: h.marked("shop"), Min: 2, Max: 2,
		Ready: core.Readiness{Delay: time.Millisecond}} // with a readiness check, instances always share the queue
	h.apply(service)
	h.untilAllListen(2)
	stop := startLoad(t, 4, h.address())
	defer stop()
	service.Min, service.Max = 1, 1
	h.apply(service)
	h.untilReplaced(1, nil)
	if log, err := os.ReadFile(filepath.Join(h.o.State, "supervisor.err")); err != nil || bytes.Contains(log, []byte("of a CPU")) {
		t.Errorf("the supervisor logged that CPU use kept the surplus instance running, or its log is unreadable (error: %v)", err)
	}
}

// The other instances serve the clients that were queued at the crashed instance.
func TestCrashedInstanceIsReplaced(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: goServer(), Environment: h.marked("shop"), Min: 3, Max: 3})
	pids := h.untilReplaced(3, nil)
	for _, pid := range pids {
		done := h.queue(30, pid)
		syscall.Kill(pid, syscall.SIGKILL)
		done()
		h.untilReplaced(3, []int{pid})
	}
	if all, err := h.Status(t.Context()); err != nil || all[0].Processes != 3 || all[0].Instances != 3 || all[0].Memory == 0 {
		t.Errorf("Status() = %+v, %v; want 3 processes, 3 instances and nonzero memory", all, err)
	}
}

// Only the clients that are already queued at a hung instance wait for it.
func TestHungInstanceGetsNoNewClients(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: goServer(), Environment: h.marked("shop"), Min: 3, Max: 3})
	pids := h.untilReplaced(3, nil)
	address := h.address()
	h.untilAllListen(3)
	requestConcurrently(t, 30, address)
	done := h.queue(90, pids[1])
	for inARow, end := 0, time.Now().Add(patience); inARow < 30; inARow++ {
		if time.Now().After(end) { // only guards against a hang
			t.Fatal("the stopped instance still gets connections")
		}
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		fmt.Fprint(c, "GET / HTTP/1.1\r\nHost: shop\r\n\r\n")
		c.SetDeadline(time.Now().Add(time.Second)) // a late answer only restarts the count
		if _, err := c.Read(make([]byte, 1)); err != nil {
			inARow = 0
		}
	}
	syscall.Kill(pids[1], syscall.SIGCONT)
	done()
}

// Some programs cannot run twice at the same time. The first instance keeps serving.
func TestFirstInstanceServesWhenSecondCannotStart(t *testing.T) {
	t.Parallel()
	path, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	h := newHost(t)
	h.apply(core.Service{Command: []string{"sh", "-c", "mkdir one && exec " + path + " serve 3000"}, Dir: t.TempDir(), Min: 2, Max: 2})
	address := h.address()
	h.until("reporting that another instance exited with status 1", func(s protocol.Status) bool {
		return strings.HasPrefix(s.Problem, "another instance: exited with status 1 after ") && strings.Contains(s.Problem, "; last output: mkdir: ")
	})
	requestConcurrently(t, 30, address)
	if s := h.untilState("running"); s.Starts != 1 || s.Refusing {
		t.Errorf("status = %+v, want 1 start and not refusing", s)
	}
}

// A surplus instance keeps its open connections, and may be frozen while it has them.
func TestSurplusInstancesKeepTheirConnections(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	service := core.Service{Command: goServer(), Environment: h.marked("shop"), Min: 3, Max: 3}
	h.apply(service)
	address := h.address()
	h.untilReplaced(3, nil)
	h.untilAllListen(3)
	requestConcurrently(t, 30, address)
	var open []net.Conn
	for len(open) < 20 || !h.allHaveConnections(address) { // an instance with a long queue gets no connections for a while
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if err := requestOn(c, false); err != nil {
			t.Fatal(err)
		}
		open = append(open, c)
	}
	service.Min = 0
	service.Max = 1
	service.Freeze = 100 * time.Millisecond
	h.apply(service)
	for range 2 {
		h.untilFrozen(3)
		for _, c := range open {
			if err := requestOn(c, false); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, c := range open {
		c.Close()
	}
	h.untilInstances(1)
}

// allHaveConnections reports whether every process of "shop" has an open client connection.
func (h *host) allHaveConnections(address string) bool {
	_, text, _ := net.SplitHostPort(address)
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		h.t.Fatal(err)
	}
	for _, pid := range h.processes("shop") {
		if c, err := sockets.Observe(uint16(port), pid); err != nil || c.Accepted == 0 {
			return false
		}
	}
	return true
}

// untilFrozen waits until n instances are frozen, and have used no CPU time for 200 ms.
func (h *host) untilFrozen(n int) {
	h.t.Helper()
	cpu := h.cpu()
	since := time.Now()
	waittest.For(h.t, "all instances are frozen", func() bool {
		if now := h.cpu(); now != cpu {
			cpu = now
			since = time.Now()
		}
		return time.Since(since) >= 200*time.Millisecond && h.cpu() == cpu && len(h.processes("shop")) == n && h.untilInstances(n).State == "frozen"
	})
}

func TestContainerInstancesSurviveUpgrade(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	for name, run := range containers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			command := run(t)
			h := newHost(t)
			h.apply(core.Service{Command: command, Min: 3, Max: 3})
			h.untilAllListen(3)
			path, err := os.Executable()
			if err != nil {
				t.Fatal(err)
			}
			stop := startLoad(t, 4, h.address())
			if err := h.Upgrade(t.Context(), path); err != nil {
				t.Fatal(err)
			}
			if s := h.untilState("running"); s.Instances != 3 || s.Problem != "" {
				t.Errorf("status after the upgrade = %+v, want 3 instances and no problem", s)
			}
			t.Log("requests:", stop())
		})
	}
}
