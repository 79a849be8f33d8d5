package moves

import (
	"math"
	"slices"
	"time"
)

// With MoveSettings.WhenRequired, nothing evens out the nodes by itself, so the status reports them if all of these hold:
//
//  1. An open node is more than farDeviation from its share.
//  2. A rebalance would move at least minSurplusGroups groups, or more than minDeviation connections. Below that,
//     chance alone makes a small pool uneven.
//  3. No drain or return is under way, and no node has failed within recoveryTime.

const (
	farDeviation     = 0.50
	minSurplusGroups = 10
	// recoveryTime is how long the clients of a node may take to reconnect after its failure.
	recoveryTime = time.Minute
)

// Surplus returns the number of connections that the nodes have above their shares, if that should be reported.
// Otherwise it returns 0.
func (p *Planner) Surplus() int {
	isFar := func(n *node) bool { return n.open() && math.Abs(n.excess()) > farDeviation*n.share }
	if !p.pool.Settings.WhenRequired || !slices.ContainsFunc(p.nodes, isFar) || slices.ContainsFunc(p.nodes, p.loadIsInFlux) {
		return 0
	}
	var conns, groups float64
	for _, n := range p.nodes {
		if excess := n.excess(); n.open() && excess > 0 {
			conns += excess
			groups += excess / float64(n.load) * float64(len(n.units))
		}
	}
	isSmall := groups < minSurplusGroups && conns <= minDeviation
	if isSmall || !slices.ContainsFunc(p.nodes, p.wouldReceive) {
		return 0
	}
	return int(math.Round(conns))
}

func (p *Planner) loadIsInFlux(n *node) bool {
	recovers := n.staying() && n.failedAt != 0 && p.now.Sub(n.healthyAt) < recoveryTime
	return recovers || n.returning > 0 || (n.Draining && n.load > n.pinned)
}

// wouldReceive reports whether a rebalance would move a group to a node. Groups may be too large for that.
func (p *Planner) wouldReceive(n *node) bool {
	if !n.receives() || n.excess() >= 0 {
		return false
	}
	from, _ := p.donor(n)
	return from != nil
}
