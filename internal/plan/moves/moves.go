// Package moves decides which groups of long connections move to another node next. Its inputs are
// the current table, the balancers' connection counts, and its History. It stores no plan: every
// balancer observes the same state, so any of them can take the next step.
//
// Groups move as a whole, and pinned groups never move. On average, no node receives connections
// faster than the configured rate. The planner is deterministic.
//
// Unless MoveSettings.WhenIdle is set, a key that has only requests and no long connections counts
// as an absent group.
package moves

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

const (
	// StepEvery is the least interval between steps. Each step is a new table that must be stored and
	// sent to all balancers.
	StepEvery = 500 * time.Millisecond
	// steadyAfter is how long a node must have been healthy before it receives optional moves.
	steadyAfter = 5 * time.Second
)

// Pool is the current state of a pool, as input to the planner.
type Pool struct {
	Table    *core.Table
	Dead     *core.Liveness
	Nodes    []Node      // by NodeRef
	Census   core.Census // summed over all balancers
	Settings core.MoveSettings
	Raw      bool // a TCP listener routes to the pool, so groups are expected
	// OlderPeers is set if a balancer runs a release that has only coarse ranges.
	OlderPeers bool
}

// Node is the state of a node that the table does not contain.
type Node struct {
	Draining bool
	Doubted  bool    // some balancer finds the node degraded or unhealthy
	Outlier  bool    // the node serves its keys badly; it keeps its groups, and gets no new ones
	Memory   float64 // fraction of memory in use; 0 if not reported
	// Unhealthy is set if the node has failed for all balancers but keeps its groups. See
	// core.NodeLoad.
	Unhealthy string
}

// Step holds the new first homes to pass to place.Move, and the table size to pass to place.Divide
// afterwards.
type Step struct {
	Slots    map[uint32]core.NodeRef
	Keys     map[core.KeyHash]core.NodeRef
	SlotBits uint8 // 0 if unchanged
}

// Planner plans the moves of one pool. The zero value is ready for use. Call Observe before any
// other method.
type Planner struct {
	now     mono.Time
	pool    Pool
	slots   []*unit  // nil until the slot is first occupied or lent
	used    []uint32 // the occupied slots, sorted
	keys    map[core.KeyHash]*unit
	nodes   []*node // by NodeRef
	byID    map[core.NodeID]*node
	total   int // connections of all units
	counted int // connections in the census; the rest are reconnecting

	seen        []rangeUse // key ranges in use within MoveSettings.Remember, sorted
	displacedAt mono.Time  // when a failure or drain last moved a group
	moved       []LargeMove
	rollout     rolloutPace

	step   Step      // the step being built
	recent []batch   // moves that count against the per-minute limit
	lastAt mono.Time // time of the last step
	nextAt mono.Time // earliest time of the next step in a large table

	reconnecting bool      // the size of some unit differs from its count until a timeout
	skippedAt    mono.Time // time of the last observation that Skip replaced
	restsUntil   mono.Time // see RestsUntil
}

type node struct {
	Node
	ref       core.NodeRef
	weight    uint32
	serves    bool // the node can own keys
	short     bool // the node is short of memory
	healthyAt mono.Time
	failedAt  mono.Time // when Unhealthy was last set
	arrived   bool      // joined or changed its weight; cleared by Arrived
	joinedAt  mono.Time // time of its join or change of weight; 0 if the pool had no groups then
	empty     bool      // healthy and open, but without groups of its own
	recheck   bool      // arrived while groups were displaced; check its share again when they return
	back      bool      // has just started serving or stopped draining

	outage      Cause // why the node cannot keep groups, now or within tableLag
	outageAt    mono.Time
	missedDrain bool      // a table closed it before its drain arrived here, so displaced may lack groups
	displaced   int       // groups that will return to the node
	returning   int       // those of displaced that it has room for now
	displacedAt mono.Time // when the last of those groups left

	units  []*unit // movable units that the node owns, smallest first
	load   int     // connections of all its units
	pinned int     // connections of its pinned units
	share  float64

	sleepers []*unit // its units without connections
	mixed    int     // number of its units with both connected and sleeping groups
	groups   int     // number of units that it owns
	pins     int     // number of those that are pinned

	credit   float64   // connections that may be moved to the node now
	owed     int       // connections that it must shed to free memory
	relieved mono.Time // when it last shed connections
	expected float64   // estimated memory of the connections recently moved to it
	cost     float64   // memory per connection when it became full, or a lower later value
	sentAt   mono.Time
}

