package moves

import (
	"math"
	"time"

	"roost/internal/core"
)

// Thresholds as fractions of a node's memory.
const (
	fullUntil    = 0.70
	fullFrom     = 0.75 // the node gets no new groups
	relieveTo    = 0.80
	relieveAbove = 0.85 // the node sheds groups
	urgentAbove  = 0.95 // it sheds despite the per-minute limit and cooldowns, even to full nodes

	// memoryLag is how long a move takes to show in the nodes' memory reports.
	memoryLag = 10 * time.Second
)

func (p *Planner) observeMemory(n *node) {
	if p.now.Sub(n.sentAt) >= memoryLag {
		n.expected = 0
	}
	if cost := (n.Memory + n.expected) / float64(max(1, n.load)); n.Memory > 0 && cost < n.cost || n.Memory >= fullFrom && !n.short && n.load > 0 {
		n.cost = cost
	}
	n.short = n.Memory >= fullFrom || n.short && n.Memory >= fullUntil
}

// relieve moves the smallest groups off a node that is short of memory. It assumes that connections
// account for all of the memory, which errs toward moving too few, and then waits for the next
// report.
func (p *Planner) relieve(from *node) {
	switch {
	case from.Memory <= relieveTo || !from.serves || from.Unhealthy == core.UnhealthyInGrace:
		from.owed = 0
	case from.Memory > relieveAbove && from.owed <= 0 && p.now.Sub(from.relieved) >= memoryLag:
		from.owed = int(math.Ceil(float64(from.load) * (1 - relieveTo/from.Memory)))
	}
	urgent := from.Memory > urgentAbove
	spareSleepers := from.mixed < len(from.units)*3/4 // enough other units can move
	for i := 0; i < len(from.units) && from.owed > 0 && (urgent || !p.capped()); {
		u := from.units[i]
		if !urgent && (u.shed && p.now < u.cooldownUntil || u.hasSleeper && spareSleepers) {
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
