package engine

import (
	"slices"
	"time"

	"roost/internal/core"
)

// maxEventPause is how long an event stream may be quiet. Many servers send no heartbeat, and a client that reconnects may
// miss events or lose its session. TCP keep-alive and health checks detect a peer that is gone, as for a WebSocket.
const maxEventPause = 24 * time.Hour

// mayStayQuiet reports whether a response outlasts its BodyTimeout. A pool that has changed that timeout means it for event
// streams too, and a quiet stream must not delay a drain.
func (l *loop) mayStayQuiet(ex *exchange) bool {
	if !ex.long.isSubscription || ex.Settings().BodyTimeout != core.DefaultBodyTimeout || l.now.Sub(ex.lastProgress) >= maxEventPause {
		return false
	}
	pool := l.engine.opts.Snapshot.Load().Pool(ex.Record.Pool)
	return pool != nil && slices.ContainsFunc(pool.Nodes, func(n core.NodeView) bool {
		return n.Live == ex.Attempt.Live && n.AdminState == core.AdminUp && n.Health != core.Unhealthy
	})
}
