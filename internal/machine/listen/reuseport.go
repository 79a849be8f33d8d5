package listen

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// OpenReusePort is like [Open], but opens n sockets on the address with SO_REUSEPORT. The kernel
// distributes connections among them, so each of n event loops can accept from its own socket. The
// listener accepts from all of them, and exposes them through a Sockets() []net.Listener method. It
// is a single socket without that method for a unix address, for n below 2, and on systems other
// than Linux, which do not distribute connections.
//
// As with Open, binding fails if another process uses the address, because the first socket is
// bound before SO_REUSEPORT is set.
//
// Closing one of the sockets resets its queued connections, which the other sockets cannot take
// over (net.ipv4.tcp_migrate_req is off by default). The number of sockets therefore never changes
// within a process, and an upgrade passes on all of them.
func OpenReusePort(address string, n int) (net.Listener, error) {
	ln, err := Open(address)
	if err != nil {
		return nil, err
	}
	return addSockets(ln, address, n)
}

// addSockets opens further sockets on ln's address until there are n. On error it closes ln.
func addSockets(ln net.Listener, address string, n int) (net.Listener, error) {
	if n <= 1 || runtime.GOOS != "linux" || ln.Addr().Network() != "tcp" {
		return ln, nil
	}
	lns := []net.Listener{ln}
	err := reusePort(lns)
	for err == nil && len(lns) < n {
		var next net.Listener
		if next, err = openReusePort(ln.Addr().String()); err == nil { // address itself may have port 0
			lns = append(lns, next)
		}
	}
	if err != nil {
		closeAll(lns)
		return nil, fmt.Errorf("listen on %s with %d sockets: %w", address, n, systemError(err))
	}
	return joinListeners(lns), nil
}

// openReusePort listens on address with SO_REUSEPORT, possibly alongside existing sockets. Only
// processes of the same user that also set the option can share the port.
func openReusePort(address string) (net.Listener, error) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	ln, err := listenConfig(setReusePort).Listen(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return newLazyListener(ln)
}

// reusePort sets SO_REUSEPORT on lns. Linux allows this on a socket that is already listening.
func reusePort(lns []net.Listener) error {
	for _, ln := range lns {
		sc, ok := ln.(syscall.Conn)
		if !ok {
			return fmt.Errorf("%T is not a socket", ln)
		}
		c, err := sc.SyscallConn()
		if err == nil {
			err = setReusePort("", "", c)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// setReusePort is a Control function for [net.ListenConfig] that sets SO_REUSEPORT.
func setReusePort(_, _ string, c syscall.RawConn) error {
	var set error
	err := c.Control(func(fd uintptr) {
		set = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1)
	})
	return errors.Join(err, os.NewSyscallError("setsockopt SO_REUSEPORT", set))
}
