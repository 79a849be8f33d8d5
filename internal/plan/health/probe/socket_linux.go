package probe

import (
	"encoding/binary"
	"net/netip"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// socketAddress returns the kernel's form of an address, and its size.
func socketAddress(addr netip.AddrPort) (raw unix.RawSockaddrInet6, size uint32) {
	binary.BigEndian.PutUint16((*[2]byte)(unsafe.Pointer(&raw.Port))[:], addr.Port())
	if addr.Addr().Is6() {
		raw.Family = unix.AF_INET6
		raw.Addr = addr.Addr().As16()
		return raw, unix.SizeofSockaddrInet6
	}
	raw4 := (*unix.RawSockaddrInet4)(unsafe.Pointer(&raw))
	raw4.Family = unix.AF_INET
	raw4.Addr = addr.Addr().As4()
	return raw, unix.SizeofSockaddrInet4
}

// connectTo returns a non-blocking socket that has begun to connect. bare is the result of isBare.
func connectTo(addr netip.AddrPort, bare bool) (socket int, err error) {
	raw, size := socketAddress(addr)
	socket, err = unix.Socket(int(raw.Family), unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	if bare {
		withholdAck(socket)
	}
	_, _, errno := syscall.RawSyscall(unix.SYS_CONNECT, uintptr(socket), uintptr(unsafe.Pointer(&raw)), uintptr(size))
	if errno != 0 && errno != unix.EINPROGRESS && errno != unix.EINTR {
		unix.Close(socket)
		return -1, errno
	}
	return socket, nil
}

// withholdAck makes a new socket delay the last packet of its handshake, and send a reset when it is closed. The node's
// program then never gets the connection. MySQL and MariaDB would count it as aborted, and in the end block this host.
//
// A check that sends data must not do this, because a SYN proxy opens its window only after that packet.
func withholdAck(socket int) {
	unix.SetsockoptInt(socket, unix.IPPROTO_TCP, unix.TCP_QUICKACK, 0)
	unix.SetsockoptLinger(socket, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
}

// connectError returns the outcome of a connect to addr, for which poll has returned events.
func connectError(socket int, addr netip.AddrPort, events int16) error {
	if events&unix.POLLERR != 0 {
		code, err := unix.GetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_ERROR)
		if err != nil {
			return err
		}
		if code != 0 {
			return syscall.Errno(code)
		}
	}
	// If nothing listens at a local port, the kernel may choose that port for the socket, which then connects to itself.
	remote, size := socketAddress(addr)
	var local unix.RawSockaddrInet6
	syscall.RawSyscall(unix.SYS_GETSOCKNAME, uintptr(socket), uintptr(unsafe.Pointer(&local)), uintptr(unsafe.Pointer(&size)))
	if local == remote {
		return unix.ECONNREFUSED
	}
	return nil
}

// wasAccepted reports whether the error of a connect means that the node has accepted the connection, and reset it since.
func wasAccepted(err error) bool { return err == unix.ECONNRESET || err == unix.EPIPE }
