package render

import (
	"maps"
	"slices"

	"roost/internal/core"
)

// ownPort is the name under which atPort keeps the port from a node's original address. It is also
// the default of health.port.
const ownPort = ""

// splitPorts returns a copy of cfg with an extra pool POOL.PORT for each named port that routes
// use, because a server in nginx or HAProxy has only one port.
func splitPorts(cfg *core.Config) *core.Config {
	split := *cfg
	split.Pools = slices.Clone(cfg.Pools)
	split.Listeners = slices.Clone(cfg.Listeners)
	type target struct {
		pool core.PoolRef
		port string
	}
	made := map[target]core.PoolRef{}
	repoint := func(routes []*core.Route) []*core.Route {
		routes = slices.Clone(routes)
		for i, r := range routes {
			if r == nil || r.Reply != nil || r.Port == "" {
				continue
			}
			t := target{r.Pool, r.Port}
			if _, ok := made[t]; !ok {
				made[t] = core.PoolRef(len(split.Pools))
				split.Pools = append(split.Pools, atPort(cfg.Pools[r.Pool], r.Port))
			}
			routes[i] = new(*r)
			routes[i].Pool = made[t]
			routes[i].PoolID = split.Pools[made[t]].ID
		}
		return routes
	}
	split.Routes = repoint(cfg.Routes)
	for i := range split.Listeners {
		split.Listeners[i].Routes = repoint(cfg.Listeners[i].Routes)
	}
	return &split
}

// atPort returns a copy of p whose node addresses use the named port. Nodes without that port get
// an empty address.
func atPort(p core.Pool, port string) core.Pool {
	p.ID += core.PoolID("." + port)
	p.Intent.Nodes = slices.Clone(p.Intent.Nodes)
	for i := range p.Intent.Nodes {
		n := &p.Intent.Nodes[i]
		own, _ := parseEndpoint(n.Addr)
		ports := map[string]uint16{ownPort: uint16(own.port)}
		maps.Copy(ports, n.Ports)
		view := core.NodeView{Ports: core.PortsOf(n, p.Ports)}
		n.Addr = view.AddrOf(port)
		n.Ports = ports
	}
	return p
}

// portNumbers extracts the port number from each address.
func portNumbers(addrs map[string]string) (ports map[string]uint16) {
	for name, addr := range addrs {
		if e, ok := parseEndpoint(addr); ok {
			if ports == nil {
				ports = map[string]uint16{}
			}
			ports[name] = uint16(e.port)
		}
	}
	return ports
}
