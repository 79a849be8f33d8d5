package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"roost/internal/admin/api"
	"roost/internal/admin/problems"
	"roost/internal/core"
	"roost/internal/format/human"
	"roost/internal/traffic/observe/hitrate"
)

// scene holds the inputs of one view. The only changing data that its methods read are counters.
type scene struct {
	*facts
	screen   api.Screen
	now      time.Time
	clock    *clock
	refusals *refusalMeter
	snapshot *core.Snapshot

	// For the screen of a pool. On other screens they are empty, but not nil.
	pool   *core.PoolView
	meter  *poolMeter
	report hitrate.Report

	// For the overview.
	recent interval
	meters map[core.PoolID]*poolMeter

	problemSummaries problemSummaries
	announced        map[core.PoolID]*core.AnnouncedStatus
}

func (s *scene) view() *api.View {
	s.problemSummaries = summarizeProblems(s.status.Problems)
	s.announced = problems.Announced(&s.status)
	v := &api.View{Screen: api.ScreenPool, Start: api.ScreenOverview, Time: s.now.UTC().Truncate(time.Millisecond), Cluster: s.status.Cluster, Pool: s.pool.ID,
		Problems: s.problems(), ProblemCount: len(s.status.Problems), Remarks: s.allRemarks(),
		Pools: make([]api.ViewPool, len(s.status.Pools)), Keys: s.busyKeys(), Moves: s.moves(), Events: s.recentEvents(), Limited: s.limited()}
	if len(s.status.Pools) == 1 && len(s.status.Services) == 0 {
		v.Start = api.ScreenPool
	}
	own := &core.PoolStatus{}
	for i := range s.status.Pools {
		p := &s.status.Pools[i]
		v.Pools[i] = api.ViewPool{ID: p.ID, Level: s.problemSummaries.of(api.KindPool, string(p.ID)).level}
		if p.ID == s.pool.ID {
			own = p
		}
	}
	slices.SortFunc(v.Pools, func(a, b api.ViewPool) int { return cmp.Compare(a.ID, b.ID) })
	v.Keeps = own.Keeps
	v.Scope, v.Balancers = balancers(&s.status.Members)
	v.Nodes, v.Totals = s.figures(own)
	switch {
	case s.screen.Overview:
		v.Screen = api.ScreenOverview
		v.History = noHistory()
		s.overview(v)
	case s.screen.Service != "":
		v.Screen = api.ScreenService
		v.History = noHistory()
		v.Service = s.service()
	default:
		v.History, v.Groups = s.meter.history.view(s.now.Sub(s.clock.started), &v.Totals), s.groups(v, own.Moves)
		v.History.Start = historyStart(s.clock.started, s.now)
		v.RouteKeys = s.routeKeys()
		v.Pins, v.PinCount = s.pins()
		v.Tenants = s.tenants(v, own)
		s.addAgents(v)
		s.addService(v, own.Service)
	}
	v.Headline = s.headline(v)
	return v
}

// addAgents names the agents that announce the pool's nodes.
func (s *scene) addAgents(v *api.View) {
	a := s.announced[v.Pool]
	if a == nil {
		return
	}
	v.Origin = "Announced by " + agents(a) + "."
	if len(a.Domains) > 0 {
		v.Origin = "Announced for " + human.FirstFew(a.Domains) + " by " + agents(a) + "."
	}
	byAddress := map[string]core.AnnouncedNode{}
	for _, n := range a.Nodes {
		byAddress[n.Address] = n
	}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		n.Agent = string(byAddress[n.Address].From)
		n.Reason = cmp.Or(n.Reason, problems.PlainReason(byAddress[n.Address].Reason))
	}
}

