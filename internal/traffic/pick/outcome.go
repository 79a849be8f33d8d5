package pick

import (
	"sync/atomic"
	"time"

	"roost"
)

// HoldFor is how long this balancer leaves a node alone after a connection to it failed. It need only bridge the time
// until control has seen the failure (a tenth of a second) and health decides for how long the node is out, so that it
// is short and does not grow; a node that comes back is missed for a second at most. Where keys have an owner it lasts as long
// as its keys may wait (Policy.HoldFor); control ends it when the node is back.
const HoldFor = time.Second

// Finish settles one ended attempt: it tallies the outcome for health, holds a node that could not be connected to, keeps
// what the node reported of its load, and calls Release. Then it says what follows.
//
// Sent again is only what is known not to have started, or may be repeated (RFC 9110, 9.2.2), and never early data (RFC
// 8470). Attempts that failed to connect and one stale pooled connection are free, since nothing reached the node:
// other retries spend the pool's budget.
//
// A response that passes to the client is settled once, at its end. Only a busy one (Outcome.Busy) is to be settled at
// its head, with StageHead: StepDone then says to pass it on.
func Finish(p *roost.PoolView, a *roost.Attempt, o *roost.Outcome, replay roost.Replay, t *roost.Tried, now int64) roost.Step {
	countOutcome(p, a, o, now)
	return FinishExcused(p, a, o, replay, t)
}

// FinishExcused is Finish for a failure that the client brought about. It does not count for the node's health.
func FinishExcused(p *roost.PoolView, a *roost.Attempt, o *roost.Outcome, replay roost.Replay, t *roost.Tried) roost.Step {
	Release(a)
	step := nextStep(p, o, replay, t)
	if step == roost.StepRetry {
		p.Live.Retries.Add(1)
	}
	return step
}

// nextStep says what follows an attempt that ended.
func nextStep(p *roost.PoolView, o *roost.Outcome, replay roost.Replay, t *roost.Tried) roost.Step {
	most := maxTries(p, o.Fault)
	mayTry := !replay.EarlyData && int(t.N) < most
	// What is unsent may be unsendable too: a body can be read, and dropped, before its node says that it did not start.
	safe := replay.Replayable && (!o.Sent || replay.Idempotent)
	switch {
	case unacknowledged(o.Fault) && o.Stage == roost.StageHead && !o.Answered && safe && !replay.EarlyData && most > 1:
		// HasAlternative found where to. This costs no try, since a second has passed, and none of the budget, since what goes to another
		// machine adds no load to the silent one.
		if int(t.N) >= most {
			t.N = uint8(copy(t.Refs[:], t.Refs[1:t.N])) // forgets the first
		}
		return roost.StepRetry
	case o.Fault == roost.NoFault && o.Busy && !o.Answered:
		// It is sent elsewhere, if that is possible: else the node's own answer says best when to come back.
		elsewhere := p.Takers > int(t.N) && p.Table.Policy.Owner == roost.Shared
		may := p.Settings.RetryOn503 == roost.RetryAll || p.Settings.RetryOn503 == roost.RetryIdempotent && replay.Idempotent
		if mayTry && elsewhere && may && replay.Replayable && p.Live.Budget.Spend() {
			return roost.StepRetry
		}
		return roost.StepDone
	case o.Fault == roost.NoFault:
		return roost.StepDone
	case !mayTry || o.Answered || o.Stage > roost.StageHead || !isNodeFault(o.Fault) && o.Fault != roost.FaultRelay:
		return roost.StepFail
	case o.Stage == roost.StageConnect:
		return roost.StepRetry
	}
	if safe && closedWhileIdle(o) && !t.Has(roost.NoNode) {
		t.Forgive() // it says nothing about the node: the key stays at home
		return roost.StepRetry
	}
	// A node that did not answer in time is still at work. One that broke the connection may have been restarted; but if the next one
	// breaks it too, the request is likely the reason, and must not go to all nodes one after the other.
	ended := o.Fault == roost.FaultReset && !t.Fell || o.Fault == roost.FaultTimeout && p.Settings.RetryOnTimeout
	t.Fell = t.Fell || o.Fault == roost.FaultReset && o.Sent
	if safe && (ended || !o.Sent) && p.Live.Budget.Spend() {
		return roost.StepRetry
	}
	return roost.StepFail
}

