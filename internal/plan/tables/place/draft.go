package place

import (
	"slices"

	"roost/internal/core"
)

// draft is a table under construction. It holds each slot's row and its home, which in this package
// means the first home.
//
// A row lists the slot's home and then the other nodes by rank. The exception is a row inherited by
// the second half of a split slot: it keeps the order of the original slot, and nodes added later
// are inserted by rank.
type draft struct {
	ranking
	inParallel func(parts int, work func(part int)) // may be nil
	rows       []core.Row
	homes      []core.NodeRef // by slot; NoNode if unassigned
	slots      []int          // by NodeRef: number of slots with this home
	fairShare  []int          // by NodeRef: share of the slots, rounded down
	fillLimit  []int          // by NodeRef: slot count at which the node gets no more
	trimLimit  []int          // by NodeRef: slot count above which the node loses slots
	reranked   []bool         // by NodeRef: rebuildRow must rank the node again
	near       []*[]uint32    // by NodeRef, during fillAll: slots that have or had the node in their row
	homeless   []uint32       // during fillAll: slots that have or had no home

	// handOver sets these fields.
	settled     []bool // by NodeRef: the node is reserved or has inherited, and takes no further slots
	keepsSecond bool   // a slot's previous home becomes its second home
	vacant      bool   // some slots are only lent, so that shares may be uneven
	shrinks     bool   // a node has more slots than its weight allows
}

// Tolerances around a node's share of slots, in percent.
const (
	// slackFill is how far above its share a node may be filled and, in a first table, how far
	// below its share it may stay. Pure rendezvous hashing gives some of 64 nodes up to 1.28 times
	// their share, and keys also fall unevenly into slots. With a 5% upper tolerance only, 5 of
	// 4,000 sets of ten node names gave some node more than 1.15 times its share of 10,000 keys.
	// With 2% in both directions, none exceeded 1.13.
	slackFill = 2
	// slackTrim is how far a node may exceed its share, plus one slot, before it loses slots merely
	// because shares have shrunk. It is larger than slackFill so that rounding moves nothing.
	slackTrim = 5
	// slackVacant is added to slackTrim while a vacancy is open, because the next join will even out the nodes.
	slackVacant = 20
)

// emptyRow returns a row without nodes.
func emptyRow() core.Row {
	const x = core.NoNode
	return core.Row{x, x, x, x, x, x, x, x}
}

// newDraft returns a draft in which no slot has a home. Its rows are undefined until buildFirst or
// inherit sets them.
func (ws *Workspace) newDraft(t *core.Table) *draft {
	n := len(t.Roster)
	if len(ws.rows) != t.Slots() {
		ws.rows = make([]core.Row, t.Slots())
		ws.homes = make([]core.NodeRef, t.Slots())
	}
	homes := ws.homes
	for slot := range homes {
		homes[slot] = core.NoNode
	}
	return &draft{
		ranking:    newRanking(t),
		inParallel: ws.InParallel,
		rows:       ws.rows,
		homes:      homes,
		slots:      make([]int, n),
		fairShare:  make([]int, n),
		fillLimit:  make([]int, n),
		trimLimit:  make([]int, n),
		reranked:   make([]bool, n),
		settled:    make([]bool, n),
	}
}

// setLimits computes each node's share of slots and its limits. Nodes for which in returns false
// get none.
func (d *draft) setLimits(in func(core.NodeRef) bool) {
	var sum uint64
	for _, c := range d.nodes {
		if in(c.ref) {
			sum += uint64(c.weight)
		}
	}
	for _, c := range d.nodes {
		if !in(c.ref) {
			continue
		}
		share := uint64(len(d.rows)) * uint64(c.weight) // at most 2^42
		above := func(slack uint64) int { return int((share*(100+slack) + 100*sum - 1) / (100 * sum)) }
		d.fairShare[c.ref] = int(share / sum)
		d.fillLimit[c.ref] = above(slackFill)
		d.trimLimit[c.ref] = above(slackTrim) + 1
	}
}

// partSize is the product of nodes and slots that takes about 10 ms to rank.
const partSize = 1 << 23

// rankRows sets each row to the ranking of its slot.
func (d *draft) rankRows() {
	parts := len(d.nodes) * len(d.rows) / partSize
	if parts < 2 || d.inParallel == nil || len(d.nodes) <= core.RowLen {
		d.rank(0, d.rows)
		return
	}
	size := len(d.rows)/parts + 1
	d.inParallel(parts, func(part int) {
		first := min(part*size, len(d.rows))
		d.rank(uint32(first), d.rows[first:min(first+size, len(d.rows))])
	})
}

// buildFirst assigns the homes of a first table. Each slot gets its top-ranked node, except where a
// node would get too many or too few slots.
func (d *draft) buildFirst() {
	d.setLimits(func(core.NodeRef) bool { return true })
	d.rankRows()
	for slot := range d.rows {
		d.setHome(uint32(slot), d.rows[slot][0])
	}
	d.trim(d.fillLimit)
	var needs []need
	for _, c := range d.nodes {
		// With no slot, the node would get one in the next table although nothing changed.
		least := min(1, d.fairShare[c.ref])
		needs = append(needs, need{c.ref, max(least, d.fairShare[c.ref]*(100-slackFill)/100)})
	}
	d.fillAll(needs)
}

