package config

// A node may be one of the balancer's own listeners. That is a useful chain if the listener routes
// the request to another pool, and a loop if the request comes back to the same node.

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"roost/internal/config/unreachable"
	"roost/internal/core"
	"roost/internal/traffic/route"
)

// nodeRef identifies a node by its indexes in Config.Pools and in the pool's nodes.
type nodeRef struct{ pool, node int }

// loopFinder finds the nodes that lead requests in a circle. It does not resolve host names.
type loopFinder struct {
	thisMachine
	cfg      *core.Config
	byPort   map[string][]int // indexes of listeners, by port or socket path
	pools    map[core.PoolID]int
	hopCache map[poolPort][]hop
	orders   map[int]*unreachable.Order // by listener
}

// poolPort is the destination of a route.
type poolPort struct {
	pool core.PoolID
	port string
}

// hop is a node that is the listener with the index to.
type hop struct {
	nodeRef
	to int
}

// findLoops returns the nodes that send requests in a circle, each with the listener that it is.
func findLoops(cfg *core.Config, w *system) map[nodeRef]*core.Listener {
	f := &loopFinder{thisMachine: newThisMachine(w.machine, w.ownIPs), cfg: cfg,
		byPort: map[string][]int{}, pools: map[core.PoolID]int{}, hopCache: map[poolPort][]hop{}}
	for i := range cfg.Listeners {
		_, port := splitAddress(cfg.Listeners[i].Address)
		f.byPort[port] = append(f.byPort[port], i)
	}
	for i := range cfg.Pools {
		f.pools[cfg.Pools[i].ID] = i
	}
	loops := map[nodeRef]*core.Listener{}
	for _, r := range cfg.Routes {
		if r != nil && len(f.hops(r)) > 0 {
			f.follow(r, nil, loops)
		}
		if r != nil && len(f.hops(authRequests(r))) > 0 {
			f.follow(authRequests(r), r.Auth, loops)
		}
	}
	return loops
}

// authRequests returns a route for the requests that r sends to its forward auth service, or nil.
func authRequests(r *core.Route) *core.Route {
	if r.Auth == nil || r.Auth.IsBasic() {
		return nil
	}
	requests := &core.Route{PoolID: r.Auth.PoolID, Port: r.Auth.Port, Match: core.Match{Hosts: r.Match.Hosts}}
	path, _, _ := strings.Cut(r.Auth.Path, "?")
	if route.AddPattern(&requests.Match, path) != nil {
		return nil
	}
	return requests
}

// follow traces the requests that r matches through the listeners, and adds the nodes on a cycle to
// loops. If r is from authRequests, auth is the sender.
func (f *loopFinder) follow(r *core.Route, auth *core.Auth, loops map[nodeRef]*core.Listener) {
	next := map[int][]hop{} // by listener
	var visit func(listener int, seen map[int]bool)
	visit = func(listener int, seen map[int]bool) {
		if seen[listener] {
			return
		}
		seen[listener] = true
		if _, known := next[listener]; !known {
			order := cached(&f.orders, listener, func(i int) *unreachable.Order { return unreachable.NewOrder(f.cfg.Listeners[i].Routes, nil) })
			first := order.First(&r.Match)
			if auth != nil && first != nil && first.Auth == auth { // the same request is sent again
				first = r
			}
			next[listener] = f.hops(first)
		}
		for _, h := range next[listener] {
			visit(h.to, seen)
		}
	}
	reached := map[int]bool{}
	for _, h := range f.hops(r) {
		visit(h.to, reached)
	}
	for listener := range reached {
		for _, h := range next[listener] {
			after := map[int]bool{}
			visit(h.to, after)
			if after[listener] {
				loops[h.nodeRef] = &f.cfg.Listeners[h.to]
			}
		}
	}
}

// hops returns the nodes that are listeners among those of r's pool and its fallback. r may be nil.
func (f *loopFinder) hops(r *core.Route) []hop {
	if r == nil {
		return nil
	}
	key := poolPort{r.PoolID, r.Port}
	hops, known := f.hopCache[key]
	if known {
		return hops
	}
	first, ok := f.pools[r.PoolID]
	if !ok {
		return nil
	}
	pools := []int{first}
	if fallback, ok := f.pools[f.cfg.Pools[first].Settings.Fallback]; ok {
		pools = append(pools, fallback)
	}
	for _, i := range pools {
		p := &f.cfg.Pools[i]
		for j := range p.Intent.Nodes {
			n := &p.Intent.Nodes[j]
			host, port := splitAddress(n.Addr)
			if named := cmp.Or(n.Ports[r.Port], p.Ports[r.Port]); named != 0 {
				port = strconv.Itoa(int(named))
			}
			for _, to := range f.byPort[port] {
				if bound, _ := splitAddress(f.cfg.Listeners[to].Address); f.reaches(host, bound) {
					hops = append(hops, hop{nodeRef{i, j}, to})
				}
			}
		}
	}
	f.hopCache[key] = hops
	return hops
}

