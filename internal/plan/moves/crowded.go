package moves

import (
	"cmp"
	"math/bits"
	"slices"
)

// Groups that share a slot share their node. So when many slots are occupied, new groups follow old ones to a node that should get
// none, and a new node finds few slots that it may take. The table then gets more slots, up to one for each key range.

const (
	// A table is crowded when more than one in crowdedPart of its slots is occupied. It grows to slotsPerGroup slots for each group.
	crowdedPart   = 8
	slotsPerGroup = 16
)

// growTo returns the slot bits that the table needs, or 0 if it has enough.
func (p *Planner) growTo() uint8 {
	want := uint8(min(bits.Len(uint(len(p.seen)*slotsPerGroup)), rangeBits))
	if want <= p.pool.Table.SlotBits || len(p.used) <= len(p.slots)/crowdedPart || p.saturated() {
		return 0
	}
	avoided := func(n *node) bool { return n.serves && (n.full() || n.Draining && p.pool.Settings.WhenIdle) }
	if !slices.ContainsFunc(p.nodes, avoided) && p.newcomer() == nil {
		return 0
	}
	return want
}

// saturated reports whether most key ranges are in use, so that more slots would not help.
func (p *Planner) saturated() bool { return len(p.seen) > 1<<rangeBits/2 }

// settled returns how many of a node's units a rebalance of connections leaves alone.
func (p *Planner) settled(n *node) int {
	if p.pool.Settings.WhenIdle {
		return n.groups
	}
	return len(n.sleepers)
}

// settledShares returns how many settled units each unit of weight would have if open nodes were even, and their total.
func (p *Planner) settledShares() (perWeight float64, total int) {
	weight := 0
	for _, n := range p.nodes {
		if n.open() {
			total, weight = total+p.settled(n), weight+int(n.weight)
		}
	}
	return float64(total) / float64(max(1, weight)), total
}

// newcomer returns a node that has less than half its share of the settled units, if those crowd the table.
func (p *Planner) newcomer() *node {
	perWeight, total := p.settledShares()
	if total <= len(p.slots)/crowdedPart {
		return nil
	}
	for _, n := range p.nodes {
		if n.open() && n.away == 0 && float64(p.settled(n)) < perWeight*float64(n.weight)/2 {
			return n
		}
	}
	return nil
}

// needsSleepers returns a newcomer that can get its share of the keys only by taking groups that are asleep.
func (p *Planner) needsSleepers() *node {
	if _, total := p.settledShares(); !p.saturated() || total <= len(p.slots)/2 {
		return nil
	}
	return p.newcomer()
}

// shareSleepers gives a node its share of the sleeping groups, those first that have slept longest.
func (p *Planner) shareSleepers(to *node) {
	perWeight, _ := p.settledShares()
	share := func(n *node) int { return int(perWeight * float64(n.weight)) }
	var spare []*unit
	for _, n := range p.nodes {
		if excess := len(n.sleepers) - share(n); n.open() && excess > 0 {
			slices.SortStableFunc(n.sleepers, byLastUse)
			spare = append(spare, n.sleepers[:excess]...)
		}
	}
	slices.SortStableFunc(spare, byLastUse)
	for _, u := range spare[:min(len(spare), share(to)-len(to.sleepers))] {
		p.assign(u, to)
	}
}

func byLastUse(a, b *unit) int { return cmp.Compare(a.usedAt, b.usedAt) }
