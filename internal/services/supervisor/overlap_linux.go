package supervisor

import (
	"maps"
	"net"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"roost"
)

// overlap reports whether a connection can be for two addresses, given by their keys: ":80" overlaps "127.0.0.1:80". While both are open, the
// more precise one gets it.
func overlap(a, b string) bool {
	i, j := strings.LastIndexByte(a, ':'), strings.LastIndexByte(b, ':') // there may be 10,000, each of which is compared with all others
	return i >= 0 && j >= 0 && a[i:] == b[j:] && a[i:] != ":0" && (i == 0 || j == 0)
}

// byPort returns the addresses of services by their ports, as only those of one port overlap.
func byPort(keys map[roost.ServiceID]string) map[string][]string {
	ports := map[string][]string{}
	for _, key := range keys {
		if _, port, err := net.SplitHostPort(key); err == nil && port != "0" {
			ports[port] = append(ports[port], key)
		}
	}
	return ports
}

// heirOf returns where clients of an address get to a service whose own address overlaps it, while both are open. "": there is none.
func heirOf(key string, ports map[string][]string) string {
	host, port, _ := net.SplitHostPort(key)
	for _, other := range ports[port] {
		if other == key || !overlap(key, other) {
			continue
		}
		if to, _, _ := net.SplitHostPort(other); to != "" {
			return other
		} else if host == "127.0.0.1" {
			return net.JoinHostPort("127.0.0.2", port) // is this host, too
		} else {
			return net.JoinHostPort("127.0.0.1", port)
		}
	}
	return ""
}

// leaveTo says where clients of the address go from now on; "": they stay.
func (a *address) leaveTo(heir string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.heir = heir
}

// retire gives up an address with an heir, or returns false. Who waits there is forwarded. Who knocks there now tries again after a second, and
// reaches the heir.
func (a *address) retire() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.heir == "" {
		return false
	}
	for family, s := range a.front {
		delete(a.front, family)
		if s.left == 0 { // else a program has it, and finishes what is there
			a.empty(s)
		}
	}
	return true
}

// beside reports whether an address overlaps another one that we have, or that the engine has and gave along. Then it can't be opened unless it
// shares its port.
func (s *supervisor) beside(key string, given map[string][]*os.File) (any bool) {
	for other, files := range given {
		if other != key && overlap(key, other) {
			any = true
			for _, f := range files {
				if raw, err := f.SyscallConn(); err == nil {
					raw.Control(func(fd uintptr) { unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) })
				}
			}
		}
	}
	return any || slices.ContainsFunc(slices.Collect(maps.Keys(s.addresses)), func(other string) bool { return other != key && overlap(key, other) })
}

// pauseFiles lets no new connections come to sockets of the engine, which closes them.
func pauseFiles(listeners []*os.File) {
	for _, f := range listeners {
		if d, err := newDescriptor(f); err == nil {
			(&socket{file: d}).pause()
			d.Close()
		}
	}
}

// Gather sends all new connections to the first of the engine's sockets at one address, which is the one that a program will get. Call
// it before the engine stops accepting, and call undo if the engine keeps the sockets.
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
