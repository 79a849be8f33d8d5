package problems

import (
	"strings"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/format/human"
)

// DrainWaitsFor describes what still keeps a draining node of p in use, or returns "" if the node may be stopped.
func DrainWaitsFor(p *core.PoolStatus, n *core.NodeStatus) string {
	load := p.LoadOf(n.ID)
	switch {
	case p.Moves != nil && p.Moves.WhenIdle && load.Groups > 0:
		return human.Count(load.Groups, "key") + " in use"
	case n.Sessions > 0: // their requests and connections come and go, and are not worth a line each
		return human.Count(n.Sessions, "session")
	case n.InFlight > 0 && n.Connections > 0:
		return human.Count(n.InFlight, "request") + " and " + human.Count(n.Connections, "connection")
	case n.InFlight > 0:
		return human.Count(n.InFlight, "request")
	case n.Connections > 0:
		return human.Count(n.Connections, "connection")
	case clusterConnections(load) > 0:
		return human.Count(clusterConnections(load), "connection") + " across all balancers"
	case n.Closing: // counts lag, and new clients may still arrive
		return "the leader to close the node"
	}
	return ProxiesLeft(n.Proxies)
}

// clusterConnections returns the number of long connections, across all balancers, that are open at a node or belong to it.
func clusterConnections(n core.NodeLoad) int64 { return int64(max(n.Open, n.Connections)) }

// ProxiesLeft describes what programs such as nginx have yet to do. use may be nil.
func ProxiesLeft(use *core.ProxyUse) string {
	switch {
	case use == nil:
	case len(use.Pending) > 0:
		return strings.Join(use.Pending, " and ") + " to load the new file; see 'roost status' if that takes long"
	case use.Sessions != nil: // their connections come and go
		return "the sessions in HAProxy, until the node has been unused for " + human.DurationExact(fromSeconds(use.Sessions.RememberSeconds))
	case use.Connections > 0:
		return human.Count(use.Connections, "connection") + " of the proxy on this machine"
	}
	return ""
}

func fromSeconds(s float64) time.Duration {
	return time.Duration(s * float64(time.Second)).Round(time.Millisecond)
}

// ShownState is like [State], but tells a drain that has finished from one that has not.
func ShownState(p *core.PoolStatus, n *core.NodeStatus) string {
	state := State(n)
	if state == api.StateDraining && DrainWaitsFor(p, n) == "" {
		return api.StateDrained
	}
	return state
}

// HeldNodes counts the nodes that an operator or a source keeps from taking new traffic, as in "1 node is draining, and 2 nodes
// are down". It returns "" if there are none. Such a node is no problem, but it is easily forgotten.
func HeldNodes(s *core.Status) string {
	counts := map[string]int{}
	for i := range s.Pools {
		p := &s.Pools[i]
		for j := range p.Nodes {
			if p.Nodes[j].Held != nil {
				counts[ShownState(p, &p.Nodes[j])]++
			}
		}
	}
	var parts []string
	for _, state := range []string{api.StateDraining, api.StateDrained, api.StateDown} {
		if n := counts[state]; n > 0 {
			parts = append(parts, human.Plural(n, "node is ", "nodes are ")+state)
		}
	}
	if last := len(parts) - 1; last > 0 {
		parts[last] = "and " + parts[last]
	}
	return strings.Join(parts, ", ")
}
