package hitrate

import (
	"roost/internal/core"
	"roost/internal/core/mono"
)

// visit records that a node served a key.
type visit struct {
	pool *core.PoolLive
	key  core.KeyHash
	node core.NodeRef
	why  core.Why // WhyNone for a connection that is still open, rather than a request
}

// byMemory reports whether the pool's memory or a cookie chose the node, and not the table.
func (v *visit) byMemory() bool {
	return v.why == core.WhyRemembered || v.why == core.WhyLeastBusy || v.why == core.WhyCookie
}

// maxName is the number of bytes kept of a busy key. It is more than fits on a line of output.
const maxName = 128

// timing is a sampled request, used to find the busiest and the failing keys.
type timing struct {
	pool   *core.PoolLive
	route  *core.Route
	key    core.KeyHash
	nanos  int64
	oneIn  uint32
	length int32 // length of the untruncated key
	node   core.NodeRef
	result result
	name   [maxName]byte
}

// Observe counts a finished exchange or a new long connection, given its last attempt. It does
// nothing if t is nil.
func (t *Tracker) Observe(a *core.Attempt, r *core.Record, rnd uint64, now mono.Time) {
	if t == nil || r.Route == nil || r.Moved {
		return
	}
	p := t.find(r.Route.Pool, a.Pool)
	if a.Key == 0 {
		if p != t.unknown && r.Reason == "" {
			p.keyless.Add(1)
		}
		if isTCP := r.Method == ""; isTCP && r.Reason == "" && r.Route.MayLackKey() { // package proxy samples requests
			t.ObserveKeyless(core.KeylessSample{Route: r.Route, Likeness: core.FromClient})
		}
		return
	}
	if oneIn := p.timeOneIn.Load(); uint64(uint32(rnd))*uint64(oneIn) < everything {
		if c := t.timings.Claim(); c != nil {
			c.Value = timing{pool: a.Pool, route: r.Route, key: a.Key, nanos: max(r.NodeNanos, r.Nanos-r.Queued), oneIn: oneIn, length: int32(len(r.Key)),
				node: a.Node, result: resultOf(r)}
			copy(c.Value.name[:], r.Key)
			c.Publish()
		} else {
			p.untimed.Add(uint64(oneIn))
		}
	}
	weight := p.sample.Load().weightOf(a.Key)
	if weight == 0 || r.Reason != "" { // the node did not respond
		return
	}
	if at, word := t.recent.find(r.Route.Pool, a.Key, a.Node, now); at == nil && p != t.unknown {
		p.cameHome.Add(weight)
	} else if t.queueVisit(visit{a.Pool, a.Key, a.Node, max(a.Why, core.WhyHome)}) && at != nil {
		at.Store(word)
	}
}

// Keep records that a connection for the key is still open at the node. It returns false if the
// queue is full, in which case the caller must try again later.
func (t *Tracker) Keep(pool core.PoolRef, live *core.PoolLive, key core.KeyHash, node core.NodeRef, now mono.Time) bool {
	if t.find(pool, live).sample.Load().weightOf(key) == 0 {
		return true
	}
	if at, word := t.recent.find(pool, key, node, now); at != nil {
		if !t.queueVisit(visit{live, key, node, core.WhyNone}) {
			return false
		}
		at.Store(word)
	}
	return true
}

func (t *Tracker) find(ref core.PoolRef, live *core.PoolLive) *pool {
	if pools := *t.byRef.Load(); int(ref) < len(pools) && pools[ref] != nil && pools[ref].live == live {
		return pools[ref]
	}
	return t.unknown
}

func (t *Tracker) queueVisit(v visit) bool {
	c := t.visits.Claim()
	if c != nil {
		c.Value = v
		c.Publish()
	}
	return c != nil
}
