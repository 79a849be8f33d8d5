package gossip

import (
	"log/slog"
	"net/netip"
	"slices"
)

// A program such as keepalived may add a floating address to a balancer's interface. The system then sends from it with
// IPv6, and in any case to the floating address itself. Peers that were given that address would lose this balancer at the next failover.

// interfaceAddress is an address of this machine.
type interfaceAddress struct {
	prefix  netip.Prefix
	link    uint32 // the index of its interface
	addedAt uint32 // in hundredths of a second since the boot
	usable  bool   // neither temporary, deprecated nor tentative
}

// avoidFloating returns the address to advertise, given the one from which the system sends. others is [Options.Others].
func avoidFloating(source netip.Addr, others []string, log *slog.Logger) netip.Addr {
	oldest, isGuess := steadyAddress(source, interfaceAddresses())
	ip := oldest.Addr()
	if ip != source && (isChosenByOperator(source, ip, others) || isSourceOfRoute(source, oldest.Bits())) {
		ip = source
	}
	if isGuess {
		log.Warn("this machine has several addresses, and the advertised one may be floating. Set gossip.advertise to the one that never moves", "address", ip)
	}
	return ip
}

// isChosenByOperator reports whether the peers know this machine by source rather than by its oldest address. With IPv6,
// a static address is often newer than an automatic one. With IPv4, a floating address becomes the source just by being listed.
func isChosenByOperator(source, oldest netip.Addr, others []string) bool {
	isListed := func(ip netip.Addr) bool {
		return slices.ContainsFunc(others, func(other string) bool {
			withPort, _ := netip.ParseAddrPort(other)
			bare, _ := netip.ParseAddr(other)
			return withPort.Addr() == ip || bare == ip
		})
	}
	return source.Is6() && isListed(source) && !isListed(oldest)
}

// steadyAddress returns the oldest address in the subnet and on the interface of ip, because a floating one is added
// later. isGuess is set if there are several, and the system's own choice does not confirm it.
func steadyAddress(ip netip.Addr, all []interfaceAddress) (_ netip.Prefix, isGuess bool) {
	i := slices.IndexFunc(all, func(a interfaceAddress) bool { return a.prefix.Addr() == ip })
	if i < 0 {
		return netip.PrefixFrom(ip, ip.BitLen()), false
	}
	oldest := all[i]
	for _, a := range all {
		if a == all[i] || !a.usable || a.link != all[i].link || !a.prefix.Contains(ip) {
			continue
		}
		isGuess = true
		if a.addedAt < oldest.addedAt {
			oldest = a
		}
	}
	isPrimary := ip.Is4() && oldest == all[i]
	return oldest.prefix, isGuess && !isPrimary
}
