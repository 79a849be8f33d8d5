package reactor

import "roost/internal/core"

// A room that has just moved may still be open on its previous owner, so its requests are parked during the
// core.Transfer. On each loop, the transfer lasts until runParked resumes those requests. New ones
// would otherwise overtake them.

// transferToAwait returns the transfer for which an exchange has to be parked, or nil.
func (l *loop) transferToAwait(ex *exchange) *core.Transfer {
	if ex.Pool.Settings.Moves.Rate == 0 {
		return nil
	}
	t := l.currentTransfer(ex.Pool.Live)
	if t == nil || !ex.IsMovedBy(t) || !l.mayPark(ex.ownDial(), core.TransferWait) {
		return nil
	}
	return t
}

func (l *loop) currentTransfer(pool *core.PoolLive) *core.Transfer {
	if t := l.awaitedTransfers[pool]; t != nil {
		return t
	}
	if t := pool.Transfer.Load(); t != nil && l.now < t.Until {
		return t
	}
	return nil
}

// awaitTransfer parks an exchange for the result of transferToAwait. runWaiter will retry it.
func (l *loop) awaitTransfer(ex *exchange, t *core.Transfer) {
	l.awaitedTransfers[ex.Pool.Live] = t
	l.addParked(ex.ownDial())
}
