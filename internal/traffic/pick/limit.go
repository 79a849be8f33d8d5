package pick

import (
	"math"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Limit returns how many requests a node may have in flight before a key's next candidate is tried.
// For a node of weight w, the limit is
//
//	ceil(w * max(floor, 1.5*a, a + 5*sqrt(a)))
//
// where a = (requests in flight in the pool + 1) / total weight of the pool, and floor is at least the
// stated concurrency. The result is reduced by the node's reported pressure and rounded down. Requests
// reported by other balancers count toward both a and the node's load.
//
// The factor 1.5 comes from consistent hashing with bounded loads (Mirrokni, Thorup and
// Zadimoghaddam, 2018), but it dominates only above 100 requests per node. Below that the square
// root term dominates, which allows four times the mean at three requests per node. The limit is
// deliberately loose, so that random peaks do not send small keys away from their caches. At a node
// that has been overloaded for several seconds, a key with concurrent requests has 1.25*a and a + sqrt(a).
func Limit(p *core.PoolView, n *core.NodeView, k core.KeyHash, now mono.Time) int64 {
	return limitsOf(p, nextLoad(p), concurrencyFor(p, k, now)).of(n, loadOf(p, k).Concurrent(), now)
}

// poolLoad is the number of requests in flight in a pool.
type poolLoad struct {
	own       int64 // on this balancer, including the request being placed
	elsewhere int64 // on other balancers, in thousandths
}

// nextLoad returns the pool's load as the next request will see it.
func nextLoad(p *core.PoolView) poolLoad {
	return poolLoad{p.Live.InFlight.Load() + 1, p.Live.PeerInFlight.Load()}
}

// limits holds the unrounded limits for a node with weight 1 and no pressure.
type limits struct{ loose, tight float64 }

func limitsOf(p *core.PoolView, total poolLoad, concurrency int32) limits {
	if p.EffectiveWeight == 0 {
		return limits{}
	}
	a := float64(total.own*1000+total.elsewhere) / float64(p.EffectiveWeight)
	floor := float64(max(p.Table.Policy.WalkFloor, uint32(concurrency)))
	root := math.Sqrt(a)
	return limits{max(floor, 1.5*a, a+5*root), max(floor, 1.25*a, a+root)}
}

func (l limits) of(n *core.NodeView, concurrent bool, now mono.Time) int64 {
	base := l.loose
	if concurrent && n.Live.Overloaded.Load() {
		base = l.tight
	}
	limit := math.Ceil(base * float64(n.EffectiveWeight) / core.WeightOne)
	if pressure := n.Live.Pressure(now); pressure > 0 {
		limit *= 1 - pressure
	}
	return int64(limit)
}

// belowLimit reports whether a node is below its limit. It first checks the floor common to all
// limits, which is cheap and usually sufficient.
func (s *search) belowLimit(ref core.NodeRef) bool {
	n := &s.pool.Nodes[ref]
	in := n.Live.InFlight.Load()*1000 + n.Live.PeerInFlight.Load()
	if n.Live.Pressure(s.now) == 0 && in < int64(s.pool.Table.Policy.WalkFloor)*int64(n.EffectiveWeight) {
		return true
	}
	return in < limitsOf(s.pool, s.total, s.concurrency()).of(n, s.keyLoad.Concurrent(), s.now)*1000
}

// full reports whether a node is at its hard limit, or its free slots belong to queued requests.
func (s *search) full(ref core.NodeRef) bool {
	if s.pool.Settings.MaxInFlight == 0 {
		return false
	}
	n := &s.pool.Nodes[ref]
	in := n.Live.InFlight.Load()
	if n.Live == s.ending {
		in--
	}
	if s.yieldsToQueue() {
		in += n.Live.Waiting.Load() // their event loops may not have woken up yet
	}
	if atHardLimit(s.pool, in-s.reserve(), s.pool.Table.Roster[ref].Weight) {
		return true
	}
	return s.request.Kind == core.Generation && s.mustLeaveSlot(n)
}

// yieldsToQueue reports whether the requests that wait for a node go before this one.
func (s *search) yieldsToQueue() bool {
	r := s.request
	hasItsTurn := r.QueuedAt != 0 && s.pool.WaitsForNodes()
	return !hasItsTurn && r.History.Attempts() == 0 && r.Kind != core.Query
}

// queryReserve is the number of requests by which queries may exceed a node's hard limit.
const queryReserve = 16

// reserve returns the number of requests by which this request may exceed a hard limit.
func (s *search) reserve() int64 {
	if s.request.Kind == core.Query {
		return queryReserve
	}
	return 0
}

func atHardLimit(p *core.PoolView, in int64, weight uint32) bool {
	return in*core.WeightOne >= int64(p.Settings.MaxInFlight)*int64(weight)
}

// claim increments a node's in-flight count, unless the node is at the hard limit for its full
// weight. A search never chooses such a node, so claim fails only if another thread came first.
func claim(p *core.PoolView, ref core.NodeRef, reserve int64) bool {
	n := &p.Nodes[ref]
	if p.Settings.MaxInFlight == 0 {
		n.Live.InFlight.Add(1)
		return true
	}
	for {
		in := n.Live.InFlight.Load()
		if atHardLimit(p, in-reserve, max(n.EffectiveWeight, p.Table.Roster[ref].Weight)) {
			return false
		}
		if n.Live.InFlight.CompareAndSwap(in, in+1) {
			return true
		}
	}
}

// load returns a node's in-flight requests divided by its weight, for comparing nodes. Pressure and
// recent refusals add load, so that the node is avoided even in an idle pool. Requests from other
// balancers are multiplied by others.
func load(p *core.PoolView, ref core.NodeRef, others float64, now mono.Time) float64 {
	n := &p.Nodes[ref]
	in := float64(n.Live.InFlight.Load()) + others*0.001*float64(n.Live.PeerInFlight.Load())
	if r := refusalsOf(n.Live); r.weight() >= refusing {
		in += r.load(p, n, now)
	}
	weight := float64(max(n.EffectiveWeight, 1))
	pressure := n.Live.Pressure(now)
	if pressure == 0 {
		return in / weight // the usual case, with one division
	}
	return (in+1)/max(1, weight*(1-pressure)) - 1/weight
}

// cautiousLoad is like load, for a choice that ignores [Admits]. A reduced share adds load instead.
func cautiousLoad(p *core.PoolView, ref core.NodeRef, others float64, now mono.Time) float64 {
	l := load(p, ref, others, now)
	if effective, weight := p.Nodes[ref].EffectiveWeight, p.Table.Roster[ref].Weight; effective < weight {
		l += 1/float64(max(effective, 1)) - 1/float64(weight)
	}
	return l
}

// HasRoom reports whether any node of a pool is below its hard limit. Otherwise no queued request can
// be admitted.
func HasRoom(p *core.PoolView) bool {
	for i := range p.Nodes {
		if HasSlot(p, core.NodeRef(i), 0) {
			return true
		}
	}
	return p.Settings.MaxInFlight == 0
}

// HasSlot reports whether a node is below its hard limit, counting the promised requests that are about to go to it.
func HasSlot(p *core.PoolView, ref core.NodeRef, promised int64) bool {
	weight := p.Table.Roster[ref].Weight
	return p.Settings.MaxInFlight == 0 || (weight > 0 && !atHardLimit(p, p.Nodes[ref].Live.InFlight.Load()+promised, weight))
}
