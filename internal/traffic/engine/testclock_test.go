package engine

import (
	"sync"
	"time"
)

// testClock is the clock of an engine on real sockets. It follows the real clock, but a test can
// stop it to stay within a grace time, or advance it to let a long timeout expire.
type testClock struct {
	mu        sync.Mutex
	offset    time.Duration
	stoppedAt time.Time // zero while the clock runs
}

func (c *testClock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.stoppedAt.IsZero() {
		return c.stoppedAt.Add(c.offset)
	}
	return time.Now().Add(c.offset)
}

func (c *testClock) stop() (resume func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stoppedAt = time.Now()
	return sync.OnceFunc(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.offset -= time.Since(c.stoppedAt)
		c.stoppedAt = time.Time{}
	})
}

// advance moves the clock of e forward. The loops first finish their work at the old time, and then
// run the timers that have expired.
func (c *testClock) advance(e *Engine, d time.Duration) {
	awaitTurn(e)
	c.mu.Lock()
	c.offset += d
	c.mu.Unlock()
	awaitTurn(e)
}

// awaitTurn returns when each loop has completed the turn that is under way.
func awaitTurn(e *Engine) {
	for range 2 { // a posted function runs in the middle of a turn
		onLoops(e, func(*loop) {})
	}
}

// onLoops runs f on each loop that has not ended, and waits for it.
func onLoops(e *Engine, f func(*loop)) {
	var done sync.WaitGroup
	for _, l := range e.loops {
		done.Add(1)
		if !l.post(func(l *loop) { defer done.Done(); f(l) }) {
			done.Done()
		}
	}
	done.Wait()
}
