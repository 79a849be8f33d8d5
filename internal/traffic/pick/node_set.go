package pick

import (
	"roost/internal/core"
	"roost/internal/core/mono"
)

// NodeSet iterates over the nodes that a key may use in a pool with max_nodes, in the key's order. They are the first
// MaxNodes that are in service, so only a node that is unhealthy, draining, down or in backoff gets a stand-in.
//
// A pin replaces MaxNodes with its own number of homes. Pinned nodes get stand-ins only if none of them is in service.
//
// A NodeSet is a plain value and does not allocate. A copy continues from the same position.
type NodeSet struct {
	pool    *core.PoolView
	walk    core.Walk
	now     mono.Time
	left    int  // how many more nodes the set may yield
	hasHome bool // the set has yielded a home
}

// NodeSetOf returns the set of a key. p must limit its keys.
func NodeSetOf(p *core.PoolView, k core.KeyHash, now mono.Time) NodeSet {
	s := NodeSet{pool: p, walk: p.Table.Walk(k), now: now, left: int(p.Settings.MaxNodes)}
	if s.IsPinned() {
		s.left = s.walk.Homes
	}
	return s
}

// IsPinned reports whether a pin has chosen the nodes.
func (s *NodeSet) IsPinned() bool { return s.walk.Cause == core.Pin }

// Next returns the next node, or NoNode at the end.
func (s *NodeSet) Next() core.NodeRef {
	ref, _ := s.next()
	return ref
}

func (s *NodeSet) next() (_ core.NodeRef, isHome bool) {
	for s.left > 0 {
		ref, isHome := s.walk.NextDistinct()
		isPastPin := s.IsPinned() && s.hasHome && !isHome
		if ref == core.NoNode || isPastPin {
			break
		}
		// A paced node stays in the set, or its stand-in would get the key between any two of its requests.
		if n := &s.pool.Nodes[ref]; n.TakesKeys && !n.InBackoff(s.now) {
			s.left--
			s.hasHome = s.hasHome || isHome
			return ref, isHome
		}
	}
	s.left = 0
	return core.NoNode, false
}

// Nodes returns the remaining nodes. It allocates, and is for display to operators.
func (s NodeSet) Nodes() (refs []core.NodeRef) {
	for ref := s.Next(); ref != core.NoNode; ref = s.Next() {
		refs = append(refs, ref)
	}
	return refs
}
