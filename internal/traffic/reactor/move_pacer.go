package reactor

import (
	"sync/atomic"
	"time"
)

// pacer spaces events over all loops, without a lock.
type pacer struct {
	next     *atomic.Int64 // when the next event is due
	interval int64
	early    int64 // how long before that it may happen, so that a loop that is late catches up
}

// burstPercent is by how much one second may exceed the rate. What is left of a tenth is for delays on the way to the node.
const burstPercent = 6

func newPacer(next *atomic.Int64, perSecond int) pacer {
	rate := int64(perSecond)
	interval := (int64(time.Second) + rate - 1) / rate
	return pacer{next, interval, rate * burstPercent / 100 * interval}
}

func (p pacer) readyAt() int64 { return p.next.Load() - p.early }

// take reports whether an event may happen now, and then counts it.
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
