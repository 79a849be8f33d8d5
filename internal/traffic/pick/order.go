package pick

import (
	"slices"

	"roost/internal/core"
)

// order is a key's ordering of the nodes: the row of its slot, followed by the rest of the ring.
// Unlike a [core.Walk], it contains each node exactly once and supports random access.
type order struct {
	table *core.Table
	row   *core.Row
	slot  uint32
}

func orderOf(t *core.Table, k core.KeyHash) order {
	slot := t.SlotOf(k)
	return order{t, t.Row(slot), slot}
}

// at returns the node at position i, which must be less than the result of span.
func (o *order) at(i int) core.NodeRef {
	if i < core.RowLen {
		return o.row[i]
	}
	// A stride that is coprime to the ring's length permutes the ring. If the permutation
	// yields a node that is already in the row, use the node that it yields at that node's row
	// position instead.
	n := uint32(o.table.RingLen())
	strides := o.table.Stride
	stride := strides[o.slot%uint32(len(strides))]
	for {
		ref := o.table.RingAt((o.slot/core.MaxStrides%n + uint32(i)*stride) % n)
		if i = slices.Index(o.row[:], ref); i < 0 {
			return ref
		}
	}
}

// span returns the number of positions needed to include the given number of homes that accept
// requests. Beyond the row the result is an estimate, because an exact count would take time
// proportional to the number of homes.
func (o *order) span(p *core.PoolView, homes int) int {
	if p.ActiveNodes == o.table.RingLen() {
		return homes
	}
	active := p.ActiveNodes
	for i, ref := range o.row {
		if homes == 0 || ref == core.NoNode {
			return i
		}
		if p.Nodes[ref].TakesKeys {
			homes--
			active--
		}
	}
	rest := o.table.RingLen() - core.RowLen
	active = max(active, 1)
	return core.RowLen + min(rest, (homes*rest+active-1)/active)
}
