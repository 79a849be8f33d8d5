package pick

import (
	"roost/internal/core"
)

// chooseAdopter chooses for a session or conversation whose node, from, was drained or removed. An old node may be the next
// to leave, so the key takes the newcomer that has adopted the fewest keys for its weight. from is NoNode if the table
// no longer has the node.
func (s *search) chooseAdopter(from core.NodeRef) (_ choice, ok bool) {
	if from != core.NoNode && s.node(from).Listed && !s.node(from).Draining {
		return choice{}, false // the node has failed, which is no sign of a rollout
	}
	var fewest leastLoaded
	for i := range s.pool.Nodes {
		n := &s.pool.Nodes[i]
		ref := core.NodeRef(i)
		if n.Newcomer && s.available(ref) && s.hasRoomToAdopt(ref) {
			adopted := float64(n.Live.Adopted.Load()) / float64(s.pool.Table.Roster[i].Weight)
			fewest.offer(choice{node: ref, why: core.WhyLeastBusy, adopted: true}, adopted)
		}
	}
	return fewest.choice, fewest.found
}

func (s *search) hasRoomToAdopt(ref core.NodeRef) bool {
	if !s.pool.KeepsSessions() {
		return s.belowLimit(ref)
	}
	// A session cannot leave a busy node later, so the tight limit applies.
	return s.welcomes(ref) && load(s.pool, ref, 1, s.now) < limitsOf(s.pool, s.total, s.concurrency()).tight/core.WeightOne
}
