package kernel

import (
	"cmp"
	"net/netip"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"roost/internal/traffic/engine/kernel/tcpack"
)

// epoll implements Kernel on Linux. It uses raw system calls: none except wait blocks, so notifying
// the Go scheduler would only add overhead.
type epoll struct {
	socketOptions
	fd     int32
	wakeFD int32 // an eventfd that wakes wait
	ring   *ring // nil if io_uring is unavailable

	alarm   alarm
	yielder yielder
	parking *parking
	// poll is the callback for a parked wait. It is created once, so that waiting does not allocate,
	// and passes its arguments and results in polled.
	poll   func(uintptr) bool
	polled struct {
		events []Event
		n      int
	}
}

func openEpoll() (*epoll, error) {
	ep, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, err
	}
	bell, err := unix.Eventfd(0, unix.EFD_NONBLOCK|unix.EFD_CLOEXEC)
	if err != nil {
		unix.Close(ep)
		return nil, err
	}
	timer, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC)
	if err != nil {
		unix.Close(ep)
		unix.Close(bell)
		return nil, err
	}
	parking, err := openParking()
	if err != nil {
		unix.Close(ep)
		unix.Close(bell)
		unix.Close(timer)
		return nil, err
	}
	s := &epoll{fd: int32(ep), wakeFD: int32(bell), ring: openRing(), alarm: alarm{fd: timer}, parking: parking}
	s.poll = s.pollParked
	errno := cmp.Or(
		s.ctl(unix.EPOLL_CTL_ADD, s.wakeFD, unix.EPOLLIN|unix.EPOLLET, Token{Index: TokenWake}),
		s.ctl(unix.EPOLL_CTL_ADD, int32(timer), unix.EPOLLIN|unix.EPOLLET, Token{Index: tokenAlarm}))
	if errno != 0 {
		s.Release()
		return nil, errno
	}
	return s, nil
}

func (s *epoll) Wake() {
	one := uint64(1)
	syscall.RawSyscall(unix.SYS_WRITE, uintptr(s.wakeFD), uintptr(unsafe.Pointer(&one)), 8)
}

func (s *epoll) ClearWake() {
	var n uint64
	syscall.RawSyscall(unix.SYS_READ, uintptr(s.wakeFD), uintptr(unsafe.Pointer(&n)), 8)
}

func (s *epoll) Release() {
	if s.ring != nil {
		s.ring.close()
	}
	s.parking.close()
	unix.Close(s.alarm.fd)
	unix.Close(int(s.wakeFD))
	unix.Close(int(s.fd))
}

func (s *epoll) ctl(op int, fd int32, events uint32, t Token) syscall.Errno {
	ev := Event{Events: events, Fd: t.Index, Pad: t.Gen}
	_, _, errno := syscall.RawSyscall6(unix.SYS_EPOLL_CTL, uintptr(s.fd), uintptr(op), uintptr(fd), uintptr(unsafe.Pointer(&ev)), 0, 0)
	return errno
}

func (s *epoll) Watch(fd int32, t Token) syscall.Errno {
	return s.ctl(unix.EPOLL_CTL_ADD, fd, unix.EPOLLIN|unix.EPOLLOUT|unix.EPOLLRDHUP|unix.EPOLLET, t)
}

func (s *epoll) Listen(fd int32, t Token) syscall.Errno {
	return s.ctl(unix.EPOLL_CTL_ADD, fd, unix.EPOLLIN, t)
}

func (s *epoll) Unwatch(fd int32) { s.ctl(unix.EPOLL_CTL_DEL, fd, 0, Token{}) }

func (s *epoll) Accept(fd int32) (int32, netip.AddrPort, syscall.Errno) {
	var sa unix.RawSockaddrInet6 // large enough, since Unix socket peers are unnamed
	size := uint32(unsafe.Sizeof(sa))
	n, _, errno := syscall.RawSyscall6(unix.SYS_ACCEPT4, uintptr(fd), uintptr(unsafe.Pointer(&sa)), uintptr(unsafe.Pointer(&size)), unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0, 0)
	if errno != 0 {
		return 0, netip.AddrPort{}, errno
	}
	return int32(n), addrOf(&sa), 0
}

