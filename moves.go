package roost

import (
	"maps"
	"slices"
	"time"
)

// MoveSettings configures how groups change nodes in an exclusive pool. A group is all long
// connections of one key: raw and upgraded connections, event streams and gRPC streams.
type MoveSettings struct {
	// Rate is the number of connections per second that may move to one node, summed over all
	// balancers. If it is 0, connections are not moved.
	Rate      int
	LimitsNew bool          // Rate also limits all new long connections to a node
	WhenIdle  bool          // keys in use stay put through joins and drains; requests count as use
	Every     time.Duration // interval of periodic rebalancing; 0 for never
	PerMinute int           // percent of connections that may move per minute, except in drains and emergencies
	Grace     time.Duration // how long the groups of a failed node wait for it to recover
	Remember  time.Duration // how long a group counts as present after its last connection
}

// Pace holds the current limits, set by package control, for moving a pool's long connections on
// this balancer.
type Pace struct {
	Rate int // this balancer's share of MoveSettings.Rate
	// Paused restricts moves to connections at dead nodes. It is set while a peer lacks the table,
	// and just after a network partition has healed.
	Paused bool
}

// MovesStatus describes the placement of a pool's groups, summed over all reachable balancers.
type MovesStatus struct {
	Rebalance   string `json:"rebalance"`    // idle, running, stopped
	Connections int    `json:"connections"`  // long connections that have a key
	Strays      int    `json:"strays"`       // connections that are not at their key's owner
	SplitGroups int    `json:"split_groups"` // groups with strays; counted up to 1,024
	Waiting     int    `json:"waiting"`      // new connections delayed by the rate limit
	Moved       uint64 `json:"moved"`        // connections that this balancer has moved
	// Paused is set while strays are left in place until the balancers agree and the network is
	// stable.
	Paused   bool `json:"paused"`
	WhenIdle bool `json:"when_idle,omitempty"` // keys in use stay on their nodes

	Nodes    []NodeLoad     `json:"nodes"`
	Largest  []GroupLoad    `json:"largest,omitempty"`  // up to 20 groups, largest first
	Progress []MoveProgress `json:"progress,omitempty"` // the running rebalance, and drains that have connections left
}

// GroupLoad is one group of a MovesStatus. Small groups that share a slot move together, and are
// listed as one.
type GroupLoad struct {
	// Keys holds up to three of its keys. It omits keys that may be secret or that have no
	// connection to this balancer.
	Keys        []string `json:"keys,omitempty"`
	Slot        uint32   `json:"slot"`
	Node        NodeID   `json:"node"` // its owner
	Connections int      `json:"connections"`
	Split       bool     `json:"split,omitempty"` // some of its connections are at another node
}

// MoveProgress is the progress of a rebalance or a drain, in connections.
type MoveProgress struct {
	Node  NodeID `json:"node,omitempty"` // the draining node; empty for a rebalance
	Left  int    `json:"left"`           // open at the draining node, or above the nodes' shares
	Total int    `json:"total"`          // the highest value of Left so far
}

// NodeLoad is one node of a MovesStatus.
type NodeLoad struct {
	ID          NodeID  `json:"id"`
	Connections int     `json:"connections"`      // connections of the groups that the node owns
	Open        int     `json:"open"`             // long connections currently open to the node
	Share       int     `json:"share"`            // the node's fair share by weight
	Memory      float64 `json:"memory,omitempty"` // fraction in use, as reported by the node
	// Full is set if the node gets no new groups, because it is short of memory or Unhealthy is
	// "serving".
	Full bool `json:"full,omitempty"`

	// Groups counts the connected and remembered groups that the node owns. Groups that share a
	// slot count as one.
	Groups int `json:"groups,omitempty"`
	// Returning counts the groups that left the node in a failure or drain and are about to return.
	Returning int `json:"returning,omitempty"`
	// Unhealthy is the reason why a node keeps its groups although it fails its health checks:
	// "serving" (its connections are alive) or "grace".
	Unhealthy string `json:"unhealthy,omitempty"`
}

// Values of NodeLoad.Unhealthy.
const (
	UnhealthyServing = "serving"
	UnhealthyInGrace = "grace"
)

// MemoryReport holds the fraction of its memory that a node uses, from 0 to 1.
type MemoryReport struct {
	Pool PoolID  `json:"Pool"`
	Node NodeID  `json:"Node"`
	Used float64 `json:"Used"`
}

// Census counts one balancer's long connections that have a key, for one pool. It is immutable once
// passed on.
type Census struct {
	Pool PoolID `json:"Pool"`
	// Slots holds the counts, indexed by the upper bits of the key hash. Its length is a power of
	// two, at most MaxCensusSlots.
	Slots []uint32           `json:"Slots,omitempty"`
	Keys  map[KeyHash]uint32 `json:"Keys,omitempty"`  // counts of the groups that are large or have an exception
	Nodes map[NodeID]int     `json:"Nodes,omitempty"` // counts by node, including connections without a key

	Ranges KeyRanges          `json:"Ranges,omitempty"` // ranges of the keys that are or recently were connected
	Names  map[KeyHash]string `json:"-"`                // keys of the largest groups; "" if secret; not sent to peers

	Strays  int       `json:"Strays,omitempty"`  // connections that are not at their key's owner
	Split   []KeyHash `json:"Split,omitempty"`   // keys of the strays, sorted; at most MaxSplit
	Waiting int       `json:"Waiting,omitempty"` // new connections delayed by the rate limit
}

const (
	// MaxCensusSlots is the maximum number of slots in a census, which is the table size for 1,024
	// nodes. In larger tables, neighbouring slots are counted together.
	MaxCensusSlots = 1 << 16
	// MaxSplit is the maximum number of split groups listed in a census.
	MaxSplit = 1024
)

// SumCensuses adds up the censuses of each pool, and returns the sums in the order in which the
// pools first appear.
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

// rangesOfSlots returns all ranges of the slots that have connections. Earlier releases send no
// ranges.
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

// Equal reports whether c and o have the same contents, ignoring Names.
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

// Spread returns the counts rescaled to the given number of slots. When a slot is divided, the
// distribution of its connections is unknown, so each part gets an equal share, rounded up. The
// caller must not modify the result.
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
