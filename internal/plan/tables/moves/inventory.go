package moves

import (
	"cmp"
	"iter"
	"math/bits"
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// The planner tracks ranges of hashes and slots, not groups. An Inventory derives the groups for display:
//
//  1. Each known key in a remembered range is a group. A range without a known key is one unnamed group.
//  2. A group that the census counts by key has that count.
//  3. The other connections of a slot of the census are divided evenly among its other groups whose ranges are in
//     use. The result is exact if there is only one such group.

// Inventory is the state of a pool's groups at one observation.
type Inventory struct {
	now  mono.Time
	pool Pool
	seen []rangeUse
	keys []core.KeyHash // the hashes that the planner itself has, sorted
}

// Inventory returns a copy of the state of the groups, which any goroutine may read. It is empty
// before the first call of Observe.
func (p *Planner) Inventory() *Inventory {
	v := p.sharedInventory()
	v.seen = slices.Clone(v.seen)
	return v
}

// sharedInventory returns an Inventory that is valid until the next observation.
func (p *Planner) sharedInventory() *Inventory {
	v := &Inventory{now: p.now, pool: p.pool, seen: p.seen}
	for k, u := range p.keys {
		if u.occupied() {
			v.keys = append(v.keys, k)
		}
	}
	for k := range p.pool.Census.Keys {
		v.keys = append(v.keys, k)
	}
	slices.Sort(v.keys)
	v.keys = slices.Compact(v.keys)
	return v
}

// Remembers reports whether the range of a hash has a group.
func (v *Inventory) Remembers(k core.KeyHash) bool {
	_, remembered := lastUseIn(v.seen, k)
	return remembered
}

func searchRange(seen []rangeUse, r core.KeyRange) (at int, found bool) {
	return slices.BinarySearchFunc(seen, r, func(s rangeUse, r core.KeyRange) int { return cmp.Compare(s.index, r) })
}

// lastUseIn returns the last use of the fine or the coarse range of a hash.
func lastUseIn(seen []rangeUse, k core.KeyHash) (at mono.Time, remembered bool) {
	for _, r := range [...]core.KeyRange{core.FineRange(k), core.FineRange(k).Coarse()} {
		if i, found := searchRange(seen, r); found {
			at = max(at, seen[i].at)
			remembered = true
		}
	}
	return at, remembered
}

// Groups yields all groups in the order of their coarse ranges. names may be nil.
func (v *Inventory) Groups(names core.GroupNames) iter.Seq[core.Group] {
	return func(yield func(core.Group) bool) {
		slotBits := uint8(core.CoarseRangeBits)
		if slots := len(v.pool.Census.Slots); slots > 0 {
			slotBits = uint8(min(bits.Len(uint(slots))-1, core.CoarseRangeBits))
		}
		f := finder{Inventory: v, names: names}
		for rest := v.seen; len(rest) > 0; {
			var ranges []rangeUse
			ranges, rest = cutSlot(rest, slotBits)
			slot, _ := ranges[0].index.Slots(slotBits)
			groups := f.groupsIn(ranges)
			v.countConnections(groups, slot)
			for _, g := range groups {
				g.Node = ownerID(v.pool.Table, v.pool.Dead, g.Hash)
				if !yield(g.Group) {
					return
				}
			}
		}
	}
}

// ownerID returns the owner of a key, or "" if no node is usable.
func ownerID(t *core.Table, dead *core.Liveness, k core.KeyHash) core.NodeID {
	ref := t.Owner(dead, k)
	if ref == core.NoNode {
		return ""
	}
	return t.Roster[ref].ID
}

// cutSlot splits seen after the ranges that are in the same one of 1<<slotBits slots as the first.
func cutSlot(seen []rangeUse, slotBits uint8) (ranges, rest []rangeUse) {
	shift := core.FineRangeBits - slotBits
	end := 0
	for end < len(seen) && seen[end].index>>shift == seen[0].index>>shift {
		end++
	}
	return seen[:end], seen[end:]
}

// foundGroup is a group with the last use of its range.
type foundGroup struct {
	core.Group
	usedAt mono.Time
}

// finder finds the groups of ranges (rule 1). It reuses its buffers.
type finder struct {
	*Inventory
	names  core.GroupNames // may be nil
	known  []core.GroupName
	groups []foundGroup
}

// groupsIn returns the groups of whole coarse ranges. The result is valid until the next call.
func (f *finder) groupsIn(seen []rangeUse) []foundGroup {
	f.groups = f.groups[:0]
	for len(seen) > 0 {
		var ranges []rangeUse
		ranges, seen = cutSlot(seen, core.CoarseRangeBits)
		f.findKnown(ranges[0].index.Coarse())
		f.addGroups(ranges)
	}
	return f.groups
}

// findKnown sets f.known to the known keys of a coarse range.
func (f *finder) findKnown(coarse core.KeyRange) {
	f.known = f.known[:0]
	if f.names != nil {
		f.known = f.names(f.known, f.pool.Table.Pool, coarse)
	}
	at, _ := slices.BinarySearch(f.keys, coarse.FirstHash())
	for _, k := range f.keys[at:] {
		if core.FineRange(k).Coarse() != coarse {
			break
		}
		if !slices.ContainsFunc(f.known, func(n core.GroupName) bool { return n.Hash == k }) {
			f.known = append(f.known, core.GroupName{Hash: k})
		}
	}
}

// addGroups adds the groups of the ranges within one coarse range.
func (f *finder) addGroups(ranges []rangeUse) {
	start := len(f.groups)
	for _, name := range f.known {
		if at, remembered := lastUseIn(ranges, name.Hash); remembered {
			f.groups = append(f.groups, foundGroup{core.Group{GroupName: name}, at})
		}
	}
	for _, s := range ranges {
		hasName := slices.ContainsFunc(f.known, func(n core.GroupName) bool { return core.FineRange(n.Hash) == s.index })
		// A pool that has begun to record fine ranges has most of its older groups in both forms.
		isRepeated := s.index == s.index.Coarse() && (len(ranges) > 1 || len(f.groups) > start)
		if !hasName && !isRepeated {
			unnamed := core.GroupName{Hash: s.index.FirstHash()}
			f.groups = append(f.groups, foundGroup{core.Group{GroupName: unnamed}, s.at})
		}
	}
}

// countConnections sets the connections of the groups of one slot of the census (rules 2 and 3).
func (v *Inventory) countConnections(groups []foundGroup, slot uint32) {
	census := &v.pool.Census
	if len(census.Slots) == 0 {
		return
	}
	rest := int(census.Slots[slot])
	var large, small []*foundGroup
	for i := range groups {
		g := &groups[i]
		g.Connections = int(census.Keys[g.Hash])
		rest -= g.Connections
		switch {
		case v.pool.Table.Exception(g.Hash) != nil: // all of its connections are counted by key
		case g.Connections > 0:
			large = append(large, g)
		case g.usedAt == v.now:
			small = append(small, g)
		}
	}
	if rest <= 0 {
		return
	}
	// An event loop with few connections of a large group does not count them by key.
	sharers := small
	if len(small) == 0 {
		sharers = large
	}
	divide(rest, sharers)
	for _, g := range slices.Concat(large, small) {
		g.About = len(large)+len(small) > 1
	}
}

// divide adds equal parts of conns to the groups.
func divide(conns int, groups []*foundGroup) {
	for i, g := range groups {
		g.Connections += (conns + i) / len(groups)
	}
}
