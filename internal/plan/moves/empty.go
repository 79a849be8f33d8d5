package moves

import (
	"slices"
	"time"

	"roost/internal/core"
)

// minRefill is the minimum deficit of empty slots at which a node is given more. It avoids churn in
// a nearly full table, where the few empty slots keep changing.
const minRefill = 16

// censusLag is how long a new connection may be missing from the census. Counting, collecting the
// counts, and sending them to the leader each happen twice a second.
const censusLag = 1500 * time.Millisecond

// moveEmptySlots steers new groups by reassigning empty slots. It takes them from nodes that are
// full, unhealthy or draining, and returns them when those nodes recover.
func (p *Planner) moveEmptySlots() {
	t := p.pool.Table
	takes := func(n *node) bool { return n.open() && !n.Doubted }
	fallback := p.leastLoaded(takes)
	if fallback == nil {
		return
	}
	// In a pool with only requests and no long connections, slots that look empty do hold keys.
	reallyEmpty := p.hasUnits() || p.pool.Raw || p.pool.Settings.WhenIdle
	empty := make([]int, len(p.nodes))
	for i, u := range p.slots {
		slot := uint32(i)
		if u.occupied() {
			continue
		}
		row := t.Row(slot)
		first := p.nodes[row[0]]
		if first.Unhealthy != "" && p.now.Sub(first.failedAt) < censusLag {
			continue // a group may have connected just before the failure
		}
		if u != nil && u.lender != nil && takes(u.lender) && p.inRoster(u.lender) {
			if first != u.lender {
				p.step.Slots[slot] = u.lender.ref
				continue
			}
			u.lender = nil
		}
		if first.open() || !reallyEmpty || p.nodes[t.SlotOwner(p.pool.Dead, slot)].open() {
			empty[row[0]]++
			continue
		}
		if !first.Draining && p.unitAt(slot).lender == nil {
			p.slots[slot].lender = first
		}
		p.step.Slots[slot] = fallback.ref
		if at := slices.IndexFunc(row[:], func(r core.NodeRef) bool { return r != core.NoNode && takes(p.nodes[r]) }); at >= 0 {
			p.step.Slots[slot] = row[at]
		}
	}
	if len(p.step.Slots) == 0 {
		p.refill(empty)
	}
}

// keepEmptySlots reverts the slots that a newly built table gives to full or draining nodes because
// they are below their share.
func (p *Planner) keepEmptySlots(next *core.Table, step Step) {
	t := p.pool.Table
	for slot := range uint32(next.Slots()) {
		old := slot >> (next.SlotBits - t.SlotBits)
		from, to := t.Row(old)[0], next.Row(slot)[0]
		if from == to || int(max(from, to)) >= len(p.nodes) || p.slots[old].occupied() || next.Roster[from].Weight == 0 {
			continue
		}
		if n := p.nodes[to]; n.serves && !n.open() {
			step.Slots[slot] = from
		}
	}
}

// refill tops up one node that has less than half its share of the empty slots. It prefers slots in
// whose rows the node ranks high.
func (p *Planner) refill(empty []int) {
	var slots, weight int64
	for _, n := range p.nodes {
		if n.open() {
			slots, weight = slots+int64(empty[n.ref]), weight+int64(n.weight)
		}
	}
	deficit := func(n *node) int { return int(slots*int64(n.weight)/weight) - empty[n.ref] }
	at := slices.IndexFunc(p.nodes, func(n *node) bool { return n.open() && p.steady(n) && deficit(n) > max(minRefill, empty[n.ref]) })
	if at < 0 {
		return
	}
	to := p.nodes[at]
	for place := 1; place <= core.RowLen; place++ {
		for i := 0; i < len(p.slots) && deficit(to) > 0; i++ {
			row := p.pool.Table.Row(uint32(i))
			from := p.nodes[row[0]]
			_, taken := p.step.Slots[uint32(i)]
			if !taken && !p.slots[i].occupied() && from.open() && deficit(from) < 0 && (place == core.RowLen || row[place] == to.ref) {
				p.step.Slots[uint32(i)] = to.ref
				empty[from.ref]--
				empty[to.ref]++
			}
		}
	}
}
