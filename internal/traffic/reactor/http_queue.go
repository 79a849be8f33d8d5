package reactor

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/pick"
)

// When every node of a pool is at its limit, requests wait in a queue. Each loop has one queue per
// pool. Queues cost nothing while the pool has capacity. A session, a conversation or a key with an
// owner waits for its own node, and requests for other nodes pass it. They also pass a retry, which
// cannot use the nodes that it has tried. Requests also wait during an outage; see pick.WaitsForOutage.
//
//	enqueue      the request has no node (attempt, http_exchange.go)
//	wakeQueue    an attempt has ended: admit a request on this or another loop
//	admitNext    admit requests from the front of the queue while there is capacity
//	dequeue      the request has a node or has timed out

// queued is an entry of a queue. Its times are on the loop's monotonic clock.
type queued struct {
	*exchange
	ticket    pick.Ticket
	since     int64
	restUntil int64
	refusal   core.Refusal // the latest
}

// queueCheckEvery is how often a queue polls for capacity. A reload or a recovered node adds
// capacity without any request ending.
const queueCheckEvery = 50 * time.Millisecond

// enqueue adds a refused exchange to its pool's queue. It returns false if the queue is full.
func (l *loop) enqueue(ex *exchange, refusal core.Refusal) bool {
	pool := ex.Pool.Live
	if int(pool.Waiting.Add(1)) > ex.Pool.Settings.QueueLen {
		pool.Waiting.Add(-1)
		return false
	}
	timeout, rest := ex.Enqueued(refusal, l.now)
	ex.phase = phaseQueued
	ex.queue = pool
	queue := l.queues[pool]
	at := len(queue)
	for at > 0 && queue[at-1].QueuedAt() > ex.QueuedAt() {
		at-- // a request that returns keeps its place
	}
	l.queues[pool] = slices.Insert(queue, at, queued{exchange: ex, since: l.mono, restUntil: l.mono + int64(rest), refusal: refusal})
	l.arm(ex.client, timeout)
	l.wakeBy(l.mono + int64(queueCheckEvery))
	if rest == 0 && (len(queue) == 0 || ex.Pool.WaitsForNodes()) {
		l.tryQueued(&l.queues[pool][at]) // capacity may have become available meanwhile
	}
	return true
}

// dequeue removes an exchange from its queue, and returns the reason for which it last waited.
func (l *loop) dequeue(ex *exchange) core.Refusal {
	pool := ex.queue
	queue := l.queues[pool]
	i := slices.IndexFunc(queue, func(q queued) bool { return q.exchange == ex })
	q := queue[i]
	l.queues[pool] = slices.Delete(queue, i, i+1)
	if len(queue) == 1 {
		delete(l.queues, pool)
	}
	q.ticket.Drop()
	ex.phase = phaseStarting
	ex.queue = nil
	ex.Record.Queued += l.mono - q.since
	pool.Waiting.Add(-1)
	l.arm(ex.client, 0)
	return q.refusal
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
	if len(l.queues[pool]) > 0 {
		l.wakeBy(l.mono + int64(queueCheckEvery))
	}
	var buf [8]core.NodeRef
	full := buf[:0] // nodes for which a request ahead is still waiting
	for i := 0; i < len(l.queues[pool]); i++ {
		q := &l.queues[pool][i]
		ex := q.exchange
		if q.restUntil > l.mono || slices.Contains(full, ex.WaitsFor()) {
			continue
		}
		outage := q.refusal == core.RefusedEmpty && ex.Pool.ActiveNodes == 0 && ex.Pool.KeepsConversations()
		switch {
		case l.tryQueued(q):
			if outage {
				return true // one request at a time finds out whether the model is loaded
			}
			admitted = true
			i--
		case ex.Record.Tries > 0 && ex.WaitsFor() == core.NoNode: // a node that it has tried may have room
		case !ex.Pool.WaitsForNodes() || q.refusal == core.RefusedEmpty:
			return admitted
		case ex.Pool.KeepsConversations(): // each request has its own patience
			if !pick.HasRoom(ex.Pool) {
				return admitted
			}
		case len(full) < cap(full):
			full = append(full, ex.WaitsFor())
		}
	}
	return admitted
}

// tryQueued tries to choose a node for a queued request. It reports whether the request has left the
// queue, which invalidates q and may change the rest of the queue.
func (l *loop) tryQueued(q *queued) bool {
	ex := q.exchange
	ex.Refresh(l.engine.opts.Snapshot.Load())
	refusal := ex.Choose(l.random(), l.now)
	if ex.MayQueue(refusal) {
		q.refusal = refusal
		q.restUntil = l.mono + int64(ex.StillQueued(refusal))
		q.ticket.Hold(ex.Pool, ex.WaitsFor())
		return false
	}
	l.dequeue(ex)
	l.admitted(ex, refusal)
	return true
}

// admitted continues where attempt (http_exchange.go) left off.
func (l *loop) admitted(ex *exchange, refusal core.Refusal) {
	defer l.recoverPanic(ex.client)
	switch {
	case refusal == core.RefusedOwnerInDoubt && l.park(ex.ownDial(), ex.Pool, refusal):
	case refusal != core.NotRefused:
		l.sendLocalReply(ex, ex.Refused(refusal))
	default:
		l.connectNode(ex, l.input(ex.client))
	}
}
