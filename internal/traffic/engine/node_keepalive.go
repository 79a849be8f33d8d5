package engine

import (
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// A request that cannot be repeated fails if the node closes the connection while the request is in
// transit. This file decides how long a connection may have been idle for such a request.
//
//	safeToReuse       compare the idle time with the node's advertised or observed timeout
//	startProbe        a request had to dial, so set an old connection aside
//	idleTimedOut      half-close that connection once it has been idle for long enough, or one that expires
//	noteIdleEnd       the node has closed an idle connection, or has answered the probe
//	noteReused        a request, perhaps an idempotent one, has succeeded on an old connection
//	noteReuseFailed   a connection that seemed safe was not
//
// A connection that merely looks open proves nothing, because a firewall may have dropped it. Only a
// response or the node's FIN proves that the connection was intact until then.
//
// Two kinds of node give no sign of their timeout: those that lose connections silently before the
// advertised time, and those that close an expired connection only when it is next used. They can fail
// one request per loop in each onlyFreshFor, unless limits.idle_timeout is below their real timeout.

const (
	// freshFor is how long any idle connection is assumed to stay open. It is below the shortest
	// usual timeout, 1 s, even though idle times are rounded down by up to slotTime.
	freshFor = 900 * time.Millisecond
	// idleMargin is subtracted from the node's keep-alive timeout, to allow for a request in
	// transit and for servers that check their timeouts once a second.
	idleMargin = time.Second
	// ignoreAdvertisedFor is how long the Keep-Alive field is ignored after the node has closed a
	// connection earlier than advertised. A restart does that too, so the time is short.
	ignoreAdvertisedFor = time.Minute
	// onlyFreshFor is how long only freshFor applies after a connection has failed on reuse.
	onlyFreshFor = time.Hour
)

// keepAlive holds a loop's observations of how long a node keeps idle connections open.
type keepAlive struct {
	// survived is how long the last observed connection was idle and still intact. It is reset when
	// pooled reaches 0, because the next connection may lead to a process with another timeout.
	survived time.Duration
	pooled   int // open connections that are or have been idle

	probe *conn // idle connection that is set aside to be observed; may be nil

	ignoreAdvertisedUntil mono.Time
	onlyFreshUntil        mono.Time
}

// idleTime returns the time since the connection was last returned to the pool.
func (l *loop) idleTime(node *conn) time.Duration {
	return l.since(node.idleSince)
}

// advertisedIdle returns how long the connection may be idle according to the node's Keep-Alive
// field. It is negative if there was none.
func (c *conn) advertisedIdle() time.Duration {
	return time.Duration(c.keepAlive)*time.Second - idleMargin
}

// safeIdle returns the longest idle time after which the node is expected to accept a request on
// the connection.
func (l *loop) safeIdle(node *conn) time.Duration {
	switch k := &node.idleConns.keepAlive; {
	case l.now < k.onlyFreshUntil:
		return freshFor
	case node.keepAlive > 0 && l.now >= k.ignoreAdvertisedUntil:
		return max(freshFor, node.advertisedIdle())
	default:
		return max(freshFor, min(k.survived-idleMargin, k.survived/4*3))
	}
}

// safeToReuse reports whether an idle connection may carry a request that cannot be repeated.
func (l *loop) safeToReuse(ex *exchange, node *conn) bool {
	idle := l.idleTime(node)
	if idle <= freshFor {
		return true
	}
	// The node's machine may have restarted during an outage, without closing its connections.
	sinceOutage := l.now.Sub(ex.Attempt.Live.RecoveredAt.Load())
	return idle <= l.safeIdle(node) && idle < sinceOutage
}

// startProbe takes the oldest connection out of the pool, to find out whether an idle time of
// wanted is safe.
func (l *loop) startProbe(conns *idleConns, wanted time.Duration) {
	// A relayed connection occupies capacity on the peer.
	if conns.keepAlive.probe != nil || conns.via != "" {
		return
	}
	node := conns.list[0]
	conns.remove(l, node)
	conns.keepAlive.probe = node
	wanted += wanted / 8 // the next interval may be a little longer
	left := max(wanted+idleMargin, wanted/3*4) - l.idleTime(node)
	l.arm(node, max(1, min(left, node.deadline.Sub(l.now))))
}

// idleTimedOut handles the deadline of an idle connection. A probe is half-closed first, and the
// node then has lingerFor to close its side. A connection that expires becomes a probe if its answer
// would extend the safe idle time of the others.
func (l *loop) idleTimedOut(node *conn) {
	if node.isStream() || node.writeClosed {
		l.close(node)
		return
	}
	conns := node.idleConns
	k := &conns.keepAlive
	if k.probe == nil && conns.via == "" && k.pooled > 1 && l.idleTime(node) > k.survived+2*idleMargin {
		conns.remove(l, node)
		k.probe = node
	}
	if node != k.probe {
		l.close(node)
		return
	}
	l.closeWrite(node)
	l.arm(node, lingerFor)
}

// noteIdleEnd records that the node has ended an idle connection. errno is the result of the read.
func (l *loop) noteIdleEnd(node *conn, errno syscall.Errno) {
	k := &node.idleConns.keepAlive
	idle := l.idleTime(node)
	if !node.writeClosed && idle < node.advertisedIdle() {
		k.ignoreAdvertisedUntil = l.now.Add(ignoreAdvertisedFor)
	}
	switch {
	case errno != 0: // a reset may answer a packet on a connection that was dropped long before
		k.survived = min(k.survived, idle)
	case node.writeClosed: // the node may have been slow to answer, so count until the half-close
		k.survived = max(k.survived, idle-lingerFor+node.deadline.Sub(l.now))
	default:
		k.survived = idle
	}
}

// idleBefore returns how long the connection had been idle when the exchange began.
func (l *loop) idleBefore(ex *exchange, node *conn) time.Duration {
	return l.idleTime(node) - max(0, l.now.Sub(ex.Record.Start))
}

// noteReused records that a reused connection has carried a complete exchange.
func (l *loop) noteReused(ex *exchange, node *conn) {
	k := &node.idleConns.keepAlive
	k.survived = max(k.survived, l.idleBefore(ex, node))
}

// noteReuseFailed records that a reused connection has failed before the response began.
func (l *loop) noteReuseFailed(ex *exchange, node *conn, fault core.Fault) {
	idle := l.idleBefore(ex, node)
	if idle <= freshFor || idle > l.safeIdle(node) {
		return
	}
	if fault == core.FaultReset || fault == core.FaultTimeout || l.unacked(node, true) {
		node.idleConns.keepAlive.onlyFreshUntil = l.now.Add(onlyFreshFor)
	}
}

// forget is called when a connection that is or has been idle is closed.
func (k *keepAlive) forget(node *conn) {
	if k.probe == node {
		k.probe = nil
	}
	k.pooled--
	if k.pooled == 0 {
		k.survived = 0
	}
}
