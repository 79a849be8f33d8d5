package services

import (
	"fmt"
	"net"
	"net/netip"
	"testing"
)

func TestRemoteClientIsNotRelayedFromLoopback(t *testing.T) {
	at := func(ip string) net.Addr {
		return net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(ip), 80))
	}
	for _, c := range []struct{ from, to, machine, want string }{
		{"127.0.0.1", "127.0.0.1", "10.0.0.1/24", "<nil>"},
		{"::1", "::1", "10.0.0.1/24", "<nil>"},
		{"::ffff:192.0.2.7", "::ffff:198.51.100.1", "10.0.0.1/24", "198.51.100.1:0"},
		{"192.0.2.7", "127.0.0.1", "10.0.0.1/24", "10.0.0.1:0"}, // after DNAT
		{"2001:db8::7", "2001:db8::1", "10.0.0.1/24", "10.0.0.1:0"},
		{"2001:db8::7", "2001:db8::1", "127.0.0.1/8", "127.0.0.2:0"},
	} {
		s := relaySource{machine: func() ([]net.Addr, error) {
			ip, network, err := net.ParseCIDR(c.machine)
			return []net.Addr{&net.IPNet{IP: ip, Mask: network.Mask}}, err
		}}
		if got := fmt.Sprint(s.of(at(c.from), at(c.to))); got != c.want {
			t.Errorf("source for %s to %s on a machine with %s = %s, want %s", c.from, c.to, c.machine, got, c.want)
		}
	}
}
