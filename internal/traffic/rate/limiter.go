package rate

import (
	"math"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// maxSkew is how early a request may take a token. Each event loop caches the time, so without this allowance
// the last request of a permitted burst could be refused by a loop whose clock is behind.
const maxSkew = int64(10 * time.Millisecond)

// Limiter holds a balancer's buckets. It is safe for concurrent use. Take and Refund neither block
// nor allocate.
type Limiter struct {
	table   atomic.Pointer[table] // nil until Enable is called
	secret  [2]uint64
	peers   atomic.Int64
	busy    chan struct{}
	crowded chan struct{}
	dry     bool // Take and Refund change no bucket; set by ReadOnly

	_         [128]byte // avoids false sharing with the fields that every request reads
	uncounted atomic.Uint64
	lastFull  mono.Atomic
	unshared  atomic.Uint64
}

// New returns a Limiter that admits all requests until Enable is called. secret must be random.
func New(secret [2]uint64) *Limiter {
	return &Limiter{secret: secret, busy: make(chan struct{}, 1), crowded: make(chan struct{}, 1)}
}

// ReadOnly returns a view of l whose Take and Refund change no bucket.
func (l *Limiter) ReadOnly() *Limiter {
	view := &Limiter{dry: true}
	view.table.Store(l.table.Load())
	return view
}

// Enable allocates the table, unless it exists.
func (l *Limiter) Enable() {
	if !l.Enabled() {
		l.table.CompareAndSwap(nil, newTable(l.secret, l.crowded))
	}
}

// Enabled reports whether Enable was called.
func (l *Limiter) Enabled() bool { return l.table.Load() != nil }

// SetPeers sets the number of other balancers that are reachable.
func (l *Limiter) SetPeers(n int) { l.peers.Store(int64(n)) }

// Busy returns a channel that is signaled when a bucket becomes busy. The receiver should then call
// [Sharer.Tick] until the Sharer is idle.
func (l *Limiter) Busy() <-chan struct{} { return l.busy }

// Take counts a request against those limits of the route whose ByKey equals byKey. If one of those limits
// refuses the request, Take counts the request against none, and returns the time until all would admit it.
// Otherwise Take returns 0.
func (l *Limiter) Take(rt *core.Route, byKey bool, subject Subject, at mono.Time) (wait time.Duration) {
	now := int64(at)
	t := l.table.Load()
	if t == nil {
		return 0
	}
	if l.dry {
		return time.Duration(t.longestWait(rt.Rates, byKey, subject, now))
	}
	for i := range rt.Rates {
		r := &rt.Rates[i]
		if r.ByKey != byKey {
			continue
		}
		b := t.find(subject.bucket(r))
		if b.slot == nil {
			if b = t.claim(b.id, accountOf(r), now); b.slot == nil {
				l.uncounted.Add(1)
				l.lastFull.Store(at)
				continue
			}
		}
		t.charge(b.slot, accountOf(r)) // a peer's report may have created the bucket
		cost, most := costOf(r)
		if short := b.spend(cost, most, now); short > 0 {
			t.noteRefusal(b, rt, r, subject)
			l.refund(t, rt.Rates[:i], byKey, subject, now)
			return time.Duration(max(short, t.longestWait(rt.Rates[i+1:], byKey, subject, now)))
		}
		if peers := l.peers.Load(); peers > 0 {
			l.note(t, b, cost, most, peers, now)
		}
	}
	return 0
}

// Wait returns the result that Take would have, without counting a request.
func (l *Limiter) Wait(rt *core.Route, byKey bool, subject Subject, at mono.Time) time.Duration {
	now := int64(at)
	if t := l.table.Load(); t != nil {
		return time.Duration(t.longestWait(rt.Rates, byKey, subject, now))
	}
	return 0
}

// Refund undoes a successful call of Take, for a request that another limit has refused.
func (l *Limiter) Refund(rt *core.Route, byKey bool, subject Subject, at mono.Time) {
	now := int64(at)
	if t := l.table.Load(); t != nil && !l.dry {
		l.refund(t, rt.Rates, byKey, subject, now)
	}
}

// costOf returns the cost of one request, and the size of the limit's buckets.
func costOf(r *core.Rate) (cost, size int64) {
	cost = int64(r.Cost)
	return cost, cost*int64(r.Burst) + min(cost/2, maxSkew)
}

func (l *Limiter) refund(t *table, rates []core.Rate, byKey bool, subject Subject, now int64) {
	for i := range rates {
		if b := t.find(subject.bucket(&rates[i])); rates[i].ByKey == byKey && b.slot != nil {
			cost, _ := costOf(&rates[i])
			b.spend(-cost, math.MaxInt64, now)
			if peers := l.peers.Load(); peers > 0 {
				b.unnote(cost, peers)
			}
		}
	}
}

func (t *table) longestWait(rates []core.Rate, byKey bool, subject Subject, now int64) (wait int64) {
	for i := range rates {
		if b := t.find(subject.bucket(&rates[i])); rates[i].ByKey == byKey && b.slot != nil {
			cost, most := costOf(&rates[i])
			wait = max(wait, b.used(now)+cost-most)
		}
	}
	return wait
}

// Status returns the limiter's counters, or nil if it is not enabled.
func (l *Limiter) Status(offset mono.Offset) *core.RateStatus {
	if !l.Enabled() {
		return nil
	}
	s := &core.RateStatus{Uncounted: l.uncounted.Load(), Unshared: l.unshared.Load()}
	if s.Uncounted > 0 {
		s.LastFull = new(offset.UTC(l.lastFull.Load()).Local())
	}
	return s
}
