package moves

import (
	"slices"

	"roost/internal/core"
)

// Clone returns a copy of p that shares no mutable state with it. Call Observe on the copy before
// any other method.
func (p *Planner) Clone() Planner {
	c := *p
	c.slots = slices.Clone(p.slots)
	c.used = slices.Clone(p.used)
	c.recent = slices.Clone(p.recent)
	c.seen = slices.Clone(p.seen)
	c.step = Step{}
	c.nodes = nil
	c.moved = nil
	c.smallMoves = nil
	c.byID = make(map[core.NodeID]*node, len(p.byID))
	c.keys = make(map[core.KeyHash]*unit, len(p.keys))
	copies := make(map[*node]*node, len(p.byID))
	for id, n := range p.byID {
		own := *n
		own.units = nil
		own.sleepers = nil
		c.byID[id] = &own
		copies[n] = &own
	}
	clone := func(u unit) *unit {
		u.owner = copies[u.owner]
		u.home = copies[u.home]
		u.lender = copies[u.lender]
		return &u
	}
	for i, u := range p.slots {
		if u != nil {
			c.slots[i] = clone(*u)
		}
	}
	for k, u := range p.keys {
		c.keys[k] = clone(*u)
	}
	return c
}