func addrOf(sa *unix.RawSockaddrInet6) netip.AddrPort {
	port := func(p *uint16) uint16 { b := (*[2]byte)(unsafe.Pointer(p)); return uint16(b[0])<<8 | uint16(b[1]) }
	switch sa.Family {
	case unix.AF_INET:
		v4 := (*unix.RawSockaddrInet4)(unsafe.Pointer(sa))
		return netip.AddrPortFrom(netip.AddrFrom4(v4.Addr), port(&v4.Port))
	case unix.AF_INET6:
		return netip.AddrPortFrom(netip.AddrFrom16(sa.Addr).Unmap(), port(&sa.Port))
	}
	return netip.AddrPort{}
}

func (s *epoll) Dial(to *Target) (int32, syscall.Errno) {
	var sa unix.RawSockaddrAny
	size := to.raw(&sa)
	fd, _, errno := syscall.RawSyscall(unix.SYS_SOCKET, uintptr(sa.Addr.Family), unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if errno != 0 {
		return 0, errno
	}
	to.setOptions(int(fd))
	if errno = BindSource(int(fd), to.From); errno == 0 {
		_, _, errno = syscall.RawSyscall(unix.SYS_CONNECT, fd, uintptr(unsafe.Pointer(&sa)), size)
	}
	if errno != 0 && errno != syscall.EINPROGRESS {
		s.Close(int32(fd))
		return 0, errno
	}
	if to.Small && to.Path == "" {
		keepSmall(int32(fd))
	}
	return int32(fd), errno
}

func bind(fd int, local *Target) syscall.Errno {
	var sa unix.RawSockaddrAny
	size := local.raw(&sa)
	_, _, errno := syscall.RawSyscall(unix.SYS_BIND, uintptr(fd), uintptr(unsafe.Pointer(&sa)), size)
	return errno
}

func setsockopt(fd, level, name int, value int32) syscall.Errno {
	_, _, errno := syscall.RawSyscall6(unix.SYS_SETSOCKOPT, uintptr(fd), uintptr(level), uintptr(name), uintptr(unsafe.Pointer(&value)), 4, 0)
	return errno
}

// raw encodes the address as a sockaddr and returns its length.
func (to *Target) raw(sa *unix.RawSockaddrAny) uintptr {
	port := func(p *uint16) {
		b := (*[2]byte)(unsafe.Pointer(p))
		b[0], b[1] = byte(to.Addr.Port()>>8), byte(to.Addr.Port())
	}
	switch {
	case to.Path != "":
		un := (*unix.RawSockaddrUnix)(unsafe.Pointer(sa))
		un.Family = unix.AF_UNIX
		for i := 0; i < len(to.Path) && i < len(un.Path)-1; i++ {
			un.Path[i] = int8(to.Path[i])
		}
		return uintptr(2 + min(len(to.Path), len(un.Path)-1) + 1)
	case to.Addr.Addr().Is4():
		v4 := (*unix.RawSockaddrInet4)(unsafe.Pointer(sa))
		v4.Family = unix.AF_INET
		v4.Addr = to.Addr.Addr().As4()
		port(&v4.Port)
		return unsafe.Sizeof(*v4)
	}
	v6 := (*unix.RawSockaddrInet6)(unsafe.Pointer(sa))
	v6.Family = unix.AF_INET6
	v6.Addr = to.Addr.Addr().As16()
	v6.Scope_id = to.Zone()
	port(&v6.Port)
	return unsafe.Sizeof(*v6)
}

func (s *epoll) SocketError(fd int32) syscall.Errno {
	var code int32
	size := uint32(4)
	_, _, errno := syscall.RawSyscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.SOL_SOCKET, unix.SO_ERROR, uintptr(unsafe.Pointer(&code)), uintptr(unsafe.Pointer(&size)), 0)
	if errno != 0 {
		return errno
	}
	return syscall.Errno(code)
}

func (s *epoll) Unacked(fd int32, reported bool) bool { return tcpack.Unacked(int(fd), reported) }

func (s *epoll) LocalAddr(fd int32) netip.AddrPort {
	var sa unix.RawSockaddrInet6
	size := uint32(unsafe.Sizeof(sa))
	if _, _, errno := syscall.RawSyscall(unix.SYS_GETSOCKNAME, uintptr(fd), uintptr(unsafe.Pointer(&sa)), uintptr(unsafe.Pointer(&size))); errno != 0 {
		return netip.AddrPort{}
	}
	return addrOf(&sa)
}

