//go:build amd64 || arm64

package launch

import (
	"bytes"
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"
)

// familyOf returns the family of a TCP socket, or 0 for any other descriptor.
func familyOf(fd int) Family {
	protocol, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL)
	if protocol != unix.IPPROTO_TCP && protocol != unix.IPPROTO_MPTCP { // Go programs listen with MPTCP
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

// copySocketOptions copies the blocking mode and socket options from the program's own socket to
// our listener.
func copySocketOptions(listener, own int) error {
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
	// A previous program may have called shutdown, which stops the listener for every process that
	// shares it.
	if listens, _ := unix.GetsockoptInt(listener, unix.SOL_SOCKET, unix.SO_ACCEPTCONN); listens == 0 {
		if err := unix.Listen(listener, -1); err != nil { // the backlog is capped at net.core.somaxconn
			return fmt.Errorf("listen: %w", err)
		}
	}
	return nil
}

type option struct{ level, name int }

// options lists the socket options that connections inherit from their listener, or that affect
// accept. It omits options that matter only at bind time, such as IPV6_V6ONLY, and also SO_MARK;
// the listener keeps its own values for those.
var options = []option{
	{unix.SOL_SOCKET, unix.SO_RCVBUF},
	{unix.SOL_SOCKET, unix.SO_SNDBUF},
	{unix.SOL_SOCKET, unix.SO_BUF_LOCK}, // must follow the two above, which lock the sizes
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

// copy copies the option if its value differs. It does nothing if the option is unsupported, as
// some are on MPTCP sockets, on old kernels, or in the other address family.
func (o option) copy(to, from int) {
	wanted := o.get(from)
	is := o.get(to)
	if wanted == nil || is == nil || bytes.Equal(wanted, is) {
		return
	}
	if o.level == unix.SOL_SOCKET && (o.name == unix.SO_RCVBUF || o.name == unix.SO_SNDBUF) {
		*(*int32)(unsafe.Pointer(&wanted[0])) /= 2 // the kernel doubles the value that is set
	}
	unix.Syscall6(unix.SYS_SETSOCKOPT, uintptr(to), uintptr(o.level), uintptr(o.name), uintptr(unsafe.Pointer(&wanted[0])), uintptr(len(wanted)), 0)
}

func (o option) get(fd int) []byte {
	value := make([]byte, 16) // fits the largest values: a timeval or a congestion control name
	size := uint32(len(value))
	_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), uintptr(o.level), uintptr(o.name), uintptr(unsafe.Pointer(&value[0])),
		uintptr(unsafe.Pointer(&size)), 0)
	if errno != 0 {
		return nil
	}
	return value[:size]
}
