package engine

import (
	"context"
	"errors"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// A held tenant leaves its node, so that its data can be copied:
//
//   - New requests and connections are parked (dial_waiters.go).
//   - Long connections are closed at their next pause (long_tenants.go).
//   - Any response that has begun gets responseGrace, because nothing shows whether it would ever end.
//   - A request without a response may finish, because it may be a write.

const responseGrace = 2 * time.Second

var errTenantMoves = errors.New("the tenant is being moved")

// CheckTenants makes each loop look for connections whose tenants must leave their nodes. A loop with only idle
// connections would otherwise not notice for seconds.
func (e *Engine) CheckTenants() {
	for _, l := range e.loops {
		l.post(func(l *loop) {
			if snapshot := e.opts.Snapshot.Load(); snapshot != nil {
				l.closeMisplaced(snapshot)
			}
		})
	}
}

// cutTenantResponses aborts the responses that have had their grace.
func (l *loop) cutTenantResponses(snapshot *core.Snapshot) {
	var leaving map[*exchange]mono.Time
	for i := len(l.exchanges) - 1; i >= 0; i-- {
		if i >= len(l.exchanges) || !mustLeaveNode(l.exchanges[i], snapshot) { // the end of one may have ended others
			continue
		}
		ex := l.exchanges[i]
		since, isKnown := l.leavingResponses[ex]
		if !isKnown {
			since = l.now
		}
		if l.now.Sub(since) >= responseGrace && !ex.awaitsWorker() {
			l.cutTenantResponse(ex)
			continue
		}
		if leaving == nil {
			leaving = map[*exchange]mono.Time{}
		}
		leaving[ex] = since
	}
	l.leavingResponses = leaving
}

func mustLeaveNode(ex *exchange, snapshot *core.Snapshot) bool {
	if ex.phase != phaseResponseBody || ex.node == nil || ex.Attempt.Pool == nil {
		return false
	}
	d := ex.Attempt.Pool.Tenants.Load()
	if d == nil || !d.IsMoving || len(ex.Record.Key) == 0 || ex.InSubrequest() {
		return false
	}
	pool := snapshot.Pool(ex.Record.Pool)
	return pool != nil && pool.Kind == core.KeepsData && fateOf(pool, ex.Record.Key, ex.Attempt.Live) != tenantStays
}

func (l *loop) cutTenantResponse(ex *exchange) {
	defer l.recoverPanic(ex.client)
	ex.Record.ClosedBy = core.ClosedByRoost
	l.failAttempt(ex, core.StageBody, core.FaultClientGone, errTenantMoves) // this fault does not blame the node
}

// OpenFor counts the requests and connections of a tenant that have a node. Those that get one later see all
// changes that were made before the call.
func (e *Engine) OpenFor(ctx context.Context, pool core.PoolID, tenant string) (open int, err error) {
	counts := make(chan int, len(e.loops))
	for _, l := range e.loops {
		l.post(func(l *loop) { counts <- l.openFor(pool, tenant) })
	}
	for range e.loops {
		select {
		case n := <-counts:
			open += n
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
	return open, nil
}

func (l *loop) openFor(pool core.PoolID, tenant string) (open int) {
	count := func(hasNode bool, id core.PoolID, key string) {
		if hasNode && id == pool && key == tenant {
			open++
		}
	}
	for _, ex := range l.exchanges {
		count(ex.phase.hasAttempt(), ex.Record.Pool, unsafeString(ex.Record.Key))
	}
	l.slab.all(func(c *conn) {
		switch t := c.tunnel; {
		case t == nil || c != t.client:
		case t.session != nil:
			count(t.session.phase.hasAttempt(), t.session.Record.Pool, unsafeString(t.session.Record.Key))
		default:
			count(true, t.Route().PoolID, t.Key())
		}
	})
	return open
}
