package proxy

import (
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/h1"
	"roost/internal/traffic/pick"
)

// kind returns how the request waits in its pool. Clients that send a session header also send it
// when they list the models.
func (x *Exchange) kind() core.RequestKind {
	if !x.Pool.KeepsConversations() || x.sendToAll {
		return core.Ordinary
	}
	m := x.method
	if (m == h1.GET || m == h1.HEAD || m == h1.OPTIONS) && (!x.keyed || strings.HasSuffix(x.Request.Path, "/models")) {
		return core.Query
	}
	return core.Generation
}

// MayQueue reports whether the request should wait in its pool's queue after a refusal.
func (x *Exchange) MayQueue(r core.Refusal) bool {
	return r == core.RefusedFull || r == core.RefusedEmpty && pick.WaitsForOutage(x.Pool, &x.tried)
}

// Enqueued records that the request joins the queue after a refusal. It returns how long the request
// may wait, and how long it must rest before it calls Choose again. A generation has one timeout for
// all its waits, because it may return to the queue many times while no node is up.
func (x *Exchange) Enqueued(r core.Refusal, now int64) (timeout, rest time.Duration) {
	t := &x.tried
	if t.QueuedAt == 0 || t.Kind != core.Generation {
		t.QueuedAt = now
	}
	timeout = x.Pool.Settings.QueueTimeout
	if x.InSubrequest() {
		timeout = min(timeout, x.SubrequestTimeLeft(now))
	}
	return min(timeout, max(timeout-time.Duration(now-t.QueuedAt), time.Millisecond)), x.StillQueued(r)
}

// StillQueued is like Enqueued, for a request that is refused while it is in the queue.
func (x *Exchange) StillQueued(r core.Refusal) (rest time.Duration) {
	if r != core.RefusedEmpty || x.tried.N == 0 {
		return 0
	}
	x.tried.N = 0
	return pick.RestFor
}

// QueuedAt returns when the request began to wait, in Unix nanoseconds.
func (x *Exchange) QueuedAt() int64 { return x.tried.QueuedAt }

// WaitsFor returns the node for which the request must wait after a refusal, or NoNode if any will do.
func (x *Exchange) WaitsFor() core.NodeRef { return x.tried.Full }

// MayPark reports whether a refusal may end within moments, so that the client should wait.
func MayPark(r core.Refusal, pool *core.PoolView) bool {
	return r == core.RefusedOwnerInDoubt || pool.AwaitsNodes && (r == core.RefusedEmpty || r == core.RefusedOwner)
}
