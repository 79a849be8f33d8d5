package retry

import (
	"roost/internal/core"
)

// A request is retried only if it is known not to have been processed, or is idempotent (RFC 9110, 9.2.2).
// The first of these rules that applies decides:
//
//  1. A response stands, unless it is a 503.
//  2. Nothing is retried once the client has a part of the response, and early data never is.
//  3. In an outage, the request goes on to the next node or waits for one (outage.go), without using a try.
//     If the node of its session or room is silent, or that of its session refuses it, the request waits for that node.
//  4. After a busy response, the request goes to another node, unless its session or room binds it to the busy node.
//  5. After a fault, the decision depends on how far the request got; see afterFault.
//
// Most retries use one of the request's tries. Retries that may add load to a struggling pool also spend
// the pool's budget.

// Facts describes an attempt that has ended, and its request.
type Facts struct {
	Pool          *core.PoolView
	Attempt       *core.Attempt
	Outcome       *core.Outcome
	Replay        core.Replay
	Kind          core.RequestKind
	Session       bool   // the request belongs to a session, which another node does not have
	AtOwnNode     bool   // the attempt went to the node that has that session, or to the owner of its room
	RefusalCounts bool   // that node has refused this request for core.RefusalGrace
	PeerRefused   bool   // a node has refused the peer that relayed the request
	Excused       bool   // the client has caused the failure, which therefore says nothing about the node
	Others        Others // needed only after a busy response
	IsLastNode    bool   // max_nodes, or a pool with a fallback, leaves the request no untried node; needed only after a broken connection
}

// Others describes the nodes that a request may use, and has not tried.
type Others uint8

const (
	NoOthers     Others = iota
	OthersRefuse        // all of these nodes have rejected requests lately, as with a busy response
	OthersAccept
)

// Next records the end of an attempt, and returns the next step and its reason. It takes a retry from the pool's
// budget if the step needs one.
func (h *History) Next(f *Facts) (core.Step, Reason) {
	h.noteFault(f)
	switch reason := h.decide(f); {
	case reason.retries():
		return core.StepRetry, reason
	case f.Outcome.Fault == core.NoFault:
		return core.StepDone, reason // a busy node's own response best tells the client when to retry
	default:
		return core.StepFail, reason
	}
}

func (h *History) noteFault(f *Facts) {
	if f.Outcome.Fault == core.NoFault || f.Excused {
		return
	}
	if f.Outcome.Fault == core.FaultConnect {
		h.unacked = min(h.unacked+1, core.MaxTries)
	}
	h.foundDown = h.foundDown || f.couldNotConnect()
}

func (h *History) decide(f *Facts) Reason {
	o := f.Outcome
	responded := o.Fault == core.NoFault
	switch {
	case responded && o.Status != 503 && !o.Busy:
		return Answered
	case o.ResponseStarted:
		return ResponseBegun
	case f.Replay.EarlyData:
		return EarlyData
	case f.MetSilence() && f.mayWaitForOwnNode(): // one request cannot tell whether the node or the network has failed
		h.Allow(f.Attempt.Node)
		return OwnNodeSilent
	case f.waitsOutRefusal():
		h.Allow(f.Attempt.Node)
		return OwnNodeRefuses
	case h.passesDownNode(f):
		return NodeDown
	case h.WaitsForLoadingNode(f):
		return NodeLoading
	case responded && o.Busy:
		return h.afterBusy(f)
	case responded:
		return Answered
	}
	return h.afterFault(f)
}

// afterBusy decides after a 503 with Retry-After, by which the node states that it has not started on the request.
func (h *History) afterBusy(f *Facts) Reason {
	set := &f.Pool.Settings
	allowed := set.RetryOn503 == core.RetryAll || (set.RetryOn503 == core.RetryIdempotent && f.Replay.Idempotent)
	switch {
	case !allowed || set.MaxTries <= 1:
		return TurnedOff
	case !f.Replay.Replayable:
		return BodyGone
	case f.Session || f.Pool.HasOwners():
		return BoundToNode
	case f.Others == NoOthers:
		return NoNodeLeft
	case f.Others == OthersAccept:
		return h.useTry(f, NodeBusy)
	}
	return h.useTryAndBudget(f, NodeBusy)
}