// thisMachine recognizes the names and addresses of this machine.
type thisMachine struct {
	name   string
	ownIPs func() []netip.Addr // addresses of its interfaces
}

// newThisMachine calls ownIPs at most once, when an address has to be compared. ownIPs may be nil.
func newThisMachine(name string, ownIPs func() []netip.Addr) thisMachine {
	if ownIPs == nil {
		ownIPs = func() []netip.Addr { return nil }
	}
	return thisMachine{lowerASCII(name), sync.OnceValue(ownIPs)}
}

// reaches reports whether a connection to host arrives at a listener on the host bound.
func (m thisMachine) reaches(host, bound string) bool {
	host = strings.TrimSuffix(host, ".")
	ip, _ := netip.ParseAddr(host)
	if boundIP, _ := netip.ParseAddr(bound); bound == "" || boundIP.IsUnspecified() {
		return host == "" || host == "localhost" || host == m.name || ip.IsLoopback() || slices.Contains(m.ownIPs(), ip)
	}
	// A dial to localhost tries both loopback addresses, but a listener binds only the IPv4 one.
	return host == bound || (host == "localhost" && (bound == "127.0.0.1" || bound == "::1")) || (host == "127.0.0.1" && bound == "localhost")
}

// splitAddress splits a canonical address. For a unix socket, port is the whole address.
func splitAddress(address string) (host, port string) {
	if strings.HasPrefix(address, "unix:") {
		return "", address
	}
	host, port, _ = net.SplitHostPort(address)
	return host, port
}

// InterfaceIPs returns the addresses of this machine, or none if they cannot be listed.
func InterfaceIPs() (ips []netip.Addr) {
	all, _ := net.InterfaceAddrs()
	for _, a := range all {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			ips = append(ips, prefix.Addr())
		}
	}
	return ips
}

func describeLoop(n *core.Node, l *core.Listener) string {
	return fmt.Sprintf("node %s is this balancer's own listener %s (%s), so requests would loop", quoted(string(n.ID)), l.Name, l.Address)
}

const loopFix = "use the address of your server, or give the listener another port"

// checkLoops reports nodes that send requests in a circle. That is an error only if there is no
// other destination, because such a configuration cannot serve any request.
func (d *decoder) checkLoops(f *configDraft, cfg *core.Config) {
	loops := findLoops(cfg, &d.system)
	if len(loops) == 0 {
		return
	}
	destinations := len(cfg.Services) + len(cfg.Announced) + len(cfg.Render)
	if cfg.Gossip.Listen != "" { // other members can list nodes
		destinations++
	}
	for i := range cfg.Pools {
		p := &cfg.Pools[i]
		destinations += max(1, len(p.Intent.Nodes)+len(p.Sources)) // an empty pool gets its nodes through the API
		destinations += len(p.UsedPorts)                           // a node may loop on only one of its ports
	}
	report := d.warn
	if destinations == len(loops) {
		report = d.fail
	}
	for i, p := range f.pools {
		for j := range p.nodes {
			if l := loops[nodeRef{i, j}]; l != nil {
				report(p.nodes[j].at, CodeLoop, loopFix, "%s", describeLoop(&p.conf.Intent.Nodes[j], l))
			}
		}
	}
}

// CheckLoop returns an error if a node of cfg sends requests in a circle through cfg's listeners.
func CheckLoop(cfg *core.Config, pool core.PoolID, node core.NodeID) error {
	w := realSystem("")
	for at, l := range findLoops(cfg, &w) {
		p := &cfg.Pools[at.pool]
		if n := &p.Intent.Nodes[at.node]; p.ID == pool && n.ID == node {
			return fmt.Errorf("%s; %s", describeLoop(n, l), loopFix)
		}
	}
	return nil
}

// ListenerFinder returns a function that names the listener of cfg, or the admin listener, at which
// a connection to a node's address arrives. That function returns "" if there is none, and does not
// resolve host names.
func ListenerFinder(cfg *core.Config) func(address string) string {
	type bound struct{ host, name string }
	byPort := map[string][]bound{}
	add := func(name, address string) {
		if host, port := splitAddress(address); port != "" {
			byPort[port] = append(byPort[port], bound{host, name})
		}
	}
	for i := range cfg.Listeners {
		if l := &cfg.Listeners[i]; l.Service == "" { // otherwise the service's program accepts there
			add(l.Name, l.Address)
		}
	}
	add("admin.listen", cfg.Admin.Address)
	add("admin.metrics_listen", cfg.Admin.MetricsAddress)
	name, _ := os.Hostname()
	machine := newThisMachine(name, InterfaceIPs)
	return func(address string) string {
		if path, ok := strings.CutPrefix(address, "unix:"); ok && isSameFile(path, cfg.Admin.Socket) {
			return "admin.socket"
		}
		host, port := splitAddress(address)
		for _, b := range byPort[port] {
			if machine.reaches(host, b.host) {
				return b.name
			}
		}
		return ""
	}
}

// isSameFile reports whether two paths lead to one file, for example through the link /var/run.
func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return a == b || (errA == nil && errB == nil && os.SameFile(infoA, infoB))
}
