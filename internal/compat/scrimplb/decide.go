package scrimplb

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"roost"
	"roost/internal/plan/apps"
)

const (
	httpsPort = 443
	// maxPorts leaves nginx's worker_connections to clients: each port takes two.
	maxPorts = 64
	// maxServers bounds server blocks, for each of which nginx loads the certificate. An application has one, and so has each wildcard.
	maxServers = 1000
	maxDomains = 10_000
	// maxLeftOut bounds the status and the log.
	maxLeftOut = 200
)

// outcome is what is served of all announcements. Each application has the name of its pool, which begins with its port.
type outcome struct {
	apps.Outcome
	ports map[roost.ServiceID]uint16
}

// decide gives the same outcome on every balancer that has the same ports free. Each port has its own names and domains, as in nginx.
func decide(peers []peer, isFree func(port uint16) bool) *outcome {
	o := &outcome{apps.Outcome{Nodes: map[roost.ServiceID][]roost.Node{}}, map[roost.ServiceID]uint16{}}
	byPort := map[uint16][]roost.Announcer{}
	for _, p := range peers {
		member := roost.Member{ID: roost.MemberID(p.name), Addr: p.addr.String()}
		for port, services := range p.services() {
			byPort[port] = append(byPort[port], roost.Announcer{Member: member, Heard: p.lost.IsZero(), Services: services})
		}
	}
	anyName := apps.NewRules(&roost.Config{Announced: []roost.AnnounceRule{{Domains: []string{"*"}}}})
	room := &limits{isFree: isFree}
	httpsFirst := func(a, b uint16) int { return cmp.Compare(a-httpsPort, b-httpsPort) }
	leftOut := 0
	for _, room.port = range slices.SortedFunc(maps.Keys(byPort), httpsFirst) {
		part := apps.Decide(anyName, room, byPort[room.port])
		o.Applications = append(o.Applications, part.Applications...)
		for name, nodes := range part.Nodes {
			o.Nodes[name], o.ports[name] = nodes, room.port
		}
		for _, s := range part.Status {
			s.LeftOut = s.LeftOut[:min(len(s.LeftOut), maxLeftOut-leftOut)]
			if leftOut += len(s.LeftOut); len(s.LeftOut)+len(s.Nodes) > 0 {
				o.Status = append(o.Status, s)
			}
		}
	}
	return o
}

func (o *outcome) leftOut() (all []roost.LeftOut) {
	for i := range o.Status {
		all = append(all, o.Status[i].LeftOut...)
	}
	return all
}

// services returns a member's applications in Roost's words, by listen-port. Wrong ones are under port 0.
func (p *peer) services() map[uint16][]roost.Announcement {
	if p.unreadable != nil {
		return map[uint16][]roost.Announcement{0: {{Service: "everything", Mistake: "the announcement can't be read: " + p.unreadable.Error()}}}
	}
	all := map[uint16][]roost.Announcement{}
	var since int64
	if !p.lost.IsZero() {
		since = 1 // its domains go to an application that is heard
	}
	for _, a := range p.Applications {
		var mistake string
		c := a.check(func(key, format string, args ...any) {
			mistake = cmp.Or(mistake, key+": "+fmt.Sprintf(format, args...))
		})
		if mistake != "" {
			all[0] = append(all[0], roost.Announcement{Service: roost.ServiceID(cmp.Or(a.Name, "an application")), Mistake: mistake})
			continue
		}
		all[c.listenPort] = append(all[c.listenPort], roost.Announcement{Service: roost.ServiceID(fmt.Sprintf("%d-%s", c.listenPort, c.name)),
			Domains: append(c.hosts, c.patterns...), Protocol: c.protocol, Addr: netip.AddrPortFrom(p.addr.Addr(), c.port).String(),
			Weight: roost.WeightOne, Since: since})
	}
	return all
}

// limits is the apps.Checker for what nginx can serve.
type limits struct {
	isFree           func(port uint16) bool
	port             uint16 // that is being decided
	ports            []uint16
	servers, domains int
}

func (*limits) Check(*roost.Announcement) string { return "" }

func (*limits) Reach(domain, _ string) string {
	if domain != anyHost && !isHost(strings.TrimPrefix(domain, "*.")) {
		return "of nginx's patterns only *.example.com and .example.com are served"
	}
	return ""
}

func (l *limits) Add(a apps.Application) string {
	servers, isNew := len(routesOf(a)), !slices.Contains(l.ports, l.port)
	switch {
	case l.servers+servers > maxServers || l.domains+len(a.Domains) > maxDomains:
		return fmt.Sprintf("a balancer serves %d applications and wildcards, and %d domains", maxServers, maxDomains)
	case isNew && len(l.ports) == maxPorts:
		return fmt.Sprintf("listen-port: a balancer serves %d ports", maxPorts)
	case isNew && !l.isFree(l.port):
		return fmt.Sprintf("listen-port: something else on this balancer listens on port %d", l.port)
	case isNew:
		l.ports = append(l.ports, l.port)
	}
	l.servers, l.domains = l.servers+servers, l.domains+len(a.Domains)
	return ""
}
