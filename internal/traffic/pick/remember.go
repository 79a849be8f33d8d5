package pick

import (
	"math"

	"roost/internal/core"
	"roost/internal/core/choices"
)

// bytesPerRequest is the amount of new body data that makes a node as busy as one request in flight.
// It is about 2,000 tokens of a prompt, which a language model must process before it can respond.
const bytesPerRequest = 8 << 10

// chooseRemembered chooses the node of a key's last request, or the least busy candidate for a new
// key. It returns NoNode if the key must go by the table.
func (s *search) chooseRemembered(o *order, k core.KeyHash) choice {
	if m, ok := choices.Of(s.pool); ok {
		switch c := m.Get(k, s.now); {
		case c.Free:
			return choice{node: s.leastBusy(o), why: core.WhyLeastBusy}
		case c.Node != core.NoNode && s.available(c.Node) && s.belowLimit(c.Node):
			return choice{node: c.Node, why: core.WhyRemembered}
		}
	}
	return choice{node: core.NoNode}
}

// leastBusy returns the least busy node in a key's row that is below its limit, or NoNode. Ties go
// to the earliest, so that keys follow the table while the pool is idle. The loads that other
// balancers report count only toward the limit. They are seconds old, and would make all balancers
// choose the same node.
func (s *search) leastBusy(o *order) core.NodeRef {
	best, least := core.NoNode, math.Inf(1)
	for _, ref := range o.row {
		if ref == core.NoNode || !s.available(ref) {
			continue
		}
		n := &s.pool.Nodes[ref]
		busy := load(s.pool, ref, 0, s.now) + float64(n.Live.NewBytes.Load())/bytesPerRequest/float64(n.Weight)
		if busy < least && s.belowLimit(ref) {
			best, least = ref, busy
		}
	}
	return best
}

// remember records the node of an attempt, and counts the part of the request's body that is new to
// that node.
func remember(p *core.PoolView, a *core.Attempt, size, now int64) {
	if m, ok := choices.Of(p); ok {
		a.NewKiB = uint16(min(m.Put(a.Key, a.Node, size, now)>>10, math.MaxUint16))
		a.Live.NewBytes.Add(int64(a.NewKiB) << 10)
	}
}

// BodyBegan records that the first byte of the response body has arrived, so the node has processed
// the request's body. It may be called repeatedly, and Release calls it.
func BodyBegan(a *core.Attempt) {
	if a.NewKiB != 0 {
		a.Live.NewBytes.Add(-int64(a.NewKiB) << 10)
		a.NewKiB = 0
	}
}
