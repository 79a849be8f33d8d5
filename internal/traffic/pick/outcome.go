package pick

import (
	"time"

	"roost/internal/core"
)

// HoldFor is how long this balancer avoids a node after a failed connect. It only has to last until
// package control has seen the failure (0.1 s) and package health has decided how long to eject the
// node. It is therefore short and has no backoff, and a recovered node is avoided for at most a
// second. In an exclusive pool, the hold lasts as long as keys may wait for their owner
// (Policy.HoldFor), and package control clears it when the node recovers.
const HoldFor = time.Second

// Finish completes an attempt and returns the next step. It records the outcome for health
// tracking, puts the node on hold after a failed connect, stores the load that the node reported,
// and calls Release.
//
// A request is retried only if it is known not to have been processed or is idempotent (RFC 9110,
// 9.2.2), and never if it is early data (RFC 8470). Retries after failed connects, and after one
// stale pooled connection, are free because nothing reached the node. So are those after a refusal,
// while another node accepts requests. Other retries spend the pool's retry budget.
//
// For a response that is forwarded to the client, call Finish once, when the response ends. The
// exception is a busy response (Outcome.Busy): call Finish at its head, with StageHead, and forward
// the response if the result is StepDone.
func Finish(p *core.PoolView, a *core.Attempt, o *core.Outcome, replay core.Replay, t *core.Tried, now int64) core.Step {
	countOutcome(p, a, o, now)
	if o.Fault == core.FaultConnect && t.Unacked < core.MaxTries {
		t.Unacked++
	}
	if a.Fresh && FoundDown(a, o.Fault) && !t.Session {
		// The last connection was not merely stale: its node has stopped.
		if t.WasReset {
			Release(a)
			return core.StepFail
		}
		t.WasReset = true
	}
	if !IsOutage(p, a, t, o, replay) {
		step := FinishExcused(p, a, o, replay, t, now)
		if o.Busy && step != core.StepRetry {
			noteBad(a, o, core.Failed) // a refusal harms only if it reaches the client
		}
		return step
	}
	if o.Fault == core.NoFault { // countOutcome has handled a failed connect
		hold(p, a.Live, now)
	}
	Release(a)
	p.Live.Retries.Add(1)
	return core.StepRetry // Begin returns RefusedEmpty if no node or try is left
}

// IsOutage reports whether an attempt has found its node down, and the request should go on to
// another node or wait for one. A node that is known to be unhealthy and responds with 503 is
// probably loading its model.
func IsOutage(p *core.PoolView, a *core.Attempt, t *core.Tried, o *core.Outcome, replay core.Replay) bool {
	if !WaitsForOutage(p, t) || replay.EarlyData || o.ResponseStarted {
		return false
	}
	if o.Fault == core.NoFault {
		return t.Kind == core.Generation && o.Status == 503 && o.Stage == core.StageHead && a.Why == core.WhyPanic &&
			replay.Replayable && p.Settings.RetryOn503 != core.RetryNone
	}
	return o.Stage == core.StageConnect && FoundDown(a, o.Fault)
}

// FinishExcused is like Finish, for a failure caused by the client. The failure does not count
// against the node's health.
func FinishExcused(p *core.PoolView, a *core.Attempt, o *core.Outcome, replay core.Replay, t *core.Tried, now int64) core.Step {
	Release(a)
	step := nextStep(p, a, o, replay, t, now)
	if step == core.StepRetry {
		p.Live.Retries.Add(1)
	}
	return step
}

