// Package census counts the long connections of a pool by slot, and those of large groups by key.
//
// Guarantee: a count takes memory by the size of the table, however many connections and groups there are.
//
// Trap: large groups are looked for in slots that were crowded in the count before, so a first count knows none.
package census

import (
	"maps"
	"math/bits"
	"slices"

	"roost"
)

const (
	// minLarge is how many connections a group must have in one count to be named. The leader adds up those of all loops and balancers.
	minLarge = 32
	// maxCandidates bounds the keys that are counted in crowded slots. A large group is likely to be among the first that come.
	maxCandidates = 4096
)

// Counter makes one census.
type Counter struct {
	census  roost.Census
	table   *roost.Table
	shift   int
	before  []uint32 // the slots of the count before, or nil
	crowded uint32   // in before
	split   map[roost.KeyHash]bool
	ranges  roost.KeyRangeSet
}

// Begin starts a count. last is the one before, or the zero value.
func Begin(t *roost.Table, last roost.Census) *Counter {
	slots := min(t.Slots(), roost.MaxCensusSlots)
	c := &Counter{table: t, shift: 64 - bits.TrailingZeros(uint(slots)), split: map[roost.KeyHash]bool{},
		census: roost.Census{Pool: t.Pool, Slots: make([]uint32, slots), Keys: map[roost.KeyHash]uint32{}, Nodes: map[roost.NodeID]int{}}}
	if len(last.Slots) == slots {
		var total uint32
		for _, n := range last.Slots {
			total += n
		}
		c.before, c.crowded = last.Slots, max(minLarge, total/uint32(slots/4))
	}
	return c
}

// Add counts a connection with a key. It reports true, once, when the key's group turns out to be large: the caller then calls Name.
func (c *Counter) Add(k roost.KeyHash, stray bool) (large bool) {
	slot, keys := k>>c.shift, c.census.Keys
	c.census.Slots[slot]++
	c.ranges.Add(k.Range())
	if c.before != nil && c.before[slot] >= c.crowded && (len(keys) < maxCandidates || keys[k] > 0) || c.table.Exception(k) != nil {
		keys[k]++
		large = keys[k] == minLarge
	}
	if stray {
		if c.census.Strays++; len(c.split) < roost.MaxSplit {
			c.split[k] = true
		}
	}
	return large
}

// Name records the text of a large group's key, for the log.
func (c *Counter) Name(k roost.KeyHash, text string) {
	if c.census.Names == nil {
		c.census.Names = map[roost.KeyHash]string{}
	}
	c.census.Names[k] = text
}

// AddNode counts connections at a node, with a key or without.
func (c *Counter) AddNode(id roost.NodeID, conns int) { c.census.Nodes[id] += conns }

// End returns the census. The counter is not to be used again.
func (c *Counter) End() roost.Census {
	maps.DeleteFunc(c.census.Keys, func(k roost.KeyHash, n uint32) bool { return n < minLarge && c.table.Exception(k) == nil })
	c.census.Split = slices.Sorted(maps.Keys(c.split))
	c.census.Ranges = c.ranges.Take()
	return c.census
}
