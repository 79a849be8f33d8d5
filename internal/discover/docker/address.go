package docker

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"roost/internal/discover/nodelist"
)

// location describes where Roost runs, relative to the daemon's containers.
type location struct {
	host      string         // the daemon's machine, or "" if it is local
	reach     string         // the host at which other balancers reach this one, or "" if there are none
	nets      []netip.Prefix // Roost's own addresses, with their networks
	contained bool           // Roost runs in a container, whose loopback is not the host's
	selfID    string         // ID of that container, unless others share its network
	peersJoin bool           // reach is an address of that container, so the other balancers are in its network
}

// ownNetworks returns the addresses of this machine, or of the container that Roost runs in.
func ownNetworks() (all []netip.Prefix) {
	addresses, _ := net.InterfaceAddrs() // on error, published ports are used
	for _, a := range addresses {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			all = append(all, p)
		}
	}
	return all
}

// needsOthers reports whether the addresses of all depend on containers without the label: on
// Roost's own, or on the owner of a network.
func (v *location) needsOthers(all []container) bool {
	return slices.ContainsFunc(all, func(c container) bool {
		return c.networkOwner() != "" || (v.host == "" && len(v.directIPs(&c)) == 0)
	})
}

// locate looks for Roost's own container among the running ones. A file such as /.dockerenv would
// not do: Roost may use the host's network, or share a container with the daemon.
func (v *location) locate(running []container, hostname string) {
	i := slices.IndexFunc(running, func(c container) bool {
		if slices.ContainsFunc(v.nets, func(p netip.Prefix) bool { return c.hasIP(p.Addr()) }) {
			return true
		}
		// Rootless Podman reports no addresses.
		return len(hostname) == shortID && strings.HasPrefix(c.ID, hostname) && !c.usesHostNetwork()
	})
	if i < 0 || v.host != "" {
		return
	}
	self := &running[i]
	v.contained = true
	if !slices.ContainsFunc(running, func(c container) bool { return c.usesNetworkOf(self) }) {
		v.selfID = self.ID
	}
	if ip, err := netip.ParseAddr(v.reach); err == nil && self.hasIP(ip) {
		v.peersJoin = true
		v.nets = slices.DeleteFunc(slices.Clone(v.nets), func(p netip.Prefix) bool { return !p.Contains(ip) })
	}
}

// directIPs returns the addresses of c that all balancers can reach without a published port.
func (v *location) directIPs(c *container) []netip.Addr {
	if v.host != "" || (v.reach != "" && !v.peersJoin) {
		return nil
	}
	return slices.DeleteFunc(c.ips(), func(ip netip.Addr) bool {
		return !slices.ContainsFunc(v.nets, func(p netip.Prefix) bool { return p.Contains(ip) })
	})
}

// daemonHost returns the host at which all balancers reach the daemon's machine, or "" if it is not
// known.
func (v *location) daemonHost() string {
	if v.contained && (v.reach == "" || v.peersJoin) {
		return ""
	}
	return cmp.Or(v.host, v.reach, "127.0.0.1")
}

// address returns the address at which a container is reachable, or the reason why it is not. It
// prefers the container's own address to a published port.
func (s *Source) address(c *container, at *location) (address, why string) {
	if at.selfID != "" && c.ID == at.selfID {
		return "", "it is Roost's own container, so requests would loop; use a label that only the nodes have"
	}
	number, why := s.port(c)
	if why != "" {
		return "", why
	}
	var direct []string
	for _, ip := range at.directIPs(c) {
		direct = append(direct, nodelist.Address(ip.String(), number))
	}
	if len(direct) > 0 {
		return slices.Min(direct), "" // a stable choice
	}
	host := at.daemonHost()
	if c.usesHostNetwork() {
		if host == "" {
			return "", "it uses the host's network, and Roost's container does not; run both with '--network host', or both in another network"
		}
		return nodelist.Address(host, number), ""
	}
	onlyLocal := at.host == "" && at.reach == "" && !at.contained // all balancers share the host's loopback
	for _, p := range c.Ports {
		if p.PrivatePort != number || p.PublicPort == 0 || p.Type != "tcp" {
			continue
		}
		ip, err := netip.ParseAddr(p.IP)
		switch all := err != nil || ip.IsUnspecified(); {
		case all && host != "":
			return nodelist.Address(host, p.PublicPort), ""
		case !all && (!ip.IsLoopback() || onlyLocal):
			return nodelist.Address(p.IP, p.PublicPort), ""
		}
	}
	switch {
	case host == "" && at.peersJoin:
		return "", fmt.Sprintf("it is not in the network in which the balancers reach each other (%s); add it, as with 'docker network connect'", at.reach)
	case host == "":
		return "", "Roost's container is in none of its networks; add both to one, as with 'docker network connect'"
	case onlyLocal:
		return "", fmt.Sprintf("this machine is in none of its networks; publish port %d, as in 'docker run -p %d'", number, number)
	}
	return "", fmt.Sprintf("other machines can't reach its port %d; publish it, as in 'docker run -p %d'", number, number)
}

// port returns the configured port, or else the container's only TCP port.
func (s *Source) port(c *container) (number int, why string) {
	if s.conf.Port != "" {
		number, err := strconv.Atoi(s.conf.Port)
		if err != nil {
			return 0, err.Error()
		}
		return number, ""
	}
	var all []int
	for _, p := range c.Ports {
		if p.Type == "tcp" && !slices.Contains(all, p.PrivatePort) {
			all = append(all, p.PrivatePort)
		}
	}
	slices.Sort(all)
	switch len(all) {
	case 0:
		return 0, fmt.Sprintf("its port is not known; write for example \"%s:8080\"", s.conf)
	case 1:
		return all[0], ""
	}
	return 0, fmt.Sprintf("it has the ports %s; write for example \"%s:%d\"", strings.Trim(fmt.Sprint(all), "[]"), s.conf, all[0])
}
