package roost

import (
	"maps"
	"slices"
	"time"
)

// MoveSettings say how the groups of a pool with owners change nodes. A group is all long connections of one key: raw and upgraded ones,
// event streams and gRPC streams.
type MoveSettings struct {
	Rate      int           // connections a second that move to one node, over all balancers; 0: connections stay where they are
	LimitsNew bool          // Rate also bounds all new long connections to a node
	WhenIdle  bool          // keys in use stay through joins and drains, and requests count as use
	Every     time.Duration // how often nodes are evened out without a cause; 0: never
	PerMinute int           // percent of all connections that may move in a minute, except in drains and emergencies
	Grace     time.Duration // how long the groups of a failed node wait for it
	Remember  time.Duration // how long a group counts as present after its last connection
}

// Pace is what control lets this balancer do with the long connections of a pool now.
type Pace struct {
	Rate   int  // this balancer's part of MoveSettings.Rate
	Paused bool // only connections at dead nodes move: another balancer lacks the table, or the network has just healed
}

// MovesStatus is how the groups of a pool are placed, over all balancers that are heard.
type MovesStatus struct {
	Rebalance   string `json:"rebalance"`           // idle, running, stopped
	Connections int    `json:"connections"`         // long ones with a key
	Strays      int    `json:"strays"`              // of these: not at the owner of their key
	SplitGroups int    `json:"split_groups"`        // that have strays; counted up to 1,024
	Waiting     int    `json:"waiting"`             // new connections that wait because of the rate
	Moved       uint64 `json:"moved"`               // connections that this balancer has sent to another node
	Paused      bool   `json:"paused"`              // strays stay until balancers agree and the network is calm
	WhenIdle    bool   `json:"when_idle,omitempty"` // keys in use stay on their nodes

	Nodes []NodeLoad `json:"nodes"`
}

// NodeLoad is one node of a MovesStatus.
type NodeLoad struct {
	ID          NodeID  `json:"id"`
	Connections int     `json:"connections"`      // of the groups that it owns
	Open        int     `json:"open"`             // long connections that are there now
	Share       int     `json:"share"`            // what it would have if all were even by weight
	Memory      float64 `json:"memory,omitempty"` // in use, 0 to 1, as it reports
	Full        bool    `json:"full,omitempty"`   // it gets no new groups: it is short of memory, or Unhealthy is "serving"

	Groups    int `json:"groups,omitempty"`    // that it owns, connected or remembered; those that share a slot count as one
	Returning int `json:"returning,omitempty"` // groups that left in a failure or drain, and are about to return to it
	// Unhealthy says why a node keeps its groups although it fails its health checks: "serving" (its connections are alive) or "grace".
	Unhealthy string `json:"unhealthy,omitempty"`
}

// Values of NodeLoad.Unhealthy.
const (
	UnhealthyServing = "serving"
	UnhealthyInGrace = "grace"
)

// MemoryReport is how much of its memory a node uses, from 0 to 1.
type MemoryReport struct {
	Pool PoolID  `json:"Pool"`
	Node NodeID  `json:"Node"`
	Used float64 `json:"Used"`
}

// Census counts the long connections with a key that one balancer has in a pool. It is immutable once handed over.
type Census struct {
	Pool  PoolID             `json:"Pool"`
	Slots []uint32           `json:"Slots,omitempty"` // by the upper bits of their keys' hashes; a power of two, at most MaxCensusSlots
	Keys  map[KeyHash]uint32 `json:"Keys,omitempty"`  // of those, the groups that are large or have an exception
	Nodes map[NodeID]int     `json:"Nodes,omitempty"` // by where they are, those without a key included

	Ranges KeyRanges          `json:"Ranges,omitempty"` // of the keys that are connected, or were a moment ago
	Names  map[KeyHash]string `json:"-"`                // the texts of Keys; they stay in this process

	Strays  int       `json:"Strays,omitempty"`  // connections that are not at the owner of their key
	Split   []KeyHash `json:"Split,omitempty"`   // their keys in order, at most MaxSplit
	Waiting int       `json:"Waiting,omitempty"` // new connections that wait because of the rate
}

