// Package moves decides which groups of long connections change their nodes next. It goes by the table in force, by what balancers
// have counted, and by its History. It keeps no plan: every balancer observes the same, so any of them can take the next step.
//
// Guarantee: groups move whole and pinned ones never; a node is sent the rate at most, on average; the same calls give the same steps.
//
// Trap: unless MoveSettings.WhenIdle is set, a key that has nothing but requests counts as a group that is not there.
package moves

import (
	"time"

	"roost"
)

const (
	// StepEvery is the time between two steps. Each is a table, which has to be stored and sent to all balancers.
	StepEvery = 500 * time.Millisecond
	// steadyAfter is how long a node must have been well before it gets groups that need not move.
	steadyAfter = 5 * time.Second
)

// Pool is what is known of a pool now.
type Pool struct {
	Table    *roost.Table
	Dead     *roost.Liveness
	Nodes    []Node       // by NodeRef
	Census   roost.Census // of all balancers
	Settings roost.MoveSettings
	Raw      bool // a TCP listener sends it connections, so it will have groups even if it has none yet
}

// Node is what is known of a node beside the table.
type Node struct {
	Draining bool
	Doubted  bool    // some balancer finds it unwell
	Memory   float64 // in use; 0: it does not say
	// Unhealthy is as in roost.NodeLoad: the node has failed for all balancers, but keeps its groups.
	Unhealthy string
}

// Step has new first homes for place.Move, and then the size of the table for place.Divide.
type Step struct {
	Slots    map[uint32]roost.NodeRef
	Keys     map[roost.KeyHash]roost.NodeRef
	SlotBits uint8 // 0: unchanged
}

// Planner follows one pool. The zero value is ready for Observe, on which all other methods rest.
type Planner struct {
	now     int64
	pool    Pool
	slots   []unit
	used    []uint32 // the occupied slots, in order
	keys    map[roost.KeyHash]*unit
	nodes   []*node // by NodeRef
	byID    map[roost.NodeID]*node
	total   int // connections
	counted int // of these; the others are on their way

	seen        []rangeUse // the key ranges that were in use within MoveSettings.Remember, in order
	displacedAt int64      // when a failure or drain last moved a group
	moved       []LargeMove

	step   Step    // that is being made
	recent []batch // moves of the last minute that count against its limit
	lastAt int64   // of the last step
}

type node struct {
	Node
	ref     roost.NodeRef
	weight  uint32
	serves  bool // it can own keys
	short   bool // of memory
	wellAt  int64
	arrived bool // it has joined or changed its weight, and nobody has asked since
	recheck bool // it arrived while groups were displaced, so its share will be different when they have returned
	back    bool // it has just begun to serve, or ended a drain

	outage      Cause // why it cannot keep groups now, or could not a moment ago
	outageAt    int64
	away        int   // groups that will return to it
	returning   int   // of these: it has room for them now
	displacedAt int64 // when the last of them left

	units  []*unit // that it owns and can give away, the smallest first
	load   int     // connections of all that it owns
	pinned int     // of these
	share  float64

	sleepers []*unit // that it owns and that have no connections
	groups   int     // units that it owns
	pins     int     // of these

	credit   float64 // connections that it may be sent now
	owed     int     // connections that it has to give away for its memory
	relieved int64   // when it last did
	expected float64 // memory that what it was sent will take
	cost     float64 // memory for a connection when it became full, or less if it has shown that since
	sentAt   int64
}

// open reports whether the node gets new groups.
func (n *node) open() bool { return n.serves && !n.Draining && !n.short && n.Unhealthy == "" }

// full reports whether the node works, but has no room for more groups.
func (n *node) full() bool { return n.short || n.Unhealthy == roost.UnhealthyServing }

func (p *Planner) steady(n *node) bool { return p.now-n.wellAt >= int64(steadyAfter) }

// Observe takes what is known at now, in Unix nanoseconds.
func (p *Planner) Observe(now int64, pool Pool) {
	last := p.pool.Table
	p.now, p.pool = now, pool
	p.observeNodes()
	p.followTable(last)
	p.observeRanges()
	p.observeSizes()
	p.assignUnits()
	p.setShares()
}

func (p *Planner) observeNodes() {
	known := p.byID
	p.nodes, p.byID = p.nodes[:0], make(map[roost.NodeID]*node, len(known))
	for i, r := range p.pool.Table.Roster {
		n := known[r.ID]
		if n == nil {
			n = &node{wellAt: p.now}
		}
		wasThere, weight := n.serves && !n.Draining, n.weight
		n.Node, n.ref, n.weight = p.pool.Nodes[i], roost.NodeRef(i), r.Share
		n.serves = r.Share > 0 && !r.Closed && !p.pool.Dead.IsDead(n.ref)
		if !n.serves || n.Doubted || n.Draining {
			n.wellAt = p.now
		}
		p.observeMemory(n)
		p.observeOutage(n)
		n.back = p.hasUnits() && !wasThere && n.serves && !n.Draining
		rejoined := weight == 0 && n.away > 0
		n.arrived = p.hasUnits() && (n.arrived || n.weight > 0 && weight != n.weight && !rejoined)
		p.nodes, p.byID[r.ID] = append(p.nodes, n), n
	}
}

func (p *Planner) hasUnits() bool { return len(p.seen) > 0 || p.total > 0 }

func (p *Planner) id(n *node) roost.NodeID { return p.pool.Table.Roster[n.ref].ID }

// inRoster is false for a node that only the table of the other side of a split had.
func (p *Planner) inRoster(n *node) bool { return int(n.ref) < len(p.nodes) && p.nodes[n.ref] == n }

// Counted returns how many connections with a key the census has.
func (p *Planner) Counted() int { return p.counted }

// Loads returns the nodes for a status.
func (p *Planner) Loads() []roost.NodeLoad {
	loads := []roost.NodeLoad{}
	for _, n := range p.nodes {
		id := p.id(n)
		if open := p.pool.Census.Nodes[id]; n.weight > 0 || open > 0 {
			loads = append(loads, roost.NodeLoad{ID: id, Connections: n.load, Open: open, Share: int(n.share + 0.5), Memory: n.Memory,
				Full: n.full(), Groups: n.groups, Returning: n.returning, Unhealthy: n.Unhealthy})
		}
	}
	return loads
}
