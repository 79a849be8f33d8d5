package hitrate

import (
	"slices"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/mpsc"
)

// Limits, summed over all pools.
const (
	maxKeys   = 20 << 10 // keeps the standard error of a share within 0.4 percentage points
	maxOthers = 7 << 10  // pairs of a key and a node that is not its home
	maxMoves  = 32
)

// CollectEvery is how often [Tracker.Collect] must be called while there are many requests.
const CollectEvery = 100 * time.Millisecond

const (
	collectSoon = 10 * time.Millisecond // used when a queue was filling up
	longestGap  = 6 * time.Second       // between calls while there are few requests
	expireEvery = 10 * time.Second
)

// Tracker tracks the keys of all pools of a balancer.
type Tracker struct {
	byRef   atomic.Pointer[[]*pool] // an entry is nil if its pool has not seen a key yet
	unknown *pool                   // placeholder for such pools, which queues all their requests
	recent  *recent
	visits  mpsc.Queue[visit]
	timings mpsc.Queue[timing]
	keyless mpsc.Queue[core.KeylessSample]

	snapshot     *core.Snapshot
	byID         map[core.PoolID]*pool
	byLive       map[*core.PoolLive]*pool
	keys, others int                        // totals over all pools
	moves        []*move                    // oldest first
	foundAt      map[watchedRoute]mono.Time // the last sample with a key
	missed       map[watchedRoute]*KeylessRoute
	collectedAt  mono.Time
	rankedAt     mono.Time
	expiredAt    mono.Time
}

// New returns an empty Tracker.
func New() *Tracker {
	t := &Tracker{unknown: newPool(&core.PoolView{}), recent: new(recent), byID: map[core.PoolID]*pool{}, byLive: map[*core.PoolLive]*pool{}}
	t.visits.Init(8 << 10)
	t.timings.Init(1 << 10)
	t.keyless.Init(256)
	t.foundAt = map[watchedRoute]mono.Time{}
	t.missed = map[watchedRoute]*KeylessRoute{}
	t.byRef.Store(new([]*pool))
	return t
}

// Collect processes the items that the request path has queued, and returns how long to wait before
// calling it again.
func (t *Tracker) Collect(s *core.Snapshot, now mono.Time) (wait time.Duration) {
	if s == nil {
		return CollectEvery
	}
	if t.collectedAt == 0 || now < t.collectedAt { // first call, or the clock was set back
		t.collectedAt = now.Add(-CollectEvery)
		t.rankedAt = t.collectedAt
		t.expiredAt = t.collectedAt
	}
	isReloaded := t.snapshot != nil && s.Config != t.snapshot.Config
	if s != t.snapshot {
		t.follow(s)
	}
	if before := now.Add(-CollectEvery); before.Sub(t.collectedAt) > longestGap {
		t.rank(before) // there were no requests until then, so the pause must not age the new ones
	}
	known := len(t.byID)
	t.keyless.Drain(func(sample *core.KeylessSample) { t.countKeyless(sample, now) }) // first, so that a key in the same batch clears them
	manyTimings := t.timings.Drain(func(m *timing) {
		t.noteKeyFound(m.route, now)
		if p := t.poolOf(m.pool); p != nil {
			p.busiest.add(m)
			if int(m.node) < len(p.view.Nodes) {
				p.failures.add(m, now)
				p.countHome(m, now)
			}
		}
	})
	if isReloaded {
		t.forgetRemovedRoutes(s)
	}
	if manyTimings || now.Sub(t.rankedAt) >= time.Second {
		t.rank(now)
	}
	manyVisits := t.visits.Drain(func(v *visit) { t.count(v, now) })
	if now.Sub(t.expiredAt) >= expireEvery {
		t.expire(now)
	}
	if len(t.byID) != known {
		t.follow(s)
	}
	t.collectedAt = now
	if manyVisits || manyTimings {
		return collectSoon
	}
	return CollectEvery
}

// follow points each pool at its view in a new snapshot, and drops pools that no longer exist.
func (t *Tracker) follow(s *core.Snapshot) {
	byRef := make([]*pool, len(s.Pools))
	clear(t.byID)
	t.snapshot = s
	t.keys = 0
	t.others = 0
	for i := range s.Pools {
		view := &s.Pools[i]
		if p := t.byLive[view.Live]; p != nil {
			if !continues(p.view.Table, view.Table) {
				p.keys = nil
				p.others = nil
				p.returns = nil
				p.leftPins = nil
				p.failures = failures{}
				t.dropMoves(p)
			} else if p.view.Table != view.Table {
				t.forgetReplaced(p, view.Table)
			}
			p.view = view
			byRef[i] = p
			t.byID[view.ID] = p
			t.keys = t.keys + len(p.keys)
			t.others = t.others + len(p.others)
		}
	}
	for live, p := range t.byLive {
		if t.byID[p.view.ID] != p {
			delete(t.byLive, live)
			t.dropMoves(p)
		}
	}
	t.byRef.Store(&byRef)
}

