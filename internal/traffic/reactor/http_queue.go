package reactor

import (
	"slices"
	"time"

	"roost"
)

// When every node of a pool is at its limit, requests wait in a queue. Each loop has its own for each pool. They cost
// nothing while there is room.
//
//	enqueue      no node has room (attempt, http_exchange.go)
//	wakeQueue    an attempt at the pool has ended: let a request go, here or on another loop
//	admitNext    those first in the queue choose their nodes, as long as there is room
//	dequeue      it has a node, or its time is over

// queueCheckEvery is how often a queue looks for room by itself: a reload, or a node that is back, makes room without
// the end of a request.
const queueCheckEvery = 50 * time.Millisecond

// enqueue reports false when the queue is full.
func (l *loop) enqueue(ex *exchange) bool {
	pool, settings := ex.Pool.Live, &ex.Pool.Settings
	if int(pool.Waiting.Add(1)) > settings.QueueLen {
		pool.Waiting.Add(-1)
		return false
	}
	ex.queued, ex.queue, ex.queuedAt = true, pool, l.mono
	l.queues[pool] = append(l.queues[pool], ex)
	l.arm(ex.client, settings.QueueTimeout)
	l.wakeBy(l.mono + int64(queueCheckEvery))
	if len(l.queues[pool]) == 1 {
		l.admitNext(pool) // there may be room by now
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
	ex.queued, ex.queue = false, nil
	ex.Record.Queued = l.mono - ex.queuedAt
	pool.Waiting.Add(-1)
	l.arm(ex.client, 0)
}

// wakeQueue uses the room that an ended attempt has left. The longer a loop's queue, the more likely it gets it.
func (l *loop) wakeQueue(pool *roost.PoolLive) {
	mine, all := int64(len(l.queues[pool])), pool.Waiting.Load()
	if mine >= all || mine > 0 && int64(l.random()%uint64(all)) < mine {
		l.admitNext(pool)
		return
	}
	for _, o := range l.engine.loops {
		if o != l {
			o.post(func(l *loop) { l.admitNext(pool) })
		}
	}
}

func (l *loop) admitNext(pool *roost.PoolLive) {
	for len(l.queues[pool]) > 0 {
		ex := l.queues[pool][0]
		ex.Refresh(l.engine.opts.Snapshot.Load())
		refusal := ex.Choose(l.random(), l.now)
		if refusal == roost.RefusedFull {
			l.wakeBy(l.mono + int64(queueCheckEvery))
			return
		}
		l.dequeue(ex)
		l.admitted(ex, refusal)
	}
}

// admitted continues where attempt (http_exchange.go) left off.
func (l *loop) admitted(ex *exchange, refusal roost.Refusal) {
	defer l.recoverPanic(ex.client)
	switch {
	case refusal == roost.RefusedForNow && l.park(ex.ownDial(), ex.Pool):
	case refusal != roost.NotRefused:
		l.sendLocalReply(ex, ex.Refused(refusal))
	default:
		l.connectNode(ex, l.input(ex.client))
	}
}
