package rate

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Interval is the time between two calls of [Sharer.Tick].
const Interval = 100 * time.Millisecond

const (
	interval = int64(Interval)
	// repeatFor is how long a total is repeated after its last change, in case packets are lost.
	repeatFor = 6 * interval
	// maxGap is the longest time that one update may cover. After a longer gap the balancers were cut
	// off from each other, and each has counted alone.
	maxGap = 20 * interval
	// keepFor is how long a peer's total is remembered. It exceeds maxGap by more than the delay of a
	// packet, so that a forgotten total is not subtracted again.
	keepFor = 2 * maxGap

	// maxReported limits the totals that a balancer sends in one tick, to 21 packets.
	maxReported = 21 * maxTotals
	// maxTracked limits the buckets that a Sharer tracks, including those that only peers report.
	maxTracked = 8192
	// maxSenders limits the peers whose totals are kept for one bucket.
	maxSenders = 256

	// MaxRefill is the longest time that a bucket may take to refill from empty.
	MaxRefill = 30 * 24 * time.Hour
	// maxUsed keeps a faulty peer from overflowing a bucket's time.
	maxUsed = int64(maxSenders * MaxRefill)
)

// Sharer exchanges the totals of a Limiter's busy buckets with other balancers. It is not safe for
// concurrent use, and a Limiter can have only one.
type Sharer struct {
	limiter  *Limiter
	byID     map[uint64]*tracked
	tracked  []*tracked // in the order in which they became busy
	reported int        // number of tracked buckets that have an own total
}

// tracked is a bucket that is busy on some balancer.
type tracked struct {
	bucket
	overflow overflow
	own      Total // its Bucket is 0 while this balancer has nothing to report
	changed  int64 // when own last grew
	active   int64 // when any balancer's total was last sent or received
	peers    []peerTotal
}

// peerTotal is the last total that a peer has reported for a bucket.
type peerTotal struct {
	from        core.Incarnation // differs after a restart or an upgrade
	since, cost int64
	sent        int64 // on the peer's clock
	received    int64
}

// NewSharer returns an idle Sharer.
func NewSharer(l *Limiter) *Sharer { return &Sharer{limiter: l, byID: map[uint64]*tracked{}} }

// Idle reports whether Tick has no work until the next call of Receive or the next signal on
// [Limiter.Busy].
func (s *Sharer) Idle() bool {
	t := s.limiter.table.Load()
	return t == nil || (len(s.tracked) == 0 && t.busy.Len() == 0)
}

// Tick returns the reports to send to all peers, and forgets the buckets that are no longer busy.
func (s *Sharer) Tick(at mono.Time) (reports []Report) {
	now := int64(at)
	t := s.limiter.table.Load()
	if t == nil {
		return nil
	}
	s.admitBusy(t, now)
	var totals []Total
	s.tracked = slices.DeleteFunc(s.tracked, func(b *tracked) bool {
		s.collect(b, now)
		if b.own.Bucket != 0 && now-b.changed > repeatFor {
			b.own = Total{}
			s.reported--
		}
		if b.own.Bucket != 0 {
			b.active = now
			totals = append(totals, Total{b.id, b.own.Since, max(b.own.Cost, 0)})
		}
		b.peers = slices.DeleteFunc(b.peers, func(p peerTotal) bool { return now-p.received > keepFor })
		if now-b.active <= keepFor {
			return false
		}
		b.shared.Store(false)
		delete(s.byID, b.id)
		return true
	})
	for part := range slices.Chunk(totals, maxTotals) {
		reports = append(reports, Report{now, part})
	}
	return reports
}

// admitBusy starts tracking the buckets that have become busy on this balancer.
func (s *Sharer) admitBusy(t *table, now int64) {
	t.busy.Drain(func(n *bucket) {
		switch known := s.byID[n.id]; {
		case known != nil && known.slot == n.slot: // a peer's report arrived at the same moment
		case known != nil, n.owner.Load() != n.id: // the slot was reused at the same moment
			n.shared.Store(false)
		case len(s.tracked) == maxTracked:
			n.shared.Store(false)
			s.limiter.unshared.Add(1)
		default:
			s.track(*n, now)
		}
	})
}

// track starts tracking a bucket. Earlier requests are reported only as far as the bucket has not
// refilled since.
func (s *Sharer) track(b bucket, now int64) *tracked {
	b.shared.Store(true)
	tr := &tracked{bucket: b, active: now}
	s.add(tr, min(b.taken.Swap(0), b.used(now)), now)
	tr.overflow.begin(b.used(now), now)
	s.byID[b.id] = tr
	s.tracked = append(s.tracked, tr)
	return tr
}

// collect moves the cost of newly admitted requests into the bucket's own total.
func (s *Sharer) collect(b *tracked, now int64) {
	cost := b.taken.Swap(0)
	b.overflow.observe(b.used(now), cost, now)
	s.add(b, cost, now)
}

// add adds to the bucket's own total. cost is negative after a refund.
func (s *Sharer) add(b *tracked, cost, now int64) {
	switch {
	case b.own.Bucket != 0:
		b.own.Cost += cost
	case cost <= 0:
	case s.reported == maxReported:
		s.limiter.unshared.Add(1)
	default:
		b.own = Total{b.id, max(now-interval, 0), cost}
		s.reported++
	}
	if cost > 0 {
		b.changed = now
	}
}

// Receive subtracts a peer's totals from the buckets. Reports may be lost, repeated or reordered.
func (s *Sharer) Receive(from core.Incarnation, r Report, at mono.Time) {
	now := int64(at)
	t := s.limiter.table.Load()
	if t == nil {
		return
	}
	s.admitBusy(t, now)
	for _, total := range r.Totals {
		b := s.lookUp(t, total.Bucket, now)
		if b == nil {
			s.limiter.unshared.Add(1)
			continue
		}
		b.active = now
		cost, span := b.update(from, total, r.Sent, now)
		if cost <= 0 || span > maxGap {
			continue
		}
		s.collect(b, now)
		if cost = min(b.overflow.pay(cost, span, now), maxUsed); cost > 0 && b.spend(cost, maxUsed, now) == 0 {
			b.overflow.used += cost
		}
	}
}

// lookUp returns the tracked bucket with an ID, or nil if there is no room for it.
func (s *Sharer) lookUp(t *table, id uint64, now int64) *tracked {
	if b := s.byID[id]; b != nil || len(s.tracked) == maxTracked {
		return b
	}
	b := t.find(id)
	if b.slot == nil {
		b = t.claim(id, peerAccount, now)
	}
	if b.slot == nil {
		return nil
	}
	return s.track(b, now)
}

// update stores a peer's total. It returns the cost that is new, and the time that this cost covers.
func (b *tracked) update(from core.Incarnation, t Total, sent, now int64) (cost, span int64) {
	i := slices.IndexFunc(b.peers, func(p peerTotal) bool { return p.from == from })
	switch {
	case i < 0 && len(b.peers) == maxSenders, i >= 0 && sent <= b.peers[i].sent:
		return 0, 0
	case i < 0:
		i = len(b.peers)
		b.peers = append(b.peers, peerTotal{from: from, since: -1})
	}
	p := &b.peers[i]
	if p.since != t.Since {
		p.since = t.Since
		p.cost = 0
		p.sent = t.Since
	}
	cost = t.Cost - p.cost
	span = sent - p.sent
	p.cost = max(p.cost, t.Cost)
	p.sent = sent
	p.received = now
	return cost, span
}
