package hostnames

import (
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
// The spelling of a name proves nothing: "nas.lan" may be a machine, and "catalog.api" a container. So every address
// in the engine's network counts as a container's, even that of another machine on it, as with macvlan.

// inContainerNetwork reports whether one of addrs is in a network of Docker or Podman that this process has joined.
func inContainerNetwork(resolvConf string, addrs []netip.Addr) bool {
	conf, _ := os.ReadFile(resolvConf) // each time, because the engine rewrites it when this process joins a network
	return namesEngineResolver(string(conf)) && isOnOwnNetwork(addrs)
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