func none(core.NodeRef) bool { return false }

// inherit copies homes and rows from prev, splitting slots if the new table has more. changed lists
// the nodes whose weight differs. It returns false and does nothing if none of the old homes
// remains.
func (d *draft) inherit(prev *core.Table, changed []core.NodeRef) bool {
	lives := func(ref core.NodeRef) bool { return ref != core.NoNode && d.roster[ref].Weight > 0 }
	for slot := uint32(0); !lives(prev.Row(slot)[0]); slot++ {
		if int(slot) == prev.Slots()-1 {
			return false
		}
	}
	for slot := range d.rows {
		row := prev.Row(uint32(slot) >> (d.bits - prev.SlotBits))
		d.rows[slot] = *row
		if lives(row[0]) {
			d.setHome(uint32(slot), row[0])
		}
	}
	d.rerank(changed)
	return true
}

// rerank updates all rows for the nodes whose weight has changed.
func (d *draft) rerank(changed []core.NodeRef) {
	if len(changed) == 0 {
		return
	}
	var nodes []candidate
	for _, ref := range changed {
		d.reranked[ref] = true
		if d.roster[ref].Weight > 0 {
			nodes = append(nodes, d.candidate(ref))
		}
	}
	reranked := newGroup(nodes)
	for slot := range uint32(len(d.rows)) {
		if d.affects(slot, &reranked) {
			d.rebuildRow(slot, &reranked)
		}
	}
	clear(d.reranked)
}

// affects reports whether a changed node is in a slot's row, or may enter it.
func (d *draft) affects(slot uint32, reranked *group) bool {
	row := &d.rows[slot]
	for _, ref := range row {
		if ref == core.NoNode || d.reranked[ref] {
			return true
		}
	}
	last := d.scoreIn(slot, row[core.RowLen-1])
	least := thresholdOf(&last)
	i, _ := reranked.next(0, d.slotSeed(slot), &least)
	return i < len(reranked.nodes)
}

// setHome makes ref the home of a slot that has none.
func (d *draft) setHome(slot uint32, ref core.NodeRef) {
	if ref != core.NoNode {
		d.homes[slot] = ref
		d.slots[ref]++
	}
}

// changeHome makes ref a slot's home. The previous home returns to its ranked position in the row,
// unless keepsSecond is set.
func (d *draft) changeHome(slot uint32, ref core.NodeRef) {
	old := d.homes[slot]
	row := d.rows[slot]
	d.setHome(slot, ref)
	if old == core.NoNode {
		d.rebuildRow(slot, &group{})
	} else if d.keepsSecond {
		d.slots[old]--
		d.rebuildRow(slot, &group{})
	} else {
		d.slots[old]--
		d.reranked[old] = true
		reranked := newGroup([]candidate{d.candidate(old)})
		d.rebuildRow(slot, &reranked)
		d.reranked[old] = false
	}
	if d.near != nil {
		d.noteNear(slot, row[:])
	}
}

// rebuildRow rebuilds a slot's row. The home comes first, if there is one, followed by the nodes
// that still have a weight, in their old order. The nodes in reranked are inserted by rank, and the
// best remaining nodes fill up the row.
func (d *draft) rebuildRow(slot uint32, reranked *group) {
	old := d.rows[slot]
	row := emptyRow()
	n := 0
	home := d.homes[slot]
	if home != core.NoNode {
		row[0] = home
		n = 1
	}
	head := n
	for _, ref := range old {
		if ref != core.NoNode && ref != home && d.roster[ref].Weight > 0 && !d.reranked[ref] && n < core.RowLen {
			row[n] = ref
			n++
		}
	}
	var scores [core.RowLen]score // scores of the row's nodes, computed lazily
	scoreAt := func(i int) *score {
		if scores[i].weight == 0 {
			scores[i] = d.scoreIn(slot, row[i])
		}
		return &scores[i]
	}
	// Never append here: a node that ranks below the whole row may also rank below nodes that are
	// not in it yet.
	for i := 0; n > head; i++ {
		last := thresholdOf(scoreAt(n - 1))
		var hash uint64
		if i, hash = reranked.next(i, d.slotSeed(slot), &last); i == len(reranked.nodes) {
			break
		}
		c := reranked.nodes[i]
		at := n
		if c.ref == home {
			continue
		}
		s := d.scoreOf(c, hash)
		for at > head && d.ranksBefore(&s, scoreAt(at-1)) {
			at--
		}
		if at < n {
			n = min(n+1, core.RowLen)
			copy(row[at+1:n], row[at:n])
			copy(scores[at+1:n], scores[at:n])
			row[at] = c.ref
			scores[at] = s
		}
	}
	if n < core.RowLen && n < len(d.nodes) {
		d.best(slot, row[n:], func(ref core.NodeRef) bool { return slices.Contains(row[:n], ref) })
	}
	d.rows[slot] = row
}
