package retry

import (
	"time"

	"roost/internal/core"
)

// When all nodes of a pool are down, they may only be restarting. A request then tries up to core.MaxTries
// nodes, rests in the queue, and begins again.

// restTime is the least time between two rounds of attempts.
const restTime = 250 * time.Millisecond

// WaitsForOutage reports whether a request that reaches no node should join the queue, and [History.Rest] there.
func (h *History) WaitsForOutage(p *core.PoolView, kind core.RequestKind) bool {
	set := &p.Settings
	switch {
	case set.QueueLen == 0 || set.Fallback != "":
		return false
	case set.MaxTries <= 1:
		return p.RecentlyUp && h.attempts == 0
	}
	return p.RecentlyUp || kind == core.Generation // loading a model takes minutes
}

// MustRest reports whether a request has finished a round of attempts.
func (h *History) MustRest(p *core.PoolView, kind core.RequestKind) bool {
	return h.n == core.MaxTries && h.WaitsForOutage(p, kind)
}

// Rest makes all nodes eligible again for a request that waits for one to come up. It returns the least
// time until the next attempt.
func (h *History) Rest() time.Duration {
	if h.n == 0 {
		return 0
	}
	h.n = 0
	return restTime
}

// IsOutage reports whether an obstacle from package pick is due to nodes that are down, rather than to nodes
// that have failed this request.
func (h *History) IsOutage(p *core.PoolView, r core.Obstacle) bool {
	allOut := p.ActiveNodes == 0
	down := h.foundDown || (h.MustRedial() && allOut)
	switch r {
	case core.AllNodesTried:
		return down
	case core.OwnerUnreachable:
		noOwner := allOut && !p.Minority
		return noOwner && (down || h.n == 0)
	}
	return r == core.PoolEmpty
}

// waitsForOwnNode reports whether the attempt has met silence at the node of its session or room. One request cannot tell
// whether the node or the network has failed, so it leaves that decision to the control plane.
func (f *Facts) waitsForOwnNode() bool {
	_, forbidden := ForbidsResend(f.Pool, f.Replay, f.Outcome.Sent)
	return f.AtOwnNode && f.MetSilence() && !forbidden
}

// MetSilence reports whether the attempt has failed without any sign from the node's machine.
func (f *Facts) MetSilence() bool {
	o := f.Outcome
	silent := (isUnacknowledged(o.Fault) && !f.PeerRefused) || o.Fault == core.FaultResolve
	return silent && o.Stage <= core.StageHead && f.Attempt.Addr != ""
}

func (h *History) waitsForDownNode(f *Facts) bool {
	return f.Outcome.Stage == core.StageConnect && f.couldNotConnect() && h.mayWait(f)
}

// WaitsForLoadingNode reports whether a response is dropped, because its node is probably loading a model. A node counts
// as loading if it was tried as a last resort, and responds to a generation with 503.
func (h *History) WaitsForLoadingNode(f *Facts) bool {
	o := f.Outcome
	refused := o.Fault == core.NoFault && o.Stage == core.StageHead && o.Status == 503
	loading := refused && f.Kind == core.Generation && f.Attempt.Why == core.WhyLastResort
	repeatable := f.Replay.Replayable && !f.Replay.EarlyData && f.Pool.Settings.RetryOn503 != core.RetryNone
	return loading && repeatable && h.mayWait(f)
}

func (h *History) mayWait(f *Facts) bool { return !f.Excused && h.WaitsForOutage(f.Pool, f.Kind) }

// couldNotConnect reports whether the attempt has found its node down. A node that lacks the route's port was not dialed.
func (f *Facts) couldNotConnect() bool {
	switch f.Outcome.Fault {
	case core.FaultRefused, core.FaultConnect, core.FaultResolve:
		return f.Attempt.Addr != ""
	}
	return false
}
