package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"roost"
	"roost/internal/admin/api"
	"roost/internal/traffic/warm"
)

// scene holds the inputs of one view. The only changing data that its methods read are counters.
type scene struct {
	*facts
	now    time.Time
	clock  *clock
	pool   *roost.PoolView
	meter  *poolMeter
	report warm.Report
}

func (s *scene) view() *api.View {
	v := &api.View{Time: s.now.UTC().Truncate(time.Millisecond), Cluster: s.status.Cluster, Pool: s.pool.ID,
		Pools: make([]api.ViewPool, len(s.status.Pools)), Keys: s.busyKeys(), Moves: s.moves(), Events: s.recentEvents()}
	own := &roost.PoolStatus{}
	for i := range s.status.Pools {
		p := &s.status.Pools[i]
		v.Pools[i] = (api.ViewPool{ID: p.ID, Level: s.levelOf(p)})
		if p.ID == s.pool.ID {
			own = p
		}
	}
	slices.SortFunc(v.Pools, func(a, b api.ViewPool) int { return cmp.Compare(a.ID, b.ID) })
	v.Scope, v.Balancers = balancers(&s.status.Members)
	v.Nodes, v.Totals = s.figures(own)
	v.History = s.meter.history.view(s.now.Sub(s.clock.started), &v.Totals)
	v.Headline = s.headline(v, own)
	return v
}

func (s *scene) figures(p *roost.PoolStatus) ([]api.ViewNode, api.Totals) {
	seconds, recent := s.clock.seconds(s.now), s.meter.recent()
	t := api.Totals{CameHome: s.meter.cameHome(), Keys: s.roundKeys(s.report.Keys), About: s.meter.sampled,
		Rate: roundRate(recent.requests() / seconds), Errors: shareOf(recent.failed, recent.requests()), InFlight: p.InFlight, Queued: p.Waiting}
	nodes, byID := make([]api.ViewNode, len(p.Nodes)), make(map[roost.NodeID]*api.Figures, len(p.Nodes))
	for i := range p.Nodes {
		nodes[i], byID[p.Nodes[i].ID] = viewNode(&p.Nodes[i]), &nodes[i].Figures
		t.Connections += nodes[i].Connections
	}
	for ref, keys := range s.report.Nodes {
		if f := byID[s.pool.Nodes[ref].ID]; f != nil {
			f.Warm, f.MovedHere, f.Left = s.roundKeys(keys.Warm), s.roundKeys(keys.MovedHere), s.roundKeys(keys.Left)
		}
	}
	var all latencies
	for ref, n := range s.meter.nodes {
		if n == nil {
			continue
		}
		c, l := n.recent()
		for i := range l {
			all[i] += l[i]
		}
		if f := byID[s.pool.Nodes[ref].ID]; f != nil {
			f.Rate, f.Errors = roundRate(float64(c.requests)/seconds), shareOf(float64(c.errors), float64(c.requests))
			f.P50, f.P99 = l.quantile(0.5), l.quantile(0.99)
		}
	}
	t.P50, t.P99 = all.quantile(0.5), all.quantile(0.99)
	slices.SortFunc(nodes, func(a, b api.ViewNode) int { return cmp.Compare(a.ID, b.ID) })
	return nodes, t
}

func viewNode(n *roost.NodeStatus) api.ViewNode {
	v := api.ViewNode{ID: n.ID, Address: n.Address, Zone: n.Zone, Weight: n.Weight, State: stateOf(n), Since: n.Since, Reason: plainReason(n.Reason),
		Figures: api.Figures{InFlight: n.InFlight, Connections: n.Connections}}
	if n.Held != nil {
		v.Since = n.Held.Since.UTC()
	}
	if n.Via != "" {
		v.Reason = strings.TrimPrefix(v.Reason+"; reached through "+string(n.Via), "; ")
	}
	return v
}

func plainReason(text string) string {
	return strings.Replace(text, "connect: connection", "connection", 1)
}

// stateOf returns the display state of a node. The admin state takes precedence over health, since
// a drained node is expected to stop.
func stateOf(n *roost.NodeStatus) string {
	switch {
	case n.Duty == roost.DutyDraining.String(), n.Duty == roost.DutyDown.String() && n.Held == nil: // no hold: removed, but not yet idle
		return api.StateDraining
	case n.Duty == roost.DutyDown.String():
		return api.StateDown
	case n.Verdict == roost.Ailing.String(), n.Via != "":
		return api.StateDegraded
	case n.Verdict == roost.Dead.String():
		return api.StateUnhealthy
	case n.Verdict == roost.Unproven.String():
		return api.StateChecking
	}
	return api.StateHealthy
}

// levelOf returns the severity level of a pool. Nodes that have never been checked count as
// healthy.
func (s *scene) levelOf(p *roost.PoolStatus) string {
	level, serves := api.LevelInfo, len(p.Nodes) == 0 && s.isAnnounced(p.ID)
	for i := range p.Nodes {
		switch state := stateOf(&p.Nodes[i]); {
		case state == api.StateHealthy, state == api.StateChecking && p.Nodes[i].Reason == "":
			serves = true
		case state == api.StateDegraded, state == api.StateChecking:
			serves, level = true, api.LevelWarn
		default:
			level = api.LevelWarn
		}
	}
	if !serves || p.Minority {
		return api.LevelError
	}
	return level
}

// isAnnounced reports whether agents announce nodes for a pool. The pool may not contain them yet.
func (s *scene) isAnnounced(pool roost.PoolID) bool {
	return slices.ContainsFunc(s.status.Announced, func(a roost.AnnouncedStatus) bool { return string(a.ID) == string(pool) && len(a.Nodes) > 0 })
}

func balancers(s *roost.MembersStatus) (scope string, all []api.ViewBalancer) {
	_, otherTables, otherConfig := s.Apart()
	for i := range s.Members {
		m, text := &s.Members[i], "in sync"
		switch {
		case m.ID == s.Self:
			text = "this balancer"
		case strings.Contains(m.Roles, roost.Agent.String()) && !strings.Contains(m.Roles, roost.Balancer.String()):
			continue
		case !m.Heard:
			text = "unreachable"
		case m.OtherStore:
			text = "uses a different store"
		case slices.Contains(otherConfig, m.ID):
			text = "has different routes or pools"
		case slices.Contains(otherTables, m.ID):
			text = "has different tables"
		}
		if m.ID == s.Leader {
			text += ", leader"
		}
		all = append(all, api.ViewBalancer{ID: m.ID, Text: text})
	}
	switch {
	case len(all) > 1:
		return fmt.Sprintf("%s only, 1 of %d balancers", s.Self, len(all)), all
	case s.Decides == "store" && s.Self == "": // without gossip, other users of the store are unknown
		scope = "this balancer only"
	}
	return scope, []api.ViewBalancer{}
}
