package proxy

import (
	"roost/internal/core"
	"roost/internal/core/mono"
)

// cannotStart reports whether a node, which may be nil, is a local service whose program cannot start.
// If so, it sets the time for Retry-After.
func (x *attempts) cannotStart(node *core.Live) bool {
	if node == nil || node.Local.Load() == nil {
		return false
	}
	x.retryAfter = 1000 * uint32(node.Local.Load().Retry.Load())
	return x.retryAfter > 0
}

// countLocal counts a new attempt at a local service as pending. x.localPlace is not 0 while it is counted.
func (x *attempts) countLocal() {
	if local := x.Attempt.Live.Local.Load(); local != nil {
		x.localPlace = local.Requests.Begin()
	}
}

// noteLocalResponse records the response time of a counted attempt, which is then no longer pending.
func (x *attempts) noteLocalResponse(now mono.Time) {
	if local := x.countedAt(); local != nil {
		local.Requests.NoteResponse(x.localPlace, now.Sub(x.began))
		x.uncountLocal()
	}
}

// uncountLocal undoes countLocal. It may be called repeatedly.
func (x *attempts) uncountLocal() {
	if local := x.countedAt(); local != nil {
		local.Requests.End()
	}
	x.localPlace = 0
}

func (x *attempts) countedAt() *core.LocalNode {
	if x.localPlace == 0 {
		return nil
	}
	return x.Attempt.Live.Local.Load()
}
