package engine

import (
	"net/netip"
	"syscall"

	"roost/internal/core"
	"roost/internal/traffic/engine/kernel"
)

// The number of connections from one local address to one node port is limited by the number of
// local ports. A pool may therefore have several source addresses (PoolSettings.Source).

func sourcesOf(settings *core.PoolSettings) []netip.Addr {
	if settings.Source == nil {
		return nil
	}
	return *settings.Source
}

// dialFromAny dials from a random source address, and moves on to the next whenever an address is
// out of ports.
func (l *loop) dialFromAny(to *kernel.Target, sources []netip.Addr) (fd int32, errno syscall.Errno) {
	if len(sources) == 0 {
		return l.kernel.Dial(to)
	}
	first := l.random() >> 1
	for i := range uint64(len(sources)) {
		to.From = sourceFor(to.Addr.Addr(), sources, first+i)
		if fd, errno = l.kernel.Dial(to); !outOfPorts(errno) {
			break
		}
	}
	return fd, errno
}

// sourceFor returns the nth source address in the same family as to, wrapping around. If there is
// none, it returns the zero Addr, which leaves the choice to the kernel.
func sourceFor(to netip.Addr, sources []netip.Addr, n uint64) netip.Addr {
	var fitting uint64
	for _, from := range sources {
		if from.BitLen() == to.BitLen() {
			fitting++
		}
	}
	for _, from := range sources {
		if from.BitLen() == to.BitLen() {
			if n %= fitting; n == 0 {
				return from
			}
			n--
		}
	}
	return netip.Addr{}
}

// outOfPorts reports whether errno means that no local port is free. It is also true for a source
// address that this machine does not have.
func outOfPorts(errno syscall.Errno) bool {
	return errno == syscall.EADDRNOTAVAIL || errno == syscall.EADDRINUSE
}

// sourceForService returns the source address for a TCP connection to a local service, or the zero Addr if any will do.
// Programs such as Redis trust loopback, so a client of another host must not appear to come from there. With HTTP or a
// PROXY header the program gets the client's address, and usually accepts that only from loopback.
func (l *loop) sourceForService(d *dialing) netip.Addr {
	if d.tunnel == nil || d.settings.SendProxy != 0 || !d.target.Addr.Addr().Is4() {
		return netip.Addr{}
	}
	local := d.attempt.Live.Local.Load()
	client := d.tunnel.session.peer.Addr
	if local == nil || !client.IsValid() || client.IsLoopback() {
		return netip.Addr{}
	}
	if socket := d.client.socket(); socket != nil {
		if to := l.kernel.LocalAddr(socket.fd).Addr(); to.Is4() && !to.IsLoopback() {
			return to
		}
	}
	if own := local.OwnAddress.Load(); own != nil {
		return *own
	}
	return netip.Addr{}
}
