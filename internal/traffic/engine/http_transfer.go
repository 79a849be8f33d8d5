package engine

import (
	"cmp"
	"slices"

	"roost/internal/core"
)

// A room that has just moved may still be open on its previous owner, so its requests are parked during the
// core.Transfer. On each loop, the transfer lasts until runParked resumes those requests. New ones
// would otherwise overtake them. Requests that were already queued keep their places instead.

// transferToAwait returns the transfer for which an exchange has to be parked, or nil.
func (l *loop) transferToAwait(ex *exchange) *core.Transfer {
	if ex.Pool.Settings.Moves.Rate == 0 {
		return nil
	}
	t := cmp.Or(l.awaitedTransfers[ex.Pool.Live], l.currentTransfer(ex.Pool.Live))
	if t == nil || !ex.IsMovedBy(t) || !l.mayPark(ex.ownDial(), core.TransferWait) {
		return nil
	}
	return t
}

func (l *loop) currentTransfer(pool *core.PoolLive) *core.Transfer {
	if t := pool.Transfer.Load(); t != nil && l.now < t.Until {
		return t
	}
	return nil
}

// awaitTransfer parks an exchange for the result of transferToAwait. runWaiter will retry it. If earlier
// requests for its room are in the pool's queue, the exchange joins them instead.
func (l *loop) awaitTransfer(ex *exchange, t *core.Transfer) {
	ex.WaitForOwner()
	if l.hasQueuedKeyOf(ex) && l.enqueue(ex, core.PoolFull) {
		return
	}
	l.awaitedTransfers[ex.Pool.Live] = t
	l.addParked(ex.ownDial())
}

func (l *loop) hasQueuedKeyOf(ex *exchange) (found bool) {
	if ex.Pool.Live.Waiting.Load() == 0 {
		return false
	}
	key := ex.KeyHash()
	l.lockQueues(func() {
		q := l.engine.queues.of[ex.Pool.Live]
		found = q != nil && slices.ContainsFunc(q.entries, func(e *queued) bool { return e.key == key })
	})
	return found
}

// chooseForQueued is like Exchange.Choose, but treats the new owner as full during a transfer. The queue's timeout
// starts again, because it may be shorter than the transfer.
func (l *loop) chooseForQueued(ex *exchange) core.Obstacle {
	if t := l.currentTransfer(ex.Pool.Live); t != nil && ex.IsMovedBy(t) {
		ex.WaitForOwner()
		l.arm(ex.client, max(ex.Pool.Settings.QueueTimeout, 2*queueCheckEvery))
		return core.PoolFull
	}
	return ex.Choose(l.random(), l.now)
}