// afterFault decides after an attempt without a complete response.
func (h *History) afterFault(f *Facts) Reason {
	o := f.Outcome
	switch {
	case !o.Fault.CausedByNode() && o.Fault != core.FaultRelay:
		return NotNodesFault
	case o.Stage > core.StageHead:
		return ResponseBegun
	case o.Stage == core.StageConnect:
		return h.useTry(f, NotConnected)
	}
	if reason, forbidden := ForbidsResend(f.Pool, f.Replay, o.Sent); forbidden {
		return reason
	}
	switch {
	case isUnacknowledged(o.Fault) && o.Stage == core.StageHead:
		// The caller ends such an attempt only if there is another node or path. The retry uses no try, because a
		// second has already passed, and no budget, because it adds no load to the unreachable host.
		h.makeRoom() // so that the request need not rest
		return Unacknowledged
	case o.Fault == core.FaultReset:
		return h.afterBrokenConnection(f)
	case !o.Sent:
		return h.useTryAndBudget(f, NotProcessed)
	case o.Fault == core.FaultTimeout && f.Pool.Settings.RetryOnTimeout:
		return h.useTryAndBudget(f, TimedOut)
	}
	return MayHaveRun
}

// ForbidsResend reports whether a request must not be sent again once it has had a connection. Even an unsent request
// may not be replayable: its body can be discarded before the node reports that it did not process it.
func ForbidsResend(p *core.PoolView, replay core.Replay, sent bool) (_ Reason, forbidden bool) {
	switch {
	case p.Settings.MaxTries <= 1:
		return TurnedOff, true
	case replay.EarlyData:
		return EarlyData, true
	case !replay.Replayable:
		return BodyGone, true
	case sent && !replay.Idempotent:
		return MayHaveRun, true
	}
	return 0, false
}

// afterBrokenConnection decides after a connection has broken. One node that drops a request may have been
// restarted. After a second drop the request is the likely cause, and must not crash every node in turn.
// Only a stale drop is excused, and only by the node that made it. Later attempts dial anew, so that
// their drops are certain.
func (h *History) afterBrokenConnection(f *Facts) Reason {
	node := f.Attempt.Node
	stale := f.Outcome.ClosedWhileIdle() && !h.MustRedial()
	h.drop = max(h.drop, harmlessDrop)
	if f.Outcome.Sent {
		if h.drop == certainDrop || (h.drop == staleDrop && h.droppedBy != node) {
			return MayCrashNodes
		}
		h.droppedBy = node
		h.drop = certainDrop
		if stale {
			h.drop = staleDrop
		}
	}
	if stale {
		h.Allow(node)
		return StaleConnection
	}
	if f.Session || f.IsLastNode {
		h.Allow(node) // at most one of its workers has crashed, or else the next connect fails
	}
	return h.useTryAndBudget(f, ConnectionBroke)
}

// useTry counts a failed attempt, and returns reason if a try is left. Unreachable hosts have the highest limit,
// because the first candidates may all be nodes that this balancer has not yet found to be unreachable.
func (h *History) useTry(f *Facts, reason Reason) Reason {
	most := min(f.Pool.Settings.MaxTries, core.MaxTries)
	if most > 1 && isUnacknowledged(f.Outcome.Fault) {
		most = core.MaxTries
	}
	h.failures++
	if int(h.failures) >= most {
		return NoTryLeft
	}
	return reason
}

// useTryAndBudget is like useTry, and also takes the retry from the pool's budget.
func (h *History) useTryAndBudget(f *Facts, reason Reason) Reason {
	reason = h.useTry(f, reason)
	if reason.retries() && !f.Pool.Live.Budget.Withdraw() {
		return NoBudgetLeft
	}
	return reason
}

// isUnacknowledged reports whether f means that a host acknowledged nothing, either the node's host
// or the relaying peer's.
func isUnacknowledged(f core.Fault) bool { return f == core.FaultConnect || f == core.FaultRelay }

// RepeatsAtNode takes the place of Next for a request to all nodes, which no other node can stand in for. The request is
// repeated once, if the node had closed an idle connection and mayRepeat is set.
func (h *History) RepeatsAtNode(a *core.Attempt, o *core.Outcome, mayRepeat bool) bool {
	h.Allow(a.Node)
	if mayRepeat && o.ClosedWhileIdle() && !h.MustRedial() {
		h.drop = harmlessDrop
		return true
	}
	h.drop = noDrop // the next node may reuse a connection
	return false
}
