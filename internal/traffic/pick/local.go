package pick

import (
	"math"

	"roost/internal/core"
)

// homeInstance returns the node for a path that is the key only by default, in a pool whose instances follow the load.
// The path stays on the first of the preferred instances in its order, so it wakes no other instance. As in any cache, the path
// leaves that instance if it is a hot key, or if the instance is above its load limit. The result is then NoNode.
func (s *search) homeInstance(hot bool) core.NodeRef {
	p := s.pool
	o := orderOf(s.pool.Table, s.hash)
	home := core.NoNode
	preferred := int64(0)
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
	if home == core.NoNode || hot {
		return core.NoNode
	}
	// The limit is relative to the mean of all nodes, so count the other instances as if they were as busy as the preferred ones.
	total := poolLoad{own: s.total.own * int64(p.ActiveNodes) / preferred}
	if n := &p.Nodes[home]; n.Live.InFlight.Load() >= limitsOf(p, total, s.concurrency()).of(n, false, s.now) {
		return core.NoNode
	}
	return home
}

// leastBusyInstance chooses among the instances of a local service without waking another. It takes
// the least busy instance that the service prefers, or else the least busy one that is awake. It returns NoNode if none is
// available, or if the nodes are not instances.
//
// The load limit does not apply, because it is relative to a mean that includes stopped instances.
func (s *search) leastBusyInstance() core.NodeRef {
	p := s.pool
	if home := s.row()[0]; home == core.NoNode || p.Nodes[home].Live.Local.Load() == nil {
		return core.NoNode
	}
	best, least := core.NoNode, math.Inf(1)
	for i := range uint64(len(p.Nodes)) {
		ref := core.NodeRef((uint64(s.hash)>>32 + i) % uint64(len(p.Nodes))) // the hash breaks ties
		local := p.Nodes[ref].Live.Local.Load()
		if !s.available(ref) || local == nil {
			continue
		}
		busy := s.busyness(ref)
		if !local.Preferred.Load() {
			if local.Asleep.Load() {
				continue
			}
			busy += 1e3 // more than any load
		}
		if busy < least {
			best, least = ref, busy
		}
	}
	return best
}
