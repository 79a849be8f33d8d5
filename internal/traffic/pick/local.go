package pick

import (
	"math"

	"roost/internal/core"
)

// chooseInstance chooses for a path that is the key only by default, in a pool whose instances follow the load.
// The path stays on the first of the preferred instances in its order, so it wakes no other. As in any cache, it
// leaves that instance if it is hot, or if the instance is above its load limit.
func (s *search) chooseInstance(o *order) core.NodeRef {
	p := s.pool
	home, preferred := core.NoNode, int64(0)
	for i := range o.span(p, p.ActiveNodes) {
		ref := o.at(i)
		if local := p.Nodes[ref].Live.Local.Load(); local == nil || !local.Preferred.Load() {
			continue
		}
		preferred++
		if home == core.NoNode && s.available(ref) && s.wants(ref) {
			home = ref
		}
	}
	if home == core.NoNode || hotHomes(p, s.total, s.key, s.confined) > 1 {
		return s.leastBusyInstance(o)
	}
	// The limit is relative to the mean of all nodes, so count the others as if they were equally busy.
	total := poolLoad{own: s.total.own * int64(p.ActiveNodes) / preferred}
	if n := &p.Nodes[home]; n.Live.InFlight.Load() >= limitsOf(p, total).of(n, false, s.now) {
		return s.leastBusyInstance(o)
	}
	return home
}

// leastBusyInstance chooses among the instances of a local service without waking another. It takes
// the least busy one that the service prefers, or else one that is awake. It returns NoNode if none is
// available, if the nodes are not instances, or for a conversation.
//
// The load limit does not apply, because it is relative to a mean that includes stopped instances.
func (s *search) leastBusyInstance(o *order) core.NodeRef {
	p := s.pool
	if home := o.row[0]; home == core.NoNode || p.Nodes[home].Live.Local.Load() == nil || s.mayPlace {
		return core.NoNode
	}
	best, least := core.NoNode, math.Inf(1)
	for i := range uint64(len(p.Nodes)) {
		ref := core.NodeRef((uint64(s.hash)>>32 + i) % uint64(len(p.Nodes))) // the hash breaks ties
		local := p.Nodes[ref].Live.Local.Load()
		if !s.available(ref) || local == nil || !local.Preferred.Load() && local.Asleep.Load() {
			continue
		}
		busy := s.busyness(ref)
		if !local.Preferred.Load() {
			busy += 1e3 // more than any load
		}
		if busy < least {
			best, least = ref, busy
		}
	}
	return best
}
