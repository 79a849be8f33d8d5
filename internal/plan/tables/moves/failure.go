package moves

import (
	"cmp"
	"slices"

	"roost/internal/core"
)

// The groups of a node that is dead, closed or removed go to their successors at once, without a step. The planner
// only prevents a later change, such as a recovery or a join, from also moving groups at once and without limits:
//
//  1. Each occupied slot and each moved group gets its current owner as its first home, if that node is open in the
//     next table. A node that recovers or joins thus gets groups only in steps.
//  2. If no node serves, the failures are ignored.
//  3. If the hash function changes, no group can be kept.

// Keep returns the step that keeps groups on their current nodes in next, a table built from the
// observed one. Only empty slots therefore go to a new node immediately. If next is the observed
// table itself, the step records the successors of dead and closed nodes as owners, so that the
// groups later return in steps. A successor that is absent itself is recorded once it is back.
func (p *Planner) Keep(next *core.Table) Step {
	step := Step{Slots: map[uint32]core.NodeRef{}, Keys: map[core.KeyHash]core.NodeRef{}}
	t := p.pool.Table
	if next.Hash != t.Hash {
		return step
	}
	if next != t {
		p.keepEmptySlots(next, step)
	}
	dead := p.pool.Dead
	if !slices.ContainsFunc(p.nodes, func(n *node) bool { return n.serves }) {
		dead = nil // clients are then sent to their first homes anyway
	}
	halvings := next.SlotBits - t.SlotBits
	p.eachOccupied(dead, func(u *unit, n *node) {
		n = cmp.Or(p.firstOwner(u), n)
		mayLoseThemToo := next == t && n.Absent
		if mayLoseThemToo {
			return
		}
		if !next.Roster[n.ref].IsOpen() {
			p.avoidAbsentHeir(next, u, step)
			return
		}
		if u.key != 0 {
			if ex := next.Exception(u.key); isMove(ex) && !slices.Contains(ex.Homes, n.ref) {
				step.Keys[u.key] = n.ref
			}
			return
		}
		for slot := u.slot << halvings; slot < (u.slot+1)<<halvings; slot++ {
			if next.Row(slot)[0] != n.ref {
				step.Slots[slot] = n.ref
			}
		}
	})
	return step
}

// avoidAbsentHeir handles a slot whose owner is not open in next. If the slot's new first home is absent, the slot goes to
// the first node of its row that can serve it at once. The absent node has no state of these groups, so nothing is lost.
func (p *Planner) avoidAbsentHeir(next *core.Table, u *unit, step Step) {
	if u.key != 0 || next == p.pool.Table {
		return
	}
	isKnown := func(ref core.NodeRef) bool { return int(ref) < len(p.nodes) }
	canServe := func(ref core.NodeRef) bool {
		return isKnown(ref) && next.Roster[ref].IsOpen() && p.nodes[ref].receives()
	}
	halvings := next.SlotBits - p.pool.Table.SlotBits
	for slot := u.slot << halvings; slot < (u.slot+1)<<halvings; slot++ {
		row := next.Row(slot)
		heirIsAbsent := isKnown(row[0]) && p.nodes[row[0]].Absent
		if i := slices.IndexFunc(row[:], canServe); heirIsAbsent && i >= 0 {
			step.Slots[slot] = row[i]
		}
	}
}
