package moves

import (
	"slices"
	"time"

	"roost"
)

const (
	// returnWithin is how long a node's groups will still return to it. After that, most of their state is where they are.
	returnWithin = 24 * time.Hour
	// outageRest is how long routine rebalances wait after a failure or drain. Nodes are uneven in a rolling restart.
	outageRest = 10 * time.Minute
	// tableLag is how long after the end of a drain or failure its last step may still arrive.
	tableLag = 2 * time.Second
)

// Cause is why a group changed its owner.
type Cause string

// The causes, as the log names them.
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
	case !n.serves || n.Unhealthy == roost.UnhealthyInGrace: // the leader's grace time may end first
		n.outage = Failure
	default:
		if p.now-n.outageAt >= int64(tableLag) {
			n.outage = ""
		}
		return
	}
	n.outageAt = p.now
}

// causeOf infers the cause of a move from the state of the nodes, because only the leader knows what it planned.
func (p *Planner) causeOf(u *unit, from, to *node) Cause {
	switch {
	case from.outage != "" && (from.outageAt == p.now || !from.short):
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

// noteHome remembers the first node that a group had to leave. An optional move to another node is for good.
func (p *Planner) noteHome(u *unit, from, to *node, cause Cause) {
	switch {
	case cause.forced() && u.home == nil:
		u.home, from.displacedAt, p.displacedAt = from, p.now, p.now
	case !cause.forced() && to.open(): // else this is the older table again, while a store takes its time with the newer one
		u.home = nil
	}
}

func (p *Planner) mayReturn(u *unit) bool {
	return p.inRoster(u.home) && u.home != u.owner && p.now-u.home.displacedAt < int64(returnWithin) && !p.pinned(u) && !p.pool.Settings.WhenIdle
}

// homeTakes reports whether a unit has a home that has room for it.
func (p *Planner) homeTakes(u *unit) bool {
	return u.home != nil && u.home.open() && !u.home.Doubted && p.fits(u, u.owner, u.home)
}

// returnGroups sends groups back to the nodes that they had to leave. It reports whether any have yet to go.
func (p *Planner) returnGroups() (pending bool) {
	for _, from := range p.nodes {
		for _, u := range from.sleepers {
			if p.homeTakes(u) && p.steady(u.home) {
				p.assign(u, u.home)
			}
		}
		for i := len(from.units) - 1; i >= 0; i-- {
			u := from.units[i]
			if !p.homeTakes(u) {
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
func (p *Planner) Awaited() map[roost.NodeID]int {
	awaited := map[roost.NodeID]int{}
	for _, n := range p.nodes {
		awaited[p.id(n)] = n.away
	}
	return awaited
}

// LargeMove is a change of owner of a large group.
type LargeMove struct {
	Key         roost.KeyHash
	Name        string // empty if this balancer has too few of its connections to know
	Connections int
	From, To    roost.NodeID
	Cause       Cause
}

func (p *Planner) noteLargeMove(u *unit, from, to *node, cause Cause) {
	if u.lastSize < largeGroup {
		return
	}
	// A proposed table is observed before it is in force, so a move may be taken back.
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
