package place

import (
	"math/bits"
	"slices"

	"roost/internal/core"
)

// maxPacked is the largest number of nodes in a packed table. A row of such a table is one of the
// 5,040 orders of its nodes, so a slot needs at most 13 bits instead of 16 bytes; see [core.Table.SetRows].
// Exceptions are stored in pages, so a table that has any is not packed.
const maxPacked = 7

// pageRows holds the rows of one page.
type pageRows = [core.PageSlots]core.Row

// hasFewNodes reports whether at most maxPacked nodes of t have a weight.
func hasFewNodes(t *core.Table) bool { return countNodes(t) <= maxPacked }

// countNodes returns the number of nodes that have a weight.
func countNodes(t *core.Table) (nodes int) {
	for i := range t.Roster {
		if t.Roster[i].Weight > 0 {
			nodes++
		}
	}
	return nodes
}

// packer builds the packed form of a table's rows.
type packer struct {
	distinct []core.Row
	keys     []rowKey // of distinct
	index    []uint16 // by slot
	// known is a hash table with linear probing, of the positions in distinct plus one. A Go map would take longer
	// than ranking the nodes.
	known []uint16
}

// rowKey holds the first six nodes of a row, which determine the seventh.
type rowKey struct{ first, last uint64 }

func newPacker(t *core.Table) packer {
	orders := countOrders(countNodes(t))
	return packer{distinct: make([]core.Row, 0, min(orders, t.Slots())), index: make([]uint16, 0, t.Slots()), known: make([]uint16, 4<<bits.Len(uint(orders)))}
}

// row returns the row of a slot that has been added.
func (p *packer) row(slot uint32) *core.Row { return &p.distinct[p.index[slot]] }

// finish gives t the rows that have been added.
func (p *packer) finish(t *core.Table) { t.SetRows(p.distinct, p.index) }

// add appends the rows of the next slots. They must be valid rows of at most maxPacked nodes.
func (p *packer) add(rows []core.Row) {
	first := len(p.index)
	p.index = p.index[:first+len(rows)]
	index := p.index[first:]
	mask := uint64(len(p.known) - 1)
	for i := range rows {
		r := &rows[i]
		key := rowKey{uint64(r[0]) | uint64(r[1])<<16 | uint64(r[2])<<32 | uint64(r[3])<<48, uint64(r[4]) | uint64(r[5])<<16}
		at := (key.first ^ key.last<<8) * 0x9e3779b97f4a7c15 >> 48 & mask
		for p.known[at] != 0 && p.keys[p.known[at]-1] != key {
			at = (at + 1) & mask
		}
		if p.known[at] == 0 {
			p.distinct = append(p.distinct, *r)
			p.keys = append(p.keys, key)
			p.known[at] = uint16(len(p.distinct))
		}
		index[i] = p.known[at] - 1
	}
}

// packRanked gives each slot of t, which has few nodes, the ranking k as its row. It needs no row for each slot, and returns the
// distinct ones.
func (ws *Workspace) packRanked(t *core.Table, k *ranking) []core.Row {
	ws.numbers = slices.Grow(ws.numbers[:0], t.Slots())[:t.Slots()]
	k.numberSlots(ws.numbers)
	t.SetRows(k.allOrders(), ws.numbers)
	return k.allOrders()
}

// packByName sets the rows of a table of few nodes that has no history and no pins. changed lists the nodes whose
// weight has changed since prev, which may be nil.
func (ws *Workspace) packByName(t, prev *core.Table, changed []core.NodeRef, shards []core.NodeID) {
	hasSameNodes := prev != nil && prev.Hash == t.Hash && !prev.IsFrozen() && len(changed) == 0 && slices.Equal(prev.Shards(), shards)
	if hasSameNodes && prev.Pages == nil && prev.SlotBits == t.SlotBits {
		t.ShareRows(prev)
		return
	}
	orders := ws.packRanked(t, new(newRanking(t)))
	if t.Sharded {
		spare := spareNodes(t.Roster, shards)
		for i := range orders {
			putShardFirst(&orders[i], spare)
		}
	}
}

// pack replaces the pages of t with the packed form, if t can be packed.
func pack(t *core.Table) {
	if t.Pages == nil || !hasFewNodes(t) || slices.ContainsFunc(t.Pages, func(p *core.Page) bool { return len(p.Exceptions) > 0 }) {
		return
	}
	p := newPacker(t)
	for _, page := range t.Pages {
		p.add(page.Rows[:])
	}
	p.finish(t)
}

// Paged returns t if it has pages, and otherwise a copy that has them.
func Paged(t *core.Table) *core.Table {
	if t.Pages != nil {
		return t
	}
	paged := *t
	paged.SetRows(nil, nil)
	for slot := range uint32(t.Slots()) {
		if slot%core.PageSlots == 0 {
			paged.Pages = append(paged.Pages, new(core.Page))
		}
		*paged.Row(slot) = *t.Row(slot)
	}
	return &paged
}
