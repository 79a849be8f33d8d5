// Package apps decides which of the services that agents announce are served, under which names, and by which nodes.
//
// Guarantee: the same announcements give the same outcome, in whatever order they came. What is left out is named with its reason,
// and takes nothing else with it.
//
// Trap: all members share one key, so any of them can take any member's name and claim any age. Only a token proves something.
package apps

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"unicode"

	"roost"
)

const (
	// MaxServices is how many services one agent may announce: as many as one machine can run.
	MaxServices = 1000
	// MaxDomains is how many names one service may have: ten times what a certificate of Let's Encrypt holds.
	MaxDomains = 1000
	// maxLeftOut bounds what is reported of one service.
	maxLeftOut = 50
	// maxShown bounds a text that is repeated to people.
	maxShown = 300
)

// Application is a service as it is served.
type Application struct {
	Name     roost.ServiceID
	Domains  []string // sorted
	Protocol string
	Key      string
}

// Checker knows what the balancer can serve. Each method says why not, or returns "".
type Checker interface {
	// Check looks at the form of name, domains, protocol and key.
	Check(*roost.Announcement) string
	// Reach looks whether requests for a domain, which has a rule, would get to a service.
	Reach(domain, protocol string) string
	// Add makes room for an application. The oldest comes first, so that a new one displaces none.
	Add(Application) string
}

// Outcome is what becomes of all announcements.
type Outcome struct {
	Applications []Application // by name
	Nodes        map[roost.ServiceID][]roost.Node
	Status       []roost.AnnouncedStatus // by name
}

// Listings returns the nodes of those pools that had others before.
func (o *Outcome) Listings(before *Outcome) (changed []roost.Listing) {
	all := slices.AppendSeq(slices.Collect(maps.Keys(o.Nodes)), maps.Keys(before.Nodes))
	slices.Sort(all)
	for _, id := range slices.Compact(all) {
		if !reflect.DeepEqual(o.Nodes[id], before.Nodes[id]) {
			changed = append(changed, roost.Listing{Source: roost.Source{Kind: "agent"}, Pool: roost.PoolID(id), Nodes: o.Nodes[id]})
		}
	}
	return changed
}

// offer is an announcement that has passed the checks.
type offer struct {
	*roost.Announcement
	from    *roost.Announcer
	index   int      // among those of its agent
	allowed []string // of its domains

	signedFor map[int]bool // by rule. A signature covers all domains, so it is not checked again for each
}

type decision struct {
	rules     *Rules
	checker   Checker
	status    map[roost.ServiceID]*roost.AnnouncedStatus
	owners    map[ownedName]roost.ServiceID
	atAddress map[string][]claim
}

// claim is an announcement of an address, whether or not it is admitted.
type claim struct {
	*roost.Announcement
	from *roost.Announcer
}

// ownedName belongs to one service. HTTP and raw connections come in on different listeners, so each has its own names.
type ownedName struct {
	domain string
	raw    bool
}

// Decide returns what is served of the announcements.
func Decide(rules *Rules, checker Checker, all []roost.Announcer) Outcome {
	d := decision{rules, checker, map[roost.ServiceID]*roost.AnnouncedStatus{}, map[ownedName]roost.ServiceID{}, map[string][]claim{}}
	offers := map[roost.ServiceID][]offer{}
	for i := range all {
		for j := range all[i].Services {
			a := &all[i].Services[j]
			d.atAddress[a.Addr] = append(d.atAddress[a.Addr], claim{a, &all[i]})
		}
		for _, o := range d.check(&all[i]) {
			offers[o.Service] = append(offers[o.Service], o)
		}
	}
	var services []group
	for _, of := range offers {
		services = append(services, d.settle(of))
	}
	slices.SortFunc(services, func(a, b group) int { return compareAge(a[0], b[0]) })
	out := Outcome{Nodes: map[roost.ServiceID][]roost.Node{}}
	for _, g := range services {
		if app, ok := d.admit(g); ok {
			out.Applications, out.Nodes[app.Name] = append(out.Applications, app), d.nodes(g)
		}
	}
	slices.SortFunc(out.Applications, func(a, b Application) int { return cmp.Compare(a.Name, b.Name) })
	for _, id := range slices.Sorted(maps.Keys(d.status)) {
		s := d.status[id]
		slices.SortFunc(s.LeftOut, func(a, b roost.LeftOut) int {
			return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.From, b.From), cmp.Compare(a.Reason, b.Reason))
		})
		s.LeftOut = slices.Compact(s.LeftOut)
		s.LeftOut = s.LeftOut[:min(len(s.LeftOut), maxLeftOut)]
		out.Status = append(out.Status, *s)
	}
	return out
}

// check returns the announcements of one member that could be served if there were no others.
func (d *decision) check(from *roost.Announcer) (offers []offer) {
	for i := range from.Services {
		o := offer{Announcement: &from.Services[i], from: from, index: i, signedFor: map[int]bool{}}
		if i == MaxServices {
			d.leaveOut(o, string(o.Service), fmt.Sprintf("an agent can announce %d services, and this one has %d", MaxServices, len(from.Services)))
			break
		}
		if why := d.problem(o); why != "" {
			d.leaveOut(o, string(o.Service), why)
			continue
		}
		for _, domain := range slices.Compact(slices.Sorted(slices.Values(o.Domains))) {
			why := d.rules.forbids(o, domain)
			if why == "" {
				why = d.checker.Reach(domain, o.Protocol)
			}
			if why != "" {
				d.leaveOut(o, domain, why)
				continue
			}
			o.allowed = append(o.allowed, domain)
		}
		if len(o.allowed) > 0 {
			offers = append(offers, o)
		}
	}
	return offers
}

