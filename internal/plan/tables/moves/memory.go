package moves

import (
	"math"
	"time"

	"roost/internal/core"
)

// A node that is short of memory sheds groups, with MoveSettings.WhenRequired only during a rebalance:
//
//  1. Above relieveAbove, it owes the part of its connections that would bring it down to relieveTo. That assumes
//     that connections account for all of the memory, which errs toward moving too few. It owes more only once its
//     reports can show the effect.
//  2. The debt ends at relieveTo, or when the node fails.
//  3. The smallest groups go first, within the per-minute limit. A group stays if another node has just shed it, or
//     if it would take a sleeping group along and enough others can move.
//  4. Each goes to the least loaded node that is open and steady, and has the memory for it.
//  5. Above urgentAbove, any group may go, and the per-minute limit does not apply. If no open and steady node has the
//     memory, any healthy node that has it will do.

// Thresholds as fractions of a node's memory.
const (
	fullUntil    = 0.70
	fullFrom     = 0.75 // the node gets no new groups
	relieveTo    = 0.80
	relieveAbove = core.ShedsAbove
	urgentAbove  = 0.95 // it sheds despite the per-minute limit and cooldowns, even to full nodes

	// memoryLag is how long a move takes to show in the nodes' memory reports.
	memoryLag = 10 * time.Second
)

// IsShortOfMemory reports whether a node gets no new groups because it uses too much of its memory.
func (p *Planner) IsShortOfMemory(id core.NodeID) bool {
	n := p.byID[id]
	return n != nil && n.short
}

// observeMemory updates a node's memory cost per connection, and whether it is short of memory. A node becomes short at
// fullFrom, and stays short until its use falls below fullUntil.
func (p *Planner) observeMemory(n *node) {
	if p.now.Sub(n.sentAt) >= memoryLag {
		n.expected = 0
	}
	cost := (n.Memory + n.expected) / float64(max(1, n.load))
	cheaper := n.Memory > 0 && cost < n.cost
	becomesFull := n.Memory >= fullFrom && !n.short
	if cheaper || (becomesFull && n.load > 0) {
		n.cost = cost
	}
	n.short = n.Memory >= fullFrom || (n.short && n.Memory >= fullUntil)
}

// relieve moves groups off a node that owes connections. It reports whether further moves only wait for a limit.
func (p *Planner) relieve(from *node) (pending bool) {
	p.updateDebt(from)
	urgent := from.Memory > urgentAbove
	spareSleepers := from.mixed < len(from.units)*3/4
	for i := 0; i < len(from.units) && from.owed > 0; {
		if !urgent && p.capped() {
			return true
		}
		u := from.units[i]
		justShed := u.shed && p.inCooldown(u)
		spared := justShed || (u.hasSleeper && spareSleepers)
		if spared && !urgent {
			i++
			continue
		}
		to := p.reliefTarget(u, from, urgent)
		if to == nil || !p.hasCredit(to, u) {
			return to != nil
		}
		p.charge(p.move(from, i, to))
		from.owed -= u.size
		from.relieved = p.now
	}
	return false
}

// updateDebt sets the number of connections that a node must shed to get down to relieveTo. A new debt waits until the
// node's memory report can show the last moves. The debt ends at relieveTo, or when the node fails (rules 1 and 2).
func (p *Planner) updateDebt(from *node) {
	reportIsCurrent := p.now.Sub(from.relieved) >= memoryLag
	switch {
	case from.Memory <= relieveTo || from.failed():
		from.owed = 0
	case from.Memory > relieveAbove && from.owed <= 0 && reportIsCurrent:
		from.owed = int(math.Ceil(float64(from.load) * (1 - relieveTo/from.Memory)))
	}
}

// reliefTarget returns the node for a unit that is shed, or nil.
func (p *Planner) reliefTarget(u *unit, from *node, urgent bool) *node {
	to := p.leastLoaded(func(n *node) bool { return n.open() && p.steady(n) && p.fits(u, from, n) })
	if to == nil && urgent {
		return p.leastLoaded(func(n *node) bool { return !n.Impaired && p.fits(u, from, n) })
	}
	return to
}

// fits reports whether a node can take a unit without having to shed groups itself.
func (p *Planner) fits(u *unit, from, to *node) bool {
	return to.Memory+to.expected+memoryFor(u, from, to) <= relieveAbove
}

// memoryFor estimates the memory that a unit will use on node to. Memory divided by connections is
// an overestimate on both nodes, so it uses the lower figure, unless to has been full before and
// shown a higher cost.
func memoryFor(u *unit, from, to *node) float64 {
	here := from.Memory / float64(max(1, from.load)) * float64(from.weight) / float64(to.weight)
	there := (to.Memory + to.expected) / float64(max(1, to.load))
	if to.Memory == 0 {
		return 0
	}
	return float64(u.size) * max(to.cost, min(here, there))
}
