package pick

import (
	"math"

	"roost/internal/core"
)

// bytesPerRequest is the amount of new body data that makes a node as busy as one request in flight.
// It is about 2,000 tokens of a prompt, which a language model must process before it can respond.
const bytesPerRequest = 8 << 10

// maxNewKeys caps a node's count of new conversations. With many short conversations all nodes reach the cap,
// and only their loads differ.
const maxNewKeys = 8

func (s *search) newKeys(n *core.NodeView) float64 {
	return float64(min(s.pool.NewKeys(n.Live, s.now), maxNewKeys))
}

// chooseWithoutKey chooses the least busy of two or more nodes for a request without a key (the power of
// two choices: Mitzenmacher, 2001). The candidates are the first nodes of a random slot, which respects their weights.
func (s *search) chooseWithoutKey() choice {
	few := 2
	if s.pool.KeepsSessions() {
		few = core.RowLen // the request may begin a session, which cannot leave a busy node later
	}
	if ref := s.leastBusy(few); ref != core.NoNode {
		return choice{node: ref, why: core.WhyBalance}
	}
	c := s.chooseInOrder()
	if c.why != core.WhyLastResort {
		c.why = core.WhyBalance
		c.spilled = false
	}
	return c
}

// leastBusy is like leastBusyInRow, but prefers the running instances of a local service.
func (s *search) leastBusy(few int) core.NodeRef {
	if ref := s.leastBusyInstance(); ref != core.NoNode {
		return ref
	}
	return s.leastBusyInRow(few, core.NoNode)
}

// leastBusyInRow returns the least busy node in a key's row that is available, wants the key and is below its load
// limit, or NoNode. It stops after the first few candidates if they have several requests each, because one more request
// then matters little.
//
// Ties go to the node with the fewest recent new keys. In an idle pool they go to the earliest, so that all
// balancers agree. The loads that other balancers report count only toward the limit. They are
// seconds old, and would make all balancers choose the same node.
func (s *search) leastBusyInRow(few int, except core.NodeRef) core.NodeRef {
	best, least := core.NoNode, math.Inf(1)
	for _, ref := range s.row() {
		suits := ref != core.NoNode && s.available(ref) && s.wants(ref)
		if !suits || ref == except {
			continue
		}
		if busy := s.busyness(ref); busy < least && s.belowLimit(ref) {
			best, least = ref, busy
		}
		few--
		allBusy := least*core.WeightOne >= core.DefaultWalkFloor
		if least == 0 || (few <= 0 && allBusy) {
			break
		}
	}
	return best
}

// busyness returns a node's load, with the keys that it has just taken.
func (s *search) busyness(ref core.NodeRef) float64 {
	n := &s.pool.Nodes[ref]
	busy := load(s.pool, ref, 0, s.now) + float64(n.Live.NewBytes.Load())/bytesPerRequest/float64(n.EffectiveWeight)
	if s.pool.KeepsSessions() {
		return busy + s.pool.SessionLoad(n, s.now)
	}
	if s.total.own > 1 {
		busy += s.newKeys(n) / (2 * maxNewKeys) / float64(n.EffectiveWeight)
	}
	return busy
}
