package control

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"roost"
)

// A node holds the sessions and messages of its groups, so a failed health check does not take the groups away at once. A broker at its
// connection limit fails checks and works. One that restarts or pauses is back in seconds.

const (
	// servingFor is how long bytes from an unhealthy node prove that it works: twice the usual keep-alive of MQTT.
	servingFor = 2 * time.Minute
	// minSilence is the least grace for a node that does not answer checks. It gives its connections time to show that they are alive.
	minSilence = 2 * time.Second
	// fullAfter is how long connections must outlive a failure until the node is called full. Those of a crashed node end sooner.
	fullAfter = 3 * time.Second
)

// failure is a time in which all balancers find a node unhealthy. The zero value is none.
type failure struct {
	since     int64
	graceFrom int64  // since, or the last time at which the node served connections
	kept      string // as roost.NodeLoad.Unhealthy
}

func (f *failure) begin(now int64) {
	if f.since == 0 {
		f.since, f.graceFrom = now, now
	}
}

// recover ends a node's failure. A node without health checks is only on trial: if it fails again, it gets no second grace time.
func (n *node) recover(p *pool) {
	n.dead, n.failure.kept = false, ""
	if n.health.Verdict != roost.Unproven || p.healthSettings(n).Kind != roost.HealthNone {
		n.failure = failure{}
	}
}

// isServing reports whether a node that fails its checks has long connections from this balancer that are alive. They are if the
// node's machine answers, because it would have closed those of a program that has ended. Otherwise they must carry traffic.
func (w *World) isServing(now int64, p *pool, n *node) bool {
	if p.mover == nil || !n.reach(p).unreachable() {
		return false
	}
	counted := func(c roost.Census) bool { return c.Pool == p.conf.ID && c.Nodes[n.conf.ID] > 0 } // also in older processes
	if n.live.Conns.Load() == 0 && !slices.ContainsFunc(w.census, counted) {
		return false
	}
	heard := n.live.Heard.Load()
	return n.refuses || heard > cmp.Or(n.silence.from, n.health.Since) && now-heard < int64(servingFor)
}

// keepsGroups reports whether a node that has failed for all balancers stays the owner of its groups. serving: some balancer has
// connections to it that are alive. refused: its machine answers.
func (w *World) keepsGroups(now int64, p *pool, n *node, serving, refused bool) bool {
	f, grace := &n.failure, p.conf.Settings.Moves.Grace
	was := f.kept
	f.kept = ""
	if p.mover == nil {
		return false
	}
	if !refused {
		grace = max(grace, minSilence)
	}
	if serving {
		f.graceFrom = now
	}
	hasGroups := p.mover.HasGroups(n.conf.ID) || now < w.censusBy
	switch {
	case serving && now-f.since >= int64(fullAfter):
		f.kept = roost.UnhealthyServing
	case serving || hasGroups && now-f.graceFrom < int64(grace):
		f.kept = roost.UnhealthyInGrace
	}
	if f.kept != was {
		w.logKept(p, n)
	}
	return f.kept != ""
}

func (w *World) logKept(p *pool, n *node) {
	attrs, grace := n.logAttrs(p), p.conf.Settings.Moves.Grace
	switch {
	case n.failure.kept == roost.UnhealthyServing:
		w.log(slog.LevelWarn, "node fails its health checks but serves its connections; it keeps its groups and gets no new ones", attrs...)
	case grace == 0 || !p.mover.HasGroups(n.conf.ID):
	case n.failure.kept == roost.UnhealthyInGrace:
		w.log(slog.LevelWarn, "node has failed; its groups wait for it to return", append(attrs, slog.Duration("grace", grace))...)
	default:
		w.log(slog.LevelWarn, "node did not return within moves.grace; its groups move to other nodes", attrs...)
	}
}
