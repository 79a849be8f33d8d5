// Package admit decides which waiting request gets a free slot, in a pool that keeps a cache and has a hard limit.
//
// In the order of arrival, a full pool would send each key to whichever node is free first, and the misses would
// keep it full. So a request has a head start at its key's homes, and waits briefly for them even if another node
// is free. That wait follows the measured cost of a miss: where a miss costs nothing, no slot stays idle.
//
// The requests of a key that dominates the pool go last. Turns among all keys would let a crawler starve a
// popular page.
//
// With max_nodes, a request waits for the nodes of its key however long that takes, and overtakes requests that wait for
// other nodes. A key then dominates if it has most of the requests on its own nodes.
//
// The constants were chosen with sim/scenes.
package admit

import (
	"cmp"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

const (
	// recentResponses is the number of responses over which PoolLive.Wasted is taken.
	recentResponses = 32
	// Each response moves a median by one part in medianSteps.
	medianSteps = 16
	// leastPatience is the shortest wait that is worth a place in the queue.
	leastPatience = 10 * time.Millisecond
	// missFactor weighs the cost of a miss, because a miss also delays the requests behind it, and evicts another key.
	missFactor = 3
	// mostWasted is the part of attempts that their clients may abandon (PoolLive.Wasted) before the queue is reversed: a tenth.
	mostWasted = 100_000
	// dominantFor is how long a key is refused first after it has dominated its pool.
	dominantFor = time.Second
)

// Observe records how an attempt has ended. Concurrent calls may count as one.
func Observe(p *core.PoolView, why core.Why, r *pick.Request, o *core.Outcome) {
	l := p.Live
	switch wasted := l.Wasted.Load(); {
	case p.Settings.MaxInFlight == 0:
		return
	case o.Status == 0 && o.Fault == core.FaultClientGone && r.QueuedAt != 0:
		l.Wasted.Store(wasted + (1e6-wasted)/recentResponses)
	case o.Status != 0 && wasted >= recentResponses:
		l.Wasted.Store(wasted - wasted/recentResponses)
	}
	switch home := cmp.Or(l.HomeTime.Load(), o.Nanos); {
	case o.Status == 0 || o.Status >= 400:
	case why == core.WhyHome || why == core.WhyHot:
		l.HomeTime.Store(nextMedian(home, o.Nanos))
	case why == core.WhyNextHome || why == core.WhySpill:
		l.AwayTime.Store(nextMedian(cmp.Or(l.AwayTime.Load(), home), o.Nanos))
	}
}

// NewestFirst reports whether the order of the queue is reversed, because its oldest requests reach their
// nodes just before their clients give up.
func NewestFirst(p *core.PoolView) bool { return p.Live.Wasted.Load() > mostWasted }

// nextMedian moves an estimate of the median toward a sample. A mean would mistake slow keys for
// misses: they fill their homes, and are therefore often away.
func nextMedian(median, sample int64) int64 {
	if sample < median {
		return median - median/medianSteps
	}
	return median + median/medianSteps + 1
}

// missCost returns the time that a response takes longer on another node than at home. A small difference is chance.
func missCost(p *core.PoolView) int64 {
	home := p.Live.HomeTime.Load()
	away := p.Live.AwayTime.Load()
	if 2*away < 3*home {
		return 0
	}
	return away - home
}

// Patience returns how long a request waits for its homes before it takes another node. It is 0 while the
// queue is nearly full, so that no request is refused beside an idle slot.
func Patience(p *core.PoolView) time.Duration {
	wait := time.Duration(missFactor * missCost(p))
	limitedCache := p.Settings.MaxInFlight > 0 && !p.WaitsForNodes() && !p.LimitsKeys()
	queueNearlyFull := 4*p.Live.Waiting.Load() >= 3*int64(p.Settings.QueueLen)
	if !limitedCache || wait < leastPatience || queueNearlyFull {
		return 0
	}
	return min(wait, p.Settings.QueueTimeout/5) // so that the keys of a slow node do not time out
}

// HeadStart returns the time by which a request counts as older at its homes. It leaves no slot idle, so it need not
// follow the cost of a miss. At least half of the timeout remains, which lets the keys of a slow node find another.
func HeadStart(p *core.PoolView) time.Duration { return min(p.Settings.QueueTimeout/2, maxHeadStart) }

// maxHeadStart keeps a long queue timeout from delaying the keys of a slow node.
const maxHeadStart = 2500 * time.Millisecond

// Homes lists the nodes that a key uses while the pool has room. It is empty if any node will do.
type Homes struct {
	refs core.Row
	n    uint8
}

// All returns the homes, in the key's order.
func (h *Homes) All() []core.NodeRef { return h.refs[:h.n] }

// HomesOf returns the homes of a key. The result is empty if the key is 0, pinned or remembered, or is outgrowing its homes.
// With max_nodes, use [OpenSlotInSet] instead.
func HomesOf(p *core.PoolView, k core.KeyHash, now mono.Time) (h Homes) {
	hasOwnRule := p.Settings.Remember > 0 || p.LimitsKeys() || p.Table.Exception(k) != nil
	if k == 0 || hasOwnRule {
		return h
	}
	load := p.Live.Keys.Get(keyload.Tag(k))
	want := max(load.Homes, 1)
	if want > core.RowLen || load.InFlight >= want*core.DefaultWalkFloor {
		return h
	}
	for _, ref := range p.Table.Row(p.Table.SlotOf(k)) {
		if int(h.n) == want {
			break
		}
		if ref != core.NoNode && p.Nodes[ref].InService(now) && pick.Admits(p, ref, k) {
			h.refs[h.n] = ref
			h.n++
		}
	}
	return h
}

// HasOpenSlot is like [pick.HasSlot], for a request that is not bound to the node. Such a request avoids
// nodes that are unhealthy or in backoff.
func HasOpenSlot(p *core.PoolView, ref core.NodeRef, promised int64, now mono.Time) bool {
	return p.Nodes[ref].InService(now) && pick.HasSlot(p, ref, promised)
}

// OpenSlotInSet returns the first node of a key's [pick.NodeSet] that has an open slot, or NoNode. promised has the
// requests that are about to go to each node.
func OpenSlotInSet(p *core.PoolView, k core.KeyHash, promised map[core.NodeRef]int64, now mono.Time) core.NodeRef {
	set := pick.NodeSetOf(p, k, now)
	for {
		if ref := set.Next(); ref == core.NoNode || HasOpenSlot(p, ref, promised[ref], now) {
			return ref
		}
	}
}

// AwaitedHome returns the first home of a request that should wait for its full homes, or NoNode. A retry does not wait.
func AwaitedHome(p *core.PoolView, k *core.Key, r *pick.Request, now mono.Time) core.NodeRef {
	if r.History.Attempts() > 0 || now.Sub(cmp.Or(r.QueuedAt, now)) >= Patience(p) {
		return core.NoNode
	}
	homes := HomesOf(p, pick.HashOf(p, k), now)
	if homes.n == 0 || slices.ContainsFunc(homes.All(), func(ref core.NodeRef) bool { return pick.HasSlot(p, ref, 0) }) {
		return core.NoNode
	}
	return homes.refs[0]
}

// Dominates reports whether a key has more than half of the requests in flight on the nodes that it may use.
func Dominates(p *core.PoolView, k core.KeyHash, now mono.Time) bool {
	n := int64(p.Live.Keys.Get(keyload.Tag(k)).InFlight)
	if k != 0 && p.LimitsKeys() { // in a small set, even a single request may be the majority
		return 2*n > inFlightInSet(p, k, now)
	}
	return k != 0 && n > 1 && 2*n > p.Live.InFlight.Load()
}

func inFlightInSet(p *core.PoolView, k core.KeyHash, now mono.Time) (n int64) {
	set := pick.NodeSetOf(p, k, now)
	for ref := set.Next(); ref != core.NoNode; ref = set.Next() {
		n += p.Nodes[ref].Live.InFlight.Load()
	}
	return n
}

// GaveWay records that a request of a key that dominates the pool was overtaken or refused for another key.
func GaveWay(p *core.PoolView, k core.KeyHash, now mono.Time) {
	p.Live.Dominant.Store(uint64(k))
	p.Live.DominantAt.Store(now)
}

// RefusedFirst reports whether a full queue refuses the requests of a key before those of other keys. It stays true for a
// moment after the key has given way, because the queue keeps such a key at just about half of the slots.
func RefusedFirst(p *core.PoolView, k core.KeyHash, now mono.Time) bool {
	return Dominates(p, k, now) || (core.KeyHash(p.Live.Dominant.Load()) == k && now.Sub(p.Live.DominantAt.Load()) < dominantFor)
}

// FloodingNode returns the node whose requests must make room in a full queue for a request that waits for the node own,
// or NoNode. The result is the node with the most waiting requests, if they are over twice as many as own would have.
func FloodingNode(p *core.PoolView, own core.NodeRef) core.NodeRef {
	if int(own) >= len(p.Nodes) || p.KeepsConversations() { // a conversation does not wait long for one node
		return core.NoNode
	}
	flooding := core.NoNode
	most := 2 * (p.Nodes[own].Live.Waiting.Load() + 1)
	for ref := range p.Nodes {
		if waiting := p.Nodes[ref].Live.Waiting.Load(); waiting > most {
			flooding = core.NodeRef(ref)
			most = waiting
		}
	}
	return flooding
}
