package moves

import (
	"cmp"
	"math"
	"slices"
	"sort"
)

// A rebalance moves groups between open nodes until each is near its share (shares.go). The caller starts one after
// an arrival (arrival.go), periodically if the nodes are uneven, or for an operator. In each step:
//
//  1. If the table has no empty slots for a new node, that node takes sleeping groups (crowded.go).
//  2. The nodes below their shares receive groups, beginning with the node that lacks the most.
//  3. Each group comes from the node with the largest excess that has a group whose move narrows the gap (bestUnit).
//     One of the two nodes must be more than endDeviation from its share.
//  4. The move waits until the receiver is steady and has credit, and the per-minute limit allows it.
//  5. The rebalance ends when no move is made or waiting.

const (
	// A rebalance starts when a node deviates from its share by startDeviation, and ends when all
	// nodes are within endDeviation.
	startDeviation = 0.10
	endDeviation   = 0.05
	// minDeviation is the minimum deviation, in connections, for a routine rebalance.
	minDeviation = 100
)

// Uneven reports whether the nodes are uneven enough for a routine rebalance.
func (p *Planner) Uneven() bool {
	recentOutage := p.displacedAt != 0 && p.now.Sub(p.displacedAt) < outageCooldown
	if !p.pool.Settings.Rebalances() || recentOutage {
		return false
	}
	return slices.ContainsFunc(p.nodes, func(n *node) bool {
		return n.open() && math.Abs(n.excess()) > max(minDeviation, startDeviation*n.share)
	})
}

// evenOut moves groups from nodes above their share to those below. It reports whether there was
// nothing to move.
func (p *Planner) evenOut() (even bool) {
	even = true
	if to := p.needsSleepers(); to != nil && !to.Impaired {
		even = false
		if p.steady(to) {
			p.shareSleepers(to)
		}
	}
	for _, to := range slices.SortedStableFunc(slices.Values(p.nodes), func(a, b *node) int { return cmp.Compare(a.excess(), b.excess()) }) {
		for to.receives() && to.excess() < 0 {
			from, i := p.donor(to)
			if from == nil {
				break
			}
			even = false
			if !p.hasCredit(to, from.units[i]) || !p.steady(to) || p.capped() {
				break
			}
			p.charge(p.move(from, i, to))
		}
	}
	return even
}

// donor returns the node with the largest excess that has a suitable unit for to, and the unit's
// index. It returns nil if there is none.
func (p *Planner) donor(to *node) (best *node, unit int) {
	for _, n := range p.nodes {
		hasSpare := n.open() && n.excess() > 0
		uneven := n.excess() > endDeviation*n.share || -to.excess() > endDeviation*to.share
		outranked := best != nil && n.excess() <= best.excess()
		if !hasSpare || !uneven || outranked {
			continue
		}
		if i := p.bestUnit(n, to); i >= 0 {
			best, unit = n, i
		}
	}
	return best, unit
}

// bestUnit returns the index of the largest unit that takes neither node past its share. Failing
// that, it returns the smallest unit if moving it narrows the gap between the nodes, or else -1.
// Slots that also have a sleeping group are the last resort.
func (p *Planner) bestUnit(from, to *node) int {
	if len(from.units) == 1 && from.pinned == 0 {
		// Any other load of the node is in this large group's slot, and is mostly connections of
		// that group that balancers did not report by key.
		return -1
	}
	room := min(from.excess(), -to.excess())
	upTo := func(size float64) int {
		return sort.Search(len(from.units), func(i int) bool { return float64(from.units[i].size) > size || !p.fits(from.units[i], from, to) })
	}
	within := upTo(room)
	end := upTo(max(room, 0.9*(from.excess()-to.excess())))
	// Ignore the cooldown for a node far below its share, as after a second join within a minute.
	starved := float64(to.load) < to.share/2
	for _, withSleeper := range [...]bool{false, true} {
		movable := func(u *unit) bool {
			mayMoveAgain := !p.inCooldown(u) || (starved && !u.shed)
			return u.hasSleeper == withSleeper && mayMoveAgain
		}
		for i := within - 1; i >= 0; i-- {
			if movable(from.units[i]) {
				return i
			}
		}
		if i := slices.IndexFunc(from.units[within:end], movable); i >= 0 {
			return within + i
		}
	}
	return -1
}