// open reports whether the node gets new groups.
func (n *node) open() bool {
	return n.serves && !n.Draining && !n.short && !n.Outlier && n.Unhealthy == ""
}

// full reports whether the node works, but has no room for more groups.
func (n *node) full() bool { return n.short || n.Outlier || n.Unhealthy == core.UnhealthyServing }

func (p *Planner) steady(n *node) bool { return p.now.Sub(n.healthyAt) >= steadyAfter }

// Observe updates the planner with the state of the pool at now.
func (p *Planner) Observe(now mono.Time, pool Pool) {
	if at := p.unchangedUntil(now); at > p.now {
		p.observe(at, p.pool) // timeouts count from the end of the unchanged state
	}
	p.observe(now, pool)
}

func (p *Planner) observe(now mono.Time, pool Pool) {
	last := p.pool.Table
	p.now, p.pool = now, pool
	p.observeNodes()
	p.followTable(last)
	p.observeRanges()
	p.observeSizes()
	p.assignUnits()
	p.setShares()
	p.restsUntil = p.endOfRest()
}

func (p *Planner) observeNodes() {
	known := p.byID
	p.nodes, p.byID = p.nodes[:0], make(map[core.NodeID]*node, len(known))
	for i, r := range p.pool.Table.Roster {
		n := known[r.ID]
		if n == nil {
			n = &node{healthyAt: p.now}
		}
		if n.Unhealthy == "" && p.pool.Nodes[i].Unhealthy != "" {
			n.failedAt = p.now
		}
		wasThere, weight := n.serves && !n.Draining, n.weight
		n.Node, n.ref, n.weight = p.pool.Nodes[i], core.NodeRef(i), r.Weight
		n.serves = r.IsOpen() && !p.pool.Dead.IsDead(n.ref)
		if !n.serves || n.Doubted || n.Draining {
			n.healthyAt = p.now
		}
		p.observeMemory(n)
		p.observeOutage(n)
		if wasThere {
			n.missedDrain = r.Closed && !n.Draining
		}
		n.back = p.hasUnits() && !wasThere && n.serves && !n.Draining
		rejoined := weight == 0 && n.displaced > 0
		if n.weight > 0 && weight != n.weight && !rejoined && p.hasUnits() {
			n.arrived, n.joinedAt = true, p.now
		}
		if wasThere && (n.Draining || n.weight == 0) {
			p.rollout.noteDeparture(p.now)
		} else if known[r.ID] == nil && n.arrived {
			p.rollout.joinedAt = p.now
		}
		n.arrived = n.arrived && p.hasUnits()
		p.nodes, p.byID[r.ID] = append(p.nodes, n), n
	}
}

func (p *Planner) hasUnits() bool { return len(p.seen) > 0 || p.total > 0 }

func (p *Planner) id(n *node) core.NodeID { return p.pool.Table.Roster[n.ref].ID }

// inRoster reports whether n is in the current table. It is false for a node that existed only in
// the table of the other side of a partition.
func (p *Planner) inRoster(n *node) bool { return int(n.ref) < len(p.nodes) && p.nodes[n.ref] == n }

// Counted returns the number of connections with a key in the census.
func (p *Planner) Counted() int { return p.counted }

// Loads returns the load of each node, for the status.
func (p *Planner) Loads() []core.NodeLoad {
	loads := []core.NodeLoad{}
	for _, n := range p.nodes {
		id := p.id(n)
		if open := p.pool.Census.Nodes[id]; n.weight > 0 || open > 0 {
			loads = append(loads, core.NodeLoad{ID: id, Connections: n.load, Open: open, Share: int(n.share + 0.5), Memory: n.Memory,
				Full: n.full(), Groups: n.groups, Returning: n.returning, Unhealthy: n.Unhealthy})
		}
	}
	return loads
}
