package pick

import (
	"roost/internal/core"
	"roost/internal/core/mono"
)

// NextOfAll returns the first node from the position from on that gets a request for all nodes, or
// NoNode. Draining and unhealthy nodes get it too, because they may serve from their caches again.
func NextOfAll(p *core.PoolView, from core.NodeRef) core.NodeRef {
	s := search{pool: p}
	for ref := from; int(ref) < len(p.Nodes); ref++ {
		if s.isListed(ref) {
			return ref
		}
	}
	return core.NoNode
}

// BeginAt is like Begin, but for a given node, and it ignores all limits.
func BeginAt(p *core.PoolView, ref core.NodeRef, t *core.Tried) (a core.Attempt) {
	p.Live.InFlight.Add(1)
	p.Nodes[ref].Live.InFlight.Add(1)
	s := search{pool: p, tried: t}
	s.startAttempt(&a, choice{node: ref, why: core.WhyAll})
	return a
}

// FinishAt is like Finish, for an attempt of BeginAt. It reports whether the node should be tried
// again, because it had closed an idle connection. mayRepeat is false if that must not happen.
func FinishAt(p *core.PoolView, a *core.Attempt, o *core.Outcome, mayRepeat bool, t *core.Tried, now mono.Time) bool {
	countOutcome(p, a, o, now)
	Release(a)
	t.Allow(a.Node)
	t.Redial = mayRepeat && closedWhileIdle(o) && !t.Redial
	return t.Redial
}
