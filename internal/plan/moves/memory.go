package moves

import (
	"math"
	"time"

	"roost"
)

// Parts of a node's memory.
const (
	fullUntil    = 0.70
	fullFrom     = 0.75 // it gets no new groups
	relieveTo    = 0.80
	relieveAbove = 0.85 // it gives groups away
	urgentAbove  = 0.95 // whatever has moved in the last minute, and to full nodes if there are no others

	// memoryLag is how long it takes until a move shows in what nodes report.
	memoryLag = 10 * time.Second
)

func (p *Planner) observeMemory(n *node) {
	if p.now-n.sentAt >= int64(memoryLag) {
		n.expected = 0
	}
	if cost := (n.Memory + n.expected) / float64(max(1, n.load)); n.Memory > 0 && cost < n.cost || n.Memory >= fullFrom && !n.short && n.load > 0 {
		n.cost = cost
	}
	n.short = n.Memory >= fullFrom || n.short && n.Memory >= fullUntil
}

// relieve has a node that is short of memory give away its smallest groups. It acts as if connections took all of the memory, which
// moves too few, and then waits for the next report.
func (p *Planner) relieve(from *node) {
	switch {
	case from.Memory <= relieveTo || !from.serves || from.Unhealthy == roost.UnhealthyInGrace:
		from.owed = 0
	case from.Memory > relieveAbove && from.owed <= 0 && p.now-from.relieved >= int64(memoryLag):
		from.owed = int(math.Ceil(float64(from.load) * (1 - relieveTo/from.Memory)))
	}
	urgent := from.Memory > urgentAbove
	for i := 0; i < len(from.units) && from.owed > 0 && (urgent || !p.capped()); {
		u := from.units[i]
		if !urgent && u.shed && p.now < u.restUntil {
			i++
			continue
		}
		to := p.leastLoaded(func(n *node) bool { return n.open() && p.steady(n) && p.fits(u, from, n) })
		if to == nil && urgent {
			to = p.leastLoaded(func(n *node) bool { return !n.Doubted && p.fits(u, from, n) })
		}
		if to == nil || !p.hasCredit(to, u) {
			return
		}
		p.charge(p.move(from, i, to))
		from.owed -= u.size
		from.relieved = p.now
	}
}

// fits reports whether a node can take a unit without having to give groups away itself.
func (p *Planner) fits(u *unit, from, to *node) bool {
	return to.Memory+to.expected+memoryFor(u, from, to) <= relieveAbove
}

// memoryFor estimates what a unit will take at another node. Memory divided by connections is too much at both, so the lower one counts,
// unless the node has been full before.
func memoryFor(u *unit, from, to *node) float64 {
	here := from.Memory / float64(max(1, from.load)) * float64(from.weight) / float64(to.weight)
	there := (to.Memory + to.expected) / float64(max(1, to.load))
	if to.Memory == 0 {
		return 0
	}
	return float64(u.size) * max(to.cost, min(here, there))
}
