package moves

import (
	"slices"

	"roost/internal/core"
)

// A draining node gives up its connected groups. The largest go first, so that small ones fill the gaps. Each goes
// to the first of these that exists:
//
//  1. Its home, if the group is displaced and can return (returns.go).
//  2. The least loaded node that receives groups, and has the memory for this group.
//  3. The least loaded node that is not impaired, and that does not have to shed groups itself.
//  4. The least loaded node that is staying.
//
// The drain waits if that node has no credit. Sleeping and pinned groups leave when the draining node is closed.

func (p *Planner) drain(from *node) {
	for i := len(from.units) - 1; i >= 0; i-- {
		u := from.units[i]
		to := p.drainTarget(u, from)
		if to == nil || !p.hasCredit(to, u) {
			return
		}
		p.move(from, i, to)
	}
}

// drainTarget returns the node for a unit of a draining node, or nil.
func (p *Planner) drainTarget(u *unit, from *node) *node {
	if p.canReturnHome(u) {
		return u.home
	}
	if to := p.leastLoaded(func(n *node) bool { return n.receives() && p.fits(u, from, n) }); to != nil {
		return to
	}
	if to := p.leastLoaded(func(n *node) bool { return !n.Impaired && n.Memory <= relieveAbove }); to != nil {
		return to
	}
	return p.leastLoaded(func(*node) bool { return true })
}

// DelaysDrain reports whether a draining node must stay open in the table: it owns groups that
// steps will move to another node, or that may stay until they are idle.
func (p *Planner) DelaysDrain(id core.NodeID) bool {
	n := p.byID[id]
	hasSuccessor := slices.ContainsFunc(p.nodes, func(o *node) bool { return o != n && o.staying() })
	if n == nil || !hasSuccessor {
		return false
	}
	return n.load > n.pinned || (p.pool.Settings.WhenIdle && n.groups > n.pins)
}
