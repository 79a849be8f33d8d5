package moves

import (
	"time"

	"roost/internal/core"
)

// A group that a failure, drain or removal has displaced returns to its node, which may still have its state:
//
//  1. The group's home is the first node that it was forced to leave.
//  2. It loses that home through an optional move or a pin, or after returnWithin. With MoveSettings.WhenIdle, it
//     has none.
//  3. It returns once the home is steady, receives groups, and has the memory for it.
//  4. Sleeping groups return at once. Connected ones return as the home's credit allows, the largest first. The
//     per-minute limit does not apply.

const (
	// returnWithin is how long displaced groups remain eligible to return to their node. After
	// that, most of their state is on the new node.
	returnWithin = 24 * time.Hour
	// outageCooldown is how long routine rebalances pause after a failure or drain, because nodes
	// are uneven during a rolling restart.
	outageCooldown = 10 * time.Minute
)

// noteHome remembers the first node that a group was forced to leave. An optional move is permanent
// and clears that record.
func (p *Planner) noteHome(u *unit, from, to *node, cause Cause) {
	switch {
	case cause.forced() && u.home == nil:
		u.home = from
		from.displacedAt = p.now
		p.displacedAt = p.now
	// If to is not open, the group did not move: we are observing the old table again while the
	// store commits the new one.
	case !cause.forced() && to.open():
		u.home = nil
	}
}

// keepsHome reports whether a unit that has a home is still to return there.
func (p *Planner) keepsHome(u *unit) bool {
	away := p.inRoster(u.home) && u.home != u.owner
	recent := p.now.Sub(u.home.displacedAt) < returnWithin
	movable := !p.pinned(u) && !p.pool.Settings.WhenIdle
	return away && recent && movable
}

// canReturnHome reports whether a unit is displaced and its home can take it back.
func (p *Planner) canReturnHome(u *unit) bool {
	return u.home != nil && u.home.receives() && p.fits(u, u.owner, u.home)
}

// returnGroups moves displaced groups back to their homes. It reports whether any returns are
// pending.
func (p *Planner) returnGroups() (pending bool) {
	for _, from := range p.nodes {
		for _, u := range from.sleepers {
			if p.canReturnHome(u) && p.steady(u.home) {
				p.assign(u, u.home)
			}
		}
		for i := len(from.units) - 1; i >= 0; i-- {
			u := from.units[i]
			if !p.canReturnHome(u) {
				continue
			}
			pending = true
			if p.steady(u.home) && p.hasCredit(u.home, u) {
				p.move(from, i, u.home)
			}
		}
	}
	return pending
}

// countReturning adds the units that can return now to the counts of their homes.
func (p *Planner) countReturning(units []*unit) {
	for _, u := range units {
		if p.canReturnHome(u) {
			u.home.returning++
		}
	}
}

// Awaited returns for each node how many groups will return to it.
func (p *Planner) Awaited() map[core.NodeID]int {
	awaited := map[core.NodeID]int{}
	for _, n := range p.nodes {
		awaited[p.id(n)] = n.displaced
	}
	return awaited
}
