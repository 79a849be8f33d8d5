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
// Other machines may be on that network too, as with macvlan, so a name in another domain does not count.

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
	return ok && (e.IsTimeout || e.Err == "server misbehaving") // package net has no field for a server failure
}
