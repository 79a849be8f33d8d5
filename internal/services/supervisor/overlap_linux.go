package supervisor

import (
	"maps"
	"net"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/services/sockets"
)

// overlap reports whether two addresses, given as keys, can match the same connection, as ":80" and
// "127.0.0.1:80" can. While both are open, the more specific address gets the connection.
func overlap(a, b string) bool {
	// Avoid full parsing: there may be 10,000 addresses, each compared with all others.
	i, j := strings.LastIndexByte(a, ':'), strings.LastIndexByte(b, ':')
	return i >= 0 && j >= 0 && a[i:] == b[j:] && a[i:] != ":0" && (i == 0 || j == 0)
}

// byPort groups the addresses of services by port, since only addresses with the same port can
// overlap.
func byPort(keys map[core.ServiceID]string) map[string][]string {
	ports := map[string][]string{}
	for _, key := range keys {
		if _, port, err := net.SplitHostPort(key); err == nil && port != "0" {
			ports[port] = append(ports[port], key)
		}
	}
	return ports
}

// fallbackAddressOf finds a service whose address overlaps key, and returns an address that reaches
// that service while both are open. It returns "" if there is no such service.
func fallbackAddressOf(key string, ports map[string][]string) string {
	host, port, _ := net.SplitHostPort(key)
	for _, other := range ports[port] {
		if other == key || !overlap(key, other) {
			continue
		}
		if to, _, _ := net.SplitHostPort(other); to != "" {
			return other
		} else if host == "127.0.0.1" {
			return net.JoinHostPort("127.0.0.2", port) // also a loopback address
		} else {
			return net.JoinHostPort("127.0.0.1", port)
		}
	}
	return ""
}

// setFallback sets the address that takes over this address's clients, or "" for none.
func (a *address) setFallback(fallbackAddress string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.fallbackAddress = fallbackAddress
}

// retire closes an address that has a replacement, and reports whether it had one. Queued clients are
// forwarded. Clients that connect now retransmit after a second and reach the replacement.
func (a *address) retire() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.fallbackAddress == "" {
		return false
	}
	for family, s := range a.front {
		delete(a.front, family)
		if s.left == 0 { // otherwise a program holds it and serves its queue
			a.empty(s)
		}
	}
	return true
}

// beside reports whether an address overlaps one of our addresses, or one of the sockets given by
// the engine. Such an address can be opened only with SO_REUSEPORT, which beside sets on the
// overlapping given sockets.
func (s *supervisor) beside(key string, given map[string][]*os.File) (any bool) {
	for other, files := range given {
		if other != key && overlap(key, other) {
			any = true
			for _, f := range files {
				sockets.Control(f, func(fd int) { unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) })
			}
		}
	}
	return any || slices.ContainsFunc(slices.Collect(maps.Keys(s.addresses)), func(other string) bool { return other != key && overlap(key, other) })
}

// pauseFiles blocks new connections to sockets that the engine is about to close.
func pauseFiles(listeners []*os.File) {
	for _, f := range listeners {
		if d, err := newDescriptor(f); err == nil {
			(&socket{file: d}).pause()
			d.Close()
		}
	}
}

// Gather sends all new connections to the first of the engine's sockets at one address, which is
// the one that a program will get. Call it before the engine stops accepting, and call undo if the
// engine keeps the sockets.
func Gather(first *os.File) (undo func()) {
	with := func(f func(*socket) error) {
		if d, err := newDescriptor(first); err == nil {
			f(&socket{file: d})
			d.Close()
		}
	}
	with(func(s *socket) error { return s.choose(0) })
	return func() { with((*socket).chooseAny) }
}
