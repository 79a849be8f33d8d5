package control

import (
	"maps"
	"math"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/moves"
)

// Groups is the message in which a balancer reports its long connections to its peers.
type Groups struct {
	Pools      []core.Census             `json:"Pools,omitempty"`
	Memory     []core.MemoryReport       `json:"Memory,omitempty"` // from the sender's probes
	Rebalances map[core.PoolID]Rebalance `json:"Rebalances,omitempty"`
}

// Rebalance is the rebalance state of a pool. Any balancer may change it. All balancers republish
// the latest revision, so a new leader has it too.
type Rebalance struct {
	Rev   uint64         `json:"Rev"`
	State RebalanceState `json:"State"` // the higher state wins if Rev is equal
}

// RebalanceState indicates whether a rebalance is idle, running or stopped.
type RebalanceState uint8

const (
	Idle RebalanceState = iota
	Running
	Stopped // stopped by an operator, until an operator starts it again
)

func (s RebalanceState) String() string {
	return [...]string{"idle", "running", "stopped"}[min(s, Stopped)]
}

const (
	// sendIntervalPerSlot is the delay per slot between Groups messages. It limits the traffic to
	// each peer to about 50 KB a second, however large the tables are.
	sendIntervalPerSlot = 60 * time.Microsecond
	// rangesAsSlots is the size of the longest list of coarse ranges, expressed in slots.
	rangesAsSlots = 4096
	// sendIntervalPerRange is the further delay per fine range. It allows more traffic, because the
	// leader may reassign a new group's slot until it has received the range.
	sendIntervalPerRange = 8 * time.Microsecond
	// maxGroupsBytes and maxAllGroupsBytes are 7/8 of gossip's limits for the topics of one member and
	// of all members.
	maxGroupsBytes    = 3584 << 10
	maxAllGroupsBytes = 56 << 20
)

// sendGroups sends this balancer's Groups if they have changed.
func (w *World) sendGroups(now mono.Time) {
	c := &w.cluster
	w.groupsPending = c.self.ID != "" && now < w.nextGroups
	if c.self.ID == "" || w.groupsPending {
		return
	}
	own := c.peers[c.self.ID]
	g := Groups{Pools: w.census}
	for _, p := range w.pools {
		if p.mover == nil {
			continue
		}
		if ranges := p.mover.recent.all; len(ranges) > 0 {
			g.Pools = append(slices.Clip(g.Pools), core.Census{Pool: p.conf.ID, Ranges: ranges})
		}
		for _, n := range p.nodes {
			if used := w.probedMemory(p, n); used > 0 {
				g.Memory = append(g.Memory, core.MemoryReport{Pool: p.conf.ID, Node: n.conf.ID, Used: used})
			}
		}
		if p.mover.rebalance.Rev > 0 {
			if g.Rebalances == nil {
				g.Rebalances = map[core.PoolID]Rebalance{}
			}
			g.Rebalances[p.conf.ID] = p.mover.rebalance
		}
	}
	g.limitRanges(len(c.balancers))
	if g.equal(&own.groups) {
		own.setGroups(g) // identical slices compare faster next time
		return
	}
	own.setGroups(g)
	w.groupsGap = 0
	for i := range g.Pools {
		w.groupsGap += time.Duration(len(g.Pools[i].Slots)+min(len(g.Pools[i].Ranges), rangesAsSlots)) * sendIntervalPerSlot
		if ranges := g.Pools[i].Ranges; ranges.HasFine() {
			w.groupsGap += time.Duration(len(ranges)) * sendIntervalPerRange
		}
	}
	w.nextGroups = now.Add(w.groupsGap)
	w.do(PublishTopic{g})
}

// limitRanges replaces the fine ranges that would make the message too large with coarse ones.
func (g *Groups) limitRanges(balancers int) {
	room := min(maxGroupsBytes, maxAllGroupsBytes/max(1, balancers))
	for _, c := range g.Pools {
		room -= 3 * (len(c.Slots) + min(len(c.Ranges), rangesAsSlots)) // two digits and a comma per slot
	}
	for i, c := range g.Pools {
		if size := len(c.Ranges) * 3 / 2; size <= room {
			room -= size
			continue
		}
		g.Pools = slices.Clone(g.Pools)
		g.Pools[i].Ranges = c.Ranges.Coarse()
	}
}

