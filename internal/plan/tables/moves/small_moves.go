package moves

import (
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// The moves of groups that are not large are recorded by unit, which is cheap, and resolved to groups
// only when the caller takes them. Large groups are in cause.go.

// SmallMove is a change of owner of a group that is not large. Group.Node is its new owner.
type SmallMove struct {
	core.Group
	From  core.NodeID
	Cause Cause
}

// unitID identifies a unit across changes of the table's size.
type unitID struct {
	first    core.KeyHash // the key, or the first hash of the slot
	slotBits uint8        // 0 for a key
}

func (id unitID) slotHas(k core.KeyHash) bool { return (k^id.first)>>(64-id.slotBits) == 0 }

// unitMove is a change of a unit's owner. It has been undone if from equals to.
type unitMove struct {
	unitID
	from, to core.NodeID
	cause    Cause
	size     int
	about    bool      // size may include the connections of other groups
	seenAt   mono.Time // groups that were last used before this time sleep
}

// unitMoves holds the moves since the last call of TakeSmallMoves, at most one for each unit.
type unitMoves struct {
	list  []unitMove
	index map[unitID]int
}

func (p *Planner) addUnitMove(m unitMove) {
	if p.smallMoves == nil {
		p.smallMoves = &unitMoves{index: map[unitID]int{}}
	}
	all := p.smallMoves
	i, found := all.index[m.unitID]
	if !found {
		all.index[m.unitID] = len(all.list)
		all.list = append(all.list, m)
		return
	}
	// A proposed table is observed before it takes effect, so a move may be undone and repeated.
	if first := &all.list[i]; first.to != m.to {
		first.to = m.to
		first.cause = m.cause
	}
}

// noteSmallMove records a unit's change of owner. A key without an exception is recorded with its slot.
func (p *Planner) noteSmallMove(u *unit, from, to *node, cause Cause) {
	id := unitID{first: u.key}
	if u.key == 0 {
		slotBits := p.pool.Table.SlotBits
		id = unitID{core.KeyHash(u.slot) << (64 - slotBits), slotBits}
	} else if p.exception(u) == nil {
		return
	}
	p.addUnitMove(unitMove{unitID: id, from: p.id(from), to: p.id(to), cause: cause, size: u.size, seenAt: u.seenAt})
}

// notePins records the groups that have moved because a pin was set or removed since the observation last.
// Such a group changes its unit, so no unit changes its owner. Call it before the units are updated.
func (p *Planner) notePins(last *Pool) {
	t := p.pool.Table
	if last.Table == nil || last.Table == t || last.Table.Hash != t.Hash {
		return
	}
	for _, tables := range [...][2]*core.Table{{last.Table, t}, {t, last.Table}} {
		for ex := range exceptions(tables[0]) {
			if ex.Cause == core.Pin && tables[1].Exception(ex.Key) == nil {
				p.notePin(last, ex.Key)
			}
		}
	}
}

func (p *Planner) notePin(last *Pool, k core.KeyHash) {
	m := unitMove{unitID: unitID{first: k}, from: ownerID(last.Table, last.Dead, k), to: ownerID(p.pool.Table, p.pool.Dead, k), cause: Pin}
	usedAt, remembered := p.lastUse(k)
	if !remembered || m.from == m.to {
		return
	}
	slot := p.slots[last.Table.SlotOf(k)]
	if own := p.keys[k]; own != nil {
		m.size = own.size
	} else if slot != nil && usedAt >= slot.seenAt {
		m.size = slot.size
		m.about = p.rangesInUse(last.Table, k, slot.seenAt) > 1
	}
	p.addUnitMove(m)
}

// rangesInUse counts the ranges in the slot of k that were used at or after since.
func (p *Planner) rangesInUse(t *core.Table, k core.KeyHash, since mono.Time) (count int) {
	for _, s := range rangesOfSlot(p.seen, k, t.SlotBits) {
		if first, end := s.index.Slots(t.SlotBits); s.at >= since && first <= t.SlotOf(k) && t.SlotOf(k) < end {
			count++
		}
	}
	return count
}

// rangesOfSlot returns the ranges of all coarse ranges that overlap the slot of k.
func rangesOfSlot(seen []rangeUse, k core.KeyHash, slotBits uint8) []rangeUse {
	slotBits = min(slotBits, core.CoarseRangeBits)
	shift := core.FineRangeBits - slotBits
	slot := core.FineRange(k) >> shift
	start, _ := searchRange(seen, slot<<shift)
	if start == len(seen) || seen[start].index>>shift != slot {
		return nil
	}
	ranges, _ := cutSlot(seen[start:], slotBits)
	return ranges
}

// TakeSmallMoves returns up to limit moves of small groups since the last call, and the number of the
// others. That number may count groups whose hashes share a range as one. names may be nil.
func (p *Planner) TakeSmallMoves(limit int, names core.GroupNames) (moved []SmallMove, omitted int) {
	all := p.smallMoves
	p.smallMoves = nil
	if all == nil {
		return nil, 0
	}
	f := finder{Inventory: p.sharedInventory(), names: names}
	for _, m := range all.list {
		if m.from == m.to {
			continue
		}
		if len(moved) == limit && !f.hasKeyIn(m.unitID) { // a failure may move 100,000 slots, so only count them
			omitted += countRanges(p.seen, m.unitID)
			continue
		}
		for _, g := range p.groupsOfMove(&f, m, all) {
			if len(moved) == limit {
				omitted++
				continue
			}
			g.Node = m.to
			moved = append(moved, SmallMove{Group: g.Group, From: m.from, Cause: m.cause})
		}
	}
	return moved, omitted
}

// hasKeyIn reports whether a unit is a key, or is a slot that has a key that the planner tracks.
func (v *Inventory) hasKeyIn(id unitID) bool {
	at, _ := slices.BinarySearch(v.keys, id.first)
	return id.slotBits == 0 || (at < len(v.keys) && id.slotHas(v.keys[at]))
}

// countRanges returns the number of unnamed groups that an Inventory would list for a slot.
func countRanges(seen []rangeUse, slot unitID) (count int) {
	at, _ := searchRange(seen, core.KeyRange(slot.first>>(64-core.FineRangeBits)))
	for i := at; i < len(seen) && slot.slotHas(seen[i].index.FirstHash()); i++ {
		if isRepeated := i+1 < len(seen) && seen[i+1].index.Coarse() == seen[i].index; !isRepeated {
			count++
		}
	}
	return count
}

// groupsOfMove returns the small groups of a moved unit, with their connections.
func (p *Planner) groupsOfMove(f *finder, m unitMove, all *unitMoves) []foundGroup {
	isLarge := func(k core.KeyHash) bool { return p.keys[k] != nil && p.keys[k].lastSize >= largeGroup }
	if m.slotBits == 0 {
		if isLarge(m.first) {
			return nil
		}
		g := core.Group{GroupName: core.GroupName{Hash: m.first}, Connections: m.size, About: m.about}
		f.findKnown(core.FineRange(m.first).Coarse())
		if i := slices.IndexFunc(f.known, func(n core.GroupName) bool { return n.Hash == m.first }); i >= 0 {
			g.GroupName = f.known[i]
		}
		return []foundGroup{{Group: g}}
	}
	groups := slices.DeleteFunc(f.groupsIn(rangesOfSlot(p.seen, m.first, m.slotBits)), func(g foundGroup) bool {
		if !m.slotHas(g.Hash) {
			return true
		}
		_, movedAlone := all.index[unitID{first: g.Hash}]
		return movedAlone || isLarge(g.Hash) || p.pool.Table.Exception(g.Hash) != nil
	})
	var awake []*foundGroup
	for i := range groups {
		if m.size > 0 && groups[i].usedAt >= m.seenAt {
			awake = append(awake, &groups[i])
		}
	}
	divide(m.size, awake)
	for _, g := range awake {
		g.About = len(awake) > 1
	}
	return groups
}
