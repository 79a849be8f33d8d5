package moves

import (
	"slices"

	"roost"
)

// Clone returns a planner that remembers what p does, and shares nothing with it that either changes. Observe must be called first on it.
func (p *Planner) Clone() Planner {
	c := *p
	c.slots, c.used, c.recent, c.step, c.nodes = slices.Clone(p.slots), slices.Clone(p.used), slices.Clone(p.recent), Step{}, nil
	c.byID, c.keys = make(map[roost.NodeID]*node, len(p.byID)), make(map[roost.KeyHash]*unit, len(p.keys))
	copies := make(map[*node]*node, len(p.byID))
	for id, n := range p.byID {
		own := *n
		own.units = nil
		c.byID[id], copies[n] = &own, &own
	}
	for i := range c.slots {
		if u := &c.slots[i]; u.owner != nil {
			u.owner = copies[u.owner]
		}
	}
	for k, u := range p.keys {
		own := *u
		own.owner = copies[u.owner]
		c.keys[k] = &own
	}
	return c
}
