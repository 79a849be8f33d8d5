//go:build amd64 || arm64

package launch

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A program retries a refused accept immediately while clients are waiting, so each refusal is
// delayed by this many milliseconds. The delay is short for an event loop, which has other work to
// do.
const (
	eventLoopDelay = 1
	blockingDelay  = 20
)

// accept handles an accept call. While the gate is closed, the call returns a readiness check's
// connection, or fails with an error that programs retry.
func (c *calls) accept(call *notification, reply *response) bool {
	if c.program.Gate == nil {
		return false
	}
	open, probes := c.program.Gate()
	return !open && c.withSocket(call, func(own tcpSocket) bool {
		if !own.given {
			return false
		}
		errno := unix.EINTR
		delay := blockingDelay
		if flags, _ := unix.FcntlInt(uintptr(own.fd), unix.F_GETFL, 0); flags&unix.O_NONBLOCK != 0 {
			errno = unix.EAGAIN
			delay = eventLoopDelay
		}
		if fd, ok := c.handOver(call, probes, delay); ok {
			reply.Value = int64(fd)
			return true
		}
		if open, _ := c.program.Gate(); open {
			return false
		}
		reply.Error = -int32(errno)
		return true
	})
}

// handOver waits up to delay milliseconds for a connection on probes, installs it in the program,
// and returns its descriptor there.
func (c *calls) handOver(call *notification, probes syscall.Conn, delay int) (fd int, ok bool) {
	flags := 0
	if call.Number == unix.SYS_ACCEPT4 {
		flags = int(call.Args[3]) & (unix.SOCK_NONBLOCK | unix.SOCK_CLOEXEC)
	}
	if probes == nil {
		unix.Poll(nil, delay)
		return 0, false
	}
	raw, err := probes.SyscallConn()
	if err != nil {
		return 0, false
	}
	name := make([]byte, unix.SizeofSockaddrInet6)
	size := uint32(len(name))
	conn := -1
	raw.Control(func(listener uintptr) {
		unix.Poll([]unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}, delay)
		n, _, errno := unix.Syscall6(unix.SYS_ACCEPT4, listener, uintptr(unsafe.Pointer(&name[0])), uintptr(unsafe.Pointer(&size)),
			uintptr(flags|unix.SOCK_CLOEXEC), 0, 0)
		if errno == 0 {
			conn = int(n)
		}
	})
	if conn < 0 {
		return 0, false
	}
	defer unix.Close(conn)
	if call.Args[1] != 0 && (!c.waits(call) || writeAddress(call, name[:size]) != nil) {
		return 0, false
	}
	add := addFile{ID: call.ID, Source: uint32(conn), OfFile: uint32(flags & unix.O_CLOEXEC)}
	n, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(c.fd), notifyAdd, uintptr(unsafe.Pointer(&add)))
	return int(n), errno == 0
}