// nextStep decides what to do after an attempt has ended.
func nextStep(p *core.PoolView, a *core.Attempt, o *core.Outcome, replay core.Replay, t *core.Tried, now int64) core.Step {
	most := maxTries(p, o.Fault)
	mayTry := !replay.EarlyData && (int(t.N) < most || BrokeInOutage(p, t, o.Fault, now))
	// Even an unsent request may not be replayable: its body can be read and discarded before the
	// node reports that it did not process the request.
	safe := replay.Replayable && (!o.Sent || replay.Idempotent)
	switch {
	case unacknowledged(o.Fault) && o.Stage == core.StageHead && !o.ResponseStarted && safe && !replay.EarlyData && most > 1:
		// HasAlternative has found another node or path. This retry does not use a try, because a
		// second has already passed. Nor does it spend the budget, because it adds no load to the
		// unreachable host.
		if int(t.N) >= most {
			t.N = uint8(copy(t.Refs[:], t.Refs[1:t.N])) // drop the oldest entry
		}
		return core.StepRetry
	case o.Fault == core.NoFault && o.Busy && !o.ResponseStarted:
		// Retry on another node if possible. Otherwise forward the node's response, which best
		// tells the client when to retry.
		elsewhere := p.ActiveNodes > int(t.N) && p.Table.Policy.Owner == core.Shared && !t.Session && !hasTriedItsHomes(p, a, t)
		may := p.Settings.RetryOn503 == core.RetryAll || p.Settings.RetryOn503 == core.RetryIdempotent && replay.Idempotent
		if mayTry && elsewhere && may && replay.Replayable && (anotherAccepts(p, t, now) || p.Live.Budget.Withdraw()) {
			return core.StepRetry
		}
		return core.StepDone
	case o.Fault == core.NoFault:
		return core.StepDone
	case !mayTry || o.ResponseStarted || o.Stage > core.StageHead || !isNodeFault(o.Fault) && o.Fault != core.FaultRelay:
		return core.StepFail
	case o.Stage == core.StageConnect:
		return core.StepRetry
	}
	if safe && closedWhileIdle(o) && !t.Has(core.NoNode) && t.N < core.MaxTries {
		t.AllowRepeat() // not the node's fault, so the key stays on its home
		return core.StepRetry
	}
	// A node that timed out is still working on the request. A node that broke the connection may
	// have been restarted. But if the next node breaks it too, the request is the likely cause and
	// must not be sent to every node in turn.
	ended := o.Fault == core.FaultReset && !t.WasReset || o.Fault == core.FaultTimeout && p.Settings.RetryOnTimeout
	t.WasReset = t.WasReset || o.Fault == core.FaultReset && o.Sent
	if safe && (ended || !o.Sent) && p.Live.Budget.Withdraw() {
		if t.Session && o.Fault == core.FaultReset {
			t.AllowRepeat() // one of the node's workers may have crashed; if the node is gone, the next connect fails
		}
		return core.StepRetry
	}
	return core.StepFail
}

func hold(p *core.PoolView, l *core.Live, now int64) {
	l.HoldUntil.Store(now + int64(max(HoldFor, p.Table.Policy.HoldFor)))
}

// CountUnacked records that the host of an ongoing attempt is not acknowledging data. For health
// tracking, this counts as a failed connect.
func CountUnacked(p *core.PoolView, a *core.Attempt, began, now int64) {
	// For an attempt that began before the node recovered, the kernel may not have retransmitted
	// since then.
	if a.Via == nil && began >= a.Live.RecoveredAt.Load() {
		a.Live.ConnectFail.Add(1)
		hold(p, a.Live, now)
	}
}

// HasAlternative reports whether an unacknowledged attempt should be retried. That requires that
// the request may be retried, and that p, the current view of the pool, offers another node or
// another path to the same node. Otherwise it is better to keep waiting, because the kernel keeps
// retransmitting. The entries of t must refer to the nodes of p.
func HasAlternative(p *core.PoolView, a *core.Attempt, k *core.Key, sent bool, replay core.Replay, t *core.Tried, rnd uint64, now int64) bool {
	most := maxTries(p, core.FaultConnect)
	if replay.EarlyData || most <= 1 || !replay.Replayable || sent && !replay.Idempotent {
		return false
	}
	s := search{pool: p, tried: t, now: now, total: nextLoad(p), ending: a.Live}
	s.bySlot = k != nil && p.KeepsSessions() && p.Table.Exception(hashOf(p, k)) == nil
	c := s.choose(k, rnd)
	return c.refusal == core.NotRefused && c.why != core.WhyPanic
}

// maxTries returns the maximum number of attempts for a request. For unreachable hosts it is the
// full capacity of Tried, because the first candidates may all be nodes that this balancer has not
// yet found to be unreachable.
func maxTries(p *core.PoolView, f core.Fault) int {
	if p.Settings.MaxTries > 1 && unacknowledged(f) {
		return core.MaxTries
	}
	return min(p.Settings.MaxTries, core.MaxTries)
}

// unacknowledged reports whether f means that a host acknowledged nothing, either the node's host
// or the relaying peer's.
func unacknowledged(f core.Fault) bool { return f == core.FaultConnect || f == core.FaultRelay }

// isNodeFault reports whether f was caused by the node rather than by the client or this balancer.
func isNodeFault(f core.Fault) bool { return f >= core.FaultRefused && f <= core.FaultTooLarge }

// closedWhileIdle reports whether the node probably closed a pooled connection before it was
// reused. This is a heuristic: the connection broke before any response arrived.
func closedWhileIdle(o *core.Outcome) bool {
	return o.Reused && o.Fault == core.FaultReset && o.Status == 0 &&
		(o.Stage == core.StageSend || o.Stage == core.StageHead)
}
