package proxy

import (
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

// A request whose pool loses its last healthy node goes on in the fallback pool, as a new request would. That includes
// the requests that discover the failure, and those that wait for a slot or for their own node.

// dueFallback returns the pool in which the request must go on, or nil.
func (x *attempts) dueFallback(s *core.Snapshot, now mono.Time) *core.PoolView {
	isSubrequest := x.outgoing != &x.own // a 200 from the fallback of an authentication service is no consent
	if x.Pool.Settings.Fallback == "" || isSubrequest || x.sendToAll {
		return nil
	}
	p := s.Pool(x.Pool.ID)
	if p == nil {
		return nil
	}
	if next := pick.PoolOrFallback(s, p, now); next != p {
		return next
	}
	return nil
}

// fallBack switches to the fallback pool if that is due, and reports whether it did. The key loses the marks of the old pool.
func (x *attempts) fallBack(s *core.Snapshot, now mono.Time) bool {
	next := x.dueFallback(s, now)
	if next == nil {
		return false
	}
	x.Pool = next
	x.Record.Pool = next.ID
	x.Key = core.Key{Bytes: x.Key.Bytes}
	x.tried.LeavePool()
	return true
}

// FallBack switches to the fallback pool if the request's pool has no healthy node, and reports whether it did. The engine
// calls it before Choose. A queued request must then leave its queue.
func (x *Exchange) FallBack(s *core.Snapshot, now mono.Time) bool {
	if !x.fallBack(s, now) {
		return false
	}
	if x.flags.sharedCookie { // the key may be the old pool's own cookie
		x.flags.sharedCookie = false
		x.flags.setsCookie = x.flags.replacesSpare
		x.useValue(x.value(), int(x.program)-1)
	}
	if x.flags.keyGenerated {
		x.generateKey()
	} else if x.keyed {
		x.markKey()
	}
	return true
}

// FallBack switches to the fallback pool if the connection's pool has no healthy node. The engine calls it before Choose.
func (x *TCPSession) FallBack(s *core.Snapshot, now mono.Time) {
	if x.fallBack(s, now) {
		x.keepConnection()
	}
}