// problem says what is wrong with an announcement as a whole, or "".
func (d *decision) problem(o offer) string {
	// Names and unix sockets are no addresses here: they could lead to anything on the balancer's own machine.
	addr, err := netip.ParseAddrPort(o.Addr)
	agent, _ := netip.ParseAddrPort(o.from.Member.Addr)
	switch ip := addr.Addr(); {
	case o.Mistake != "":
		return o.Mistake
	case len(o.Domains) == 0 || len(o.Domains) > MaxDomains:
		return fmt.Sprintf("it has %d domains; a service has 1 to %d", len(o.Domains), MaxDomains)
	case o.Weight < 1 || o.Weight > roost.MaxWeight:
		return fmt.Sprintf("it weighs %d thousandths; it can be 1 to %d", o.Weight, roost.MaxWeight)
	case roost.Forbidden(ip):
		return o.Addr + " is a link-local or metadata address, where machines keep credentials"
	case err != nil || addr.String() != o.Addr || addr.Port() == 0 || ip.Is4In6() || ip.Zone() != "" || !ip.IsGlobalUnicast() && !ip.IsLoopback():
		return fmt.Sprintf("%.60q is not the IP address of a machine with a port", o.Addr)
	case ip.IsLoopback() && !agent.Addr().IsLoopback():
		return o.Addr + " would be each balancer's own machine"
	}
	return d.checker.Check(o.Announcement)
}

// admit gives a service the names that no older one has.
func (d *decision) admit(g group) (app Application, ok bool) {
	app = Application{Name: g[0].Service, Protocol: g[0].Protocol, Key: g[0].Key}
	leaveOut := func(name, why string) {
		for _, o := range g {
			d.leaveOut(o, name, why)
		}
	}
	raw := app.Protocol == "tcp"
	for _, domain := range g[0].allowed {
		if owner, taken := d.owners[ownedName{domain, raw}]; taken {
			leaveOut(domain, fmt.Sprintf("service %s has this name, and is served", owner))
			continue
		}
		app.Domains = append(app.Domains, domain)
	}
	if len(app.Domains) == 0 {
		return app, false
	}
	if why := d.checker.Add(app); why != "" {
		leaveOut(string(app.Name), why)
		return app, false
	}
	for _, domain := range app.Domains {
		d.owners[ownedName{domain, raw}] = app.Name
	}
	s := d.statusOf(app.Name)
	s.State, s.Protocol, s.Domains = "down", app.Protocol, app.Domains
	return app, true
}

// nodes returns the nodes of a service, by address. Those that are down are not listed, so they return with a clean record.
func (d *decision) nodes(g group) (nodes []roost.Node) {
	// A machine may have a new agent while the last word of the old one still counts.
	g = slices.SortedFunc(slices.Values(g), func(a, b offer) int {
		return cmp.Or(cmp.Compare(a.Addr, b.Addr), trueFirst(a.from.Heard, b.from.Heard), compareAge(a, b))
	})
	g = slices.CompactFunc(g, func(a, b offer) bool { return a.Addr == b.Addr })
	anyStays := slices.ContainsFunc(g, func(o offer) bool { return o.Down == "" && o.Draining == 0 && d.takenOver(o) == "" })
	s := d.statusOf(g[0].Service)
	for _, o := range g {
		status := roost.AnnouncedNode{Address: o.Addr, From: o.from.Member.ID, State: "up"}
		// Without its agent, only probes can tell whether the machine of a sleeping service is still there.
		n := roost.Node{ID: roost.NodeID(o.Addr), Addr: o.Addr, Weight: o.Weight, Sleeps: o.Sleeps && o.from.Heard}
		if o.Draining != 0 {
			if status.State = "draining"; anyStays { // the last ones serve for as long as they can
				n.Holds = []roost.Hold{{Kind: roost.Draining, Cause: "agent", Since: roost.Stamp{Wall: uint64(o.Draining), By: status.From}}}
			}
		}
		if down := cmp.Or(o.Down, d.takenOver(o)); down != "" {
			status.State, status.Reason = "down", shown(down)
		} else {
			s.State, nodes = "served", append(nodes, n)
		}
		s.Nodes = append(s.Nodes, status)
	}
	return nodes
}

// takenOver returns a reason if the address of a silent agent's service now belongs to another service, or "". Health checks cannot
// notice that, because the other service passes them.
func (d *decision) takenOver(o offer) string {
	if o.from.Heard {
		return ""
	}
	var later []roost.ServiceID
	for _, c := range d.atAddress[o.Addr] {
		if c.from.Member.ID != o.from.Member.ID && (c.from.Heard || c.Since > o.Since) { // the successor may have fallen silent too
			later = append(later, c.Service)
		}
	}
	if len(later) == 0 || slices.Contains(later, o.Service) {
		return ""
	}
	return fmt.Sprintf("its agent is silent, and its address now belongs to service %s", slices.Min(later))
}

func (d *decision) statusOf(id roost.ServiceID) *roost.AnnouncedStatus {
	id = roost.ServiceID(shown(string(id)))
	if d.status[id] == nil {
		d.status[id] = &roost.AnnouncedStatus{ID: id, State: "left_out"}
	}
	return d.status[id]
}

// leaveOut notes that an announcement, or one of its domains, is not served. Of one that is about to go, nobody needs to know.
func (d *decision) leaveOut(o offer, name, why string) {
	if o.Draining == 0 {
		s := d.statusOf(o.Service)
		s.LeftOut = append(s.LeftOut, roost.LeftOut{Name: shown(name), From: o.from.Member.ID, Reason: shown(why)})
	}
}

// shown returns a text from elsewhere as one printable line of limited length.
func shown(text string) string {
	if len(text) > maxShown {
		text = text[:maxShown] + "..."
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}, text)
}
