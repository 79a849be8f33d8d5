// Package conncount counts the long connections of a pool by slot. It also counts them by key for
// large groups, where a group is all the connections of one key.
//
// The memory for a census depends on the size of the table and on the key ranges in use, not on
// the number of connections. Large groups are searched for only in the slots that were crowded in
// the previous census, so the first census finds none.
package conncount

import (
	"maps"
	"math/bits"
	"slices"

	"roost/internal/core"
)

const (
	// minLarge is the number of connections at which a group is listed individually in a census.
	// The leader sums the censuses of all loops and balancers.
	minLarge = 32
	// maxCandidates is the maximum number of keys counted in crowded slots. A large group is likely
	// to be among the first keys seen.
	maxCandidates = 4096
	// The keys of the fullest namedSlots slots are named for display, up to maxNamed in all.
	namedSlots = 32
	maxNamed   = 96
)

// Counter accumulates one census.
type Counter struct {
	census  core.Census
	table   *core.Table
	shift   int
	before  []uint32 // slot counts of the previous census, or nil
	crowded uint32   // count in before at which a slot is crowded
	fullest uint32   // count in before at which a slot is among the fullest
	split   map[core.KeyHash]bool
	ranges  core.KeyRangeSet
}

// Begin starts a census. last is the previous census, or the zero value.
func Begin(t *core.Table, last core.Census) *Counter {
	slots := min(t.Slots(), core.MaxCensusSlots)
	c := &Counter{table: t, shift: 64 - bits.TrailingZeros(uint(slots)), split: map[core.KeyHash]bool{},
		census: core.Census{Pool: t.Pool, Slots: make([]uint32, slots), Keys: map[core.KeyHash]uint32{}, Nodes: map[core.NodeID]int{}}}
	if len(last.Slots) == slots {
		var total uint32
		var top [namedSlots]uint32 // ascending
		for _, n := range last.Slots {
			total += n
			if n > top[0] {
				top[0] = n
				slices.Sort(top[:])
			}
		}
		c.before = last.Slots
		c.crowded = max(minLarge, total/uint32(slots/4))
		c.fullest = max(top[0], 1)
	}
	return c
}

// Add counts a connection with key k. It returns true at most once per group: for a large group,
// or for one in the fullest slots. The caller should then call Name, unless the key is secret.
func (c *Counter) Add(k core.KeyHash, stray bool) (name bool) {
	slot := k >> c.shift
	keys := c.census.Keys
	c.census.Slots[slot]++
	c.ranges.Add(core.FineRange(k))
	if (c.before != nil && c.before[slot] >= c.crowded && (len(keys) < maxCandidates || keys[k] > 0)) || c.table.Exception(k) != nil {
		keys[k]++
		name = keys[k] == minLarge
	}
	if name || (c.before != nil && c.before[slot] >= c.fullest && len(c.census.Names) < maxNamed) {
		_, named := c.census.Names[k]
		name = !named
	}
	if name {
		c.Name(k, "")
	}
	if stray {
		c.census.Strays++
		if len(c.split) < core.MaxSplit {
			c.split[k] = true
		}
	}
	return name
}

// Name records the text of a group's key, for the log and the live view.
func (c *Counter) Name(k core.KeyHash, text string) {
	if c.census.Names == nil {
		c.census.Names = map[core.KeyHash]string{}
	}
	c.census.Names[k] = text
}

// AddNode adds to a node's connection count, which includes connections without a key.
func (c *Counter) AddNode(id core.NodeID, conns int) { c.census.Nodes[id] += conns }

// End returns the census. The Counter must not be used afterwards.
func (c *Counter) End() core.Census {
	maps.DeleteFunc(c.census.Keys, func(k core.KeyHash, n uint32) bool { return n < minLarge && c.table.Exception(k) == nil })
	c.census.Split = slices.Sorted(maps.Keys(c.split))
	c.census.Ranges = c.ranges.Take()
	return c.census
}
