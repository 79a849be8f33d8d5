package scrimplb

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/plan/announcements"
)

const (
	httpsPort = 443
	// maxPorts limits listening ports. Each takes two of nginx's worker_connections away from
	// clients.
	maxPorts = 64
	// maxServers limits server blocks, for each of which nginx loads the certificate. Each
	// application and each wildcard needs one.
	maxServers = 1000
	maxDomains = 10_000
	// maxLeftOut limits the rejected announcements in the status and the log.
	maxLeftOut = 200
)

// outcome holds the applications to serve. Each is named like its pool, with its port as a prefix.
type outcome struct {
	announcements.Outcome
	ports map[core.ServiceID]uint16
}

// decide selects the applications to serve. The outcome is the same on all balancers that have the
// same free ports. As in nginx, names and domains are scoped by port.
func decide(peers []peer, isFree func(port uint16) bool) *outcome {
	o := &outcome{announcements.Outcome{Nodes: map[core.ServiceID][]core.Node{}}, map[core.ServiceID]uint16{}}
	byPort := map[uint16][]core.Announcer{}
	for _, p := range peers {
		member := core.Member{ID: core.MemberID(p.name), Addr: p.addr.String()}
		for port, services := range p.services() {
			byPort[port] = append(byPort[port], core.Announcer{Member: member, Reachable: p.lost.IsZero(), Services: services})
		}
	}
	anyName := announcements.NewRules(&core.Config{Announced: []core.AnnounceRule{{Domains: []string{"*"}}}})
	room := &limits{isFree: isFree}
	httpsFirst := func(a, b uint16) int { return cmp.Compare(a-httpsPort, b-httpsPort) }
	leftOut := 0
	for _, room.port = range slices.SortedFunc(maps.Keys(byPort), httpsFirst) {
		part := announcements.Decide(anyName, room, byPort[room.port])
		o.Applications = append(o.Applications, part.Applications...)
		for name, nodes := range part.Nodes {
			o.Nodes[name] = nodes
			o.ports[name] = room.port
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

func (o *outcome) leftOut() (all []core.LeftOut) {
	for i := range o.Status {
		all = append(all, o.Status[i].LeftOut...)
	}
	return all
}

// services converts a member's applications to announcements, grouped by listen-port. Invalid
// applications are listed under port 0.
func (p *peer) services() map[uint16][]core.Announcement {
	if p.unreadable != nil {
		return map[uint16][]core.Announcement{0: {{Service: "everything", FileError: "the announcement can't be read: " + p.unreadable.Error()}}}
	}
	all := map[uint16][]core.Announcement{}
	var since int64
	if !p.lost.IsZero() {
		since = 1 // applications of reachable members win its domains
	}
	for _, a := range p.Applications {
		var mistake string
		c := a.check(func(key, format string, args ...any) {
			mistake = cmp.Or(mistake, key+": "+fmt.Sprintf(format, args...))
		})
		if mistake != "" {
			all[0] = append(all[0], core.Announcement{Service: core.ServiceID(cmp.Or(a.Name, "an application")), FileError: mistake})
			continue
		}
		all[c.listenPort] = append(all[c.listenPort], core.Announcement{Service: core.ServiceID(fmt.Sprintf("%d-%s", c.listenPort, c.name)),
			Domains: append(c.hosts, c.patterns...), Protocol: c.protocol, Addr: netip.AddrPortFrom(p.addr.Addr(), c.port).String(),
			Weight: core.WeightOne, Since: since})
	}
	return all
}

// limits is an announcements.Checker that enforces the limits of nginx.
type limits struct {
	isFree           func(port uint16) bool
	port             uint16 // the port currently being decided
	ports            []uint16
	servers, domains int
}

func (*limits) Check(*core.Announcement) string { return "" }

func (*limits) Reach(domain, _ string) string {
	if domain != anyHost && !isHost(strings.TrimPrefix(domain, "*.")) {
		return "unsupported nginx pattern; only the forms *.example.com and .example.com are served"
	}
	return ""
}

func (l *limits) Add(a announcements.Application) string {
	servers := len(routesOf(a))
	isNew := !slices.Contains(l.ports, l.port)
	switch {
	case l.servers+servers > maxServers || l.domains+len(a.Domains) > maxDomains:
		return fmt.Sprintf("a balancer serves at most %d applications and wildcards, and %d domains", maxServers, maxDomains)
	case isNew && len(l.ports) == maxPorts:
		return fmt.Sprintf("listen-port: a balancer serves at most %d ports", maxPorts)
	case isNew && !l.isFree(l.port):
		return fmt.Sprintf("listen-port: something else on this balancer listens on port %d", l.port)
	case isNew:
		l.ports = append(l.ports, l.port)
	}
	l.servers = l.servers + servers
	l.domains = l.domains + len(a.Domains)
	return ""
}