// setCensus stores this balancer's counts, with ranges as fine as each pool needs.
func (w *World) setCensus(pools []core.Census) {
	w.census = slices.Clone(pools)
	for i, c := range pools {
		if p := w.poolOf(c.Pool); p != nil && p.mover != nil {
			w.census[i].Ranges = p.mover.Reduce(c.Ranges)
			w.activity.add(p)
		}
	}
}

func (g *Groups) equal(o *Groups) bool {
	return slices.EqualFunc(g.Pools, o.Pools, core.Census.Equal) && slices.Equal(g.Memory, o.Memory) && maps.Equal(g.Rebalances, o.Rebalances)
}

// recentUse holds the key ranges that the engine recorded in core.PoolLive.Used. Each range is
// kept for one to two periods, so that peers receive it even if one message is superseded by the
// next.
type recentUse struct {
	current, all core.KeyRanges // current covers this period; all adds the previous one
	began        mono.Time
}

func (w *World) collectUse(now mono.Time, p *pool) {
	r := &p.mover.recent
	if period := w.groupsGap + moves.StepEvery; now.Sub(r.began) >= period {
		r.all = r.current
		r.current = nil
		r.began = now
	}
	taken := p.mover.Reduce(p.live.Used.Load().Take())
	r.current = r.current.Union(taken)
	r.all = r.all.Union(taken)
}

// has reports whether the balancer has open or waiting long connections in a pool.
func (g *Groups) has(pool core.PoolID) bool {
	return slices.ContainsFunc(g.Pools, func(c core.Census) bool { return c.Pool == pool && (c.Slots != nil || c.Waiting > 0) })
}

// partners yields the other reachable balancers that serve a pool with the same tables.
func (c *clusterState) partners(pool core.PoolID) func(func(*peer) bool) {
	return func(yield func(*peer) bool) {
		for _, id := range c.balancers {
			if p := c.peers[id]; id != c.self.ID && c.knowsPool(p, pool) && !yield(p) {
				return
			}
		}
	}
}

// sumCensus returns the census of a pool, summed over all balancers.
func (w *World) sumCensus(pool core.PoolID, m *mover) core.Census {
	all := []core.Census{{Pool: pool, Ranges: m.recent.all}}
	add := func(counts []core.Census) {
		for _, c := range counts {
			if c.Pool == pool {
				all = append(all, c)
			}
		}
	}
	add(w.census)
	for p := range w.cluster.partners(pool) {
		add(p.groups.Pools)
	}
	if !slices.EqualFunc(all, m.counts, func(a, b core.Census) bool { return a.Equal(b) && len(a.Names) == len(b.Names) }) {
		m.sum = core.SumCensuses(all)[0]
	}
	m.counts = all
	return m.sum
}

// probedMemory returns the memory use that n reports to this balancer's probes, as a fraction
// rounded to whole percent, or 0 if unknown.
func (w *World) probedMemory(p *pool, n *node) float64 {
	if n.memory == 0 || !n.listed || p.healthSettings(n).Kind != core.HealthHTTP || !w.shouldProbe(p, n) {
		return 0
	}
	return math.Round(float64(n.memory)*100) / 100
}

// memoryOf returns the memory use of a pool's nodes. Probe results take precedence over agents'
// reports, because a program has better information about its own limit.
func (w *World) memoryOf(p *pool) map[core.NodeID]float64 {
	probed := map[core.NodeID]float64{}
	reported := map[core.NodeID]float64{}
	add := func(to map[core.NodeID]float64, reports []core.MemoryReport) {
		for _, r := range reports {
			if r.Pool == p.conf.ID {
				to[r.Node] = max(to[r.Node], min(r.Used, 1))
			}
		}
	}
	for _, peer := range w.cluster.peers {
		if peer.reachable {
			add(reported, peer.memory)
		}
	}
	for peer := range w.cluster.partners(p.conf.ID) {
		add(probed, peer.groups.Memory)
	}
	for _, n := range p.nodes {
		if used := max(probed[n.conf.ID], w.probedMemory(p, n)); used > 0 {
			reported[n.conf.ID] = used
		}
	}
	return reported
}
