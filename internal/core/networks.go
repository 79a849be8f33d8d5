package core

import (
	"net/netip"
	"slices"
)

// Networks is a set of IP addresses, stored as networks that are sorted and do not overlap. Use
// [NetworksOf] to build a set of more than one network.
type Networks []netip.Prefix

// NetworksOf returns the union of valid networks, or nil if there are none. It omits networks that lie
// within another, and does not join adjacent ones, so that users recognize each element.
func NetworksOf(list ...netip.Prefix) Networks {
	sorted := make([]netip.Prefix, len(list))
	for i, p := range list {
		sorted[i] = p.Masked()
	}
	slices.SortFunc(sorted, netip.Prefix.Compare) // a network precedes those within it
	var set Networks
	for _, p := range sorted {
		if len(set) == 0 || !set[len(set)-1].Contains(p.Addr()) {
			set = append(set, p)
		}
	}
	return set
}

// Contains reports whether a is in the set, in logarithmic time. As with [netip.Prefix.Contains], an
// IPv4-mapped address is in no IPv4 network, and an address with a zone is in no network.
func (s Networks) Contains(a netip.Addr) bool { return s.Index(a) >= 0 }

// Index returns the index of the network that contains a, or -1.
func (s Networks) Index(a netip.Addr) int {
	// Only the last network that starts at or before a can contain it.
	at := 0
	for len(s) > 1 {
		if half := len(s) / 2; a.Less(s[half].Addr()) {
			s = s[:half]
		} else {
			s = s[half:]
			at += half
		}
	}
	if len(s) == 1 && s[0].Contains(a) {
		return at
	}
	return -1
}

// Covers reports whether each network of other lies within one network of s.
func (s Networks) Covers(other Networks) bool {
	return !slices.ContainsFunc(other, func(p netip.Prefix) bool {
		at := s.Index(p.Addr())
		return at < 0 || s[at].Bits() > p.Bits()
	})
}

// PrivateNetworks returns the addresses that no host on the internet has: loopback, link-local and private
// networks, and the shared range of RFC 6598, which Tailscale and Kubernetes clusters use.
func PrivateNetworks() Networks {
	var list []netip.Prefix
	for _, text := range []string{"10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "172.16.0.0/12", "192.168.0.0/16", "::1/128", "fc00::/7", "fe80::/10"} {
		list = append(list, netip.MustParsePrefix(text))
	}
	return NetworksOf(list...)
}

// IsPublic reports whether a is a unicast address outside of [PrivateNetworks]. It does not allocate.
func IsPublic(a netip.Addr) bool {
	a = a.Unmap()
	shared := netip.PrefixFrom(netip.AddrFrom4([4]byte{100, 64}), 10)
	return a.IsGlobalUnicast() && !a.IsPrivate() && !shared.Contains(a)
}
