package control

// An agent chooses its pool and its addresses itself. A pool that lists its own nodes therefore takes none from
// agents, unless it asks for them. An agent on another machine may not name a unix socket or an address of a
// balancer's machine, because that would publish a port or a socket of the balancer.
//
// Each balancer reports which of the addresses in question are its own, so that all admit the same nodes. A host name
// can resolve differently at any time, so its node is admitted, and each dial checks the address (core.Node.OffLimits).

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"roost/internal/core"
)

// hostOf returns the IP address in host:port, or the zero Addr.
func hostOf(address string) netip.Addr {
	at, _ := netip.ParseAddrPort(address)
	return at.Addr().Unmap().WithZone("")
}

// findOwnHosts returns, sorted, those addresses of agents, their nodes and their services that belong to this machine.
func (w *World) findOwnHosts() []netip.Addr {
	named := map[netip.Addr]bool{}
	for _, p := range w.cluster.peers {
		if p.member.Roles&core.Balancer != 0 {
			continue
		}
		named[hostOf(p.member.Addr)] = true
		for i := range p.announced {
			named[hostOf(p.announced[i].Addr)] = true
		}
		for i := 0; p.lists != nil && i < len(p.lists.Listings); i++ {
			for _, n := range p.lists.Listings[i].Nodes {
				named[hostOf(n.Addr)] = true
			}
		}
	}
	if len(named) == 0 || w.machineAddresses == nil {
		return nil
	}
	own := w.machineAddresses()
	maps.DeleteFunc(named, func(ip netip.Addr, _ bool) bool { return !slices.Contains(own, ip) })
	return slices.SortedFunc(maps.Keys(named), netip.Addr.Compare)
}

// updateOwnHosts records the result of findOwnHosts, for this balancer's next lists.
func (w *World) updateOwnHosts() {
	changed := w.cluster.setOwnHosts(w.findOwnHosts())
	w.listsPending = w.listsPending || changed
}

func (c *clusterState) setOwnHosts(own []netip.Addr) (changed bool) {
	changed = !slices.Equal(own, c.ownHosts)
	c.ownHosts = own
	return changed
}

// balancerHosts includes unreachable balancers, so that the agents beside one keep their nodes while it restarts.
func (c *clusterState) balancerHosts() core.BalancerHosts {
	hosts := core.BalancerHosts{}
	add := func(gossip string, others []netip.Addr) {
		hosts[hostOf(gossip)] = true
		for _, ip := range others {
			hosts[ip] = true
		}
	}
	add(c.self.Addr, c.ownHosts)
	for _, p := range c.peers {
		if p.member.Roles&core.Balancer != 0 && p.lists != nil {
			add(p.member.Addr, p.lists.OwnHosts)
		}
	}
	delete(hosts, netip.Addr{})
	return hosts
}

// offLimits extends balancerHosts by the addresses of this machine that no agent has named.
func (w *World) offLimits() core.BalancerHosts {
	hosts := w.cluster.balancerHosts()
	if w.machineAddresses != nil {
		for _, ip := range w.machineAddresses() {
			hosts[ip] = true
		}
	}
	return hosts
}

func isRemoteAgent(agent *core.Member, hosts core.BalancerHosts) bool {
	return hostOf(agent.Addr).IsValid() && !hosts.Has(hostOf(agent.Addr))
}

// isBalancerAddress reports whether an address leads to a balancer's machine, as far as its text shows.
func isBalancerAddress(address string, hosts core.BalancerHosts) bool {
	if name, _ := core.SplitHostName(address); name != "" {
		return name == "localhost"
	}
	return !hostOf(address).IsValid() || hosts.Has(hostOf(address))
}

// admitAgents returns listings without the nodes that their agents may not add, and adds notes about those to leftOut.
func (w *World) admitAgents(cfg *core.Config, listings []core.Listing, leftOut map[core.PoolID][]string) []core.Listing {
	c := &w.cluster
	isFromAgent := func(l core.Listing) bool {
		p := c.peers[l.Source.From]
		return p != nil && l.Source.From != c.self.ID && p.member.Roles&core.Balancer == 0
	}
	if !slices.ContainsFunc(listings, isFromAgent) {
		return listings
	}
	hosts := c.balancerHosts()
	closed := c.poolsWithoutAgents(cfg)
	var offLimits core.BalancerHosts
	kept := slices.Clone(listings)
	for i, l := range listings {
		if !isFromAgent(l) {
			continue
		}
		isRemote := isRemoteAgent(&c.peers[l.Source.From].member, hosts)
		kept[i].Nodes = slices.DeleteFunc(slices.Clone(l.Nodes), func(n core.Node) bool {
			why := ""
			switch {
			case closed[l.Pool]:
				why = `the pool lists its own nodes; add the entry "agents" to them on every balancer, or correct the agent's --pool`
			case isRemote && isBalancerAddress(n.Addr, hosts):
				why = fmt.Sprintf("%s leads to a balancer's own machine; write the address of the node's machine in --nodes", n.Addr)
			default:
				return false
			}
			if len(leftOut[l.Pool]) < maxLeftOutNotes {
				leftOut[l.Pool] = append(leftOut[l.Pool], fmt.Sprintf("node %q of agent %s is left out: %s", n.ID, l.Source.From, why))
			}
			return true
		})
		for j := range kept[i].Nodes {
			n := &kept[i].Nodes[j]
			if !isRemote || hostOf(n.Addr).IsValid() {
				continue
			}
			if offLimits == nil {
				offLimits = w.offLimits()
			}
			n.OffLimits = offLimits
		}
	}
	return kept
}

// poolsWithoutAgents returns the pools that some balancer's configuration closes to agents.
func (c *clusterState) poolsWithoutAgents(cfg *core.Config) map[core.PoolID]bool {
	closed := map[core.PoolID]bool{}
	for i := range cfg.Pools {
		closed[cfg.Pools[i].ID] = cfg.Pools[i].NoAgents
	}
	for id, p := range c.peers {
		if id == c.self.ID || p.lists == nil || p.listsSaved || p.member.Roles&core.Balancer == 0 || !p.reachable {
			continue
		}
		for i := range p.lists.Pools {
			closed[p.lists.Pools[i].ID] = closed[p.lists.Pools[i].ID] || p.lists.Pools[i].NoAgents
		}
	}
	return closed
}

// markBalancerAddresses sets OfBalancers in each announcer.
func (c *clusterState) markBalancerAddresses(all []core.Announcer) {
	hosts := c.balancerHosts()
	for i := range all {
		a := &all[i]
		for j := range a.Services {
			if address := a.Services[j].Addr; isRemoteAgent(&a.Member, hosts) && isBalancerAddress(address, hosts) {
				a.OfBalancers = append(a.OfBalancers, address)
			}
		}
	}
}
