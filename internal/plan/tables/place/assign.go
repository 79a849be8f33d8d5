package place

import (
	"cmp"
	"math"
	"slices"

	"roost/internal/core"
)

// rebalance gives nodes that gained weight since prev their share of slots, and assigns homes to
// the slots that lost theirs. A node that was added while draining gets no slots until the drain
// ends, because its keys would only pass on to other nodes.
func (d *draft) rebalance(prev *core.Table) {
	in := func(ref core.NodeRef) bool { return d.slots[ref] > 0 || (!d.roster[ref].Closed && !d.settled[ref]) }
	d.setLimits(in)
	var needs []need
	for i, n := range d.roster {
		ref := core.NodeRef(i)
		before := uint32(0)
		if i < len(prev.Roster) {
			before = prev.Roster[i].Weight
		}
		d.shrinks = d.shrinks || (n.Weight > 0 && n.Weight < before)
		if !d.settled[ref] && ((n.Weight > before && in(ref)) || d.slots[ref] == 0) {
			needs = append(needs, need{ref, d.fairShare[ref]})
		}
	}
	d.fillAll(needs)
	d.assignHomeless()
	if d.vacant && !d.shrinks {
		for ref, share := range d.fairShare {
			d.trimLimit[ref] += share * slackVacant / 100
		}
	}
	d.trim(d.trimLimit)
}

func (d *draft) assignHomeless() {
	for slot, home := range d.homes {
		if home == core.NoNode {
			d.changeHome(uint32(slot), d.nextHome(uint32(slot)))
		}
	}
}

// nextHome returns the highest-ranked node for a slot that is not full. Such a node always exists,
// because the fill limits add up to more than the number of slots.
func (d *draft) nextHome(slot uint32) core.NodeRef {
	full := func(ref core.NodeRef) bool { return d.slots[ref] >= d.fillLimit[ref] }
	for _, ref := range d.rows[slot] {
		if ref == core.NoNode {
			break
		}
		if !full(ref) {
			return ref
		}
	}
	var ref [1]core.NodeRef
	if d.best(slot, ref[:], full) == 0 {
		panic("place: every node is full")
	}
	return ref[0]
}

// trim reduces nodes that hold more slots than limit to their fill limit. A node loses the slots in
// which its hash is lowest, each to the next node that is not full.
func (d *draft) trim(limit []int) {
	var lowest []*lowestSlots // by NodeRef; nil for nodes within the limit
	for ref, n := range d.slots {
		if n > limit[ref] {
			if lowest == nil {
				lowest = make([]*lowestSlots, len(d.slots))
			}
			lowest[ref] = &lowestSlots{n: n - d.fillLimit[ref], cutoff: math.MaxUint64}
		}
	}
	if lowest == nil {
		return
	}
	for slot, home := range d.homes {
		if home != core.NoNode && lowest[home] != nil {
			lowest[home].add(uint32(slot), d.hash(uint32(slot), home))
		}
	}
	var leave []uint32
	for _, l := range lowest {
		if l == nil {
			continue
		}
		l.shorten()
		for _, w := range l.list {
			leave = append(leave, w.slot)
		}
	}
	slices.Sort(leave) // the order of nodes must not matter
	for _, slot := range leave {
		d.changeHome(slot, d.nextHome(slot))
	}
}

// lowestSlots selects the n slots with the lowest hashes, without sorting all slots. n must be
// positive.
type lowestSlots struct {
	n      int
	list   []slotRank
	cutoff uint64 // higher hashes are not among the lowest n
}

func (l *lowestSlots) add(slot uint32, hash uint64) {
	if hash > l.cutoff {
		return
	}
	l.list = append(l.list, slotRank{slot: slot, hash: hash})
	if len(l.list) == 2*l.n {
		l.shorten()
	}
}

// shorten reduces the list, which must have at least n slots, to the lowest n.
func (l *lowestSlots) shorten() {
	slices.SortFunc(l.list, func(a, b slotRank) int { return cmp.Or(cmp.Compare(a.hash, b.hash), cmp.Compare(a.slot, b.slot)) })
	l.list = l.list[:l.n]
	l.cutoff = l.list[l.n-1].hash
}

// need is the minimum number of slots that a node should hold.
type need struct {
	ref    core.NodeRef
	enough int
}

