package moves

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// tableLag is how long after a drain or failure has ended its last step may still arrive.
const tableLag = 2 * time.Second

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
	case n.failed():
		n.outage = Failure
	default:
		if p.now.Sub(n.outageAt) >= tableLag {
			n.outage = ""
		}
		return
	}
	n.outageAt = p.now
}

// NoteDrainEnded records the end of a node's drain. A short drain can move groups and end between two calls of Observe,
// which would then infer the wrong cause for those moves.
func (p *Planner) NoteDrainEnded(now mono.Time, id core.NodeID) {
	if n := p.byID[id]; n != nil {
		n.outage = Drain
		n.outageAt = now
	}
}

// causeOf infers the cause of a move from the state of the nodes, because the table does not record
// the leader's reason.
func (p *Planner) causeOf(u *unit, from, to *node) Cause {
	// Once an outage is over, a lack of memory is the likelier cause.
	outageIsCurrent := from.outageAt == p.now || from.back
	switch {
	case from.outage != "" && (outageIsCurrent || !from.short):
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
