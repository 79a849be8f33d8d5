package reactor

import (
	"slices"
	"time"

	"roost/internal/core"
)

// When every node of a pool is at its limit, requests wait in a queue. Each loop has one queue per
// pool. Queues cost nothing while the pool has capacity. A session, or a key with an owner, waits for
// its own node, and requests for other nodes pass it. They also pass a retry, which cannot use the
// nodes that it has tried.
//
//	enqueue      all nodes are full (attempt, http_exchange.go)
//	wakeQueue    an attempt has ended: admit a request on this or another loop
//	admitNext    admit requests from the front of the queue while there is capacity
//	dequeue      the request has a node or has timed out

// queueCheckEvery is how often a queue polls for capacity. A reload or a recovered node adds
// capacity without any request ending.
const queueCheckEvery = 50 * time.Millisecond

// enqueue adds ex to its pool's queue. It returns false if the queue is full.
func (l *loop) enqueue(ex *exchange) bool {
	pool, settings := ex.Pool.Live, &ex.Pool.Settings
	if int(pool.Waiting.Add(1)) > settings.QueueLen {
		pool.Waiting.Add(-1)
		return false
	}
	ex.phase = phaseQueued
	ex.queue = pool
	ex.queuedAt = l.mono
	l.queues[pool] = append(l.queues[pool], ex)
	l.arm(ex.client, settings.QueueTimeout)
	l.wakeBy(l.mono + int64(queueCheckEvery))
	if len(l.queues[pool]) == 1 || ex.Pool.WaitsForNodes() {
		l.admitNext(pool) // capacity may have become available meanwhile
	}
	return true
}

func (l *loop) dequeue(ex *exchange) {
	pool := ex.queue
	queue := l.queues[pool]
	if i := slices.Index(queue, ex); i >= 0 {
		l.queues[pool] = slices.Delete(queue, i, i+1)
	}
	if len(l.queues[pool]) == 0 {
		delete(l.queues, pool)
	}
	ex.phase = phaseStarting
	ex.queue = nil
	ex.Record.Queued += l.mono - ex.queuedAt
	pool.Waiting.Add(-1)
	l.arm(ex.client, 0)
}

// wakeQueue hands the capacity freed by an ended attempt to a queued request. The longer a loop's
// queue, the more likely that loop is to get it.
func (l *loop) wakeQueue(pool *core.PoolLive) {
	mine, all := int64(len(l.queues[pool])), pool.Waiting.Load()
	first := mine >= all || mine > 0 && int64(l.random()%uint64(all)) < mine
	if first && (l.admitNext(pool) || mine >= all) {
		return
	}
	if mine > 0 && l.queues[pool] != nil && l.queues[pool][0].Pool.WaitsForNodes() && !first {
		l.post(func(l *loop) { l.admitNext(pool) }) // the other loops may be waiting for other nodes
	}
	for _, o := range l.engine.loops {
		if o != l {
			o.post(func(l *loop) { l.admitNext(pool) })
		}
	}
}

// admitNext reports whether it has admitted a request.
func (l *loop) admitNext(pool *core.PoolLive) (admitted bool) {
	var buf [8]core.NodeRef
	full := buf[:0] // nodes that need not be checked again
	for i := 0; i < len(l.queues[pool]); {
		ex := l.queues[pool][i]
		if slices.Contains(full, ex.WaitsFor()) {
			i++
			continue
		}
		ex.Refresh(l.engine.opts.Snapshot.Load())
		refusal := ex.Choose(l.random(), l.now)
		if refusal != core.RefusedFull {
			l.dequeue(ex)
			l.admitted(ex, refusal) // may change the queue
			admitted = true
			continue
		}
		l.wakeBy(l.mono + int64(queueCheckEvery))
		switch {
		case ex.Record.Tries > 0 && ex.WaitsFor() == core.NoNode: // a node that it has tried may have room
		case !ex.Pool.WaitsForNodes():
			return admitted
		case len(full) < cap(full):
			full = append(full, ex.WaitsFor())
		}
		i++
	}
	return admitted
}

// admitted continues where attempt (http_exchange.go) left off.
func (l *loop) admitted(ex *exchange, refusal core.Refusal) {
	defer l.recoverPanic(ex.client)
	switch {
	case refusal == core.RefusedOwnerInDoubt && l.park(ex.ownDial(), ex.Pool):
	case refusal != core.NotRefused:
		l.sendLocalReply(ex, ex.Refused(refusal))
	default:
		l.connectNode(ex, l.input(ex.client))
	}
}
