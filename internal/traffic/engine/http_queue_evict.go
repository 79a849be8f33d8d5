package engine

import (
	"slices"

	"roost/internal/core"
	"roost/internal/traffic/pick/admit"
)

// Neither one key nor one node may fill a pool's queue, and so have the requests of all others refused.

// evictAmong is the number of newest requests that a full queue searches for a key that floods it.
const evictAmong = 32

// evictFor makes room for an exchange in its full queue, by refusing the newest request of a key or node that
// dominates it. It reports whether there was one.
func (l *loop) evictFor(ex *exchange) bool {
	p := ex.Pool
	var victim *queued
	switch {
	case p.WaitsForNodes():
		if node := admit.FloodingNode(p, ex.WaitsFor()); node != core.NoNode {
			victim = l.markVictim(p, p.Settings.QueueLen, func(e *queued) bool { return e.waitsFor == node })
		}
	case p.LimitsKeys():
		if key := l.floodingKey(p, ex.KeyHash()); key != 0 {
			admit.GaveWay(p, key, l.now)
			victim = l.markVictim(p, evictAmong, func(e *queued) bool { return e.key == key })
		}
	case !admit.RefusedFirst(p, ex.KeyHash(), l.now):
		victim = l.markVictim(p, evictAmong, func(e *queued) bool {
			floods := admit.RefusedFirst(p, e.key, l.now)
			if floods {
				admit.GaveWay(p, e.key, l.now)
			}
			return floods
		})
	}
	return victim != nil && victim.loop.post(func(l *loop) {
		if ex := victim.ex; ex != nil {
			defer l.recoverPanic(ex.client)
			l.sendLocalReply(ex, ex.Refused(l.dequeue(ex)))
		}
	})
}

// floodingKey returns the most frequent key of the newest requests, if it has over twice as many in the queue as the key own would have, or else 0.
// With max_nodes, the requests in flight cannot show a flood, because any busy key has most of those on its own nodes.
func (l *loop) floodingKey(p *core.PoolView, own core.KeyHash) (flooding core.KeyHash) {
	l.lockQueues(func() {
		q := l.engine.queues.of[p.Live]
		if q == nil {
			return
		}
		newest := q.entries[max(len(q.entries)-evictAmong, 0):]
		busiest := slices.MaxFunc(newest, func(a, b *queued) int { return countKey(newest, a.key) - countKey(newest, b.key) })
		if countKey(q.entries, busiest.key) > 2*(countKey(q.entries, own)+1) {
			flooding = busiest.key
		}
	})
	return flooding
}

func countKey(entries []*queued, key core.KeyHash) (n int) {
	for _, e := range entries {
		if e.key == key {
			n++
		}
	}
	return n
}

// markVictim marks the newest request that matches, among the given number of newest ones. It returns nil if there is none.
func (l *loop) markVictim(p *core.PoolView, among int, matches func(*queued) bool) (victim *queued) {
	l.lockQueues(func() {
		q := l.engine.queues.of[p.Live]
		if q == nil {
			return
		}
		for _, e := range slices.Backward(q.entries[max(len(q.entries)-among, 0):]) {
			if !e.evicted && !e.pending && matches(e) {
				e.evicted = true
				victim = e
				return
			}
		}
	})
	return victim
}
