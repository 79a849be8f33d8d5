package moves

import (
	"cmp"
	"slices"

	"roost/internal/core"
)

// maxGroupKeys is the number of keys listed for groups that share a slot.
const maxGroupKeys = 3

// Largest returns up to n of the largest connected groups, largest first. Groups that move together
// are listed as one.
func (p *Planner) Largest(n int) (groups []core.GroupLoad) {
	var top []*unit
	p.eachOccupied(p.pool.Dead, func(u *unit, _ *node) {
		if u.size == 0 || u.owner == nil {
			return
		}
		if tooSmall := len(top) == n && u.size < top[n-1].size; tooSmall {
			return
		}
		at, _ := slices.BinarySearchFunc(top, u, func(a, b *unit) int {
			return cmp.Or(b.size-a.size, cmp.Compare(a.slot, b.slot), cmp.Compare(a.key, b.key))
		})
		top = slices.Insert(top, at, u)
		top = top[:min(len(top), n)]
	})
	keys := map[*unit][]string{}
	split := map[*unit]bool{}
	unitOf := func(k core.KeyHash) *unit { return cmp.Or(p.keys[k], p.slots[p.pool.Table.SlotOf(k)]) }
	for k, name := range p.pool.Census.Names {
		if u := unitOf(k); name != "" {
			keys[u] = append(keys[u], name)
		}
	}
	for _, k := range p.pool.Census.Split {
		split[unitOf(k)] = true
	}
	for _, u := range top {
		names := slices.Sorted(slices.Values(keys[u]))
		groups = append(groups, core.GroupLoad{Keys: names[:min(len(names), maxGroupKeys)], Slot: u.slot, Node: p.id(u.owner), Connections: u.size, Split: split[u]})
	}
	return groups
}
