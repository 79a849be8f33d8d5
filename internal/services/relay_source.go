package services

import (
	"context"
	"net"
	"net/netip"
	"time"

	"roost/internal/services/supervisor/protocol"
)

// addressLife is how long relaySource uses an address before it lists the interfaces again.
const addressLife = 5 * time.Second

// relaySource chooses the address from which a client is relayed to its program. Programs such as Redis trust
// loopback, so a client from another host must not appear to come from there.
type relaySource struct {
	machine func() ([]net.Addr, error) // nil means net.InterfaceAddrs
	own     netip.Addr                 // an IPv4 address of this machine, for IPv6 clients
	foundAt time.Time
}

// of returns the source for a client that has connected from one address to another, or nil for loopback.
// Programs are reached at 127.0.0.1, so the result is an IPv4 address.
func (s *relaySource) of(from, to net.Addr) net.Addr {
	source := ipOf(to)
	switch {
	case ipOf(from).IsLoopback():
		return nil
	case !source.Is4() || source.IsLoopback():
		source = s.ownAddress()
	}
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(source, 0))
}

// ownAddress returns 127.0.0.2 on a machine without any other IPv4 address. Most programs trust only 127.0.0.1.
func (s *relaySource) ownAddress() netip.Addr {
	if s.own.IsValid() && time.Since(s.foundAt) < addressLife {
		return s.own
	}
	s.foundAt = time.Now()
	s.own = netip.AddrFrom4([4]byte{127, 0, 0, 2})
	if s.machine == nil {
		s.machine = net.InterfaceAddrs
	}
	all, _ := s.machine()
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().Is4() && p.Addr().IsGlobalUnicast() {
			s.own = p.Addr()
			break
		}
	}
	return s.own
}

// shareOwnAddress keeps core.LocalNode.OwnAddress current for the instances behind pools, until ctx is done.
func (s *Services) shareOwnAddress(ctx context.Context) {
	for tick := time.Tick(addressLife); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		s.mu.Lock()
		for _, status := range s.states {
			s.setOwnAddress(&status)
		}
		s.mu.Unlock()
	}
}

// setOwnAddress sets core.LocalNode.OwnAddress if the service is behind a pool. The caller holds s.mu.
func (s *Services) setOwnAddress(status *protocol.Status) {
	if status.Pooled {
		s.local(status.ID).OwnAddress.Store(new(s.source.ownAddress()))
	}
}

func ipOf(a net.Addr) netip.Addr {
	tcp, _ := a.(*net.TCPAddr)
	return tcp.AddrPort().Addr().Unmap()
}
