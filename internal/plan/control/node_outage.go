package control

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/health/outage"
)

// This file applies the verdicts of package outage. node_outage_evidence.go collects their input.

// servingFor is how long data received from an unhealthy node counts as proof that it works. It
// is twice the usual MQTT keep-alive interval.
const servingFor = 2 * time.Minute

// keeps decides whether n keeps its sessions, rooms and open connections.
func (p *pool) keeps(now mono.Time, n *node) outage.Verdict {
	return outage.Decide(&n.outage, new(p.outageFacts(now, n)))
}

func (p *pool) keepsSessions(now mono.Time, n *node) bool {
	return p.keeps(now, n).Sessions != outage.Lost
}

func (p *pool) outageFacts(now mono.Time, n *node) outage.Facts {
	return outage.Facts{
		Now:           now,
		Others:        p.othersOf(n),
		HasSessions:   p.conf.Settings.Keeps == core.KeepsSessions && !p.hasOwners(),
		HasOwners:     p.hasOwners(),
		HasGroups:     n.hasGroups,
		RoomGrace:     p.conf.Settings.Moves.Grace,
		HasFallback:   p.conf.Settings.Fallback != "",
		NoHealthyNode: p.noHealthyNode,
		Dead:          n.dead,
		FailsAlone:    n.outlier.FailsAlone(),
		LastData:      n.live.LastData.Load(),
	}
}

func (p *pool) hasOwners() bool { return p.conf.Intent.Policy.Owner != core.Shared }

// inGrace reports whether the sessions or rooms of a failing node should still try it. Rooms do so while the only evidence
// against n is a lack of answers that does not count yet. Sessions do so until n has lost them.
func (p *pool) inGrace(now mono.Time, n *node) bool {
	if p.hasOwners() {
		return n.reported.inDoubt
	}
	return (n.health.State == core.Unhealthy || n.dead) && p.keepsSessions(now, n)
}

// mayReturn returns core.NodeView.MayReturn.
func (p *pool) mayReturn(now mono.Time, n *node) bool {
	return n.outage.IsDown() && p.keeps(now, n).IssuedIDs
}

// staysDown reports whether n has lost its keys, and is the worst choice even while no node is healthy. An owner must be
// dead and accept no connections. Any other node must be silent, and with sessions its silence must also count.
func (p *pool) staysDown(now mono.Time, n *node) bool {
	switch {
	case p.hasOwners():
		return n.dead && n.outage.AgreedFitness() == outage.Down
	case p.holdsState():
		return n.outage.SilenceCounts()
	}
	return n.health.State == core.Unhealthy && n.isSilent(now) // nothing is lost by a move, so it needs no witness
}

// dismissedKeys returns the sessions that must leave n because they have long had only errors there, or nil. A node stays
// in service if only a few sessions get errors, because their own requests may be the cause. So only those sessions leave
// when their grace is over.
func (p *pool) dismissedKeys(now mono.Time, n *node) *core.KeyList {
	keys := p.outliers.FailingSessions(&n.outlier)
	if keys == nil || !n.outage.KeepsFailing(now) || p.keepsSessions(now, n) {
		return nil
	}
	return keys
}

// isDead reports whether requests treat n as dead. A stranded node counts as dead only once every owner is dead or
// stranded. No room can then change its owner, and the pool's fallback applies.
func (p *pool) isDead(n *node) bool {
	return n.dead || (p.stranded && n.rooms == outage.Stranded)
}

// isServing reports whether a node that fails its health checks still has live long connections
// from this balancer, as a broker at its connection limit does. If the node's machine responds, open connections
// count as alive, because it would have closed those of an exited program. Otherwise they must carry traffic.
func (w *World) isServing(now mono.Time, p *pool, n *node) bool {
	if p.mover == nil || !n.reach(p).isFailure() || p.isLeaving(n) {
		return false
	}
	// The census includes the connections of replaced processes.
	counted := func(c core.Census) bool { return c.Pool == p.conf.ID && c.Nodes[n.conf.ID] > 0 }
	if n.live.Conns.Load() == 0 && !slices.ContainsFunc(w.census, counted) {
		return false
	}
	// A recovering node passes probes for a while before it counts as healthy again.
	responds := n.outage.RejectsChecks() || n.outage.PassedAt() > n.health.Since
	lastData := n.live.LastData.Load()
	failedAt := cmp.Or(n.outage.MissesChecksSince(), max(n.health.Since, n.outage.UnansweredSince()))
	return responds || (lastData > failedAt && now.Sub(lastData) < servingFor)
}

// keepsGroups reports whether a node that has failed for all balancers remains the owner of its groups.
func (w *World) keepsGroups(now mono.Time, p *pool, n *node) bool {
	was := n.rooms
	n.judgeRooms(p.outageFacts(now, n), w.mayHaveGroups(now, p, n, p.table))
	if n.rooms != was && n.rooms == outage.Stranded {
		p.stale = true // n may be the last owner to fail, which changes isDead for all stranded nodes
	}
	if p.mover != nil && statusOfRooms(n.rooms) != statusOfRooms(was) {
		w.logRooms(p, n)
	}
	return n.rooms != outage.Lost
}

// mayHaveGroups reports whether n owns groups in t, or may own groups that this process has not counted yet.
func (w *World) mayHaveGroups(now mono.Time, p *pool, n *node, t *core.Table) bool {
	if p.mover == nil {
		return false
	}
	return p.mover.HasGroups(t, n.conf.ID) || now < w.censusBy
}

// statusOfRooms returns the reason why a failed node keeps its groups, as the status shows it. It returns "" if the node
// has not failed, or has lost its groups.
func statusOfRooms(r outage.Tenure) string {
	switch r {
	case outage.Served:
		return core.UnhealthyServing
	case outage.InGrace, outage.Stranded:
		return core.UnhealthyInGrace
	}
	return ""
}

func (w *World) logRooms(p *pool, n *node) {
	attrs := n.logAttrs(p)
	grace := p.conf.Settings.Moves.Grace
	switch {
	case n.rooms == outage.Served:
		w.log(slog.LevelWarn, "node fails its health checks but serves its connections; it keeps its groups and gets no new ones", attrs...)
	case grace == 0 || !p.mover.HasGroups(p.table, n.conf.ID):
	case n.rooms == outage.Lost:
		w.log(slog.LevelWarn, "node did not return within moves.grace; its groups move to other nodes", attrs...)
	default:
		w.log(slog.LevelWarn, "node has failed; its groups wait for it to return", append(attrs, slog.Duration("grace", grace))...)
	}
}

// endLostConns makes the engine close the connections to n once package outage has given them up. It withdraws the
// request if that verdict changes.
func (w *World) endLostConns(now mono.Time, p *pool, n *node) {
	lost := !p.keeps(now, n).Connections
	switch was := n.live.Lost.Load() != 0; {
	case lost && !was:
		n.live.Lost.Store(now)
		if open := n.live.Conns.Load(); open > 0 {
			w.log(slog.LevelWarn, "closing connections to an unhealthy node", append(n.logAttrs(p), slog.Int64("connections", open))...)
		}
	case was && !lost:
		n.live.Lost.Store(0)
	}
}
