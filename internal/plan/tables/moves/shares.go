package moves

import (
	"cmp"
	"slices"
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
			conns = conns + float64(n.load)
			weight = weight + float64(n.weight)
		case n.Draining:
			conns += float64(n.load)
		default:
			n.share = float64(n.load)
		}
	}
	slices.SortStableFunc(open, func(a, b *node) int { return cmp.Compare(b.least()/float64(b.weight), a.least()/float64(a.weight)) })
	for _, n := range open {
		n.share = max(n.least(), conns*float64(n.weight)/weight)
		conns = conns - n.share
		weight = weight - float64(n.weight)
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
