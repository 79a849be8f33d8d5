package moves

import (
	"math"
	"slices"
)

// The arrival of a node may start a rebalance. In a pool with groups, a node arrives when:
//
//  1. It joins or changes its weight. A removed node that has groups to get back does not count as joining.
//  2. It returns from a failure or drain, and neither has nor awaits groups of its own. A balancer that has missed
//     the drain leaves that decision to the others.
//  3. Displaced groups return, and the node last arrived while groups were displaced. The returning groups may have
//     made up its share.
//  4. It is left without groups soon after its join, as a failure or a split can cause.

// Arrived reports, once per event, that a node has joined or changed its weight, has been healthy
// since, and deviates from its share. A returning node counts as joining if it has no groups to get
// back.
func (p *Planner) Arrived() (some bool) {
	displaced := slices.ContainsFunc(p.nodes, func(n *node) bool { return n.displaced > 0 })
	for _, n := range p.nodes {
		ready := n.open() && p.steady(n)
		if n.arrived && ready && !p.rollout.reserves(n, p.now) {
			n.arrived = false
			n.recheck = displaced
			some = some || math.Abs(n.excess()) > startDeviation*n.share || p.needsSleepers() == n
		}
	}
	return some && p.pool.Settings.Rebalances()
}

// observeWeight marks a node as arrived if it has joined or changed its weight in a pool with groups. A removed node
// that rejoins and has groups to get back is not marked (rule 1).
func (p *Planner) observeWeight(n *node, old uint32) {
	changed := n.weight > 0 && n.weight != old
	rejoined := old == 0 && n.displaced > 0
	switch {
	case !p.hasUnits():
		n.arrived = false
	case changed && !rejoined:
		n.arrived = true
		n.joinedAt = p.now
	}
}

// observeArrival marks a node as arrived if it may lack its share: it is back from a failure or drain without groups, it may
// have lost groups that returned home, or it is empty again soon after its join (rules 2 to 4). Call it after counting the
// node's groups.
func (p *Planner) observeArrival(n *node, groupsReturned bool) {
	ownsNone := n.displaced == 0 && n.groups == n.pins
	wasEmpty := n.empty
	n.empty = n.receives() && ownsNone
	justJoined := n.joinedAt != 0 && p.now.Sub(n.joinedAt) < outageCooldown

	returnsEmpty := n.back && ownsNone && !n.missedDrain
	mayLoseShare := groupsReturned && n.recheck
	emptiedAgain := justJoined && n.empty && !wasEmpty
	if returnsEmpty || mayLoseShare || emptiedAgain {
		n.arrived = true
	}
}
