package reactor

import (
	"sync/atomic"
	"time"
)

// pacer is a lock-free rate limiter shared by all loops.
type pacer struct {
	next     *atomic.Int64 // when the next event is due
	interval int64
	early    int64 // how early an event may happen, so that a delayed loop can catch up
}

// burstPercent is how far the events in one second may exceed the rate. The rest of a 10% tolerance
// is reserved for delays on the path to the node.
const burstPercent = 6

func newPacer(next *atomic.Int64, perSecond int) pacer {
	rate := int64(perSecond)
	interval := (int64(time.Second) + rate - 1) / rate
	return pacer{next, interval, rate * burstPercent / 100 * interval}
}

func (p pacer) readyAt() int64 { return p.next.Load() - p.early }

// take reports whether an event is allowed now, and if so counts it.
func (p pacer) take(now int64) bool {
	for {
		next := p.next.Load()
		if now < next-p.early {
			return false
		}
		if p.next.CompareAndSwap(next, max(next, now)+p.interval) {
			return true
		}
	}
}