// continues reports whether key hashes, and the NodeRefs of nodes that were not removed, have the same
// meaning in both tables. They do not after this balancer joins another cluster and adopts its table.
func continues(was, is *core.Table) bool {
	return was == is || (was.Hash == is.Hash && len(was.Roster) <= len(is.Roster) &&
		slices.EqualFunc(was.Roster, is.Roster[:len(was.Roster)], func(a, b core.RosterNode) bool { return a.ID == b.ID || a.Weight == 0 }))
}

// forgetReplaced drops the data of removed nodes whose NodeRefs belong to other nodes in next.
func (t *Tracker) forgetReplaced(p *pool, next *core.Table) {
	gone := map[core.NodeRef]bool{}
	for ref, n := range p.view.Table.Roster {
		if n.ID != next.Roster[ref].ID {
			gone[core.NodeRef(ref)] = true
			delete(p.returns, core.NodeRef(ref))
		}
	}
	if len(gone) == 0 {
		return
	}
	for key, h := range p.keys {
		if gone[h.home] {
			delete(p.keys, key)
		} else if gone[h.from] {
			h.moved = 0
			p.keys[key] = h
		}
	}
	drop(&p.others, func(at pair, _ stay) bool { return gone[at.node] })
	isGone := func(n tally) bool { return gone[n.node] }
	t.moves = slices.DeleteFunc(t.moves, func(m *move) bool {
		return m.pool == p && (slices.ContainsFunc(m.from, isGone) || slices.ContainsFunc(m.to, isGone))
	})
}

// poolOf returns the state for a pool, creating it if needed. It returns nil if the pool is not in
// the snapshot.
func (t *Tracker) poolOf(live *core.PoolLive) *pool {
	if p := t.byLive[live]; p != nil {
		return p
	}
	for i := range t.snapshot.Pools {
		if view := &t.snapshot.Pools[i]; view.Live == live {
			p := newPool(view)
			t.byLive[live] = p
			t.byID[view.ID] = p
			return p
		}
	}
	return nil
}

func (t *Tracker) count(v *visit, now mono.Time) {
	p := t.poolOf(v.pool)
	if p == nil || int(v.node) >= len(p.view.Nodes) {
		return
	}
	t.change(p, func() {
		if moved, ok := p.count(v, t.collectedAt, secondOf(now)); ok {
			t.addMove(p, moved, now)
		}
	})
	if t.keys > maxKeys {
		t.narrow(func(p *pool) int { return len(p.keys) }, now)
	}
	if t.others > maxOthers {
		t.narrow(func(p *pool) int { return len(p.others) }, now)
	}
}

// change runs a function that modifies a pool's maps, and updates the totals.
func (t *Tracker) change(p *pool, change func()) {
	keys := len(p.keys)
	others := len(p.others)
	change()
	t.keys = t.keys + len(p.keys) - keys
	t.others = t.others + len(p.others) - others
}

// narrow shrinks the sample of the largest pool by an eighth, so that small pools stay exact even
// next to large ones.
func (t *Tracker) narrow(size func(*pool) int, now mono.Time) {
	var largest *pool
	for _, p := range t.byID {
		if largest == nil || size(p) > size(largest) {
			largest = p
		}
	}
	t.change(largest, func() {
		if t.others > maxOthers && largest.dropOthersOfBusiest() {
			return
		}
		largest.setLimit(largest.sample.Load().limit * 7 / 8)
		largest.expire(secondOf(now))
	})
}

// expire drops old data, and widens samples if there is room again.
func (t *Tracker) expire(now mono.Time) {
	t.expiredAt = now
	t.moves = slices.DeleteFunc(t.moves, func(m *move) bool { return now.Sub(m.last) > time.Hour })
	for _, p := range t.byID {
		t.change(p, func() { p.expire(secondOf(now)) })
		p.failures.age(now)
	}
	room := min(maxKeys/(t.keys+1), maxOthers/(t.others+1)) * 3 / 4 // factor by which samples can grow
	for _, p := range t.byID {
		// After a sample is widened, it takes WarmFor until all of its new keys have been seen.
		if limit := p.sample.Load().limit; limit < everything && room > 1 && (room > 8 || !p.widenedAt.warm(secondOf(now))) {
			p.setLimit(limit * uint64(room))
			p.widenedAt = secondOf(now)
		}
	}
}

// rank updates each pool's busiest keys and adjusts the fraction of its requests that are timed.
func (t *Tracker) rank(now mono.Time) {
	seconds := max(now.Sub(t.rankedAt), collectSoon).Seconds()
	active := 0
	t.rankedAt = now
	for _, p := range t.byID {
		active += min(len(p.busiest.keys), 1)
	}
	for _, p := range t.byID {
		if len(p.busiest.keys) == 0 {
			continue
		}
		rate := (p.busiest.fresh + float64(p.untimed.Swap(0))) / seconds
		p.timeOneIn.Store(1 + uint32(rate*float64(active)/timingsPerSecond))
		p.busiest.age(seconds, min(max(maxBusy/active, 1), maxBusyOfPool))
		if limit := p.sample.Load().limit; limit < everything {
			p.setLimit(limit)
		}
	}
}
