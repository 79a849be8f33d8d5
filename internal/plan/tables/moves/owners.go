package moves

import (
	"maps"
	"slices"
	"time"

	"roost/internal/core"
)

// assignUnits assigns each unit to its owner and recomputes the nodes' totals.
func (p *Planner) assignUnits() {
	p.total = 0
	for _, n := range p.nodes {
		n.units = n.units[:0]
		n.sleepers = n.sleepers[:0]
		n.mixed = 0
		n.load = 0
		n.pinned = 0
		n.groups = 0
		n.pins = 0
		n.ownGroups = 0
		n.displaced = 0
		n.returning = 0
	}
	returned := false
	p.eachOccupied(p.pool.Dead, func(u *unit, n *node) {
		returned = returned || u.home == n
		p.observeOwner(u, n)
		p.addToTotals(u, n)
	})
	for _, n := range p.nodes {
		sortBySize(n.units)
		p.observeArrival(n, returned)
		p.countReturning(n.units)
		p.countReturning(n.sleepers)
	}
}

// addToTotals counts a unit for the pool, its owner n, and its home.
func (p *Planner) addToTotals(u *unit, n *node) {
	p.total += u.size
	n.load += u.size
	sleepsInSlot := u.size == 0 && u.key != 0 && p.exception(u) == nil
	switch {
	case p.pinned(u):
		n.pinned += u.size
		n.pins++
	case u.large, sleepsInSlot:
		return // Count a large group and its slot once: as the key while connected, otherwise as the slot.
	case u.size == 0:
		n.sleepers = append(n.sleepers, u)
	default:
		n.units = append(n.units, u)
		if u.hasSleeper {
			n.mixed++
		}
	}
	n.groups++
	if u.home != nil {
		u.home.displaced++
	}
	if u.home != nil && u.home.weight > 0 {
		u.home.ownGroups++
	} else {
		n.ownGroups++
	}
}

// observeOwner records a change of owner. That includes moves caused by a node failure or made by
// another leader, because this balancer may take the next step.
func (p *Planner) observeOwner(u *unit, owner *node) {
	from := u.owner
	u.owner = owner
	if from == nil {
		u.appearedAt = p.now
	}
	if p.firstOwner(u) == owner { // it is taken back, and no later change of its slot may move it again
		u.appearedAt = 0
	}
	hasMoved := from != nil && from != owner && p.inRoster(from)
	if hasMoved && !p.isTentative(u) {
		cause := p.causeOf(u, from, owner)
		p.noteLargeMove(u, from, owner, cause)
		p.noteSmallMove(u, from, owner, cause)
		p.noteHome(u, from, owner, cause)
		if u.size > 0 {
			u.movingUntil = p.now.Add(reconnectTime).Add(time.Duration(u.size) * time.Second / time.Duration(p.pool.Settings.Rate))
		}
		u.shed = from.short
		// A return starts no cooldown. Otherwise a rebalance could find no group to move, and conclude that the load is even.
		if !cause.forced() && cause != Return {
			u.cooldownUntil = p.now.Add(moveCooldown)
		}
	}
	if u.home != nil && !p.keepsHome(u) {
		u.home = nil
	}
}

// eachOccupied calls f for each occupied unit that has an owner, in a deterministic order.
func (p *Planner) eachOccupied(dead *core.Liveness, f func(*unit, *node)) {
	t := p.pool.Table
	for _, slot := range p.used {
		if owner := t.SlotOwner(dead, slot); owner != core.NoNode {
			f(p.slots[slot], p.nodes[owner])
		}
	}
	for _, k := range slices.Sorted(maps.Keys(p.keys)) {
		if owner := t.Owner(dead, k); owner != core.NoNode && p.keys[k].occupied() {
			f(p.keys[k], p.nodes[owner])
		}
	}
}

// ownerIn returns a unit's owner in t, which must have the same hash as the observed table.
func (p *Planner) ownerIn(t *core.Table, dead *core.Liveness, u *unit) core.NodeRef {
	if u.key != 0 {
		return t.Owner(dead, u.key)
	}
	slot, _ := rescale(u.slot, p.pool.Table.SlotBits, t.SlotBits)
	return t.SlotOwner(dead, slot)
}

// HasGroups reports whether a node owns any group, connected or remembered. t is the table in use,
// which may be newer than the observed one.
func (p *Planner) HasGroups(t *core.Table, id core.NodeID) bool {
	n := p.byID[id]
	if n == nil {
		return false
	}
	found := n.groups > 0
	if last := p.pool.Table; found || t == last || t.Hash != last.Hash {
		return found
	}
	p.eachOccupied(p.pool.Dead, func(u *unit, _ *node) {
		owner := p.ownerIn(t, p.pool.Dead, u)
		found = found || (owner != core.NoNode && t.Roster[owner].ID == id)
	})
	return found
}
