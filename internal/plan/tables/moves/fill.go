package moves

import (
	"slices"

	"roost/internal/core"
)

// No group leaves an independent broker to even out the load, so a broker that arrives (arrival.go) is filled with new groups:
//
//  1. Once it is steady, it gets all empty slots (empty.go). Several such brokers share them by weight.
//  2. That ends when it is within endDeviation of its share of the groups. Connections would be the wrong measure: a new
//     group has few of them at first, and a sleeping group has none. A displaced group counts for its home.
//  3. It also ends with an operator's rebalance, after which the broker has its share of the connections.
//
// Other pools are not filled that way, because their rooms with only plain requests look like empty slots.

// observeFilling updates which nodes are being filled. Call it after counting the nodes' groups.
func (p *Planner) observeFilling() {
	var groups, weight float64
	for _, n := range p.nodes {
		if n.weight > 0 {
			groups += float64(n.ownGroups)
			weight += float64(n.weight)
		}
	}
	for _, n := range p.nodes {
		lacksGroups := float64(n.ownGroups)*weight < (1-endDeviation)*groups*float64(n.weight)
		n.filling = p.pool.Settings.OnDisk && (n.filling || n.arrived) && lacksGroups
	}
}

// getsAllNewGroups reports whether a node is being filled, and is fit for that now.
func (p *Planner) getsAllNewGroups(n *node) bool { return n.filling && n.receives() && p.steady(n) }

// EndFilling stops filling all nodes (rule 3).
func (p *Planner) EndFilling() {
	for _, n := range p.nodes {
		n.filling = false
	}
}

// filledNodes returns the nodes of a pool of independent brokers that are not being filled.
func (p *Planner) filledNodes() (ids []core.NodeID) {
	for _, n := range p.nodes {
		if p.pool.Settings.OnDisk && n.weight > 0 && !n.filling {
			ids = append(ids, p.id(n))
		}
	}
	return ids
}

// resumeFilling fills the nodes that are not among the filled ones of a History. That includes a node that has joined
// while no balancer was running.
func (p *Planner) resumeFilling(filled []core.NodeID) {
	for _, n := range p.nodes {
		isNew := len(filled) > 0 && !slices.Contains(filled, p.id(n))
		n.filling = n.filling || isNew
	}
}
