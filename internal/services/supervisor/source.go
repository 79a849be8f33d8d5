package supervisor

import (
	"net"
	"net/netip"

	"roost/internal/services/sockets"
)

// SourceFor returns the source address for forwarding a client's connection to target: the client's
// own address, or loopback if target is in the other family. It returns false for a client on
// another host, whose address we cannot bind.
func SourceFor(client net.Conn, target string) (netip.Addr, bool) {
	to, err := netip.ParseAddrPort(target)
	from := addressOf(client.RemoteAddr()).Addr()
	local := addressOf(client.LocalAddr()).Addr()
	isOnThisHost := sockets.IsLocal(from, local) || local.IsLoopback() // a pool may connect to loopback from any address
	switch {
	case err != nil || !from.IsValid() || !isOnThisHost:
		return netip.Addr{}, false
	case from.Is4() == to.Addr().Is4():
		return from, true
	case from.Is4():
		return netip.IPv6Loopback(), from.IsLoopback()
	}
	return netip.AddrFrom4([4]byte{127, 0, 0, 1}), from.IsLoopback()
}

func addressOf(a net.Addr) netip.AddrPort {
	tcp, _ := a.(*net.TCPAddr)
	at := tcp.AddrPort()
	return netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
}
