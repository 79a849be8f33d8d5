package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"roost/internal/format/human"
)

// Network provides a member's sockets: packets for messages that may be lost and streams for the
// rest, both on one address. A nil function defaults to the real network. Package gossiptest
// provides an in-memory Network.
type Network struct {
	ListenPacket func(address string) (net.PacketConn, error)
	Listen       func(address string) (net.Listener, error)
	Dial         func(ctx context.Context, address string) (net.Conn, error)
}

func (n Network) orDefault() Network {
	if n.ListenPacket == nil {
		n.ListenPacket = func(address string) (net.PacketConn, error) { return net.ListenPacket("udp", address) }
	}
	if n.Listen == nil {
		n.Listen = func(address string) (net.Listener, error) { return net.Listen("tcp", address) }
	}
	if n.Dial == nil {
		n.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			return (&net.Dialer{KeepAlive: -1}).DialContext(ctx, "tcp", address)
		}
	}
	return n
}

// binds is the number of attempts to find a port that is free for both streams and packets, when
// the configured port is 0.
const binds = 16

// open listens for packets and streams on the same port.
func (n Network) open(address string) (net.PacketConn, net.Listener, error) {
	var last error
	for range binds {
		streams, err := n.Listen(address)
		if err != nil {
			return nil, nil, human.ExplainPrivilegedPort(err, address)
		}
		packets, err := n.ListenPacket(streams.Addr().String())
		if err == nil {
			return packets, streams, nil
		}
		last = err
		streams.Close()
		if _, port, _ := net.SplitHostPort(address); port != "0" {
			break
		}
	}
	return nil, nil, last
}

// ErrNoAddress is returned if this machine has no address that members on other machines could
// reach. The error may be temporary, for example while the network is still coming up.
var ErrNoAddress = errors.New("this machine has only a loopback address, which members on other machines cannot reach; set an address with gossip.advertise")

// Elsewhere reports whether any of addresses, each a host with or without port, may be on another
// machine.
func Elsewhere(addresses []string) bool {
	return slices.ContainsFunc(addresses, func(address string) bool {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			host = address
		}
		ip, _ := netip.ParseAddr(host)
		return host != "localhost" && !ip.IsLoopback()
	})
}

// CheckAddress returns an error if New would fail to determine the address to advertise. It does
// not bind the port.
func CheckAddress(o *Options) error {
	host, _, err := net.SplitHostPort(o.Bind)
	if ip, _ := netip.ParseAddr(host); err != nil || o.Advertise != "" || (host != "" && !ip.IsUnspecified()) {
		return err
	}
	_, err = ownAddress(o.reachableFrom(), sendsFrom, net.InterfaceAddrs)
	return err
}

// reachableFrom returns the addresses from which this member must be reachable.
func (o *Options) reachableFrom() []string {
	if o.OthersUnknown {
		return append(slices.Clone(o.Others), "192.0.2.1") // placeholder for a remote host (RFC 5737)
	}
	return o.Others
}

// BehindNAT returns this machine's own address if the advertised address is not on any of its
// interfaces. Otherwise it returns the zero Addr.
func BehindNAT(o *Options) netip.Addr {
	advertised, err := netip.ParseAddr(o.Advertise)
	if err != nil {
		at, _ := netip.ParseAddrPort(o.Advertise)
		advertised = at.Addr()
	}
	if !advertised.IsValid() || advertised.IsLoopback() || sendsFrom(advertised.String()) == advertised {
		return netip.Addr{}
	}
	own, _ := ownAddress(o.reachableFrom(), sendsFrom, net.InterfaceAddrs)
	return own
}

// maxRouted is the maximum number of other members that ownAddress tries. Each name that fails to
// resolve can cost a second.
const maxRouted = 4

// ownAddress returns the address at which other members most likely reach this machine. In order of
// preference, that is the source address for reaching others, the source address of the default
// route, a private interface address, or a public one. The last resort is loopback, which is an
// error if there are members on other machines.
func ownAddress(others []string, sendsFrom func(far string) netip.Addr, list func() ([]net.Addr, error)) (netip.Addr, error) {
	apart := Elsewhere(others)
	// The last two addresses are reserved for documentation (RFC 5737, RFC 3849).
	for _, far := range append(slices.Clone(others[:min(len(others), maxRouted)]), "192.0.2.1:9", "[2001:db8::1]:9") {
		if ip := sendsFrom(far); ip.IsGlobalUnicast() {
			return ip, nil
		}
	}
	loopback := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	all, err := list()
	if err != nil && apart {
		return loopback, fmt.Errorf("%w; cannot list network interfaces (a systemd unit needs AF_NETLINK for that): %w", ErrNoAddress, err)
	}
	var public netip.Addr
	for _, a := range all {
		prefix, err := netip.ParsePrefix(a.String())
		ip := prefix.Addr().Unmap()
		switch {
		case err != nil || !ip.IsGlobalUnicast():
		case ip.IsPrivate():
			return ip, nil
		case !public.IsValid():
			public = ip
		}
	}
	switch {
	case public.IsValid():
		return public, nil
	case apart:
		return loopback, ErrNoAddress
	}
	return loopback, nil
}

// sendsFrom returns the source address that the system would use to reach far, or the zero Addr if
// there is no route. It sends nothing to far.
func sendsFrom(far string) netip.Addr {
	if _, _, err := net.SplitHostPort(far); err != nil {
		far = net.JoinHostPort(far, "9") // any port will do
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for _, network := range []string{"udp4", "udp6"} { // many programs listen only on IPv4
		if c, err := new(net.Dialer).DialContext(ctx, network, far); err == nil {
			defer c.Close()
			return c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
		}
	}
	return netip.Addr{}
}
