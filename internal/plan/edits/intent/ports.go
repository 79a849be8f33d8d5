package intent

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"roost/internal/core"
)

// hostOf returns an address without its port. An IPv6 address keeps its brackets.
func hostOf(addr string) string {
	if i := strings.LastIndexAny(addr, ":]"); i >= 0 && addr[i] == ':' && !strings.HasPrefix(addr, "unix:") {
		return addr[:i]
	}
	return addr
}

// namedByAddress reports whether a node has a default name, which is its address or host.
func namedByAddress(n *core.Node) bool {
	return string(n.ID) == n.Addr || string(n.ID) == strings.Trim(hostOf(n.Addr), "[]")
}

// completeAddress adds a port to an address that has none: the health check's port, or else the
// first port by name. The node's name then defaults to the host.
func completeAddress(n *core.Node, pool *core.Pool) {
	ports := addPorts(n.Ports, pool.Ports)
	if len(ports) == 0 || hostOf(n.Addr) != n.Addr || strings.HasPrefix(n.Addr, "unix:") {
		return
	}
	n.ID = cmp.Or(n.ID, core.NodeID(strings.Trim(n.Addr, "[]")))
	n.Addr = fmt.Sprintf("%s:%d", n.Addr, core.MainPort(ports, pool.Health.Port))
}

// portsProblem returns the reason why a node's ports or public host are invalid, or "".
func portsProblem(n *core.Node) string {
	if n.Public != "" && !core.IsPublicHost(n.Public) {
		return fmt.Sprintf("public %s is not a host name in lower case or an IP address, without a port", quoted(n.Public))
	}
	if len(n.Ports) == 0 {
		return ""
	}
	if strings.HasPrefix(n.Addr, "unix:") {
		return "a unix socket has no ports"
	}
	if err := core.CheckPorts(n.Ports); err != nil {
		return err.Error()
	}
	return ""
}

// missingPort returns a message if a node lacks a port that its pool uses, or "".
func missingPort(n *core.Node, pool *core.Pool) string {
	for _, name := range pool.UsedPorts {
		if (n.Ports[name] == 0 && pool.Ports[name] == 0) || strings.HasPrefix(n.Addr, "unix:") {
			return fmt.Sprintf("it has no port %s, which a route or the health check of its pool uses", quoted(name))
		}
	}
	return ""
}

// sharePorts merges the ports and public host of all offers for the same node and host; earlier
// offers win conflicts. The ports and public host therefore survive if a balancer with an older configuration or release
// lists the node without them.
func sharePorts(offers []listedNode) {
	type key struct {
		id   core.NodeID
		host string
	}
	shared := map[key]core.Node{}
	for i := range offers {
		if o := &offers[i]; len(o.Ports) > 0 || o.Public != "" {
			k := key{o.ID, hostOf(o.Addr)}
			shared[k] = core.Node{Ports: addPorts(shared[k].Ports, o.Ports), Public: cmp.Or(shared[k].Public, o.Public)}
		}
	}
	for i := range offers {
		o := &offers[i]
		all := shared[key{o.ID, hostOf(o.Addr)}]
		o.Ports = all.Ports
		o.Public = all.Public
	}
}

// addPorts returns the union of ports and more, preferring ports. It modifies neither.
func addPorts(ports, more map[string]uint16) map[string]uint16 {
	if len(more) == 0 {
		return ports
	}
	all := maps.Clone(more)
	maps.Copy(all, ports)
	return all
}

func comparePorts(a, b map[string]uint16) int {
	return slices.CompareFunc(slices.Sorted(maps.Keys(a)), slices.Sorted(maps.Keys(b)), func(x, y string) int {
		return cmp.Or(cmp.Compare(x, y), cmp.Compare(a[x], b[y]))
	})
}
