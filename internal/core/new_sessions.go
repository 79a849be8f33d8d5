package core

import (
	"math/bits"
	"sync/atomic"
)

// SessionLoad returns the load that stands for the new sessions of n, which are mostly between requests.
// Its unit is requests in flight divided by NodeView.Weight. Twice as many sessions count as one more
// request on an average node, so no node gets all of them for being slightly less busy.
func (p *PoolView) SessionLoad(n *NodeView, now int64) float64 {
	mean := float64(p.Weight) / float64(p.ActiveNodes)
	sessions := float64(n.Live.NewSessions.Load(now)) * mean / float64(n.Weight)
	return float64(bits.Len64(uint64(sessions)/2)) / mean // counting the first would favor light nodes
}

// FadingCount counts recent events. It halves every 17 s. Times are in Unix nanoseconds. It is safe for
// concurrent use, but concurrent events may count as one.
type FadingCount struct {
	packed atomic.Uint64 // the period of the last event, and the count in the lower half
}

const fadingPeriodBits = 34

// Load returns the count.
func (c *FadingCount) Load(now int64) uint64 {
	packed := c.packed.Load()
	return uint64(uint32(packed)) >> max(now>>fadingPeriodBits-int64(packed>>32), 0)
}

// Add counts an event.
func (c *FadingCount) Add(now int64) {
	c.packed.Store(uint64(now>>fadingPeriodBits)<<32 | (c.Load(now) + 1))
}

// CopyFrom sets c to the value of another count.
func (c *FadingCount) CopyFrom(from *FadingCount) { c.packed.Store(from.packed.Load()) }
