// Package announcements decides which of the services that agents announce are served, under which domains,
// and by which nodes.
//
// The outcome does not depend on the order of the announcements. A rejected announcement is
// reported with a reason and does not affect the others.
//
// All members share one gossip key, so any member can claim any name or age. Only a token
// authenticates an announcement.
package announcements

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"unicode"

	"roost/internal/core"
)

const (
	// MaxServices is the maximum number of services per agent, as many as one machine can run.
	MaxServices = 1000
	// MaxDomains is the maximum number of domains per announced service, ten times the limit of a
	// Let's Encrypt certificate.
	MaxDomains = 1000
	// maxLeftOut is the maximum number of rejections reported per service.
	maxLeftOut = 50
	// maxShown is the maximum length of an agent's text that is shown to operators.
	maxShown = 300
)

// Application is an announced service in the form in which balancers serve it.
type Application struct {
	Name     core.ServiceID
	Domains  []string // sorted
	Protocol string
	Key      string
}

// Checker checks whether the balancer can serve an announcement. Each method returns the reason for
// a rejection, or "".
type Checker interface {
	// Check validates the syntax of the name, domains, protocol and key.
	Check(*core.Announcement) string
	// Reach checks that requests for a domain that a rule allows would reach an announced service.
	Reach(domain, protocol string) string
	// Add admits an application. Applications are added oldest first, so that a new one cannot
	// displace an existing one.
	Add(Application) string
}

// Outcome is the result of evaluating all announcements.
type Outcome struct {
	Applications []Application // sorted by name
	Nodes        map[core.ServiceID][]core.Node
	Status       []core.AnnouncedStatus // sorted by name
}

// Listings returns a listing for each pool whose nodes differ from those in before.
func (o *Outcome) Listings(before *Outcome) (changed []core.Listing) {
	all := slices.AppendSeq(slices.Collect(maps.Keys(o.Nodes)), maps.Keys(before.Nodes))
	slices.Sort(all)
	for _, id := range slices.Compact(all) {
		if !reflect.DeepEqual(o.Nodes[id], before.Nodes[id]) {
			changed = append(changed, core.Listing{Source: core.Source{Kind: "agent"}, Pool: core.PoolID(id), Nodes: o.Nodes[id]})
		}
	}
	return changed
}

// offer is an announcement that has passed the checks.
type offer struct {
	*core.Announcement
	from    *core.Announcer
	index   int      // position among its agent's announcements
	allowed []string // the domains that passed the checks

	// signedFor caches the signature check by rule index. One signature covers all domains.
	signedFor map[int]bool
}

type decision struct {
	rules     *Rules
	checker   Checker
	status    map[core.ServiceID]*core.AnnouncedStatus
	owners    map[ownedName]core.ServiceID
	atAddress map[string][]claim
}

// claim is an announcement of an address, whether or not it was admitted.
type claim struct {
	*core.Announcement
	from *core.Announcer
}

// ownedName is a domain that belongs to one service. HTTP and raw TCP arrive on different
// listeners, so they have separate namespaces.
type ownedName struct {
	domain string
	raw    bool
}

// Decide evaluates all announcements and returns the applications to serve.
func Decide(rules *Rules, checker Checker, all []core.Announcer) Outcome {
	d := decision{rules, checker, map[core.ServiceID]*core.AnnouncedStatus{}, map[ownedName]core.ServiceID{}, map[string][]claim{}}
	offers := map[core.ServiceID][]offer{}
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
	out := Outcome{Nodes: map[core.ServiceID][]core.Node{}}
	for _, g := range services {
		if app, ok := d.admit(g); ok {
			out.Applications = append(out.Applications, app)
			out.Nodes[app.Name] = d.nodes(g)
		}
	}
	slices.SortFunc(out.Applications, func(a, b Application) int { return cmp.Compare(a.Name, b.Name) })
	for _, id := range slices.Sorted(maps.Keys(d.status)) {
		s := d.status[id]
		slices.SortFunc(s.LeftOut, func(a, b core.LeftOut) int {
			return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.From, b.From), cmp.Compare(a.Reason, b.Reason))
		})
		s.LeftOut = slices.Compact(s.LeftOut)
		s.LeftOut = s.LeftOut[:min(len(s.LeftOut), maxLeftOut)]
		out.Status = append(out.Status, *s)
	}
	return out
}