// fillAll fills the nodes one after another. It first scans all slots once to find those that have
// each node in their row.
func (d *draft) fillAll(needs []need) {
	// Filling one node never takes slots that another node needs.
	needs = slices.DeleteFunc(needs, func(n need) bool { return d.slots[n.ref] >= n.enough })
	if len(needs) == 0 {
		return
	}
	d.near = make([]*[]uint32, len(d.slots))
	for _, n := range needs {
		d.near[n.ref] = new([]uint32)
	}
	d.homeless = nil
	for slot, home := range d.homes {
		d.noteNear(uint32(slot), nil)
		if home == core.NoNode {
			d.homeless = append(d.homeless, uint32(slot))
		}
	}
	for _, n := range needs {
		d.fill(n.ref, n.enough)
		d.near[n.ref] = nil
	}
	d.near = nil
}

// noteNear adds a slot to d.near for each node still to be filled that is in the slot's row but not
// in before.
func (d *draft) noteNear(slot uint32, before []core.NodeRef) {
	for _, ref := range d.rows[slot] {
		if ref == core.NoNode {
			break
		}
		if slots := d.near[ref]; slots != nil && !slices.Contains(before, ref) {
			*slots = append(*slots, slot)
		}
	}
}

// fill gives a node slots until it holds enough. It takes slots without a home first, then slots of
// overfull nodes, then slots of nodes above their share. Within each class it prefers the slots in
// which the node ranks best.
func (d *draft) fill(ref core.NodeRef, enough int) {
	for _, step := range []struct {
		near  bool // only slots with the node in their row
		limit []int
	}{
		{true, nil},
		{false, nil}, // these slots must move anyway
		{true, d.fillLimit},
		{false, d.trimLimit}, // otherwise trim would give them to other nodes
		{true, d.fairShare},
		{false, d.fairShare},
	} {
		if d.slots[ref] >= enough {
			return
		}
		if !d.anyFree(step.limit) {
			continue
		}
		for _, w := range d.slotsFor(ref, enough-d.slots[ref], step.near, step.limit) {
			if d.slots[ref] < enough && d.free(d.homes[w.slot], step.limit) {
				d.changeHome(w.slot, ref)
			}
		}
	}
}

// free reports whether a slot may be taken from home, which requires that home holds more than its
// limit. If limit is nil, only slots without a home are free.
func (d *draft) free(home core.NodeRef, limit []int) bool {
	if home == core.NoNode || limit == nil {
		return home == core.NoNode && limit == nil
	}
	return d.slots[home] > limit[home]
}

// anyFree reports whether any node holds more slots than its limit or, if limit is nil, whether any slot has no home.
func (d *draft) anyFree(limit []int) bool {
	held := 0
	for ref, n := range d.slots {
		if limit != nil && n > limit[ref] {
			return true
		}
		held += n
	}
	return limit == nil && held < len(d.homes)
}

// slotRank is how well a node ranks in a slot.
type slotRank struct {
	slot uint32
	rank int    // number of nodes in the slot's row that rank higher
	hash uint64 // the node's hash in the slot
}

// slotsFor returns the free slots, ordered by how well the node ranks in them. If near is set, it
// returns only slots that have the node in their row, otherwise only the others. Among slots
// without a home, it may omit some beyond the first enough.
func (d *draft) slotsFor(ref core.NodeRef, enough int, near bool, limit []int) []slotRank {
	var out []slotRank
	consider := func(slot uint32) {
		home := d.homes[slot]
		if home == ref || !d.free(home, limit) {
			return
		}
		rank := slices.Index(d.rows[slot][:], ref)
		if (rank >= 0) != near {
			return
		}
		if near && home != core.NoNode && d.beats(slot, ref, home) {
			rank-- // the home comes first in the row regardless of its rank
		}
		out = append(out, slotRank{slot, rank, d.hash(slot, ref)})
	}
	switch {
	case near:
		for _, slot := range *d.near[ref] {
			consider(slot)
		}
	case limit == nil:
		d.homeless = slices.DeleteFunc(d.homeless, func(slot uint32) bool { return d.homes[slot] != core.NoNode })
		for _, slot := range d.homeless {
			consider(slot)
		}
		out = keepBest(out, enough)
	default: // rare
		for slot := range d.homes {
			consider(uint32(slot))
		}
	}
	slices.SortFunc(out, func(a, b slotRank) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(b.hash, a.hash), cmp.Compare(a.slot, b.slot))
	})
	return slices.Compact(out) // a slot appears twice if the node reentered its row
}

// keepBest shortens a long list to at least n entries with the highest hashes, to avoid sorting all
// of it. It relies on hashes being uniformly distributed.
func keepBest(list []slotRank, n int) []slotRank {
	likely := 2*n + 32
	if len(list) < 2*likely {
		return list
	}
	least := ^(math.MaxUint64 / uint64(len(list)) * uint64(likely))
	var best []slotRank
	for _, w := range list {
		if w.hash >= least {
			best = append(best, w)
		}
	}
	if len(best) < n {
		return list
	}
	return best
}
