package hitrate

import (
	"maps"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// second is a time in seconds, plus one. Zero means never.
type second uint32

func secondOf(t mono.Time) second { return second(t/1e9) + 1 }

func (s second) within(d time.Duration, now second) bool {
	return s != 0 && time.Duration(int32(now-s))*time.Second <= d
}

func (s second) warm(now second) bool { return s.within(core.WarmFor, now) }

// pool holds the tracking state for one pool's keys.
type pool struct {
	// Read by the request path.
	live      *core.PoolLive
	sample    atomic.Pointer[sample]
	timeOneIn atomic.Uint32

	view      *core.PoolView
	keys      map[core.KeyHash]history
	others    map[pair]stay
	returns   map[core.NodeRef]second       // nodes that keys had to leave, and when the first key returned
	leftPins  map[core.KeyHash]core.NodeRef // the nodes that keys had to leave while they were pinned
	counts    Counts
	busiest   busiest
	failures  failures
	widenedAt second

	// Written on the request path; kept apart from the first fields to avoid false sharing.
	cameHome atomic.Uint64 // not yet added to counts.Home; scaled by weightOne
	keyless  atomic.Uint64 // not yet added to counts.Keyless
	untimed  atomic.Uint64 // requests that were not timed because the queue was full
}

// history holds the tracking state for one key.
type history struct {
	seen, seenHome second
	moved          second
	home, from     core.NodeRef
}

type pair struct {
	key  core.KeyHash
	node core.NodeRef
}

// stay records a key's presence on a node other than its home.
type stay struct {
	seen second
	left bool // the node is a former home, and has had no request since the key moved
}

func newPool(view *core.PoolView) *pool {
	p := &pool{live: view.Live, view: view}
	p.timeOneIn.Store(1)
	p.setLimit(everything)
	return p
}

func (p *pool) setLimit(limit uint64) {
	p.sample.Store(newSample(min(max(limit, 1), everything), p.busiest.frequent()))
}

// count records a visit that occurred after since. If the visit shows that the key has a new home,
// count returns the move.
func (p *pool) count(v *visit, since mono.Time, now second) (m keyMove, moved bool) {
	weight := p.sample.Load().keysRepresented(v.key)
	if weight == 0 {
		return m, false
	}
	h := p.keys[v.key]
	here := pair{v.key, v.node}
	known := h.seen.warm(now)
	if !known {
		if h = (history{home: v.node}); v.why != core.WhyHome && !v.byMemory() {
			h.home = p.preferredNode(v, since)
		}
	}
	last := h.seenHome
	if v.node != h.home {
		last = p.others[here].seen
		moved = p.isNewHome(v, h.home, since)
	}
	switch {
	case v.why == core.WhyNone:
	case !known:
		p.counts.First += weight
	case last.warm(now), v.why == core.WhyHot:
		p.counts.Home += weight
	case v.why == core.WhyRetry || p.unavailableCause(h.home, since) != "":
		p.counts.Gone += weight
	case moved:
		p.counts.Moved += weight
	default:
		p.counts.Busy += weight
	}
	if moved {
		delete(p.others, here)
		set(&p.others, pair{v.key, h.home}, stay{h.seenHome, true})
		m = p.move(&h, v, since, now)
		moved = m.cause != Placed || !v.byMemory() // the table did not cause this move
	}
	h.seen = now
	if v.node == h.home {
		h.seenHome = now
	} else {
		set(&p.others, here, stay{seen: now})
	}
	set(&p.keys, v.key, h)
	return m, moved
}

// isNewHome reports whether the visited node has replaced home as the key's home.
func (p *pool) isNewHome(v *visit, home core.NodeRef, since mono.Time) bool {
	if p.view.Kind == core.KeepsData { // a tenant never visits another node
		return true
	}
	if (p.view.Settings.Remember > 0 || p.view.KeepsSessions()) && p.view.Table.Exception(v.key) == nil {
		return v.byMemory() || p.unavailableCause(home, since) != ""
	}
	return v.node == p.preferredNode(v, since)
}

// preferredNode returns the node that the visit's key goes to when no node is busy.
func (p *pool) preferredNode(v *visit, since mono.Time) core.NodeRef {
	for w := p.view.Table.Walk(v.key); ; {
		switch ref, _ := w.Next(); {
		case ref == core.NoNode:
			return v.node
		case p.unavailableCause(ref, since) == "":
			return ref
		case p.view.HasOwners(): // an owner keeps its keys until the table changes
			if owner := p.view.Table.Owner(p.view.Liveness, v.key); owner != core.NoNode {
				return owner
			}
			return v.node
		}
	}
}

// unavailableCause returns the reason why a node takes no requests, or "" if it does take them.
func (p *pool) unavailableCause(ref core.NodeRef, since mono.Time) Cause {
	n := &p.view.Nodes[ref]
	listed := &p.view.Table.Roster[ref]
	switch {
	case listed.Weight == 0:
		return Removed
	case listed.Closed || n.AdminState >= core.AdminDraining:
		return Drained
	case !n.InService(since):
		return Failed
	}
	return ""
}

// expire drops entries that are cold or no longer in the sample.
func (p *pool) expire(now second) {
	s := p.sample.Load()
	drop(&p.keys, func(key core.KeyHash, h history) bool { return !h.seen.warm(now) || s.weightOf(key) == 0 })
	drop(&p.leftPins, func(key core.KeyHash, _ core.NodeRef) bool { return !p.keys[key].seen.warm(now) })
	drop(&p.others, func(at pair, st stay) bool { return !st.seen.warm(now) || s.weightOf(at.key) == 0 })
}

// dropOthersOfBusiest frees space in p.others when shrinking the sample would not, and reports
// whether it did. This happens when the busiest keys, which are always tracked, overflow to very
// many nodes.
func (p *pool) dropOthersOfBusiest() bool {
	s := newSample(1, p.busiest.frequent())
	n := 0
	for at := range p.others {
		if s.weightOf(at.key) != 0 {
			n++
		}
	}
	if n < len(p.others)*3/4 {
		return false
	}
	drop(&p.others, func(at pair, _ stay) bool { n--; return n%8 == 0 && s.weightOf(at.key) != 0 })
	return true
}

func set[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}

// drop deletes matching entries from a map and then rebuilds it, because a map never releases
// memory.
func drop[K comparable, V any](m *map[K]V, gone func(K, V) bool) {
	old := *m
	before := len(*m)
	maps.DeleteFunc(old, gone)
	if len(old) < before {
		*m = make(map[K]V, len(old))
		maps.Copy(*m, old)
	}
}

// countHome counts a sampled request by whether it went to the first home of its key, as if all nodes were healthy.
func (p *pool) countHome(m *timing, now mono.Time) {
	if p.view.Settings.Keeps != core.KeepsCache {
		return
	}
	var buffer [core.MaxHomes]core.NodeRef
	homes := p.view.Table.Homes(nil, m.key, buffer[:0])
	if len(homes) > 0 && homes[0] == m.node {
		p.counts.FirstHome += float64(m.oneIn)
		return
	}
	p.counts.OtherNode += float64(m.oneIn)
}
