package supervisor

import (
	"net"
	"net/netip"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"roost/internal/services/launch"
)

// maxSteered keeps the kernel's program within its size limit. A dial lasts only microseconds, unless a queue is full.
const maxSteered = 32

// spread steers new connections to their places. The caller holds a.mu.
func (a *address) spread(family launch.Family) {
	list := a.all[family]
	places := a.places(family)
	if len(places) == 0 {
		return
	}
	var program []unix.SockFilter
	for source, taken := range a.steered {
		accepts := func(s *socket) bool { return slices.Contains(taken, s) && !s.released && !s.beingEmptied }
		if to := slices.IndexFunc(list, accepts); to >= 0 {
			program = append(program, ifFromPort(source, to)...)
		}
	}
	list[places[0]].attach(unix.SO_ATTACH_REUSEPORT_CBPF, append(program, evenly(places)...))
}

// places returns the positions of the sockets that have getsConnections set, or that of the front
// socket if there are none. The caller holds a.mu.
func (a *address) places(family launch.Family) (places []int) {
	list := a.all[family]
	for i, s := range list {
		if s.getsConnections {
			places = append(places, i)
		}
	}
	if front := a.front[family]; len(places) == 0 && front != nil {
		places = []int{slices.Index(list, front)}
	}
	return places
}

// steer sends the supervisor's connection from source to one of a program's sockets, even if they get no
// clients. Call unsteer after the dial.
func (a *address) steer(source netip.AddrPort, taken []*socket) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.steered == nil {
		a.steered = map[netip.AddrPort][]*socket{}
	}
	if source.Port() != 0 && len(a.steered) < maxSteered {
		a.steered[source] = taken
		a.spreadAll()
	}
}

func (a *address) unsteer(source netip.AddrPort) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, ok := a.steered[source]; ok {
		delete(a.steered, source)
		a.spreadAll()
	}
}

func (a *address) spreadAll() {
	for family, list := range a.all {
		if len(list) > 1 {
			a.spread(family)
		}
	}
}

// wakeAccept opens and closes a connection to one of a program's sockets. A program whose accept failed at
// a closed gate may not call accept again until a new client arrives.
func (a *address) wakeAccept(taken []*socket) {
	var source netip.AddrPort
	dialer := net.Dialer{Timeout: wakeAcceptDelay, Control: func(network, _ string, c syscall.RawConn) error {
		a.unsteer(source) // of an attempt at another address
		from := unix.Sockaddr(&unix.SockaddrInet4{})
		ip := netip.IPv4Unspecified()
		if network == "tcp6" {
			from = &unix.SockaddrInet6{}
			ip = netip.IPv6Unspecified()
		}
		return c.Control(func(fd uintptr) {
			unix.Bind(int(fd), from) // on failure, the connection goes to any instance
			port, _ := portOf(int(fd))
			source = netip.AddrPortFrom(ip, uint16(port))
			a.steer(source, taken)
		})
	}}
	if c, err := dialer.Dial("tcp", a.target()); err == nil {
		c.Close()
	}
	a.unsteer(source)
}
