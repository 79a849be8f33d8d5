package pick

import (
	"math"

	"roost"
)

// Limit is how many requests a node may have in flight before the next candidate of a key is tried. For a node of weight w it is
//
//	ceil(w * max(floor, 1.5*a, a + 5*sqrt(a))), a = (requests in flight + 1) / weights, both over the pool,
//
// less the pressure that the node reported, rounded down. Requests that other balancers report count on both sides.
//
// The factor is that of bounded loads (Mirrokni, Thorup and Zadimoghaddam, 2018), but it only decides above 100 requests per node. Below
// that the root does, which allows four times the mean at three requests per node. The limit is loose on purpose, so that chance peaks
// do not send small keys away from their caches. More homes for hot keys and [ConcurrentLimit] keep the load even.
func Limit(p *roost.PoolView, n *roost.NodeView, now int64) int64 {
	return limitsOf(p, nextLoad(p)).of(n, false, now)
}

// ConcurrentLimit is the limit for keys with concurrent requests. At a node that has been overloaded for some seconds it is
//
//	ceil(w * max(floor, 1.25*a, a + sqrt(a))),
//
// again less the pressure. At other nodes it is [Limit].
func ConcurrentLimit(p *roost.PoolView, n *roost.NodeView, now int64) int64 {
	return limitsOf(p, nextLoad(p)).of(n, true, now)
}

// poolLoad is the number of requests in flight in a pool.
type poolLoad struct {
	own       int64 // the request that is being placed included
	elsewhere int64 // in thousandths
}

// nextLoad returns the load that the next request will find.
func nextLoad(p *roost.PoolView) poolLoad {
	return poolLoad{p.Live.InFlight.Load() + 1, p.Live.Elsewhere.Load()}
}

// limits are those of a node of weight one without pressure, not rounded.
type limits struct{ loose, tight float64 }

func limitsOf(p *roost.PoolView, total poolLoad) limits {
	if p.Weight == 0 {
		return limits{}
	}
	a := float64(total.own*1000+total.elsewhere) / float64(p.Weight)
	floor, root := float64(p.Table.Policy.WalkFloor), math.Sqrt(a)
	return limits{max(floor, 1.5*a, a+5*root), max(floor, 1.25*a, a+root)}
}

func (l limits) of(n *roost.NodeView, concurrent bool, now int64) int64 {
	base := l.loose
	if concurrent && n.Live.Overloaded.Load() {
		base = l.tight
	}
	limit := math.Ceil(base * float64(n.Weight) / roost.WeightOne)
	if pressure := n.Live.Pressure(now); pressure > 0 {
		limit *= 1 - pressure
	}
	return int64(limit)
}

// belowLimit reports whether a node is below its limit. Most are below the floor of all limits, which is quick to see.
func (s *search) belowLimit(ref roost.NodeRef) bool {
	n := &s.pool.Nodes[ref]
	in := n.Live.InFlight.Load()*1000 + n.Live.Elsewhere.Load()
	if n.Live.Pressure(s.now) == 0 && in < int64(s.pool.Table.Policy.WalkFloor)*int64(n.Weight) {
		return true
	}
	if s.limits.loose == 0 {
		s.limits = limitsOf(s.pool, s.total)
	}
	return in < s.limits.of(n, s.key.Concurrent(), s.now)*1000
}

// atHardLimit reports whether in requests in flight are at the hard limit of a node of a weight in thousandths.
func atHardLimit(p *roost.PoolView, in int64, weight uint32) bool {
	hard := int64(p.Settings.MaxInFlight)
	return hard > 0 && in*roost.WeightOne >= hard*int64(weight)
}

// load compares nodes: requests in flight by weight. What keeps a node from its full share (ailing, slow start,
// pressure) counts as load of its own, so that an idle pool avoids it too. Requests from other balancers are multiplied by others.
func load(p *roost.PoolView, ref roost.NodeRef, others float64, now int64) float64 {
	n := &p.Nodes[ref]
	in := float64(n.Live.InFlight.Load()) + others*0.001*float64(n.Live.Elsewhere.Load())
	share, pressure := p.Table.Roster[ref].Share, n.Live.Pressure(now)
	if n.Weight == share && pressure == 0 {
		return in / float64(share) // the usual case, with one division
	}
	return (in+1)/max(1, float64(n.Weight)*(1-pressure)) - 1/float64(share)
}
