package pick

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// HoldFor is how long this balancer avoids a node after a failed connect. It only has to last until
// package control has seen the failure (0.1 s) and package health has decided how long to eject the
// node. It is therefore short and has no backoff, and a recovered node is avoided for at most a
// second. In an exclusive pool, the hold lasts as long as keys may wait for their owner
// (Policy.HoldFor), and package control clears it when the node recovers.
const Backoff = time.Second

// Finish completes an attempt and returns the next step. It records the outcome for health
// tracking, puts the node in backoff after a failed connect, stores the load that the node reported,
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
func Finish(p *core.PoolView, a *core.Attempt, o *core.Outcome, replay core.Replay, t *core.Tried, now mono.Time) core.Step {
	countOutcome(p, a, o, now)
	if o.Fault == core.FaultConnect && t.Unacked < core.MaxTries {
		t.Unacked++
	}
	t.Down = t.Down || foundDown(a, o.Fault)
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
	return o.Stage == core.StageConnect && foundDown(a, o.Fault)
}

// FinishExcused is like Finish, for a failure caused by the client. The failure does not count
// against the node's health.
func FinishExcused(p *core.PoolView, a *core.Attempt, o *core.Outcome, replay core.Replay, t *core.Tried, now mono.Time) core.Step {
	Release(a)
	switch {
	case o.Fault == core.NoFault && !(o.Busy && retriesBusy(p, a, o, replay, t, now)):
		return core.StepDone // a busy node's own response best tells the client when to retry
	case o.Fault != core.NoFault && !retriesFault(p, a, o, replay, t):
		return core.StepFail
	}
	p.Live.Retries.Add(1)
	return core.StepRetry
}

func retriesBusy(p *core.PoolView, a *core.Attempt, o *core.Outcome, replay core.Replay, t *core.Tried, now mono.Time) bool {
	may := p.Settings.RetryOn503 == core.RetryAll || p.Settings.RetryOn503 == core.RetryIdempotent && replay.Idempotent
	elsewhere := p.ActiveNodes > int(t.N) && p.Table.Policy.Owner == core.Shared && !t.Session && !hasTriedItsHomes(p, a, t)
	return may && elsewhere && mayResend(p, replay, false) && !o.ResponseStarted &&
		useTry(p, t, o.Fault) && (anotherAccepts(p, t, now) || p.Live.Budget.Withdraw())
}

func retriesFault(p *core.PoolView, a *core.Attempt, o *core.Outcome, replay core.Replay, t *core.Tried) bool {
	switch {
	case replay.EarlyData || o.ResponseStarted || o.Stage > core.StageHead || !isNodeFault(o.Fault) && o.Fault != core.FaultRelay:
		return false
	case o.Stage == core.StageConnect:
		return useTry(p, t, o.Fault)
	case !mayResend(p, replay, o.Sent):
		return false
	case unacknowledged(o.Fault) && o.Stage == core.StageHead:
		// HasAlternative has found another node or path. This retry does not use a try, because a
		// second has already passed. Nor does it spend the budget, because it adds no load to the
		// unreachable host.
		if t.N == core.MaxTries {
			t.Allow(t.Refs[0]) // so that the request need not rest
		}
		return true
	case o.Fault == core.FaultReset:
		return retriesBroken(p, a, o, t)
	}
	// A node that timed out is still working on the request.
	return (!o.Sent || o.Fault == core.FaultTimeout && p.Settings.RetryOnTimeout) && useTry(p, t, o.Fault) && p.Live.Budget.Withdraw()
}

// retriesBroken decides after a connection has broken. One node that drops a request may have been
// restarted. After a second drop the request is the likely cause, and must not crash every node in turn.
// Only a stale drop is excused, and only by the node that made it. Later attempts dial anew, so that
// their drops are certain.
func retriesBroken(p *core.PoolView, a *core.Attempt, o *core.Outcome, t *core.Tried) bool {
	stale := closedWhileIdle(o) && !t.Redial
	t.Redial = true
	if o.Sent {
		if t.Drop == core.CertainDrop || t.Drop == core.StaleDrop && t.DroppedBy != a.Node {
			return false
		}
		t.DroppedBy = a.Node
		t.Drop = core.CertainDrop
		if stale {
			t.Drop = core.StaleDrop
		}
	}
	if stale || t.Session {
		t.Allow(a.Node) // at most one of its workers has crashed, or else the next connect fails
	}
	return stale || useTry(p, t, o.Fault) && p.Live.Budget.Withdraw()
}

// mayResend reports whether a request may be retried once it has had a connection. Even an unsent one
// may not be replayable: its body can be discarded before the node reports that it did not process it.
func mayResend(p *core.PoolView, replay core.Replay, sent bool) bool {
	return p.Settings.MaxTries > 1 && !replay.EarlyData && replay.Replayable && (!sent || replay.Idempotent)
}

func hold(p *core.PoolView, l *core.Live, now mono.Time) {
	l.BackoffUntil.Store(now.Add(max(Backoff, p.Table.Policy.HoldFor)))
}

// CountUnacked records that the host of an ongoing attempt is not acknowledging data. For health
// tracking, this counts as a failed connect.
func CountUnacked(p *core.PoolView, a *core.Attempt, began, now mono.Time) {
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
func HasAlternative(p *core.PoolView, a *core.Attempt, k *core.Key, sent bool, replay core.Replay, t *core.Tried, rnd uint64, now mono.Time) bool {
	if !mayResend(p, replay, sent) {
		return false
	}
	s := search{pool: p, tried: t, now: now, total: nextLoad(p), ending: a.Live}
	s.bySlot = k != nil && p.KeepsSessions() && p.Table.Exception(HashOf(p, k)) == nil
	c := s.choose(k, rnd)
	return c.refusal == core.NotRefused && c.why != core.WhyPanic
}

// useTry counts an attempt that ended with f, and reports whether a try is left. Unreachable hosts have
// the highest limit, because the first candidates may all be nodes that this balancer has not yet found
// to be unreachable.
func useTry(p *core.PoolView, t *core.Tried, f core.Fault) bool {
	most := min(p.Settings.MaxTries, core.MaxTries)
	if most > 1 && unacknowledged(f) {
		most = core.MaxTries
	}
	t.Failures++
	return int(t.Failures) < most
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
