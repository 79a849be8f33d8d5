//go:build amd64 || arm64

package launch

import (
	"errors"
	"net/netip"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// bind handles a bind call. It returns false if the kernel should execute the call.
func (c *calls) bind(call *notification) bool {
	address, err := boundAddress(call)
	if err != nil {
		c.failed(call, err)
		return false
	}
	return address.IsValid() && c.withSocket(call, func(own tcpSocket) bool {
		b := Bind{Port: address.Port(), Family: own.family}
		switch {
		case b.Port != c.program.Port || b.Port == 0:
			c.reportBind(b)
			return false
		case own.given, c.unused[own.cookie]:
			return true // a restart of a call that we already handled
		}
		b.Problem = c.give(call, own, address.Addr())
		b.Given = b.Problem == nil
		if b.Given && hasOwnNetwork(int(call.Thread)) {
			b.Replaced = listenAt(own.fd, address)
		}
		if errors.Is(b.Problem, ErrUnused) {
			b.Problem = nil
			b.Unused = address.Addr()
			c.unused[own.cookie] = unix.Bind(own.fd, sockaddr(netip.AddrPortFrom(loopback(address.Addr()), 0))) == nil
		}
		c.reportBind(b)
		return b.Given || c.unused[own.cookie]
	})
}

// listen handles a listen call. It returns false if the kernel should execute the call.
func (c *calls) listen(own tcpSocket) bool {
	switch {
	case own.given:
		c.reportBind(Bind{Port: c.program.Port, Family: own.family, Given: true, Listens: true})
		return true // skip the call to preserve our backlog
	case !c.unused[own.cookie]:
		c.reportBind(Bind{Port: portOf(own.fd), Family: own.family, Listens: true})
	}
	return false
}

// give replaces the program's own socket with our listener.
func (c *calls) give(call *notification, own tcpSocket, ip netip.Addr) error {
	listener, err := c.program.Listener(own.family)
	if err != nil {
		return err
	}
	conn, err := listener.SyscallConn() // Fd would make it blocking
	if err != nil {
		return err
	}
	var problem error
	err = conn.Control(func(fd uintptr) { problem = c.replace(call, own, int(fd), ip) })
	return errors.Join(err, problem)
}

func (c *calls) replace(call *notification, own tcpSocket, listener int, ip netip.Addr) error {
	cookie, err := unix.GetsockoptUint64(listener, unix.SOL_SOCKET, unix.SO_COOKIE)
	if err != nil {
		return err
	}
	// If one socket stood in for two addresses, the program would see both as readable and block in
	// its second accept.
	if before, ok := c.bound[cookie]; ok && before != ip && hasOpen(int(call.Thread), listener) {
		return ErrUnused
	}
	if !c.program.Shares {
		if err := copySocketOptions(listener, own.fd); err != nil {
			return err
		}
	}
	add := addFile{ID: call.ID, Flags: unix.SECCOMP_ADDFD_FLAG_SETFD, Source: uint32(listener), Target: uint32(call.file())}
	if closesOnExec(int(call.Thread), call.file()) {
		add.OfFile = unix.O_CLOEXEC
	}
	if err := ioctl(c.fd, notifyAdd, unsafe.Pointer(&add)); err != nil {
		return err
	}
	c.given[cookie] = own.family
	c.bound[cookie] = ip
	return nil
}

// listenAt binds socket to address and makes it listen. It returns a duplicate of the socket, or
// nil on error.
func listenAt(socket int, address netip.AddrPort) *os.File {
	if unix.SetNonblock(socket, true) != nil || unix.Bind(socket, sockaddr(address)) != nil || unix.Listen(socket, -1) != nil {
		return nil
	}
	fd, err := unix.FcntlInt(uintptr(socket), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	return os.NewFile(uintptr(fd), "listener")
}

// loopback returns the loopback address for a socket that can bind ip.
func loopback(ip netip.Addr) netip.Addr {
	switch v4 := netip.AddrFrom4([4]byte{127, 0, 0, 1}); {
	case ip.Is4():
		return v4
	case ip.Is4In6():
		return netip.AddrFrom16(v4.As16())
	}
	return netip.IPv6Loopback()
}

func sockaddr(a netip.AddrPort) unix.Sockaddr {
	if a.Addr().Is4() {
		return &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
	}
	return &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port())}
}
