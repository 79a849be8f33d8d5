package kernel

import (
	"runtime"
	"time"
	_ "unsafe" // for go:linkname

	"roost/internal/core/mono"
)

// A loop that holds its P looks like a long computation to the Go runtime, which has two effects:
//
//   - The runtime preempts it after 10 ms. That costs a signal and the wake-up of another thread, and often moves
//     the loop to that thread. A cheap pass through the scheduler prevents it.
//   - If the loop's thread has come from Go's network poller, no other thread takes its place there. Parked loops,
//     timers and other goroutines' sockets then wait. Waking a spare thread ends that.
const (
	yieldEvery     = 4 * time.Millisecond   // leaves room for a wait within the 10 ms
	wakeSpareEvery = 250 * time.Millisecond // bounds the delay if the poller loses its thread in any other way
)

// yielder passes a loop through the scheduler while the loop holds its P.
type yielder struct {
	nextYield, nextWake mono.Time
}

// yield must be called before each wait that holds the P.
func (y *yielder) yield(now mono.Time) {
	switch {
	case now >= y.nextWake:
		y.nextWake = now.Add(wakeSpareEvery)
		runtime.Gosched()
	case now >= y.nextYield:
		y.nextYield = now.Add(yieldEvery)
		goyield()
	}
}

// leftPoller must be called after each parked wait.
func (y *yielder) leftPoller() { y.nextWake = 0 }

// goyield is like runtime.Gosched, but keeps the goroutine on its P and wakes no thread. The runtime
// keeps it available to other packages; see go.dev/issue/67401.
//
//go:linkname goyield runtime.goyield
func goyield()