// check returns those of one member's announcements that are valid in isolation.
func (d *decision) check(from *core.Announcer) (offers []offer) {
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

// problem returns the reason why an announcement is invalid as a whole, or "".
func (d *decision) problem(o offer) string {
	// Host names and Unix sockets are rejected, because they could point at anything on the
	// balancer's own machine.
	addr, err := netip.ParseAddrPort(o.Addr)
	agent, _ := netip.ParseAddrPort(o.from.Member.Addr)
	switch ip := addr.Addr(); {
	case o.FileError != "":
		return o.FileError
	case len(o.Domains) == 0 || len(o.Domains) > MaxDomains:
		return fmt.Sprintf("the service has %d domains; must be 1 to %d", len(o.Domains), MaxDomains)
	case o.Weight < 1 || o.Weight > core.MaxWeight:
		return fmt.Sprintf("weight is %d thousandths; must be 1 to %d", o.Weight, core.MaxWeight)
	case core.Forbidden(ip):
		return o.Addr + " is a link-local or metadata address, which could expose credentials"
	case err != nil || addr.String() != o.Addr || addr.Port() == 0 || ip.Is4In6() || ip.Zone() != "" || (!ip.IsGlobalUnicast() && !ip.IsLoopback()):
		return fmt.Sprintf("%.60q is not a unicast IP address with a port", o.Addr)
	case ip.IsLoopback() && !agent.Addr().IsLoopback():
		return o.Addr + " is a loopback address, which would point at each balancer's own machine"
	case slices.Contains(o.from.OfBalancers, o.Addr):
		return o.Addr + " is on a balancer's machine, but the agent is not; write the address of the service's machine, or run the agent there"
	}
	return d.checker.Check(o.Announcement)
}

// admit gives a service those of its domains that no older service has taken.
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
			leaveOut(domain, fmt.Sprintf("this name is already used by service %s", owner))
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
	s.State = "down"
	s.Protocol = app.Protocol
	s.Domains = app.Domains
	return app, true
}

// nodes returns the nodes of a service, sorted by address. Nodes that are down are omitted, so that
// they return with fresh health state.
func (d *decision) nodes(g group) (nodes []core.Node) {
	// A machine may have a new agent while the old agent's last announcement is still in effect.
	g = slices.SortedFunc(slices.Values(g), func(a, b offer) int {
		return cmp.Or(cmp.Compare(a.Addr, b.Addr), trueFirst(a.from.Reachable, b.from.Reachable), compareAge(a, b))
	})
	g = slices.CompactFunc(g, func(a, b offer) bool { return a.Addr == b.Addr })
	anyStays := slices.ContainsFunc(g, func(o offer) bool { return o.Down == "" && o.Draining == 0 && d.takenOver(o) == "" })
	s := d.statusOf(g[0].Service)
	for _, o := range g {
		status := core.AnnouncedNode{Address: o.Addr, From: o.from.Member.ID, State: "up"}
		// While the agent is unreachable, only probes can detect that the machine of a sleeping
		// service is gone.
		n := core.Node{ID: core.NodeID(o.Addr), Addr: o.Addr, Weight: o.Weight, Sleeps: o.Sleeps && o.from.Reachable}
		if o.Draining != 0 {
			status.State = "draining"
			if anyStays { // if all nodes are draining, they keep serving
				n.Holds = []core.Hold{{Kind: core.Draining, Cause: "agent", Since: core.Stamp{Wall: uint64(o.Draining), By: status.From}}}
			}
		}
		if down := cmp.Or(o.Down, d.takenOver(o)); down != "" {
			status.State = "down"
			status.Reason = shown(down)
		} else {
			s.State = "served"
			nodes = append(nodes, n)
		}
		s.Nodes = append(s.Nodes, status)
	}
	return nodes
}

// takenOver returns a reason if the agent of o is unreachable and its address now belongs to
// another service, or "" otherwise. Health checks cannot detect this, because the other service
// passes them.
func (d *decision) takenOver(o offer) string {
	if o.from.Reachable {
		return ""
	}
	var later []core.ServiceID
	for _, c := range d.atAddress[o.Addr] {
		// The successor's agent may be unreachable too.
		if c.from.Member.ID != o.from.Member.ID && (c.from.Reachable || c.Since > o.Since) {
			later = append(later, c.Service)
		}
	}
	if len(later) == 0 || slices.Contains(later, o.Service) {
		return ""
	}
	return fmt.Sprintf("its agent is silent, and its address now belongs to service %s", slices.Min(later))
}

func (d *decision) statusOf(id core.ServiceID) *core.AnnouncedStatus {
	id = core.ServiceID(shown(string(id)))
	if d.status[id] == nil {
		d.status[id] = &core.AnnouncedStatus{ID: id, State: "left_out"}
	}
	return d.status[id]
}

// leaveOut records that an announcement, or one of its domains, was rejected. Draining
// announcements are not reported.
func (d *decision) leaveOut(o offer, name, why string) {
	if o.Draining == 0 {
		s := d.statusOf(o.Service)
		s.LeftOut = append(s.LeftOut, core.LeftOut{Name: shown(name), From: o.from.Member.ID, Reason: shown(why)})
	}
}

// shown returns untrusted text as one printable line of limited length.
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
