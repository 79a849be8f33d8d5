package control

import (
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// phase returns the place of a node in its life cycle. u is nil unless the node's source lists it as
// not ready, and then n is nil if it has never been ready.
func (p *pool) phase(now mono.Time, n *node, u *core.UnreadyNode) core.Phase {
	switch {
	case u != nil && u.Terminating:
		return core.PhaseDraining
	case u != nil && n == nil:
		return core.PhaseStarting
	case u != nil:
		return core.PhaseFailed
	}
	placed := &p.table.Roster[n.ref]
	switch state := core.AdminStateOf(n.conf.Holds); {
	case !n.listed || state == core.AdminDown:
		return core.PhaseGone
	case state == core.AdminDraining:
		return core.PhaseDraining
	case p.awaitsCheck(n) || (n.unproven && n.health.State == core.Unhealthy && n.via == nil):
		return core.PhaseStarting
	case n.dead || (n.health.State == core.Unhealthy && n.via == nil):
		return core.PhaseFailed
	case !placed.IsOpen() || p.rollout.IsWaiting(n.conf.ID):
		return core.PhaseWaiting
	case p.weight(now, n) >= placed.Weight && n.outlier.Steady():
		return core.PhaseServing
	case n.health.Warming(p.healthSettings(n), now):
		return core.PhaseWarming
	}
	return core.PhaseLimited
}

// isFoundAtStartup reports whether a node that is listed for the first time may have been serving
// before this process began. Withholding its keys would move them to the nodes that are checked first.
func (w *World) isFoundAtStartup(now mono.Time, p *pool, n *node) bool {
	return n.conf.Addr == "" && now.Sub(p.createdAt) < settledAfter && (n.inFirstTable || (len(w.cluster.balancers) > 1 && !p.used))
}

// start makes a node that was added, undrained or given another address pass a new health check. In
// a pool with owners it gets its keys meanwhile, because all balancers must agree on their owner.
func (p *pool) start(now mono.Time, n *node) {
	if p.healthSettings(n).Kind == core.HealthNone {
		return
	}
	n.requireCheck(now, p.upUntil == never && p.table.Policy.Owner == core.Shared)
	if p.joinsFailedPool(n) {
		n.setDead(true)
	}
}

// awaitsCheck reports whether the check that start asked for has no result yet.
func (p *pool) awaitsCheck(n *node) bool {
	return n.startedAt != 0 && n.health.State == core.Checking && p.healthSettings(n).Kind != core.HealthNone
}

// admitIfAlone gives traffic to the nodes that await a check if no other node takes any. They stay admitted
// when one of them passes, because that node would otherwise briefly get the keys of all.
func (p *pool) admitIfAlone(now mono.Time) {
	if !p.takesTraffic(now) {
		for _, n := range p.nodes {
			n.admit()
		}
	}
}

func (p *pool) takesTraffic(now mono.Time) bool {
	return slices.ContainsFunc(p.nodes, func(n *node) bool { return p.weight(now, n) > 0 })
}

// isBarred reports whether n gets no new traffic, even as a last resort, because it is not passing a check that it must pass.
// Only this balancer's checks count, because a peer's report may be older. An unlisted node is not checked, and so cannot pass.
func (p *pool) isBarred(n *node) bool {
	return p.healthSettings(n).MustPass && !(n.listed && n.health.Passing)
}

// isCut reports whether n's open connections must close, because it is down by its admin state or has lost its role.
// In a pool with must_pass, a node loses its role when it fails health.fall checks in a row, or when its source drops it.
func (p *pool) isCut(n *node) bool {
	if !n.listed {
		return p.isBarred(n) && n.conf.Addr != "" // without an address, its source may not have responded yet
	}
	hasLostRole := p.isBarred(n) && n.health.Failing(&p.conf.Health)
	return hasLostRole || core.AdminStateOf(n.conf.Holds) == core.AdminDown
}
