package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"roost/internal/admin/api"
	"roost/internal/admin/problems"
	"roost/internal/core"
	"roost/internal/format/human"
)

// overview lists all parts of the balancer, and sums up the listeners' traffic.
func (s *scene) overview(v *api.View) {
	v.Items = slices.Concat(s.listenerItems(), s.routeItems(), s.poolItems(), s.serviceItems(), s.certificateItems(), s.automaticItems(), s.memberItems())
	var requests, failed uint64
	for _, item := range v.Items {
		if item.Kind == api.KindListener {
			requests = requests + s.recent.count(listenerRequests, item.Name)
			failed = failed + s.recent.count(listenerFailed, item.Name)
			v.Totals.Connections += item.Connections
		}
	}
	v.Totals.Rate = roundRate(float64(requests) / s.recent.seconds())
	v.Totals.Errors = shareOf(float64(failed), float64(requests))
	for i := range s.status.Pools {
		v.Totals.InFlight += s.status.Pools[i].InFlight
		v.Totals.Queued += s.status.Pools[i].Waiting
	}
}

func (s *scene) item(kind, name, state, detail string) api.Item {
	at := s.problemSummaries.of(kind, name)
	return api.Item{Kind: kind, Name: name, State: state, Detail: detail, Level: at.level, Problems: at.count}
}

func (s *scene) countedTraffic(requests, failed counterKind, name string) api.Traffic {
	n := float64(s.recent.count(requests, name))
	return api.Traffic{Rate: roundRate(n / s.recent.seconds()), Errors: shareOf(float64(s.recent.count(failed, name)), n)}
}

func (s *scene) listenerItems() (items []api.Item) {
	services := map[string]*core.ServiceStatus{}
	places := map[string]int{}
	for i := range s.status.Services {
		services[s.status.Services[i].Address] = &s.status.Services[i]
	}
	for i := range s.status.Listeners {
		l := &s.status.Listeners[i]
		if at, ok := places[l.Name]; ok { // its previous address still has connections
			items[at].Connections += l.Connections
			continue
		}
		item := s.item(api.KindListener, l.Name, "open", l.Address)
		item.Counted = true
		item.Traffic = s.countedTraffic(listenerRequests, listenerFailed, l.Name)
		item.Connections = l.Connections
		if l.TLS {
			item.Detail += ", TLS"
		}
		switch service := services[l.Address]; {
		case l.Retired:
			item.State = "removed, closing"
		case l.ServedBy != "":
			item.State = "served by " + l.ServedBy
			item.Counted = false
		case service != nil:
			item.Detail += " → service " + string(service.ID)
			item.Service = service.ID
			item.Counted = false
			item.Traffic = api.Traffic{Connections: int64(service.Connections)}
			if at := s.problemSummaries.of(api.KindService, string(service.ID)); at.level == api.LevelError {
				item.State = "refusing clients"
				item.Level = at.level
			}
		case item.Level == api.LevelError:
			item.State = "refusing clients"
		}
		places[l.Name] = len(items)
		items = append(items, item)
	}
	return items
}

func (s *scene) routeItems() (items []api.Item) {
	seen := map[string]bool{}
	for i := range s.snapshot.Listeners {
		l := &s.snapshot.Listeners[i]
		inMatch := l.Settings.Variables.In(".match.")
		inRedirect := l.Settings.Variables.In(".redirect")
		inKey := l.Settings.Variables.In(".key")
		for _, r := range l.Routes {
			if l.Retired || seen[r.Name] {
				continue
			}
			seen[r.Name] = true
			detail := inMatch.Hide(matchText(&r.Match))
			if r.Reply == nil {
				detail += "; " + keyText(r, inKey)
			}
			items = append(items, api.Item{Kind: api.KindRoute, Name: r.Name, State: "→ " + inRedirect.Hide(destination(r)), Detail: detail, Pool: r.PoolID,
				Level: s.problemSummaries.of(api.KindPool, string(r.PoolID)).level, Counted: true, Traffic: s.countedTraffic(routeRequests, routeFailed, r.Name)})
		}
	}
	return items
}

func destination(r *core.Route) string {
	switch {
	case r.Reply == nil:
		return string(r.PoolID)
	case r.Reply.Location != nil:
		return fmt.Sprint("redirect ", r.Reply.Status)
	}
	return fmt.Sprint("status ", r.Reply.Status)
}

func matchText(m *core.Match) string {
	text := ""
	if len(m.Hosts) > 0 {
		text = m.Hosts[0]
	}
	if len(m.Paths) > 0 {
		text += m.Paths[0].Text
	}
	if len(m.Paths) > 1 {
		text += " and " + human.Count(len(m.Paths)-1, "other path")
	}
	if len(m.Hosts) > 1 {
		text += " and " + human.Count(len(m.Hosts)-1, "other host")
	}
	if len(m.Methods) > 0 {
		text = strings.TrimSpace(strings.Join(m.Methods, ", ") + " " + text)
	}
	text = cmp.Or(text, "everything")
	for _, field := range slices.Concat(m.Fields, m.Query) {
		text += ", by " + field.Name // values may be secret
	}
	for _, member := range m.JSON {
		text += ", by json:" + member.Path
	}
	if len(m.Clients) > 0 {
		text += ", from " + m.Clients[0].String()
	}
	if len(m.Clients) > 1 {
		text += " and " + human.Count(len(m.Clients)-1, "other network")
	}
	return text
}

