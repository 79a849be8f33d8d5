package reactor

import (
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"

	"roost"
)

// One local address reaches one port of a node only as often as there are local ports. So a pool may have several (PoolSettings.Source).

func sourcesOf(settings *roost.PoolSettings) []netip.Addr {
	if settings.Source == nil {
		return nil
	}
	return *settings.Source
}

// dialFromAny begins with a random source, and takes the next while one has no port left.
func (l *loop) dialFromAny(to *target, sources []netip.Addr) (fd int32, errno syscall.Errno) {
	if len(sources) == 0 {
		return l.kernel.dial(to)
	}
	first := l.random() >> 1
	for i := range uint64(len(sources)) {
		to.from = sourceFor(to.addr.Addr(), sources, first+i)
		if fd, errno = l.kernel.dial(to); !outOfPorts(errno) {
			break
		}
	}
	return fd, errno
}

// sourceFor returns the nth source of to's family, counted in a circle. If there is none it is not valid, and the system chooses.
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

// outOfPorts is also true for a source that this machine does not have.
func outOfPorts(errno syscall.Errno) bool {
	return errno == syscall.EADDRNOTAVAIL || errno == syscall.EADDRINUSE
}

// bindSource leaves the port to connect where the system can: one that bind takes is lost for all other nodes.
func bindSource(fd int, from netip.Addr) syscall.Errno {
	if !from.IsValid() {
		return 0
	}
	setsockopt(fd, unix.IPPROTO_IP, ipBindNoPort, 1)
	return bind(fd, &target{addr: netip.AddrPortFrom(from, 0)})
}
