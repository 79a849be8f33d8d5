//go:build amd64 || arm64

package launch

import (
	"bytes"
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"
)

// familyOf returns the family of a TCP socket, and 0 for all others.
func familyOf(fd int) Family {
	protocol, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL)
	if protocol != unix.IPPROTO_TCP && protocol != unix.IPPROTO_MPTCP { // the latter is how Go listens
		return 0
	}
	switch domain, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN); domain {
	case unix.AF_INET:
		return IPv4
	case unix.AF_INET6:
		if only, _ := unix.GetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY); only != 0 {
			return IPv6Only
		}
		return IPv6
	}
	return 0
}

func portOf(fd int) uint16 {
	switch address, _ := unix.Getsockname(fd); address := address.(type) {
	case *unix.SockaddrInet4:
		return uint16(address.Port)
	case *unix.SockaddrInet6:
		return uint16(address.Port)
	}
	return 0
}

// dress makes our listener behave as the program's own socket would.
func dress(listener, own int) error {
	flags, err := unix.FcntlInt(uintptr(own), unix.F_GETFL, 0)
	if err != nil {
		return err
	}
	if err := unix.SetNonblock(listener, flags&unix.O_NONBLOCK != 0); err != nil {
		return err
	}
	for _, o := range options {
		o.copy(listener, own)
	}
	// A program can end a listener for all who have it, by shutdown.
	if listens, _ := unix.GetsockoptInt(listener, unix.SOL_SOCKET, unix.SO_ACCEPTCONN); listens == 0 {
		if err := unix.Listen(listener, -1); err != nil { // as many as net.core.somaxconn allows
			return fmt.Errorf("listen: %w", err)
		}
	}
	return nil
}

type option struct{ level, name int }

// options are what connections inherit from their listener, and how it accepts. What counts at a bind alone is the listener's own matter,
// IPV6_V6ONLY too, and so is SO_MARK.
var options = []option{
	{unix.SOL_SOCKET, unix.SO_RCVBUF},
	{unix.SOL_SOCKET, unix.SO_SNDBUF},
	{unix.SOL_SOCKET, unix.SO_BUF_LOCK}, // after those two, which lock the sizes
	{unix.SOL_SOCKET, unix.SO_KEEPALIVE},
	{unix.SOL_SOCKET, unix.SO_LINGER},
	{unix.SOL_SOCKET, unix.SO_RCVTIMEO},
	{unix.SOL_SOCKET, unix.SO_SNDTIMEO},
	{unix.IPPROTO_TCP, unix.TCP_NODELAY},
	{unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT},
	{unix.IPPROTO_TCP, unix.TCP_FASTOPEN},
	{unix.IPPROTO_TCP, unix.TCP_KEEPIDLE},
	{unix.IPPROTO_TCP, unix.TCP_KEEPINTVL},
	{unix.IPPROTO_TCP, unix.TCP_KEEPCNT},
	{unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT},
	{unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT},
	{unix.IPPROTO_TCP, unix.TCP_CONGESTION},
	{unix.IPPROTO_IP, unix.IP_TOS},
	{unix.IPPROTO_IPV6, unix.IPV6_TCLASS},
}

// copy sets what differs. An option may not exist: on sockets of MPTCP, in old kernels, in the other family. Then nothing happens.
func (o option) copy(to, from int) {
	wanted, is := o.get(from), o.get(to)
	if wanted == nil || is == nil || bytes.Equal(wanted, is) {
		return
	}
	if o.level == unix.SOL_SOCKET && (o.name == unix.SO_RCVBUF || o.name == unix.SO_SNDBUF) {
		*(*int32)(unsafe.Pointer(&wanted[0])) /= 2 // the kernel doubles what it is told
	}
	unix.Syscall6(unix.SYS_SETSOCKOPT, uintptr(to), uintptr(o.level), uintptr(o.name), uintptr(unsafe.Pointer(&wanted[0])), uintptr(len(wanted)), 0)
}

func (o option) get(fd int) []byte {
	value := make([]byte, 16) // the longest are a timeval and the name of a congestion control
	size := uint32(len(value))
	_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), uintptr(o.level), uintptr(o.name), uintptr(unsafe.Pointer(&value[0])),
		uintptr(unsafe.Pointer(&size)), 0)
	if errno != 0 {
		return nil
	}
	return value[:size]
}
