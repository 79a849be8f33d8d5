package place

import (
	"cmp"
	"slices"

	"roost/internal/core"
)

// In a table that places by name, each row is the plain rendezvous ranking of its slot, and the rest of a key's
// order follows the sorted names. Balancers that list the same names and weights therefore agree on every key, whatever
// their histories. Only the NodeRefs may differ. Nothing evens out the shares, and no node inherits slots.
//
// Balancers of different releases must agree too, so the hash, the number of slots, the ranking and the ring are a
// format. testdata/by_name.txt pins them.

// byNameSlotBits does not grow with the pool, because a slot that is split ranks the nodes anew. With 65,536 slots,
// the share of one of 100 nodes has a standard deviation of 4 %.
const byNameSlotBits = 16

// isRanked reports whether each row of t is known to be the ranking of its slot, so that its roster determines all rows.
func isRanked(t *core.Table) bool {
	return t.PlacesByName() && !t.IsFrozen() && (!t.Sharded || len(t.Shards()) == countNodes(t))
}

// rankByName sets each row to the ranking of its slot. changed lists the nodes whose weight has changed since prev.
// prev may be nil: reusing its rows saves time, but does not affect the result.
func (d *draft) rankByName(prev *core.Table, changed []core.NodeRef) {
	canReuseRows := prev != nil && prev.Hash == core.ByNameHash() && isRanked(prev) && prev.SlotBits == d.bits
	if !canReuseRows || len(changed) > len(d.nodes)/4 {
		d.rankRows()
		return
	}
	for slot := range d.rows {
		d.rows[slot] = *prev.Row(uint32(slot))
	}
	d.rerank(changed) // no slot has a home, so the rows stay in the order of rank
}

// rankPins returns pins in which a number of homes is replaced by the top-ranked nodes of the key. Unlike the order of
// the ring, that ranking changes by only one node when a node joins or leaves.
func (d *draft) rankPins(t *core.Table, pins []core.PinIntent) []core.PinIntent {
	pins = slices.Clone(pins)
	for i := range pins {
		pin := &pins[i]
		if pin.Homes == 0 || len(pin.Nodes) > 0 || len(d.nodes) == 0 {
			continue
		}
		slot := t.SlotOf(t.Hash.Sum([]byte(pin.Key)))
		for _, ref := range d.topRanked(slot, int(pin.Homes)) {
			pin.Nodes = append(pin.Nodes, d.roster[ref].ID)
		}
		pin.Homes = 0
	}
	return pins
}

// topRanked returns the n best nodes of a slot, or all if there are fewer.
func (k *ranking) topRanked(slot uint32, n int) (refs []core.NodeRef) {
	for len(refs) < min(n, len(k.nodes)) {
		var next core.Row
		found := k.best(slot, next[:], func(ref core.NodeRef) bool { return slices.Contains(refs, ref) })
		refs = append(refs, next[:found]...)
	}
	return refs[:min(n, len(refs))]
}

// sortedByName returns the nodes that have a weight, or nil if there is none.
func sortedByName(roster []core.RosterNode) (refs []core.NodeRef) {
	for ref := range roster {
		if roster[ref].Weight > 0 {
			refs = append(refs, core.NodeRef(ref))
		}
	}
	slices.SortFunc(refs, func(a, b core.NodeRef) int { return cmp.Compare(roster[a].ID, roster[b].ID) })
	return refs
}
