package place

import (
	"slices"

	"roost/internal/core"
)

// maxPacked is the largest number of nodes in a packed table. A row of such a table is one of the
// 120 orders of its nodes, so a slot needs at most one byte instead of 16; see [core.Table.SetRows].
// Exceptions are stored in pages, so a table that has any is not packed.
const maxPacked = 5

// pageRows holds the rows of one page.
type pageRows = [core.PageSlots]core.Row

// hasFewNodes reports whether at most maxPacked nodes of t have a weight.
func hasFewNodes(t *core.Table) bool {
	nodes := 0
	for i := range t.Roster {
		if t.Roster[i].Weight > 0 {
			nodes++
		}
	}
	return nodes <= maxPacked
}

// packer builds the packed form of a table's rows.
type packer struct {
	distinct []core.Row
	index    []uint8 // by slot
	// known is a hash table of the distinct rows, with linear probing. A Go map would take longer
	// than ranking the nodes.
	known [256]struct {
		key   uint64
		index uint8
		used  bool
	}
}

func newPacker(t *core.Table) packer { return packer{index: make([]uint8, 0, t.Slots())} }

// row returns the row of a slot that has been added.
func (p *packer) row(slot uint32) *core.Row { return &p.distinct[p.index[slot]] }

// finish gives t the rows that have been added.
func (p *packer) finish(t *core.Table) { t.SetRows(p.distinct, p.index) }

// add appends the rows of the next slots. They must be valid rows of at most maxPacked nodes.
func (p *packer) add(rows []core.Row) {
	first := len(p.index)
	p.index = p.index[:first+len(rows)]
	index := p.index[first:]
	for i := range rows {
		r := &rows[i]
		key := uint64(r[0]) | uint64(r[1])<<16 | uint64(r[2])<<32 | uint64(r[3])<<48 // four nodes determine the fifth
		at := uint8(key * 0x9e3779b97f4a7c15 >> 56)
		for p.known[at].used && p.known[at].key != key {
			at++
		}
		e := &p.known[at]
		if !e.used {
			e.key = key
			e.index = uint8(len(p.distinct))
			e.used = true
			p.distinct = append(p.distinct, *r)
		}
		index[i] = e.index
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
