package pick

import (
	"roost/internal/core"
	"roost/internal/core/mono"
)

// NextOfAll returns the first node, at position from or later, that gets a request for all nodes, or
// NoNode. Draining and unhealthy nodes get such a request too, because they may serve from their caches again.
func NextOfAll(p *core.PoolView, from core.NodeRef) core.NodeRef {
	for ref := from; int(ref) < len(p.Nodes); ref++ {
		if p.Nodes[ref].Listed {
			return ref
		}
	}
	return core.NoNode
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
