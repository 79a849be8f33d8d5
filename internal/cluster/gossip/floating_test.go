package gossip

import (
	"net/netip"
	"strings"
	"testing"
)

func TestFloatingAddressIsNotAdvertised(t *testing.T) {
	var all []interfaceAddress
	for i, prefix := range []string{"10.1.0.1/24", "10.2.0.1/24", "fd00::1/64", "fd01::1/64", "10.1.0.100/24", "10.1.0.101/32", "fd00::100/64"} {
		all = append(all, interfaceAddress{prefix: netip.MustParsePrefix(prefix), link: 1, addedAt: uint32(i + 1), usable: true})
	}
	all = append(all, interfaceAddress{prefix: netip.MustParsePrefix("10.2.0.9/24"), link: 2, usable: true})
	all = append(all, interfaceAddress{prefix: netip.MustParsePrefix("fd01::9/64"), link: 1})
	for _, c := range []struct {
		source, want string
		isGuess      bool
	}{
		{"10.1.0.1", "10.1.0.1", false},
		{"10.1.0.100", "10.1.0.1", true},
		{"10.1.0.101", "10.1.0.1", true},
		{"10.2.0.1", "10.2.0.1", false}, // older ones are in another subnet, or on another interface
		{"fd00::100", "fd00::1", true},
		{"fd00::1", "fd00::1", true},
		{"fd01::1", "fd01::1", false}, // the older one is not usable
		{"192.0.2.1", "192.0.2.1", false},
	} {
		if got, isGuess := steadyAddress(netip.MustParseAddr(c.source), all); got.Addr().String() != c.want || isGuess != c.isGuess {
			t.Errorf("steadyAddress(%s) = %v, %v; want %s, %v", c.source, got, isGuess, c.want, c.isGuess)
		}
	}
}

func TestIPv6AddressInTheJoinListStaysAdvertised(t *testing.T) {
	for _, c := range []struct {
		source, oldest, others string
		want                   bool
	}{
		{"fd00::2", "fd00::1", "[fd00::2]:7946 [fd00::3]:7946", true},
		{"fd00::2", "fd00::1", "fd00::2", true},
		{"fd00::100", "fd00::1", "[fd00::1]:7946 [fd00::100]:7946", false},
		{"fd00::100", "fd00::1", "[fd00::3]:7946", false},
		{"10.1.0.100", "10.1.0.1", "10.1.0.100:7946", false},
	} {
		if got := isChosenByOperator(netip.MustParseAddr(c.source), netip.MustParseAddr(c.oldest), strings.Fields(c.others)); got != c.want {
			t.Errorf("isChosenByOperator(%s, %s, %s) = %v, want %v", c.source, c.oldest, c.others, got, c.want)
		}
	}
}
