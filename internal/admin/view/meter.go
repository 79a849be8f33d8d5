package view

import (
	"slices"
	"time"

	"roost/internal/admin/problems"
	"roost/internal/core"
	"roost/internal/traffic/observe/hitrate"
)

// latencyEvery is the number of ticks between samples of a node's latency histogram, which is
// large. The latency window is therefore up to this many ticks longer than the others.
const latencyEvery = 5

// poolCounts holds the counters of a pool, or the difference between two readings.
type poolCounts struct {
	served, refused, failed float64 // as in [core.Outcomes]
	responses, retries      float64 // summed over all current and former nodes
	home, busy, gone, moved float64 // as in [hitrate.Counts]
	first, keyless          float64 // likewise
	firstHome, otherNode    float64 // likewise
}

func (c poolCounts) since(o poolCounts) poolCounts {
	grown := func(now, before float64) float64 { return max(now-before, 0) } // outcomes reset after a pool had no route
	return poolCounts{grown(c.served, o.served), grown(c.refused, o.refused), grown(c.failed, o.failed),
		grown(c.responses, o.responses), grown(c.retries, o.retries),
		grown(c.home, o.home), grown(c.busy, o.busy), grown(c.gone, o.gone), grown(c.moved, o.moved),
		grown(c.first, o.first), grown(c.keyless, o.keyless), grown(c.firstHome, o.firstHome), grown(c.otherNode, o.otherNode)}
}

// repeated returns the number of requests whose key was seen before.
func (c poolCounts) repeated() float64 { return c.home + c.busy + c.gone + c.moved }

// unmeasured returns the shares of requests that the affinity hit rate leaves out.
func (c poolCounts) unmeasured() (newKeys, noKey float64) {
	all := max(c.repeated()+c.first+c.keyless, 1)
	return shareOf(c.first, all), shareOf(c.keyless, all)
}

// firstHomeShare returns core.PoolStatus.FirstHome.
func (c poolCounts) firstHomeShare() *float64 {
	if c.firstHome+c.otherNode == 0 {
		return nil
	}
	return new(shareOf(c.firstHome, c.firstHome+c.otherNode))
}

// requests estimates the number of client requests. served omits open long connections, which nodes
// count when they start, and nodes also count responses that were retried. Both estimates are lower
// bounds, so the greater is used.
func (c poolCounts) requests() float64 { return c.refused + max(c.served, c.responses-c.retries) }

// poolMeter holds the recent statistics of a pool.
type poolMeter struct {
	total   poolCounts
	sampled bool
	nodes   []*nodeMeter // by NodeRef; nil for nodes that never had a request

	noted        uint32 // tick of the last call to note
	window       window[poolCounts]
	history      history
	failingSince time.Time // since when the error rate has exceeded problems.ToleratedErrors; zero if it does not
	idle         float64   // share of the last few ticks with at most one request in flight for every two nodes
}

func hasRequests(n core.NodeView) bool { return n.Live != nil && n.Live.Requests.Load() > 0 }

// read updates the totals. It may be called at any time.
func (p *poolMeter) read(pool *core.PoolView, o core.Outcomes, keys hitrate.Counts) {
	t := &p.total
	t.served = float64(o.Served)
	t.refused = float64(o.Refused)
	t.failed = float64(o.Failed)
	t.retries = float64(pool.Live.Retries.Load())
	t.home = keys.Home
	t.busy = keys.Busy
	t.gone = keys.Gone
	t.moved = keys.Moved
	p.sampled = keys.Sampled
	t.first = keys.First
	t.keyless = keys.Keyless
	t.firstHome = keys.FirstHome
	t.otherNode = keys.OtherNode
	if !slices.EqualFunc(p.nodes, pool.Nodes, func(m *nodeMeter, n core.NodeView) bool { return m == nil || m.live == n.Live }) {
		p.rearrange(pool.Nodes)
	}
	for i, n := range pool.Nodes {
		if p.nodes[i] == nil && hasRequests(n) {
			p.nodes[i] = &nodeMeter{live: n.Live}
		}
		if p.nodes[i] != nil {
			t.responses += p.nodes[i].newResponses()
		}
	}
}

func (p *poolMeter) rearrange(nodes []core.NodeView) {
	known := map[*core.Live]*nodeMeter{}
	for _, n := range p.nodes {
		if n != nil {
			known[n.live] = n
		}
	}
	p.nodes = make([]*nodeMeter, len(nodes))
	for i := range nodes {
		p.nodes[i] = known[nodes[i].Live]
	}
}

