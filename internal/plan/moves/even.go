package moves

import (
	"cmp"
	"math"
	"slices"
	"sort"
)

const (
	// A rebalance starts when a node deviates from its share by startDeviation, and ends when all
	// nodes are within endDeviation.
	startDeviation = 0.10
	endDeviation   = 0.05
	// minDeviation is the minimum deviation, in connections, for a routine rebalance.
	minDeviation = 100
)

// setShares divides the connections among the open nodes by weight. If a node's largest group or
// its pinned groups exceed its share, it keeps that load, and the other nodes divide the rest.
func (p *Planner) setShares() {
	var open []*node
	var conns, weight float64
	for _, n := range p.nodes {
		n.share = 0
		switch {
		case n.open():
			open = append(open, n)
			conns, weight = conns+float64(n.load), weight+float64(n.weight)
		case n.Draining:
			conns += float64(n.load)
		default:
			n.share = float64(n.load)
		}
	}
	slices.SortStableFunc(open, func(a, b *node) int { return cmp.Compare(b.least()/float64(b.weight), a.least()/float64(a.weight)) })
	for _, n := range open {
		n.share = max(n.least(), conns*float64(n.weight)/weight)
		conns, weight = conns-n.share, weight-float64(n.weight)
	}
}

// least returns the lowest load worth reducing a node to: its pinned connections or its largest
// unit.
func (n *node) least() float64 {
	if len(n.units) == 0 {
		return float64(n.pinned)
	}
	return float64(max(n.pinned, n.units[len(n.units)-1].size))
}

func (n *node) excess() float64 { return float64(n.load) - n.share }

// Arrived reports, once per event, that a node has joined or changed its weight, has been healthy
// since, and deviates from its share. A returning node counts as joining if it has no groups to get
// back.
func (p *Planner) Arrived() (some bool) {
	displaced := slices.ContainsFunc(p.nodes, func(n *node) bool { return n.displaced > 0 })
	for _, n := range p.nodes {
		if n.arrived && n.open() && p.steady(n) && !p.rollout.reserves(n, p.now) {
			n.arrived, n.recheck = false, displaced
			some = some || math.Abs(n.excess()) > startDeviation*n.share || p.needsSleepers() == n
		}
	}
	return some && p.pool.Settings.Rebalances()
}

// Uneven reports whether the nodes are uneven enough for a routine rebalance.
func (p *Planner) Uneven() bool {
	if !p.pool.Settings.Rebalances() || p.displacedAt != 0 && p.now.Sub(p.displacedAt) < outageCooldown {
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
	if to := p.needsSleepers(); to != nil && !to.Doubted {
		even = false
		if p.steady(to) {
			p.shareSleepers(to)
		}
	}
	for _, to := range slices.SortedStableFunc(slices.Values(p.nodes), func(a, b *node) int { return cmp.Compare(a.excess(), b.excess()) }) {
		for to.open() && !to.Doubted && to.excess() < 0 {
			from, i := p.donor(to)
			if from == nil {
				break
			}
			if even = false; !p.hasCredit(to, from.units[i]) || !p.steady(to) || p.capped() {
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
		off := n.excess() > endDeviation*n.share || -to.excess() > endDeviation*to.share
		if !n.open() || n.excess() <= 0 || !off || best != nil && n.excess() <= best.excess() {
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
	for _, withSleeper := range [...]bool{false, true} {
		// Ignore the cooldown for a node far below its share, as after a second join within a
		// minute.
		movable := func(u *unit) bool {
			return u.hasSleeper == withSleeper && (p.now >= u.cooldownUntil || !u.shed && float64(to.load) < to.share/2)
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
