package engine

import (
	"cmp"
	"slices"

	"roost/internal/core"
	"roost/internal/traffic/pick/admit"
)

// This file applies the order of package admit to the queue of a pool that keeps a cache.

// offerToBest offers each free slot to the request with the best claim. The caller must hold the lock.
func (l *loop) offerToBest(q *poolQueue, probe queueProbe) {
	p := q.pool
	for free := core.NodeRef(0); int(free) < len(p.Nodes); {
		if !l.hasOpenSlot(q, free) {
			free++
			continue
		}
		e, slot := l.bestClaim(q, free)
		if e == nil {
			return
		}
		l.offer(e, slot, probeNone)
		e.ticket.WaitFor(p, slot)
	}
	if probe != probeNone && len(q.offers) == 0 {
		if i := slices.IndexFunc(q.entries, l.mayOffer); i >= 0 {
			l.offer(q.entries[i], core.NoNode, probe)
		}
	}
}

func (l *loop) hasOpenSlot(q *poolQueue, node core.NodeRef) bool {
	return int(node) < len(q.pool.Nodes) && admit.HasOpenSlot(q.pool, node, q.offers[node], l.now)
}

// bestClaim returns the request that goes next, or nil, and its slot: at a home if possible, and otherwise at
// the node free. The scan ends at the first request that is at home, or whose head start would not suffice.
func (l *loop) bestClaim(q *poolQueue, free core.NodeRef) (best *queued, slot core.NodeRef) {
	p := q.pool
	if p.LimitsKeys() {
		return l.bestClaimInSets(q, free)
	}
	patience := admit.Patience(p)
	headStart := admit.HeadStart(p)
	newestFirst := admit.NewestFirst(p)
	var last *queued // the first request of a key that dominates the pool
	slot = free
	for i, atHome := 0, false; i < len(q.entries) && !atHome; i++ {
		e := q.entries[i]
		if newestFirst {
			e = q.entries[len(q.entries)-1-i]
		}
		if best != nil && e.queuedAt.Sub(best.queuedAt).Abs() >= headStart {
			break
		}
		if !l.mayOffer(e) || (last != nil && e.key == last.key) {
			continue
		}
		homes := e.homes.All()
		open := slices.IndexFunc(homes, func(home core.NodeRef) bool { return l.hasOpenSlot(q, home) })
		switch away := open < 0 && len(homes) > 0; {
		case away && (best != nil || l.now.Sub(e.queuedAt) < patience):
		case admit.Dominates(p, e.key, l.now):
			last = e
		default:
			best = e
			atHome = !away
			if open >= 0 {
				slot = homes[open]
			}
		}
	}
	if best != nil && last != nil && l.now.Sub(last.queuedAt) > patience+queueCheckEvery { // or it may only wait for its home
		admit.GaveWay(p, last.key, l.now)
	}
	return cmp.Or(best, last), slot
}

// bestClaimInSets is like bestClaim, for a pool with max_nodes. A request gets only a slot at a node of its key's set.
func (l *loop) bestClaimInSets(q *poolQueue, free core.NodeRef) (best *queued, slot core.NodeRef) {
	p := q.pool
	newestFirst := admit.NewestFirst(p)
	var last *queued // the first request of a key that dominates its nodes
	var lastSlot core.NodeRef
	var passed core.KeyHash // the latest key that was passed over; a hot key has most of the entries
	for i := range q.entries {
		e := q.entries[i]
		if newestFirst {
			e = q.entries[len(q.entries)-1-i]
		}
		switch {
		case !l.mayOffer(e):
			continue
		case e.key == 0:
			return e, free
		case e.key == passed:
			continue
		}
		passed = e.key
		slot = admit.OpenSlotInSet(p, e.key, q.offers, l.now)
		switch {
		case slot == core.NoNode:
		case !admit.Dominates(p, e.key, l.now):
			if last != nil && lastSlot == slot {
				admit.GaveWay(p, last.key, l.now)
			}
			return e, slot
		case last == nil:
			last = e
			lastSlot = slot
		}
	}
	return last, lastSlot
}