// note advances the windows by one tick. Call it after read.
func (p *poolMeter) note(c *clock, now time.Time) {
	requests := p.total.since(p.window.last()).requests()
	p.noted = c.tick
	p.window.note(c.tick, windowTicks, p.total)
	for _, n := range p.nodes {
		if n != nil {
			n.note(c.tick)
		}
	}
	p.history.add(now.Sub(c.started), requests, p.cameHome())
	if r := p.recent(); r.failed <= problems.ToleratedErrors*r.requests() {
		p.failingSince = time.Time{}
	} else if p.failingSince.IsZero() {
		p.failingSince = now
	}
}

// noteIdle samples the requests in flight from all balancers, once per tick.
func (p *poolMeter) noteIdle(pool *core.PoolView) {
	const kept = 0.8
	p.idle *= kept
	if 2*(pool.Live.InFlight.Load()+pool.Live.PeerInFlight.Load()/1000) <= int64(pool.ActiveNodes) {
		p.idle += 1 - kept
	}
}

// hasRecentData reports whether a window of the pool or its nodes contains a change.
func (p *poolMeter) hasRecentData() bool {
	return len(p.window.later) > 0 || slices.ContainsFunc(p.nodes, func(n *nodeMeter) bool {
		return n != nil && len(n.counts.later)+len(n.latencies.later) > 0
	})
}

func (p *poolMeter) recent() poolCounts { return p.total.since(p.window.start) }

// failingNode returns the node that has most of the pool's recent errors, or "" if there is no such
// node or no other node.
func (p *poolMeter) failingNode(pool *core.PoolView) core.NodeID {
	failed := p.recent().failed
	if failed == 0 || len(p.nodes) < 2 {
		return ""
	}
	for ref, n := range p.nodes {
		if n != nil && pool.Nodes[ref].EffectiveWeight > 0 && float64(n.readCounts().errors-n.counts.start.errors) > 0.75*failed {
			return pool.Nodes[ref].ID
		}
	}
	return ""
}

// cameHome returns the affinity statistics of the window, or nil if it has no counted requests.
func (p *poolMeter) cameHome() *core.CameHome {
	r := p.recent()
	all := r.repeated()
	if all == 0 {
		return nil
	}
	parts := 1e4
	if p.sampled {
		parts = 1e3
	}
	s := apportion(parts, r.home/all, r.busy/all, r.gone/all, r.moved/all)
	return &core.CameHome{Share: s[0], Busy: s[1], Gone: s[2], Moved: s[3], About: p.sampled}
}

// nodeCounts holds a node's counters. Like latencies, they wrap around.
type nodeCounts struct{ requests, errors uint32 }

// nodeMeter holds the recent statistics of a node.
type nodeMeter struct {
	live      *core.Live
	responses uint32 // responses already added to the pool's total
	counts    window[nodeCounts]
	latencies window[latencies]
}

// newResponses returns the number of responses since the last call. It may briefly be negative,
// because a failure is counted before its request.
func (n *nodeMeter) newResponses() float64 {
	before := n.responses
	n.responses = uint32(n.live.Requests.Load() - n.live.ConnectFail.Load() - n.live.Broken.Load())
	return float64(int32(n.responses - before))
}

func (n *nodeMeter) note(tick uint32) {
	n.counts.note(tick, windowTicks, n.readCounts())
	if tick%latencyEvery == 0 {
		n.latencies.note(tick/latencyEvery, windowTicks/latencyEvery, n.readLatencies())
	}
}

func (n *nodeMeter) readCounts() nodeCounts {
	return nodeCounts{uint32(n.live.Requests.Load()), uint32(n.live.Errors.Load() + n.live.Broken.Load() + n.live.ConnectFail.Load())}
}

func (n *nodeMeter) readLatencies() (l latencies) {
	for i := range l {
		l[i] = n.live.Latency[i].Load()
	}
	return l
}

// recent returns the counts within the current windows.
func (n *nodeMeter) recent() (c nodeCounts, l latencies) {
	now := n.readCounts()
	if c = (nodeCounts{now.requests - n.counts.start.requests, now.errors - n.counts.start.errors}); c.requests > 0 {
		for i, count := range n.readLatencies() {
			l[i] = count - n.latencies.start[i]
		}
	}
	return c, l
}

// latencies is a copy of the bucket counts of [core.Latencies].
type latencies [core.LatencyBuckets]uint32

// quantile returns the q-quantile in milliseconds, or 0 if l is empty. It interpolates linearly
// within a bucket.
func (l *latencies) quantile(q float64) float64 {
	var rank float64
	for _, n := range l {
		rank += q * float64(n)
	}
	for i, n := range l {
		if n > 0 && rank <= float64(n) {
			from := float64(core.LatencyFloor(i))
			to := float64(core.LatencyFloor(i + 1))
			return significant((from+(to-from)*rank/float64(n))/1e6, 2)
		}
		rank -= float64(n)
	}
	return 0
}
