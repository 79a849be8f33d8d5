package retry

import (
	"math"
	"time"

	"roost/internal/core"
)

// When all nodes of a pool are down, they may only be restarting. A request then tries up to core.MaxTries
// nodes, rests in the queue, and begins again.

// RestTime is the least time between two rounds of attempts.
const RestTime = 250 * time.Millisecond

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
	return RestTime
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

// mayWaitForOwnNode reports whether the attempt went to the node of its session or room, and may be repeated there.
func (f *Facts) mayWaitForOwnNode() bool {
	_, forbidden := ForbidsResend(f.Pool, f.Replay, f.Outcome.Sent)
	return f.AtOwnNode && !forbidden
}

// metRefusal reports whether the node's machine has rejected the connection of the attempt, or that of the relaying peer.
func (f *Facts) metRefusal() bool {
	switch o := f.Outcome; o.Fault {
	case core.FaultRefused, core.FaultTLS:
		return o.Stage == core.StageConnect && f.Attempt.Addr != ""
	case core.FaultRelay:
		return f.PeerRefused
	}
	return false
}

// waitsOutRefusal reports whether the request tries the node of its session again, because that node may be restarting.
func (f *Facts) waitsOutRefusal() bool {
	return f.metRefusal() && f.Pool.KeepsSessions() && !f.RefusalCounts && f.mayWaitForOwnNode()
}

// MetSilence reports whether the attempt has failed without any sign from the node's machine.
func (f *Facts) MetSilence() bool {
	o := f.Outcome
	silent := (isUnacknowledged(o.Fault) && !f.PeerRefused) || o.Fault == core.FaultResolve
	return silent && o.Stage <= core.StageHead && f.Attempt.Addr != ""
}

// passesDownNode reports whether the request goes on from a node that is down without using a try. It may do so while it
// can wait for an outage to end, or has yet to find out that its pool has no node left, which leads it to the fallback pool.
func (h *History) passesDownNode(f *Facts) bool {
	if f.Outcome.Stage != core.StageConnect || !f.couldNotConnect() {
		return false
	}
	set := &f.Pool.Settings
	mayFallBack := set.Fallback != "" && set.MaxTries > 1 && !f.Excused
	hasUntriedNode := int(h.attempts) <= len(f.Pool.Nodes) && h.attempts < math.MaxUint8
	return h.mayWait(f) || (mayFallBack && hasUntriedNode)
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
