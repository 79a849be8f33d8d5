package pick

import "roost/internal/core"

// adopter returns the node for a session or conversation whose node was drained or removed, or NoNode.
// An old node may be the next to leave, so it is the newcomer that has adopted the fewest. from is NoNode
// if the table no longer has the node.
func (s *search) adopter(from core.NodeRef) core.NodeRef {
	p := s.pool
	best := core.NoNode
	if from != core.NoNode && s.isListed(from) && !draining(p, from) {
		return best
	}
	least, most := 0.0, limitsOf(p, s.total).tight/core.WeightOne // a session cannot leave a busy node later
	for i := range p.Nodes {
		n := &p.Nodes[i]
		if ref := core.NodeRef(i); n.Newcomer && s.available(ref) {
			adopted := float64(n.Live.Adopted.Load()) / float64(p.Table.Roster[i].Weight)
			if (best == core.NoNode || adopted < least) && s.belowLimit(ref) && (!p.KeepsSessions() || s.wants(ref) && load(p, ref, 1, s.now) < most) {
				best = ref
				least = adopted
			}
		}
	}
	s.adopts = best != core.NoNode
	return best
}
