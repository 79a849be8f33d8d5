package engine

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

const (
	// minDefaultLimit is the lower bound of the default connection limit. It applies even if
	// descriptors are few, because an idle client needs only one. descriptorBudget guards against
	// exhaustion.
	minDefaultLimit = 10_000
	// connectionMemory is the estimated memory for one client and its node connection, including
	// kernel memory.
	connectionMemory = 16 << 10
	// From nearLimitPercent of the limit on, a warning is logged once per nearLimitEvery.
	nearLimitPercent = 80
	nearLimitEvery   = 10 * time.Minute
	// heldPercent is the share of the limit that held tenants may take.
	heldPercent = 50
)

// connectionLimit returns the maximum number of connections for a listener.
func (e *Engine) connectionLimit(s *core.ListenerSettings) int64 {
	if s.MaxConns > 0 {
		return int64(s.MaxConns)
	}
	limit := e.descriptors.usable / 2
	if e.opts.Memory > 0 {
		limit = min(limit, e.opts.Memory/connectionMemory)
	}
	return max(limit, minDefaultLimit)
}

// withinLimit reports whether a listener may have n connections. It logs a warning if n is near or
// over the limit.
func (l *loop) withinLimit(ln *listener, s *core.ListenerSettings, n int64) bool {
	limit := l.engine.connectionLimit(s)
	warn := func(message string) {
		l.engine.opts.Log.Warn(message, "listener", l.engine.opts.Snapshot.Load().Listener(ln.id).Name, "limit", limit)
	}
	switch {
	case n > limit && ln.atLimit.due(l.now):
		warn("refusing connections at the listener's limit; raise limits.connections")
	case n <= limit && n*100 >= limit*nearLimitPercent && ln.nearLimit.dueEvery(l.now, nearLimitEvery):
		warn("listener has reached 80 % of limits.connections")
	}
	return n <= limit
}

// hasRoomForHeld reports whether a further client of c's listener may wait for a held tenant. An HTTP/2 stream counts as a
// connection, because it may be the only one that keeps its connection open. Each loop may exceed the share by one.
func (l *loop) hasRoomForHeld(c *conn) bool {
	e := l.engine
	limit := min(e.connectionLimit(c.settings(e.opts.Snapshot.Load())), e.descriptors.usable)
	return c.listener.held.Load()*100 < limit*heldPercent
}

func (c *listenerCounts) countRefusal(now mono.Time) {
	c.refused.Add(1)
	c.refusedAt.Store(now)
}

// DescribeListener fills in the counts and the limit of a listener.
func (e *Engine) DescribeListener(id core.ListenerID, s *core.ListenerSettings, status *core.ListenerStatus) {
	e.mu.Lock()
	counts := e.counts[id]
	e.mu.Unlock()
	if counts == nil { // a local service accepts on this listener itself
		return
	}
	status.Connections = counts.connCount.Load()
	status.ConnectionLimit = e.connectionLimit(s)
	status.StreamLimitReached = counts.streamLimitReached.Load()
	status.Refused = counts.refused.Load()
	status.Handshakes = counts.handshakes.Load()
	status.FailedHandshakes = counts.failedHandshakes.Load()
	if err := counts.handshakeError.Load(); err != nil {
		status.HandshakeError = (*err).Error()
	}
	if at := counts.refusedAt.Load(); at != 0 {
		status.LastRefused = new(mono.CurrentOffset().UTC(at).Local())
	}
}
