package control

import (
	"slices"

	"roost/internal/core"
)

// A server that stops gracefully closes its listeners, and keeps its connections. Unlike a server at its connection limit, it
// will never admit the rest of a group, so its connections must not hold its groups in place. They still do:
//
//   - while the server listens on any port that routes use,
//   - with moves: when_idle, which promises that a room in use may finish,
//   - while no other node could take the groups.

// isLeaving reports whether n should lose its groups although its connections are alive.
func (p *pool) isLeaving(n *node) bool {
	return n.closed && !p.conf.Settings.Moves.WhenIdle && slices.ContainsFunc(p.nodes, (*node).canTakeGroups)
}

func (n *node) canTakeGroups() bool {
	works := !n.closed && n.health.State != core.Unhealthy
	return works && n.listed && core.AdminStateOf(n.conf.Holds) < core.AdminDraining
}

// checksTraffic reports whether the health check of n finds out if it listens on the routes' ports. With several
// such ports, a check whose connection is refused tries them all.
func (p *pool) checksTraffic(n *node) bool {
	if p.healthSettings(n).Kind == core.HealthNone {
		return false
	}
	return len(p.conf.UsedPorts) == 0 || len(p.conf.RoutedPorts) > 1 || slices.Contains(p.conf.RoutedPorts, p.conf.Health.Port)
}

// otherAddrs returns the addresses of n's other routed ports, which a check tries if its own port refuses the connection. Only
// a pool with moves and several routed ports has any; see core.Target.OtherAddrs.
func (p *pool) otherAddrs(n *node) (addrs []string) {
	if p.mover == nil || len(p.conf.RoutedPorts) < 2 {
		return nil
	}
	v := core.NodeView{Addr: n.conf.Addr, Ports: n.ports}
	for _, port := range p.conf.RoutedPorts {
		if port != p.conf.Health.Port {
			addrs = append(addrs, v.AddrOf(port))
		}
	}
	return addrs
}

// requestsShowListeners reports whether requests, and not checks, show if n listens. That works only with a single routed port,
// because the outcomes of requests do not record which port has refused a connection.
func (p *pool) requestsShowListeners(n *node) bool {
	return !p.checksTraffic(n) && len(p.conf.RoutedPorts) <= 1
}
