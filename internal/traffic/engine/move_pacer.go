package engine

import (
	"time"

	"roost/internal/core/mono"
)

// pacer is a lock-free rate limiter shared by all loops.
type pacer struct {
	next     *mono.Atomic // when the next event is due
	interval time.Duration
	early    time.Duration // how early an event may happen, so that a delayed loop can catch up
}

// burstPercent is how far the events in one second may exceed the rate. The rest of a 10% tolerance
// is reserved for delays on the path to the node.
const burstPercent = 6

func newPacer(next *mono.Atomic, perSecond int) pacer {
	rate := int64(perSecond)
	interval := time.Duration((int64(time.Second) + rate - 1) / rate)
	return pacer{next, interval, time.Duration(rate*burstPercent/100) * interval}
}

func (p pacer) readyAt() mono.Time { return p.next.Load().Add(-p.early) }

// take reports whether an event is allowed now, and if so counts it.
func (p pacer) take(now mono.Time) bool {
	for {
		next := p.next.Load()
		if now < next.Add(-p.early) {
			return false
		}
		if p.next.CompareAndSwap(next, max(next, now).Add(p.interval)) {
			return true
		}
	}
}
