package control

// A node source may list a balancer itself, for example because a label or a Service's selector
// also matches it. One request would then loop until the descriptors run out. Each balancer
// recognizes its own listeners in the listings of all members, and reports them in its Lists, so
// that all balancers leave out the same nodes.

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"

	"roost/internal/core"
)

// ListenerFinder returns a function that names the listener of cfg at which a connection to a
// node's address arrives, or returns "".
type ListenerFinder func(cfg *core.Config) func(address string) string

// maxLeftOutNotes limits the notes per pool about nodes that are left out.
const maxLeftOutNotes = 10

// findOwnListeners returns the names of this balancer's listeners, by listed address.
func (w *World) findOwnListeners(cfg *core.Config, listings []core.Listing) map[string]string {
	if w.listenerFinder == nil || len(listings) == 0 {
		return nil
	}
	listenerAt := w.listenerFinder(cfg)
	pools := poolsWithPorts(cfg)
	own := map[string]string{}
	for _, l := range listings {
		if isConfigured(l) {
			continue
		}
		check := func(n *core.Node) {
			for _, address := range dialedAddresses(n, pools[l.Pool]) {
				if name := listenerAt(address); name != "" {
					own[address] = name
				}
			}
		}
		for i := range l.Nodes {
			check(&l.Nodes[i])
		}
		for i := range l.Unready { // a terminating node may still get traffic
			check(&l.Unready[i].Node)
		}
	}
	return own
}

// withoutListeners returns listings without the nodes that are listeners of this balancer (own) or
// of a reachable peer, and notes about those nodes.
func (c *clusterState) withoutListeners(cfg *core.Config, listings []core.Listing, own map[string]string) ([]core.Listing, map[core.PoolID][]string) {
	listeners := map[string]string{}
	for _, id := range c.balancers {
		if p := c.peers[id]; id != c.self.ID && p != nil && p.lists != nil {
			for _, address := range p.lists.OwnListeners {
				listeners[address] = "a listener of balancer " + string(id)
			}
		}
	}
	for address, name := range own {
		listeners[address] = "this balancer's own listener " + name
	}
	notes := map[core.PoolID][]string{}
	if len(listeners) == 0 {
		return listings, notes
	}
	kept := slices.Clone(listings)
	pools := poolsWithPorts(cfg)
	for i, l := range listings {
		if isConfigured(l) {
			continue
		}
		leaveOut := func(n core.Node) bool {
			for _, address := range dialedAddresses(&n, pools[l.Pool]) {
				if listeners[address] == "" {
					continue
				}
				note := fmt.Sprintf("node %q from %s is left out: %s is %s, so requests could loop", n.ID, l.Source.Kind, address, listeners[address])
				if len(notes[l.Pool]) < maxLeftOutNotes && !slices.Contains(notes[l.Pool], note) {
					notes[l.Pool] = append(notes[l.Pool], note)
				}
				return true
			}
			return false
		}
		kept[i].Nodes = slices.DeleteFunc(slices.Clone(l.Nodes), leaveOut)
		kept[i].Unready = slices.DeleteFunc(slices.Clone(l.Unready), func(u core.UnreadyNode) bool { return leaveOut(u.Node) })
	}
	return kept, notes
}

// setOwnListeners records the listed addresses at which this balancer itself listens, and reports whether they have changed.
func (c *clusterState) setOwnListeners(own map[string]string) (changed bool) {
	changed = !maps.Equal(own, c.ownListeners)
	c.ownListeners = own
	return changed
}

// isConfigured reports whether l holds nodes from a configuration. Such nodes may chain listeners on
// purpose, and package config checks them for loops.
func isConfigured(l core.Listing) bool { return l.Source.Kind == "file" || l.Source.Kind == "flag" }

// poolsWithPorts returns the pools that use named ports.
func poolsWithPorts(cfg *core.Config) map[core.PoolID]*core.Pool {
	pools := map[core.PoolID]*core.Pool{}
	for i := range cfg.Pools {
		if p := &cfg.Pools[i]; len(p.UsedPorts) > 0 {
			pools[p.ID] = p
		}
	}
	return pools
}

// dialedAddresses returns a node's address, and those of the named ports that p uses. p may be nil.
func dialedAddresses(n *core.Node, p *core.Pool) []string {
	addresses := []string{n.Addr}
	if p == nil {
		return addresses
	}
	host, _, _ := net.SplitHostPort(n.Addr)
	for _, name := range p.UsedPorts {
		if port := cmp.Or(n.Ports[name], p.Ports[name]); port != 0 {
			addresses = append(addresses, net.JoinHostPort(host, strconv.Itoa(int(port))))
		}
	}
	return addresses
}