func (s *scene) figures(p *core.PoolStatus) ([]api.ViewNode, api.Totals) {
	seconds := s.clock.seconds(s.now)
	recent := s.meter.recent()
	t := api.Totals{CameHome: s.meter.cameHome(), Keys: s.roundKeys(s.report.Keys), About: s.meter.sampled,
		Rate: roundRate(recent.requests() / seconds), Errors: shareOf(recent.failed, recent.requests()), InFlight: p.InFlight, Queued: p.Waiting}
	t.NewKeys, t.NoKey = recent.unmeasured()
	t.FirstHome = recent.firstHomeShare()
	listed := problems.Listed(p)
	nodes := make([]api.ViewNode, len(listed))
	byID := make(map[core.NodeID]*api.Figures, len(listed))
	for i := range listed {
		nodes[i] = viewNode(p, &listed[i])
		byID[listed[i].ID] = &nodes[i].Figures
		t.Connections += nodes[i].Connections
	}
	for ref, keys := range s.report.Nodes {
		if f := byID[s.pool.Nodes[ref].ID]; f != nil {
			f.Warm = s.roundKeys(keys.Warm)
			f.MovedHere = s.roundKeys(keys.MovedHere)
			f.Left = s.roundKeys(keys.Left)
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
			f.Rate = roundRate(float64(c.requests) / seconds)
			f.Errors = shareOf(float64(c.errors), float64(c.requests))
			f.P50 = l.quantile(0.5)
			f.P99 = l.quantile(0.99)
		}
	}
	t.P50 = all.quantile(0.5)
	t.P99 = all.quantile(0.99)
	slices.SortFunc(nodes, func(a, b api.ViewNode) int { return cmp.Compare(a.ID, b.ID) })
	return nodes, t
}

func viewNode(p *core.PoolStatus, n *core.NodeStatus) api.ViewNode {
	v := api.ViewNode{ID: n.ID, Address: n.Address, Label: n.Label, Zone: n.Zone, Weight: n.Weight, State: problems.ShownState(p, n), Since: n.Since, Reason: problems.PlainReason(n.Reason),
		Sessions: int(n.Sessions), Figures: api.Figures{InFlight: n.InFlight, Connections: n.Connections}}
	if v.State == api.StateSuspect {
		v.Reason = n.Suspicion
		v.Since = time.Time{} // n.Since dates the health, which has not changed
	}
	if n.Held != nil {
		v.Since = n.Held.Since.UTC()
		if n.Held.Cause == core.CauseTerminating {
			v.Reason = cmp.Or(v.Reason, core.CauseTerminating)
		}
	}
	switch v.State {
	case api.StateDraining:
		v.WaitsFor = problems.DrainWaitsFor(p, n)
	case api.StateDrained:
		v.Since = time.Time{} // only the start of the drain is known
	}
	if n.Via != "" {
		v.Reason = strings.TrimPrefix(v.Reason+"; reached through "+string(n.Via), "; ")
	}
	return v
}

func isAgent(m *core.MemberStatus) bool {
	return strings.Contains(m.Roles, core.Agent.String()) && !strings.Contains(m.Roles, core.Balancer.String())
}

// memberStates describes each member in a few words.
func memberStates(s *core.MembersStatus) []string {
	_, otherTables, otherConfig := s.Apart()
	otherEdits := s.OtherEdits()
	states := make([]string, len(s.Members))
	for i := range s.Members {
		m := &s.Members[i]
		text := "in sync"
		switch {
		case m.ID == s.Self:
			text = "this balancer"
		case !m.Heard:
			text = "unreachable"
		case m.Blocked != "":
			text = "reachable only " + m.Blocked.Reach()
		case isAgent(m):
			text = "reachable"
		case m.OtherStore:
			text = "uses a different store"
		case slices.Contains(otherConfig, m.ID):
			text = "has different routes or pools"
		case slices.Contains(otherTables, m.ID):
			text = "has different tables"
		case slices.Contains(otherEdits, m.ID):
			text = "has different changes"
		}
		if m.ID == s.Leader {
			text += ", leader"
		}
		states[i] = text
	}
	return states
}

func balancers(s *core.MembersStatus) (scope string, all []api.ViewBalancer) {
	for i, text := range memberStates(s) {
		if m := &s.Members[i]; m.ID == s.Self || !isAgent(m) {
			all = append(all, api.ViewBalancer{ID: m.ID, Text: text})
		}
	}
	switch {
	case len(all) > 1:
		return fmt.Sprintf("%s only, 1 of %d balancers", s.Self, len(all)), all
	case s.Decides == "store" && s.Self == "": // without gossip, other users of the store are unknown
		scope = "this balancer only"
	}
	return scope, []api.ViewBalancer{}
}
