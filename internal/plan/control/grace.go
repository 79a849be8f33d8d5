package control

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// A node holds the sessions and messages of its groups, so a failed health check does not move the
// groups immediately. A broker at its connection limit fails checks but still works, and one that
// restarts or pauses is back within seconds.

const (
	// servingFor is how long data received from an unhealthy node counts as proof that it works. It
	// is twice the usual MQTT keep-alive interval.
	servingFor = 2 * time.Minute
	// minSilence is the minimum grace time for a node that does not respond to checks. It gives the
	// node's connections time to show activity.
	minSilence = 2 * time.Second
	// fullAfter is how long connections must outlive a failure before the node is considered full.
	// The connections of a crashed node end sooner.
	fullAfter = 3 * time.Second
)

// failure is a period during which all balancers find a node unhealthy. The zero value means no
// failure.
type failure struct {
	since     mono.Time
	graceFrom mono.Time // start of the grace time: since, or when the node last served connections
	kept      keepReason
}

// keepReason is the reason why a failed node keeps its groups.
type keepReason uint8

const (
	notKept     keepReason = iota
	keptInGrace            // it may still return within moves.grace
	keptServing            // its connections have outlived the failure by fullAfter
)

// status returns the value for core.NodeLoad.Unhealthy.
func (r keepReason) status() string {
	return [...]string{keptInGrace: core.UnhealthyInGrace, keptServing: core.UnhealthyServing}[r]
}

func (f *failure) begin(now mono.Time) {
	if f.since == 0 {
		f.since, f.graceFrom = now, now
	}
}

// recover ends a node's failure. A node without health checks is only on probation: if it fails
// again, it gets no second grace time.
func (n *node) recover(p *pool) {
	n.dead, n.failure.kept = false, notKept
	if n.health.State != core.Checking || p.healthSettings(n).Kind != core.HealthNone {
		n.failure = failure{}
	}
}

// isServing reports whether a node that fails its health checks still has live long connections
// from this balancer. If the node's machine responds, open connections count as alive, because it
// would have closed those of an exited program. Otherwise they must carry traffic.
func (w *World) isServing(now mono.Time, p *pool, n *node) bool {
	if p.mover == nil || !n.reach(p).unreachable() || p.isLeaving(n) {
		return false
	}
	// The census includes the connections of replaced processes.
	counted := func(c core.Census) bool { return c.Pool == p.conf.ID && c.Nodes[n.conf.ID] > 0 }
	if n.live.Conns.Load() == 0 && !slices.ContainsFunc(w.census, counted) {
		return false
	}
	// A recovering node passes probes for a while before it counts as healthy again.
	responds, lastData := n.refuses || n.passedAt > n.health.Since, n.live.LastData.Load()
	return responds || lastData > cmp.Or(n.silence.from, n.health.Since) && now.Sub(lastData) < servingFor
}

// keepsGroups reports whether a node that has failed for all balancers remains the owner of its
// groups. serving is true if some balancer has live connections to the node, and refused is true if
// its machine responds.
func (w *World) keepsGroups(now mono.Time, p *pool, n *node, serving, refused bool) bool {
	f, grace := &n.failure, p.conf.Settings.Moves.Grace
	was := f.kept
	f.kept = notKept
	if p.mover == nil {
		return false
	}
	if !refused {
		grace = max(grace, minSilence)
	}
	if serving {
		f.graceFrom = now
	}
	hasGroups := p.mover.HasGroups(p.table, n.conf.ID) || now < w.censusBy
	switch {
	case serving && now.Sub(f.since) >= fullAfter:
		f.kept = keptServing
	case serving || hasGroups && now.Sub(f.graceFrom) < grace:
		f.kept = keptInGrace
	}
	if f.kept != was {
		w.logGraceState(p, n)
	}
	return f.kept != notKept
}

func (w *World) logGraceState(p *pool, n *node) {
	attrs, grace := n.logAttrs(p), p.conf.Settings.Moves.Grace
	switch {
	case n.failure.kept == keptServing:
		w.log(slog.LevelWarn, "node fails its health checks but serves its connections; it keeps its groups and gets no new ones", attrs...)
	case grace == 0 || !p.mover.HasGroups(p.table, n.conf.ID):
	case n.failure.kept == keptInGrace:
		w.log(slog.LevelWarn, "node has failed; its groups wait for it to return", append(attrs, slog.Duration("grace", grace))...)
	default:
		w.log(slog.LevelWarn, "node did not return within moves.grace; its groups move to other nodes", attrs...)
	}
}
