package listen

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
)

// OpenOverlapping is like [OpenReusePort], but allows address to overlap the sockets in held, which
// this process has open. For example, ":80" and "10.0.0.1:80" overlap. While both are open,
// connections go to the socket with the more specific address. If the system forbids the overlap,
// the error names the conflicting socket.
//
// Linux checks SO_REUSEPORT on the existing sockets and on the new one at bind time, and allows the
// option to be set on a listening socket. It is therefore set on both only at that moment.
//
// leaving is the subset of held that is about to be closed. The new listener also accepts from the
// sockets in leaving that address covers, so that connections queued there, or arriving before they
// close, are not lost. If any of those sockets are bound to exactly this address, no new sockets
// are opened, regardless of n.
func OpenOverlapping(address string, n int, held, leaving []net.Listener) (net.Listener, error) {
	bind := parseBind(address)
	exact := false
	var along []net.Listener
	for _, ln := range sockets(leaving) {
		if ln.Addr().Network() == "tcp" && bind.covers(ln.Addr()) {
			along = append(along, ln)
			exact = exact || bind.matches(ln.Addr())
		}
	}
	var lns []net.Listener
	if !exact {
		ln, err := openOverlapping(address, n, held)
		if err != nil {
			return nil, err
		}
		lns = sockets([]net.Listener{ln})
	}
	for _, ln := range along {
		own, err := reopen(ln)
		if err != nil {
			closeAll(lns)
			return nil, fmt.Errorf("listen on %s: take over this process's listener on %s: %w", address, ln.Addr(), err)
		}
		lns = append(lns, own)
	}
	return joinListeners(lns), nil
}

// Displaced returns the sockets in leaving that overlap address, but that [OpenOverlapping] does not
// take over, because they also accept connections to other addresses.
func Displaced(address string, leaving []net.Listener) []net.Listener {
	if len(leaving) == 0 {
		return nil // without resolving the address
	}
	bind := parseBind(address)
	return slices.DeleteFunc(sockets(leaving), func(ln net.Listener) bool { return !bind.overlaps(ln.Addr()) || bind.covers(ln.Addr()) })
}

func openOverlapping(address string, n int, held []net.Listener) (net.Listener, error) {
	ln, err := OpenReusePort(address, n)
	if !errors.Is(err, syscall.EADDRINUSE) || strings.HasPrefix(address, "unix:") {
		return ln, err
	}
	bind := parseBind(address)
	held = slices.DeleteFunc(sockets(held), func(h net.Listener) bool { return !bind.overlaps(h.Addr()) })
	if len(held) == 0 {
		// The conflict is with another process. Do not retry with SO_REUSEPORT, which would succeed
		// if that process has set it too.
		return nil, err
	}
	if err = reusePort(held); err == nil {
		ln, err = openReusePort(address)
	}
	if errors.Is(err, syscall.EADDRINUSE) {
		err = fmt.Errorf("%w by another process, or the system does not allow overlapping addresses: Linux allows them only if the same user opened both sockets, "+
			"which is not the case for a socket from systemd", syscall.EADDRINUSE)
	}
	if err != nil {
		return nil, fmt.Errorf("listen on %s alongside this process's listener on %s: %w", address, held[0].Addr(), err)
	}
	return addSockets(ln, address, n)
}

// reopen returns an independent listener on the same socket as ln.
func reopen(ln net.Listener) (net.Listener, error) {
	f, err := duplicate(ln, "")
	if err != nil {
		return nil, err
	}
	defer f.Close() // the listener has a duplicate
	own, err := net.FileListener(f)
	if err != nil {
		return nil, err
	}
	return newLazyListener(own)
}
