package control

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/place"
)

// settledAfter is the age of a pool from which other balancers may be serving it.
const settledAfter = 10 * time.Second

// handover returns the reserved nodes and the vacancies for the table that follows prev, with which joining nodes inherit
// the slots of leaving ones. due is when the first reservation or vacancy ends, or 0.
func (w *World) handover(now mono.Time, p *pool, prev *core.Table) (h *place.Handover, due mono.Time) {
	h, due = p.rollout.Handover(prev, func(id core.NodeID) mono.Time {
		if n := p.allNodes[id]; n != nil && p.isReady(n) {
			return n.health.Since
		}
		return now
	}, now)
	if h != nil {
		h.ReservesNew = p.conf.Health.SlowStart > 0 && !placesSessions(&p.conf) && w.isInUse(now, p)
	}
	return h, due
}

func (p *pool) isReady(n *node) bool {
	return n.health.State != core.Unhealthy && (n.health.State != core.Checking || p.healthSettings(n).Kind == core.HealthNone)
}

// isInUse reports whether the nodes of p may hold state for keys. Until then, a node that joins gets
// its share at once.
func (w *World) isInUse(now mono.Time, p *pool) bool {
	p.used = p.used || slices.ContainsFunc(p.nodes, (*node).hasServed)
	return p.used || (len(w.cluster.balancers) > 1 && now.Sub(p.createdAt) >= settledAfter)
}

func (n *node) hasServed() bool { return n.live.Requests.Load() > 0 || n.live.PeerInFlight.Load() > 0 }

// warmUp begins a node's slow start when it joins, and again when it takes slots from other nodes. Unless the slow start
// is configured explicitly, an heir of slots and a node that restarts in place get none, because their keys would move twice.
func (p *pool) warmUp(now mono.Time, n *node, joins, inUse bool) {
	switch isHeir, gains := p.gains[n.conf.ID]; {
	case isHeir && !p.conf.SlowStartWritten:
		n.startSlowly(0)
	case inUse && (joins || gains):
		n.startSlowly(now)
	}
}

// placesSessions reports whether a pool remembers the node of each session, so that a new table moves
// none. A node that joins gets only new sessions, and needs neither a wait nor, by default, a slow start.
func placesSessions(conf *core.Pool) bool {
	return conf.Settings.Keeps == core.KeepsSessions && conf.Settings.Remember > 0
}

// settleNewcomers passes the nodes' session counts to package rollout, so that a lone newcomer that already has half of
// its share does not also adopt the sessions of a node that leaves.
func (p *pool) settleNewcomers(now mono.Time) {
	if p.view.Table == nil || !p.view.KeepsSessions() {
		return
	}
	if m, ok := keymemory.Of(&p.view); ok {
		p.rollout = p.rollout.Settle(func(within time.Duration) map[core.NodeID]int { return m.Count(within, now) }, now)
	}
}