// poolItems lists the pools, except those that are listed as services.
func (s *scene) poolItems() (items []api.Item) {
	for i := range s.status.Pools {
		if p := &s.status.Pools[i]; s.announced[p.ID] == nil && !s.standsForService(p) {
			items = append(items, s.poolItem(p))
		}
	}
	return sortedByName(items)
}

// standsForService reports whether a pool has the name of a local service, and its instances as nodes.
func (s *scene) standsForService(p *core.PoolStatus) bool {
	return string(p.Service) == string(p.ID) && findService(s.status.Services, p.Service) != nil
}

func (s *scene) poolItem(p *core.PoolStatus) api.Item {
	item := s.item(api.KindPool, string(p.ID), nodesText(p), "")
	item.Pool = p.ID
	item.Counted = true
	if m := s.meters[p.ID]; m != nil {
		r := m.recent()
		item.Rate = roundRate(r.requests() / s.clock.seconds(s.now))
		item.Errors = shareOf(r.failed, r.requests())
	}
	for i := range p.Nodes {
		item.Connections += p.Nodes[i].Connections
	}
	switch service := findService(s.status.Services, p.Service); {
	case service != nil:
		item.State = fmt.Sprintf("service %s is %s", service.ID, serviceState(service))
	case p.Data != nil && p.Data.Tenants != nil:
		item.Detail = human.Count(listedTenants(p.Data), "listed tenant")
	case p.Data != nil:
		item.Detail = human.Count(len(p.Data.Shards), "shard")
	case p.Moves != nil && p.Moves.Connections > 0:
		item.Detail = human.Count(groupCount(p.Moves), "group")
	case p.CameHome != nil:
		item.Detail = human.PercentClamped(p.CameHome.Share, 0) + " came home"
	}
	return item
}

func nodesText(p *core.PoolStatus) string {
	nodes := p.Nodes
	states := map[string]int{}
	for i := range nodes {
		states[problems.ShownState(p, &nodes[i])]++
	}
	switch healthy := states[api.StateHealthy]; {
	case len(nodes) == 0:
		return "no nodes"
	case healthy == len(nodes):
		return human.Count(healthy, "node") + " healthy"
	case healthy+states[api.StateChecking] == len(nodes):
		return human.Count(len(nodes), "node") + ", none failed"
	}
	text := fmt.Sprintf("%s of %s healthy", human.Thousands(states[api.StateHealthy]), human.Count(len(nodes), "node"))
	for _, state := range []string{api.StateDraining, api.StateDrained} {
		if states[state] > 0 {
			text += ", " + human.Thousands(states[state]) + " " + state
		}
	}
	return text
}

// serviceItems lists the local services and the announced ones.
func (s *scene) serviceItems() (items []api.Item) {
	for i := range s.status.Services {
		service := &s.status.Services[i]
		item := s.item(api.KindService, string(service.ID), serviceState(service), service.Address)
		item.Service = service.ID
		item.Connections = int64(service.Connections)
		if service.Instances > 1 {
			item.Detail += ", " + human.Count(service.Instances, "instance")
		}
		if details := findService(s.services.details, service.ID); details != nil && details.Memory > 0 {
			item.Detail += ", " + human.Bytes(details.Memory)
		}
		if at := slices.IndexFunc(s.status.Pools, func(p core.PoolStatus) bool { return string(p.ID) == item.Name }); at >= 0 && s.standsForService(&s.status.Pools[at]) {
			pool := s.poolItem(&s.status.Pools[at])
			item.Counted = true
			item.Traffic = pool.Traffic
			item.Problems += pool.Problems
			if item.Level == api.LevelInfo || pool.Level == api.LevelError {
				item.Level = pool.Level
			}
		}
		items = append(items, item)
	}
	for i := range s.status.Pools {
		if a := s.announced[s.status.Pools[i].ID]; a != nil {
			item := s.poolItem(&s.status.Pools[i])
			up := 0
			for _, n := range a.Nodes {
				if n.State == "up" {
					up++
				}
			}
			item.Kind = api.KindService
			item.State = fmt.Sprintf("%d of %s up", up, human.Count(len(a.Nodes), "node"))
			item.Detail = strings.TrimPrefix(human.FirstFew(a.Domains)+" from "+agents(a), " ")
			items = append(items, item)
		}
	}
	return sortedByName(items)
}

func agents(a *core.AnnouncedStatus) string {
	var names []string
	for _, n := range a.Nodes {
		names = append(names, string(n.From))
	}
	slices.Sort(names)
	return human.FirstFew(slices.Compact(names))
}

func (s *scene) certificateItems() (items []api.Item) {
	seen := map[string]bool{}
	for i := range s.status.Listeners {
		for _, c := range s.status.Listeners[i].Certificates {
			state := "expires in " + human.Age(c.NotAfter.Sub(s.now))
			if s.now.After(c.NotAfter) {
				state = "expired" + s.ago(c.NotAfter)
			}
			if !seen[c.File] {
				seen[c.File] = true
				items = append(items, s.item(api.KindCertificate, c.File, state, human.FirstFew(c.Names)))
			}
		}
	}
	return items
}

func (s *scene) memberItems() (items []api.Item) {
	states := memberStates(&s.status.Members)
	for i, m := range s.status.Members.Members {
		items = append(items, s.item(api.KindMember, string(m.ID), states[i], strings.TrimSuffix(m.Roles+", "+m.Address, ", ")))
	}
	return items
}

func sortedByName(items []api.Item) []api.Item {
	slices.SortStableFunc(items, func(a, b api.Item) int { return cmp.Compare(a.Name, b.Name) })
	return items
}
