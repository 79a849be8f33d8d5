package hostnames

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
)

// A container engine answers for its running containers itself, and forwards all other names. Without a working
// upstream server, the name of a removed container therefore gets a server failure or no answer. Its last address
// must not stand in then, because the next container gets it.
//
// A name counts as a container's if this process uses an engine's resolver, and shares a network with the address.
// Other machines may be on that network too, as with macvlan, so a name with a dot is ambiguous: "nas.lan" is a
// machine, and "catalog.api" a container. After a server failure, it keeps its addresses only while checks connect.

func isContainerName(host string) bool {
	host = strings.TrimSuffix(host, ".")
	return !strings.Contains(strings.TrimSuffix(host, ".dns.podman"), ".")
}

// containerTest returns the function that reports whether addresses belong to a container.
func containerTest() func([]netip.Addr) bool {
	conf, _ := os.ReadFile("/etc/resolv.conf") // engines always supply it
	if !namesEngineResolver(string(conf)) {
		return func([]netip.Addr) bool { return false }
	}
	return isOnOwnNetwork
}

// namesEngineResolver reports whether a resolv.conf has Docker's server or Podman's domain.
func namesEngineResolver(conf string) bool {
	for line := range strings.Lines(conf) {
		switch words := strings.Fields(line); {
		case len(words) < 2:
		case words[0] == "nameserver" && words[1] == "127.0.0.11":
			return true
		case words[0] == "search" && slices.Contains(words, "dns.podman"):
			return true
		}
	}
	return false
}

func isOnOwnNetwork(addrs []netip.Addr) bool {
	own, err := net.InterfaceAddrs()
	if err != nil {
		return true // a failed request does less harm than one to the wrong container
	}
	return slices.ContainsFunc(own, func(a net.Addr) bool {
		network, _ := netip.ParsePrefix(a.String()) // an invalid prefix contains nothing
		return slices.ContainsFunc(addrs, network.Contains)
	})
}

// meansRemovedContainer reports whether err can be the result of a forwarded query. An engine that is restarting
// refuses queries instead, and starts no container meanwhile.
func meansRemovedContainer(err error) bool {
	e, ok := errors.AsType[*net.DNSError](err)
	return (ok && e.IsTimeout) || isServerFailure(err)
}

// isServerFailure reports whether a server has responded with an error code. Package net has no field for that.
func isServerFailure(err error) bool {
	e, ok := errors.AsType[*net.DNSError](err)
	return ok && e.Err == "server misbehaving"
}

// noteDial records whether Dial has connected to host.
func (r *Resolver) noteDial(host string, connected bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.names[host]
	if n == nil {
		return
	}
	n.connects = connected
	if n.isRemovedContainer(n.err) {
		n.usable = false
		r.publish(n)
	}
}

// isRemovedContainer reports whether a query's error means that the name's addresses may pass to another container.
func (n *name) isRemovedContainer(err error) bool {
	if n.isContainer {
		return meansRemovedContainer(err)
	}
	return n.onEngineNetwork && !n.connects && isServerFailure(err)
}