// countOutcome counts what an outcome says of its node. When the balancer in between failed, that is nothing.
func countOutcome(p *roost.PoolView, a *roost.Attempt, o *roost.Outcome, now int64) {
	if a.Port != "" && a.Addr == "" { // the node lacks the port, and was not asked
		return
	}
	l := a.Live
	l.Report(o.Load, now)
	// After a fault the engine knows when the last byte came. A raw connection proves nothing yet: the kernel accepts it for a hung program.
	if o.Fault == roost.NoFault && o.Status != 0 {
		l.Hear(now)
	}
	// What began before the node last came back was met by the one that died: timeouts that were still running then would
	// eject it again at once.
	late := now-o.Nanos < l.Back.Load()
	switch {
	case o.Status == 0 && o.Fault == roost.NoFault && o.Stage == roost.StageDone: // a raw connection stands
		addLatency(l, o.Nanos)
	case o.Status == 0 && (late || !isNodeFault(o.Fault) || closedWhileIdle(o)):
		return
	case o.Status != 0:
		switch {
		case o.Status < 500, o.Status > 599: // beyond the classes applications mean something of their own
			addKey(&l.Served, a.Key)
		case o.Status == 501, o.Status == 505: // the client chose a method or version that the node lacks
		case !o.Busy && !late:
			addFailingKey(l, a.Key, l.Errors.Add(1))
		}
		addLatency(l, o.Nanos)
	case o.Stage == roost.StageConnect || o.Fault == roost.FaultConnect:
		l.ConnectFail.Add(1)
		hold(p, l, now)
	default:
		addFailingKey(l, a.Key, l.Broken.Add(1))
	}
	l.Requests.Add(1)
}

// addLatency writes Nanos last. It shares a cache line with Requests and InFlight, which are written next.
func addLatency(l *roost.Live, nanos int64) {
	l.Latency.Add(nanos)
	l.Nanos.Add(uint64(max(0, nanos)))
}

// addFailingKey notes whose request failed. A request without a key counts as one with a key of its own.
func addFailingKey(l *roost.Live, k roost.KeyHash, nth uint64) {
	if k == 0 {
		k = roost.KeyHash(nth)
	}
	addKey(&l.Failing, k)
}

// addKey adds a key to a set. Most keys are in it already, and then nothing is written that other CPUs read.
func addKey(to *atomic.Uint64, k roost.KeyHash) {
	if key := uint64(roost.KeySetOf(k)); k != 0 && to.Load()&key == 0 {
		to.Or(key)
	}
}

func hold(p *roost.PoolView, l *roost.Live, now int64) {
	l.HoldUntil.Store(now + int64(max(HoldFor, p.Table.Policy.HoldFor)))
}

// CountUnacked counts that the machine of an attempt that goes on acknowledges nothing: for health that is a connection that
// failed.
func CountUnacked(p *roost.PoolView, a *roost.Attempt, began, now int64) {
	if a.Via == nil && began >= a.Live.Back.Load() { // else the kernel has not yet tried again since it is back
		a.Live.ConnectFail.Add(1)
		hold(p, a.Live, now)
	}
}

// HasAlternative reports whether an attempt that is not acknowledged should be made again: it may be, and by p, the pool as it is now, there is another
// node for it or another way to its own. Else it is best left waiting, because the kernel goes on sending. t speaks of p's nodes.
func HasAlternative(p *roost.PoolView, a *roost.Attempt, k *roost.Key, sent bool, replay roost.Replay, t *roost.Tried, rnd uint64, now int64) bool {
	most := maxTries(p, roost.FaultConnect)
	if replay.EarlyData || most <= 1 || !replay.Replayable || sent && !replay.Idempotent {
		return false
	}
	// Its own place is free then.
	a.Live.InFlight.Add(-1)
	defer a.Live.InFlight.Add(1)
	s := search{pool: p, tried: t, now: now, onHold: roost.NoNode, total: nextLoad(p)}
	c := s.choose(k, rnd)
	return c.refusal == roost.NotRefused && c.why != roost.WhyPanic
}

// maxTries is how many attempts a request may have. When machines are silent it is all that Tried has room for: the first nodes may be
// those that this balancer has not yet found unreachable.
func maxTries(p *roost.PoolView, f roost.Fault) int {
	if p.Settings.MaxTries > 1 && unacknowledged(f) {
		return roost.MaxTries
	}
	return min(p.Settings.MaxTries, roost.MaxTries)
}

// unacknowledged reports whether the machine acknowledged nothing that it was sent: the node's, or that of the balancer in between.
func unacknowledged(f roost.Fault) bool { return f == roost.FaultConnect || f == roost.FaultRelay }

// isNodeFault reports whether a fault is the node's, and not the client's or this balancer's.
func isNodeFault(f roost.Fault) bool { return f >= roost.FaultRefused && f <= roost.FaultTooLarge }

// closedWhileIdle reports whether the node had closed a pooled connection before it was used again. That is a guess: the node broke
// it before it answered anything.
func closedWhileIdle(o *roost.Outcome) bool {
	return o.Reused && o.Fault == roost.FaultReset && o.Status == 0 &&
		(o.Stage == roost.StageSend || o.Stage == roost.StageHead)
}
