package supervisor

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/services/launch"
	"roost/internal/services/sockets"
)

// A program reads client addresses correctly only from a socket of the family that it requested,
// and a queued client cannot be moved to another socket. A wildcard address therefore starts with
// two sockets: an IPv4 socket, and a dual-stack socket that gets only IPv6 clients while the IPv4
// socket exists. Once the program's families are known, only those are opened.
//
//	program binds   program gets
//	IPv4            the IPv4 socket
//	IPv4 and IPv6   both sockets
//	dual-stack      the dual-stack socket, or the IPv4 socket if remote clients are queued there

// isWildcard reports whether the address is a wildcard address.
func (a *address) isWildcard() bool { return a.host.IP == nil || a.host.IP.IsUnspecified() }

// isDualStack reports whether a program with these families accepts IPv4 clients from an IPv6
// socket.
func isDualStack(families []launch.Family) bool {
	return slices.Contains(families, launch.IPv6) && !slices.Contains(families, launch.IPv4)
}

// expects reports whether the next program is likely to use a socket of this family.
func (a *address) expects(family launch.Family) bool {
	if family == launch.IPv4 {
		return !isDualStack(a.known)
	}
	return !slices.Equal(a.known, []launch.Family{launch.IPv4})
}

// openFamilies opens the expected front sockets that are missing. It skips those that cannot be
// opened, for example without IPv6 or without permission to reopen a privileged port. The caller
// holds a.mu.
func (a *address) openFamilies() {
	if !a.isWildcard() {
		return
	}
	for _, family := range []launch.Family{launch.IPv6, launch.IPv4} {
		if a.expects(family) && a.frontOf(family) == nil {
			a.openFront(family)
		}
	}
}

// openFront opens a new front socket for family, or returns nil on failure. The caller holds a.mu.
func (a *address) openFront(family launch.Family) *socket {
	s, err := openSocket(a.host, family, false)
	if err != nil {
		return nil
	}
	a.add(s)
	a.spread(s.family)
	return s
}

// frontOf returns the front socket for family, or nil. It treats IPv6 and IPv6Only as one family.
// The caller holds a.mu.
func (a *address) frontOf(family launch.Family) *socket {
	if s := a.front[family]; s != nil || family == launch.IPv4 {
		return s
	}
	if s := a.front[launch.IPv6]; s != nil {
		return s
	}
	return a.front[launch.IPv6Only]
}

// closest returns the front socket for family, or else any front socket, which most programs
// tolerate. The caller holds a.mu.
func (a *address) closest(family launch.Family) (*socket, error) {
	if s := a.frontOf(family); s != nil {
		return s, nil
	}
	if family == launch.IPv6Only && a.front[launch.IPv4] != nil { // the program binds IPv4 separately
		return nil, launch.ErrUnused
	}
	for _, s := range a.front {
		return s, nil
	}
	return nil, listenError(a.text, net.ErrClosed)
}

// listener returns the front socket for the first instance's program when it binds family. hasIPv4
// reports whether the program has bound IPv4 separately.
func (a *address) listener(family launch.Family, hasIPv4 bool) (*socket, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.isWildcard() || len(a.front) == 0 {
		return a.closest(family)
	}
	v4 := a.front[launch.IPv4]
	replacesIPv4 := family == launch.IPv6 && v4 != nil && !hasIPv4
	if replacesIPv4 && a.hasRemoteIPv4Clients() {
		return v4, nil
	}
	if a.frontOf(family) == nil {
		a.openFront(min(family, launch.IPv6)) // IPv6Only is served by a dual-stack socket
	}
	if replacesIPv4 && a.front[launch.IPv6] != nil {
		a.drop(v4)
	}
	return a.closest(family)
}

func (a *address) hasRemoteIPv4Clients() bool {
	waiters, err := sockets.Waiters(a.port())
	return err != nil || slices.ContainsFunc(waiters, func(w sockets.Waiter) bool { return w.IPv4 && !sockets.IsLocal(w.Client.Addr(), w.Local.Addr()) })
}

// shared returns the front socket for an additional instance that shares the first instance's
// queue.
func (a *address) shared(family launch.Family) (*socket, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.closest(family)
}

// another returns a separate socket for an additional instance. It reuses a socket from taken if
// one has the right family.
func (a *address) another(family launch.Family, taken []*socket) (*socket, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	front, err := a.closest(family)
	if err != nil {
		return nil, err
	}
	for _, s := range taken {
		if s.family == front.family {
			return s, nil
		}
	}
	a.spread(front.family) // otherwise the kernel would also pick the new socket
	s, err := openSocket(a.host, front.family, false)
	if err != nil {
		return nil, listenError(a.text, err)
	}
	a.all[s.family] = append(a.all[s.family], s)
	return s, nil
}

// settleTime returns how long to wait for a listening program to bind its other family. Clients of
// that family wait for the same time, so it is short unless the previous program bound both.
func (a *address) settleTime(taken []*socket) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.known) > 1 && len(taken) < len(a.front) {
		return time.Second
	}
	return 100 * time.Millisecond
}

// settle closes the front sockets that a program has not taken, and records the families in asked
// unless it is empty. It reports whether a dual-stack program got the IPv4 socket.
func (a *address) settle(taken []*socket, asked []launch.Family) (narrowed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(asked) > 0 {
		a.known = asked
	}
	if !slices.ContainsFunc(taken, func(s *socket) bool { return a.front[s.family] == s }) {
		return false // the address was released
	}
	for _, s := range a.front {
		if !slices.Contains(taken, s) {
			a.drop(s)
		}
	}
	return isDualStack(asked) && a.front[launch.IPv4] != nil
}

// widen replaces the IPv4 socket of a dual-stack program that is about to stop with a dual-stack
// socket, and reports whether it did. IPv4 clients reach the new socket only after the old ones are
// closed, and retransmit until then. The caller holds a.mu.
func (a *address) widen(old *socket) bool {
	if old.family != launch.IPv4 || !a.isWildcard() || !isDualStack(a.known) || (a.front[launch.IPv6] == nil && a.openFront(launch.IPv6) == nil) {
		return false
	}
	delete(a.front, launch.IPv4)
	old.left = now()
	old.getsConnections = false
	for _, s := range a.all[launch.IPv4] {
		if !s.released {
			s.pause()
		}
	}
	return true
}

// drop immediately closes a socket that no program holds, and forwards its queued local clients.
// Unlike empty, it does not wait for handshakes, because the socket would meanwhile keep clients of
// its family from reaching the other sockets. The caller holds a.mu.
func (a *address) drop(s *socket) {
	if a.front[s.family] == s {
		delete(a.front, s.family)
	}
	s.beingEmptied = true
	s.pause()
	var waiting []int
	s.control(func(fd int) error {
		unix.SetNonblock(fd, true)
		for {
			n, _, err := unix.Accept4(fd, unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC)
			if err == nil {
				waiting = append(waiting, n)
			} else if err != unix.EINTR && err != unix.ECONNABORTED {
				return nil
			}
		}
	})
	a.unlist(s)
	to := a.lockedTarget()
	resets := 0
	for _, fd := range waiting {
		if errors.Is(a.forwards.add(fd, func(netip.AddrPort) (string, *program) { return to, nil }), errReset) {
			resets++
		}
	}
	a.forwards.report(a.text, resets)
}

// hasGlobalIPv6 reports whether other hosts may reach this one by IPv6.
func hasGlobalIPv6() bool {
	all, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(all, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.To4() == nil && n.IP.IsGlobalUnicast()
	})
}