func (s *epoll) Recv(fd int32, b []byte) (int, syscall.Errno) {
	n, _, errno := syscall.RawSyscall6(unix.SYS_RECVFROM, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), unix.MSG_DONTWAIT, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), 0
}

const sendFlags = unix.MSG_NOSIGNAL | unix.MSG_DONTWAIT

func (s *epoll) Send(fd int32, b []byte) (int, syscall.Errno) { return sendWith(fd, b, sendFlags) }

func sendWith(fd int32, b []byte, flags uint32) (int, syscall.Errno) {
	n, _, errno := syscall.RawSyscall6(unix.SYS_SENDTO, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), uintptr(flags), 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), 0
}

func (s *epoll) Send2(fd int32, a, b []byte) (int, syscall.Errno) {
	iov := [2]unix.Iovec{{Base: unsafe.SliceData(a)}, {Base: unsafe.SliceData(b)}}
	iov[0].SetLen(len(a))
	iov[1].SetLen(len(b))
	m := unix.Msghdr{Iov: &iov[0]}
	m.SetIovlen(2)
	n, _, errno := syscall.RawSyscall(unix.SYS_SENDMSG, uintptr(fd), uintptr(unsafe.Pointer(&m)), sendFlags)
	runtime.KeepAlive(&iov)
	if errno != 0 {
		return 0, errno
	}
	return int(n), 0
}

func (s *epoll) SendAll(all []Op) {
	batched := s.ring != nil && len(all) > 1
	if batched {
		s.ring.do(opSend, sendFlags, all)
	}
	for i := range all {
		op := &all[i]
		if !batched {
			op.N, op.Errno = sendWith(op.FD, op.B, sendFlags|op.flags())
		}
		// Do not leave the held data to close, which discards it if the client has sent more.
		if op.Last && op.Errno == 0 && op.N == len(op.B) {
			s.ShutdownWrite(op.FD)
		}
	}
}

// flags returns the operation's own flags. MSG_MORE makes the kernel hold the data until the next
// send or shutdown.
func (op *Op) flags() uint32 {
	if op.Last {
		return unix.MSG_MORE
	}
	return 0
}

func (s *epoll) Pipe() (Pipe, syscall.Errno) {
	var fds [2]int32
	if _, _, errno := syscall.RawSyscall(unix.SYS_PIPE2, uintptr(unsafe.Pointer(&fds)), unix.O_NONBLOCK|unix.O_CLOEXEC, 0); errno != 0 {
		return Pipe{}, errno
	}
	size, _, errno := syscall.RawSyscall(unix.SYS_FCNTL, uintptr(fds[0]), unix.F_SETPIPE_SZ, PipeSize)
	if errno != 0 {
		if size, _, errno = syscall.RawSyscall(unix.SYS_FCNTL, uintptr(fds[0]), unix.F_GETPIPE_SZ, 0); errno != 0 {
			size = 4096
		}
	}
	return Pipe{R: fds[0], W: fds[1], Size: int(size)}, 0
}

func (s *epoll) Splice(from, to int32, n int) (int, syscall.Errno) {
	m, _, errno := syscall.RawSyscall6(unix.SYS_SPLICE, uintptr(from), 0, uintptr(to), 0, uintptr(n), unix.SPLICE_F_MOVE|unix.SPLICE_F_NONBLOCK)
	if errno != 0 {
		return 0, errno
	}
	return int(m), 0
}

func (s *epoll) ShutdownWrite(fd int32) {
	syscall.RawSyscall(unix.SYS_SHUTDOWN, uintptr(fd), unix.SHUT_WR, 0)
}

func (s *epoll) Abort(fd int32) {
	l := unix.Linger{Onoff: 1}
	syscall.RawSyscall6(unix.SYS_SETSOCKOPT, uintptr(fd), unix.SOL_SOCKET, unix.SO_LINGER, uintptr(unsafe.Pointer(&l)), unsafe.Sizeof(l), 0)
	s.Close(fd)
}

func (s *epoll) Close(fd int32) { syscall.RawSyscall(unix.SYS_CLOSE, uintptr(fd), 0, 0) }

// RecvAll does nothing without a ring, because prefetching would then only add a copy.
func (s *epoll) RecvAll(all []Op) {
	if s.ring != nil {
		s.ring.do(opRecv, unix.MSG_DONTWAIT, all)
		return
	}
	for i := range all {
		all[i].Errno = syscall.EINTR
	}
}
