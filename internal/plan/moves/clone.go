package moves

import (
	"slices"

	"roost/internal/core"
)

// Clone returns a copy of p that shares no mutable state with it. Call Observe on the copy before
// any other method.
func (p *Planner) Clone() Planner {
	c := *p
	c.slots, c.used, c.recent, c.seen = slices.Clone(p.slots), slices.Clone(p.used), slices.Clone(p.recent), slices.Clone(p.seen)
	c.step, c.nodes, c.moved = Step{}, nil, nil
	c.byID, c.keys = make(map[core.NodeID]*node, len(p.byID)), make(map[core.KeyHash]*unit, len(p.keys))
	copies := make(map[*node]*node, len(p.byID))
	for id, n := range p.byID {
		own := *n
		own.units, own.sleepers = nil, nil
		c.byID[id], copies[n] = &own, &own
	}
	relink := func(u *unit) {
		if u.owner != nil || u.lender != nil || u.home != nil {
			u.owner, u.home, u.lender = copies[u.owner], copies[u.home], copies[u.lender]
		}
	}
	for i := range c.slots {
		relink(&c.slots[i])
	}
	for k, u := range p.keys {
		own := *u
		relink(&own)
		c.keys[k] = &own
	}
	return c
}
