package moves

import (
	"cmp"
	"math"
	"slices"
)

const (
	// A rebalance starts when a node is off its share by startOff, and ends when all are within endOff.
	startOff = 0.10
	endOff   = 0.05
	// minOff is by how many connections a node must be off for a rebalance without a cause.
	minOff = 100
)

// setShares divides the connections of open nodes by weight. A node that is above that with one group, or with its pins, keeps those,
// and the others share the rest.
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

// least is the load below which it is no use to bring a node.
func (n *node) least() float64 {
	if len(n.units) == 0 {
		return float64(n.pinned)
	}
	return float64(max(n.pinned, n.units[len(n.units)-1].size))
}

func (n *node) excess() float64 { return float64(n.load) - n.share }

// Arrived reports, once, that a node has joined or changed its weight, has been healthy since, and is off its share. A node that
// returns counts as one that joins if it has no groups to get back.
func (p *Planner) Arrived() (some bool) {
	displaced := slices.ContainsFunc(p.nodes, func(n *node) bool { return n.away > 0 })
	for _, n := range p.nodes {
		if n.arrived && n.open() && p.steady(n) {
			n.arrived, n.recheck = false, displaced
			some = some || math.Abs(n.excess()) > startOff*n.share || p.needsSleepers() == n
		}
	}
	return some && !p.pool.Settings.WhenIdle
}

// Uneven reports whether a rebalance is worth it without a cause.
func (p *Planner) Uneven() bool {
	if p.pool.Settings.WhenIdle || p.displacedAt != 0 && p.now-p.displacedAt < int64(outageRest) {
		return false
	}
	return slices.ContainsFunc(p.nodes, func(n *node) bool { return n.open() && math.Abs(n.excess()) > max(minOff, startOff*n.share) })
}

// evenOut moves groups from nodes above their share to those below. It reports whether there was nothing to move.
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

// donor returns the node with the largest excess that has a unit for another one, or nil.
func (p *Planner) donor(to *node) (best *node, unit int) {
	for _, n := range p.nodes {
		off := n.excess() > endOff*n.share || -to.excess() > endOff*to.share
		if !n.open() || n.excess() <= 0 || !off || best != nil && n.excess() <= best.excess() {
			continue
		}
		if i := p.bestUnit(n, to); i >= 0 {
			best, unit = n, i
		}
	}
	return best, unit
}

// bestUnit is the largest that takes neither node past its share, else the smallest if it brings them closer together, else -1.
func (p *Planner) bestUnit(from, to *node) int {
	if len(from.units) == 1 && from.pinned == 0 {
		return -1 // what else it has is in the slot of that large group, and mostly parts of it that balancers did not name
	}
	best, room, gap := -1, min(from.excess(), -to.excess()), from.excess()-to.excess()
	for i, u := range from.units {
		if size := float64(u.size); size > room && (best >= 0 || size > 0.9*gap) || !p.fits(u, from, to) {
			break
		}
		if p.now >= u.restUntil || !u.shed && float64(to.load) < to.share/2 { // a second join within a minute
			best = i
		}
	}
	return best
}
