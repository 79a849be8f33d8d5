package main

import (
	"fmt"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// poller is an epoll set of sockets, each registered once and edge-triggered. The upstream and the
// load generator each run on one dedicated thread, so they can block in raw system calls that
// bypass the Go scheduler.
type poller struct {
	fd     int
	wide   bool // listeners accept on all loopback addresses
	events [512]unix.EpollEvent
}

func newPoller() (*poller, error) {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create an epoll set: %w", err)
	}
	return &poller{fd: fd}, nil
}

// add registers a socket under an id. Its events carry gen, to distinguish them from stale events
// of an earlier socket.
func (p *poller) add(fd, id int, gen int32) error {
	ev := unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLOUT | unix.EPOLLRDHUP | unix.EPOLLET&0xffffffff, Fd: int32(id), Pad: gen}
	if err := unix.EpollCtl(p.fd, unix.EPOLL_CTL_ADD, fd, &ev); err != nil {
		return fmt.Errorf("register a socket: %w", err)
	}
	return nil
}

// listen opens a loopback port, or a free one if want is 0, and registers it under an id.
func (p *poller) listen(want, id int) (fd, port int, err error) {
	fd, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, 0, fmt.Errorf("make a listener: %w", err)
	}
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
		return -1, 0, fmt.Errorf("set SO_REUSEADDR: %w", err)
	}
	address := &unix.SockaddrInet4{Addr: loopback, Port: want}
	if p.wide {
		address.Addr = [4]byte{}
		if err := unix.BindToDevice(fd, "lo"); err != nil {
			return -1, 0, fmt.Errorf("restrict a listener to loopback: %w", err)
		}
	}
	if err := unix.Bind(fd, address); err != nil {
		return -1, 0, fmt.Errorf("bind a listener: %w", err)
	}
	if err := unix.Listen(fd, 4096); err != nil {
		return -1, 0, fmt.Errorf("listen: %w", err)
	}
	sa, err := unix.Getsockname(fd)
	if err != nil {
		return -1, 0, fmt.Errorf("look up a listener's port: %w", err)
	}
	return fd, sa.(*unix.SockaddrInet4).Port, p.add(fd, id, 0)
}

// wait returns the ready events, waiting up to timeout. A negative timeout waits indefinitely.
func (p *poller) wait(timeout time.Duration) ([]unix.EpollEvent, error) {
	var ts *unix.Timespec
	if timeout >= 0 {
		t := unix.NsecToTimespec(int64(timeout))
		ts = &t
	}
	n, _, e := syscall.RawSyscall6(unix.SYS_EPOLL_PWAIT2, uintptr(p.fd), uintptr(unsafe.Pointer(&p.events[0])),
		uintptr(len(p.events)), uintptr(unsafe.Pointer(ts)), 0, 0)
	if e != 0 && e != unix.EINTR {
		return nil, fmt.Errorf("wait for sockets (epoll_pwait2, Linux 5.11): %w", e)
	}
	if e == unix.EINTR {
		n = 0
	}
	return p.events[:n], nil
}

// read and write are only used on non-blocking sockets, so they also bypass the scheduler.
func read(fd int, b []byte) (int, syscall.Errno) {
	n, _, e := syscall.RawSyscall(unix.SYS_READ, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
	if e != 0 {
		return 0, e
	}
	return int(n), 0
}

func write(fd int, b []byte) (int, syscall.Errno) {
	n, _, e := syscall.RawSyscall(unix.SYS_WRITE, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
	if e != 0 {
		return 0, e
	}
	return int(n), 0
}

func noDelay(fd int) error {
	if err := unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1); err != nil {
		return fmt.Errorf("set TCP_NODELAY: %w", err)
	}
	return nil
}

// latePort defers the choice of a local port until connect, so that the port only has to be unique
// per destination.
func latePort(_, _ string, c syscall.RawConn) error {
	var err error
	if e := c.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1)
	}); e != nil {
		return e
	}
	return err
}
