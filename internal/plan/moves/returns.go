package moves

import (
	"slices"
	"time"

	"roost/internal/core"
)

const (
	// returnWithin is how long displaced groups remain eligible to return to their node. After
	// that, most of their state is on the new node.
	returnWithin = 24 * time.Hour
	// outageCooldown is how long routine rebalances pause after a failure or drain, because nodes
	// are uneven during a rolling restart.
	outageCooldown = 10 * time.Minute
	// tableLag is how long after a drain or failure has ended its last step may still arrive.
	tableLag = 2 * time.Second
)

// Cause is the reason why a group changed its owner.
type Cause string

// The causes, as they appear in the log.
const (
	Failure   Cause = "failure"
	Drain     Cause = "drain"
	Removal   Cause = "removed"
	Return    Cause = "return"
	Pin       Cause = "pin"
	Memory    Cause = "memory"
	Rebalance Cause = "rebalance"
)

// forced reports whether the group's node could not keep it.
func (c Cause) forced() bool { return c == Failure || c == Drain || c == Removal }

// observeOutage records why a node cannot keep groups, if it cannot.
func (p *Planner) observeOutage(n *node) {
	switch {
	case n.weight == 0:
		n.outage = Removal
	case n.Draining || p.pool.Table.Roster[n.ref].Closed:
		n.outage = Drain
	// The grace time may end earlier on the leader than here.
	case !n.serves || n.Unhealthy == core.UnhealthyInGrace:
		n.outage = Failure
	default:
		if p.now.Sub(n.outageAt) >= tableLag {
			n.outage = ""
		}
		return
	}
	n.outageAt = p.now
}

// causeOf infers the cause of a move from the state of the nodes, because the table does not record
// the leader's reason.
func (p *Planner) causeOf(u *unit, from, to *node) Cause {
	switch {
	case from.outage != "" && (from.outageAt == p.now || from.back || !from.short):
		return from.outage
	case to == u.home:
		return Return
	case p.pinned(u):
		return Pin
	case from.short:
		return Memory
	}
	return Rebalance
}

// noteHome remembers the first node that a group was forced to leave. An optional move is permanent
// and clears that record.
func (p *Planner) noteHome(u *unit, from, to *node, cause Cause) {
	switch {
	case cause.forced() && u.home == nil:
		u.home, from.displacedAt, p.displacedAt = from, p.now, p.now
	// If to is not open, the group did not move: we are observing the old table again while the
	// store commits the new one.
	case !cause.forced() && to.open():
		u.home = nil
	}
}

func (p *Planner) mayReturn(u *unit) bool {
	return p.inRoster(u.home) && u.home != u.owner && p.now.Sub(u.home.displacedAt) < returnWithin && !p.pinned(u) && !p.pool.Settings.WhenIdle
}

// canReturnHome reports whether a unit is displaced and its home can take it back.
func (p *Planner) canReturnHome(u *unit) bool {
	return u.home != nil && u.home.open() && !u.home.Doubted && p.fits(u, u.owner, u.home)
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

// Awaited returns for each node how many groups will return to it.
func (p *Planner) Awaited() map[core.NodeID]int {
	awaited := map[core.NodeID]int{}
	for _, n := range p.nodes {
		awaited[p.id(n)] = n.displaced
	}
	return awaited
}

// LargeMove is a change of owner of a large group.
type LargeMove struct {
	Key         core.KeyHash
	Name        string // empty if this balancer has too few of the group's connections
	Connections int
	From, To    core.NodeID
	Cause       Cause
}

func (p *Planner) noteLargeMove(u *unit, from, to *node, cause Cause) {
	if u.lastSize < largeGroup {
		return
	}
	// A proposed table is observed before it takes effect, so a move may be undone.
	undone := slices.IndexFunc(p.moved, func(m LargeMove) bool { return m.Key == u.key && m.From == p.id(to) })
	if undone >= 0 {
		p.moved = slices.Delete(p.moved, undone, undone+1)
		return
	}
	p.moved = append(p.moved, LargeMove{Key: u.key, Name: u.name, Connections: u.lastSize, From: p.id(from), To: p.id(to), Cause: cause})
}

// TakeLargeMoves returns the moves of large groups since the last call.
func (p *Planner) TakeLargeMoves() []LargeMove {
	moved := p.moved
	p.moved = nil
	return moved
}