const (
	// MaxCensusSlots bounds a census at what 1,024 nodes have. Slots of larger tables are counted together with their neighbours.
	MaxCensusSlots = 1 << 16
	// MaxSplit is how many split groups a census names.
	MaxSplit = 1024
)

// SumCensuses returns one census for each pool, in the order in which they first appear.
func SumCensuses(all []Census) (sums []Census) {
	at := map[PoolID]int{}
	for _, c := range all {
		if c.Ranges == nil {
			c.Ranges = rangesOfSlots(c.Slots)
		}
		if i, ok := at[c.Pool]; ok {
			sums[i].add(&c)
			continue
		}
		at[c.Pool] = len(sums)
		c.Slots, c.Keys, c.Nodes = slices.Clone(c.Slots), maps.Clone(c.Keys), maps.Clone(c.Nodes)
		c.Names = maps.Clone(c.Names)
		sums = append(sums, c)
	}
	return sums
}

// rangesOfSlots returns all ranges of the slots that have connections. Earlier releases send no ranges.
func rangesOfSlots(slots []uint32) (ranges KeyRanges) {
	for i, conns := range slots[:min(len(slots), keyRanges)] {
		for r := i * keyRanges / len(slots); conns > 0 && r < (i+1)*keyRanges/len(slots); r++ {
			ranges = append(ranges, uint16(r))
		}
	}
	return ranges
}

func (c *Census) add(o *Census) {
	if len(o.Slots) > len(c.Slots) {
		c.Slots = c.Spread(len(o.Slots))
	}
	sums := c.Slots
	for i, n := range o.Spread(len(sums)) {
		sums[i] += n
	}
	c.Keys, c.Nodes = addCounts(c.Keys, o.Keys), addCounts(c.Nodes, o.Nodes)
	c.Ranges = c.Ranges.Union(o.Ranges)
	if c.Names == nil {
		c.Names = maps.Clone(o.Names)
	} else {
		maps.Copy(c.Names, o.Names)
	}
	c.Strays += o.Strays
	c.Waiting += o.Waiting
	split := slices.Concat(c.Split, o.Split)
	slices.Sort(split)
	split = slices.Compact(split)
	c.Split = split[:min(len(split), MaxSplit)]
}

// Equal reports whether both say the same.
func (c Census) Equal(o Census) bool {
	sameSlots := len(c.Slots) == len(o.Slots) && (len(c.Slots) == 0 || &c.Slots[0] == &o.Slots[0] || slices.Equal(c.Slots, o.Slots))
	return sameSlots && c.Pool == o.Pool && c.Strays == o.Strays && c.Waiting == o.Waiting && slices.Equal(c.Split, o.Split) &&
		maps.Equal(c.Keys, o.Keys) && maps.Equal(c.Nodes, o.Nodes) && slices.Equal(c.Ranges, o.Ranges)
}

func addCounts[K comparable, N int | uint32](to, from map[K]N) map[K]N {
	if to == nil {
		return maps.Clone(from)
	}
	for k, n := range from {
		to[k] += n
	}
	return to
}

// Spread returns the counts for so many slots. Nobody knows in which part of a divided slot its connections are, so each gets some.
// The result must not be changed.
func (c *Census) Spread(slots int) []uint32 {
	if len(c.Slots) == slots {
		return c.Slots
	}
	out := make([]uint32, slots)
	for i, n := range c.Slots {
		from, to := i*slots/len(c.Slots), (i+1)*slots/len(c.Slots)
		parts := max(1, to-from)
		for j := from; j < min(from+parts, slots) && n > 0; j++ {
			out[j] += (n-1)/uint32(parts) + 1
		}
	}
	return out
}
