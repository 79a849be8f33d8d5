//go:build linux && !race

package engine

import (
	"math"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/engine/kernel"
)

// ticking is a kernel that limits each wait to a millisecond, and records how late the loop returns for the next one.
type ticking struct {
	kernel.Kernel
	mu   sync.Mutex
	due  time.Time
	late []time.Duration
}

const tick = time.Millisecond

func (k *ticking) Wait(events []kernel.Event, d time.Duration, hold bool) (int, syscall.Errno) {
	now := time.Now()
	k.mu.Lock()
	if !k.due.IsZero() {
		k.late = append(k.late, max(0, now.Sub(k.due)))
	}
	k.due = now.Add(min(d, tick))
	k.mu.Unlock()
	return k.Kernel.Wait(events, min(d, tick), hold)
}

// This test only guards against hangs and failed requests. BenchmarkLatenessBesideHandshakes measures the delay.
func TestLoopServesAFloodOfHandshakes(t *testing.T) { runLoad(t, 1, handshakesOnly) }

// This test only guards against hangs and failed requests. BenchmarkLatenessBesideHandshakesHTTP2AndGC measures the delay.
func TestLoopsServeHandshakesAndHTTP2DuringGC(t *testing.T) {
	skipLoadIfShort(t)
	collectOften(t)
	runLoad(t, 2, handshakesAndHTTP2)
}

// BenchmarkLatenessBesideHandshakes measures how late a loop gets the processor back while 1,000 clients a second do handshakes.
// Alone on two processors the 99th percentile is below 1 ms. Sixteen busy goroutines beside the loop make it 130 to 180 ms.
func BenchmarkLatenessBesideHandshakes(b *testing.B) {
	benchmarkLateness(b, 1, handshakesOnly, 40*time.Millisecond)
}

// BenchmarkLatenessBesideHandshakesHTTP2AndGC adds 2,000 HTTP/2 requests a second, and collections of a heap that is slow to mark.
// The budget is 60 ms at the 99th percentile.
func BenchmarkLatenessBesideHandshakesHTTP2AndGC(b *testing.B) {
	collectOften(b)
	benchmarkLateness(b, 2, handshakesAndHTTP2, 60*time.Millisecond)
}

// benchmarkLateness reports the worst of its runs, and fails if that is over budget. It needs an otherwise idle machine.
func benchmarkLateness(b *testing.B, loops int, clients string, budget time.Duration) {
	var worst time.Duration
	fewest := int64(math.MaxInt64)
	for b.Loop() {
		p99, handshakes := runLoad(b, loops, clients)
		worst = max(worst, p99)
		fewest = min(fewest, handshakes)
	}
	b.ReportMetric(worst.Seconds()*1000, "p99-late-ms")
	b.ReportMetric(float64(fewest)/loadSeconds, "handshakes/s")
	if worst > budget {
		b.Errorf("a loop was late by %v (p99); the budget is %v", worst, budget)
	}
	if fewest < loadRate*loadSeconds/4 { // a starved loop does an eighth
		b.Errorf("the worst run completed %d handshakes, want at least %d", fewest, loadRate*loadSeconds/4)
	}
}

// collectOften runs the garbage collector over a million live objects every 50 ms, until the test ends.
func collectOften(t testing.TB) {
	marked := make([]*[8]*byte, 1<<20)
	for i := range marked {
		marked[i] = &[8]*byte{}
	}
	var collector sync.WaitGroup
	collector.Go(func() {
		defer runtime.KeepAlive(marked)
		every := time.NewTicker(50 * time.Millisecond)
		defer every.Stop()
		for {
			select {
			case <-t.Context().Done():
				return
			case <-every.C:
				runtime.GC()
			}
		}
	})
	t.Cleanup(collector.Wait)
}

func skipLoadIfShort(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("slow; run make long")
	}
}

// runLoad serves the load of one kind of clients, which run in another process. It returns the 99th
// percentile of the delay of the slowest loop, and the number of handshakes. As in a balancer, there are two processors per loop.
func runLoad(t testing.TB, loops int, clients string) (worstP99 time.Duration, handshakes int64) {
	t.Helper()
	skipLoadIfShort(t)
	var ks []*ticking
	d := openTLS(t, echo, func(d *tlsProxy, _ *core.Snapshot) {
		d.loops = loops
		d.permits = make(chan struct{}, loops)
		d.wrap = func(inner kernel.Kernel) kernel.Kernel {
			ks = append(ks, &ticking{Kernel: inner})
			return ks[len(ks)-1]
		}
	})
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2 * loops))
	client := exec.Command(os.Args[0], loadCommand, clients, d.addr)
	out, err := client.CombinedOutput()
	if err != nil {
		t.Fatalf("the load generator failed: %v: %s", err, out)
	}
	for i, s := range d.e.Loops() {
		handshakes += s.Handshakes
		ks[i].mu.Lock()
		late := slices.Sorted(slices.Values(ks[i].late))
		ks[i].mu.Unlock()
		p50 := late[len(late)/2]
		p99 := late[len(late)*99/100]
		most := late[len(late)-1]
		t.Logf("loop %d was late by %v (p50), %v (p99), %v at most", i, p50, p99, most)
		worstP99 = max(worstP99, p99)
	}
	t.Logf("%d handshakes", handshakes)
	if handshakes == 0 {
		t.Error("no handshake was completed")
	}
	return worstP99, handshakes
}
