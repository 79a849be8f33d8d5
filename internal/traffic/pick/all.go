package pick

import (
	"roost/internal/core"
	"roost/internal/core/mono"
)

// Turns iterates over the nodes that get a request for all nodes. Draining and unhealthy nodes get it too, because they
// may serve from their caches again. The unhealthy ones come last, so that they delay no other.
//
// The zero value is at the first node. All calls must pass the same view of the pool.
type Turns struct {
	from        core.NodeRef // the nodes before this one have had their turn, if they belong to the current pass
	atUnhealthy bool         // the second pass has begun
}

// Current returns the node whose turn it is, or NoNode after the last one.
func (t *Turns) Current(p *core.PoolView) core.NodeRef {
	for ; int(t.from) < len(p.Nodes); t.from++ {
		if n := &p.Nodes[t.from]; n.Listed && (n.Health == core.Unhealthy) == t.atUnhealthy {
			return t.from
		}
	}
	if t.atUnhealthy {
		return core.NoNode
	}
	*t = Turns{atUnhealthy: true}
	return t.Current(p)
}

// Advance ends the turn of the node that Current has returned.
func (t *Turns) Advance() { t.from++ }

// IsLast reports whether no node follows the one that Current has returned.
func (t Turns) IsLast(p *core.PoolView) bool {
	t.Advance()
	return t.Current(p) == core.NoNode
}

// BeginAt is like Begin, but for a given node, and it ignores all limits.
func BeginAt(p *core.PoolView, ref core.NodeRef, r *Request) (a core.Attempt) {
	p.Live.InFlight.Add(1)
	p.Nodes[ref].Live.InFlight.Add(1)
	startAttempt(p, &a, &r.History, choice{node: ref, why: core.WhyAll})
	return a
}

// FinishAt is like Finish, for an attempt of BeginAt. It reports whether the node should be tried
// again, because it had closed an idle connection. mayRepeat is false if the request must not be repeated.
func FinishAt(p *core.PoolView, a *core.Attempt, o *core.Outcome, mayRepeat bool, r *Request, now mono.Time) bool {
	countOutcome(p, a, o, now)
	Release(a)
	return r.History.RepeatsAtNode(a, o, mayRepeat)
}

// SetAside lets r go on to its next node while the attempt a of BeginAt stays open. It ends a, and returns a copy
// that the caller must pass to FinishAside or Release.
func SetAside(a *core.Attempt, r *Request) core.Attempt {
	open := *a
	r.History.RepeatsAtNode(a, &core.Outcome{}, false)
	a.Ended = true
	return open
}

// FinishAside is like FinishAt, for a result of SetAside.
func FinishAside(p *core.PoolView, a *core.Attempt, o *core.Outcome, now mono.Time) {
	if o.Status != 0 {
		HeadArrived(a, o.Status, o.Nanos)
	}
	countOutcome(p, a, o, now)
	Release(a)
}
