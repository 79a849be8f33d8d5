package kernel

import (
	"net/netip"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/traffic/engine/kernel/tcpack"
)

// poll implements Kernel with poll(2), for systems without epoll. It supports neither splicing nor
// io_uring, and each wait scans all sockets.
//
// Loops expect edge-triggered events. So once a condition has been reported, it is not polled again
// until a read finds the socket empty or a write finds it full.
//
// The implementation relies only on behavior that macOS provides (see poll_nocancel and
// poll_callback in XNU's sys_generic.c). There, POLLHUP means that a polled direction has closed,
// and it masks POLLOUT. A socket with no requested events reports nothing.
type poll struct {
	socketOptions
	sockets []polled
	index   map[int32]int // maps a descriptor to its position in sockets
	asked   []unix.PollFd
	joined  []byte // scratch buffer for Send2
	wakeFDs [2]int
	last    int  // last socket scanned; the scan resumes here so that no socket starves
	more    bool // the last wait filled the event slice

	call func([]unix.PollFd, int) (int, error) // unix.Poll
}

type polled struct {
	fd      int32
	token   Token
	events  int16  // events to wait for
	repeats bool   // level-triggered: events stay armed after they are reported
	ready   uint32 // EvIn and EvOut, if not yet reported
	closed  uint32 // EvRdHup and EvHup, if detected
}

// maxPolled is the maximum number of sockets per loop. On macOS, poll fails with more than
// OPEN_MAX.
const maxPolled = 10240

// OpenPoll opens the poll(2) implementation. call is unix.Poll, except in tests.
func OpenPoll(call func([]unix.PollFd, int) (int, error)) (Kernel, error) {
	fds, err := SocketPair()
	if err != nil {
		return nil, err
	}
	p := &poll{index: map[int32]int{}, wakeFDs: fds, call: call}
	p.Listen(int32(fds[0]), Token{Index: TokenWake})
	return p, nil
}

func (p *poll) Wait(events []Event, d time.Duration, _ bool) (n int, _ syscall.Errno) {
	if p.more {
		d = 0
	}
	if errno := p.ask(func(s *polled) int16 { return s.events }, d); errno != 0 {
		return 0, errno
	}
	p.ask((*polled).probe, 0) // after a failure, the next wait finds the same events
	for looked := 0; looked < len(p.sockets) && n < len(events); looked++ {
		p.last = (p.last + 1) % len(p.sockets)
		if s := &p.sockets[p.last]; s.ready != 0 {
			events[n] = Event{Events: s.ready | s.closed, Fd: s.token.Index, Pad: s.token.Gen}
			s.ready = 0
			n++
		}
	}
	// poll does not order events. Handle broken sockets first, so that no work is started for a
	// client that is gone.
	slices.SortStableFunc(events[:n], func(a, b Event) int { return int(b.Events&EvHup) - int(a.Events&EvHup) })
	p.more = n == len(events)
	return n, 0
}

// ask polls each socket for the events that question returns, and records the results.
func (p *poll) ask(question func(*polled) int16, d time.Duration) syscall.Errno {
	p.asked = p.asked[:0]
	for i := range p.sockets {
		events := question(&p.sockets[i])
		if events&unix.POLLIN != 0 {
			events |= pollRdHup
		}
		if events != 0 {
			p.asked = append(p.asked, unix.PollFd{Fd: p.sockets[i].fd, Events: events})
		}
	}
	if len(p.asked) == 0 {
		return 0
	}
	if _, err := p.call(p.asked, int((d+time.Millisecond-1)/time.Millisecond)); err != nil {
		return errnoOf(err)
	}
	for _, a := range p.asked {
		if a.Revents != 0 {
			p.sockets[p.index[a.Fd]].note(a.Events, a.Revents)
		}
	}
	return 0
}

// probe returns the events to poll for in order to detect the close of a socket that is not being
// read. They cannot be part of the blocking wait, because unread data or writability would end
// every wait immediately.
func (s *polled) probe() int16 {
	switch {
	case s.closed == EvRdHup:
		return unix.POLLOUT
	case s.closed == 0 && s.ready == 0 && s.events&unix.POLLIN == 0:
		return unix.POLLIN
	}
	return 0
}

// note translates the result of poll into epoll events.
func (s *polled) note(asked, got int16) {
	before := s.closed
	switch {
	case got&(unix.POLLERR|unix.POLLNVAL) != 0, got&unix.POLLHUP != 0 && asked&unix.POLLIN == 0:
		s.closed = EvRdHup | EvHup
		got = unix.POLLIN | unix.POLLOUT
	case got&(unix.POLLHUP|pollRdHup) != 0:
		s.closed = s.closed | EvRdHup
		got = got | unix.POLLIN
	}
	if got&s.events&unix.POLLIN != 0 || s.closed != before {
		s.ready |= EvIn
	}
	if got&s.events&unix.POLLOUT != 0 {
		s.ready |= EvOut
	}
	if !s.repeats {
		s.events &^= got
	}
}

func (p *poll) Wake() { unix.Write(p.wakeFDs[1], []byte{0}) }

func (p *poll) ClearWake() {
	var all [64]byte
	unix.Read(p.wakeFDs[0], all[:])
}

func (p *poll) Release() {
	unix.Close(p.wakeFDs[0])
	unix.Close(p.wakeFDs[1])
}

func (p *poll) Watch(fd int32, t Token) syscall.Errno {
	return p.add(polled{fd: fd, token: t, events: unix.POLLIN | unix.POLLOUT})
}

func (p *poll) Listen(fd int32, t Token) syscall.Errno {
	return p.add(polled{fd: fd, token: t, events: unix.POLLIN, repeats: true})
}

func (p *poll) add(s polled) syscall.Errno {
	if len(p.sockets) == maxPolled {
		return syscall.EMFILE
	}
	p.index[s.fd] = len(p.sockets)
	p.sockets = append(p.sockets, s)
	return 0
}

func (p *poll) Unwatch(fd int32) {
	if i, ok := p.index[fd]; ok {
		last := p.sockets[len(p.sockets)-1]
		p.sockets[i] = last
		p.index[last.fd] = i
		p.sockets = p.sockets[:len(p.sockets)-1]
		delete(p.index, fd)
	}
}

func (p *poll) Accept(fd int32) (int32, netip.AddrPort, syscall.Errno) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	c, from, err := unix.Accept(int(fd))
	if err != nil {
		return 0, netip.AddrPort{}, errnoOf(err)
	}
	setUp(c)
	SetTCPOptions(c) // not all systems inherit the options from the listener
	return int32(c), addrPortOf(from), 0
}

func (to *Target) sockaddr() (int, unix.Sockaddr) {
	family := unix.AF_UNIX
	address := unix.Sockaddr(&unix.SockaddrUnix{Name: to.Path})
	if ip, port := to.Addr.Addr(), int(to.Addr.Port()); ip.Is4() {
		family = unix.AF_INET
		address = &unix.SockaddrInet4{Addr: ip.As4(), Port: port}
	} else if ip.IsValid() {
		family = unix.AF_INET6
		address = &unix.SockaddrInet6{Addr: ip.As16(), Port: port, ZoneId: to.Zone()}
	}
	return family, address
}

func (p *poll) Dial(to *Target) (int32, syscall.Errno) {
	family, address := to.sockaddr()
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fd, err := unix.Socket(family, unix.SOCK_STREAM, 0)
	if err != nil {
		return 0, errnoOf(err)
	}
	setUp(fd)
	to.setOptions(fd)
	if errno := BindSource(fd, to.From); errno != 0 {
		unix.Close(fd)
		return 0, errno
	}
	if err = unix.Connect(fd, address); err != nil && err != unix.EINPROGRESS {
		unix.Close(fd)
	}
	return int32(fd), errnoOf(err)
}

func (p *poll) SocketError(fd int32) syscall.Errno {
	code, err := unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_ERROR)
	if err != nil {
		return errnoOf(err)
	}
	return syscall.Errno(code)
}

func (p *poll) LocalAddr(fd int32) netip.AddrPort {
	address, _ := unix.Getsockname(int(fd))
	return addrPortOf(address)
}

func (p *poll) Unacked(fd int32, reported bool) bool { return tcpack.Unacked(int(fd), reported) }

func (p *poll) Recv(fd int32, b []byte) (int, syscall.Errno) {
	n, err := unix.Read(int(fd), b)
	if n > 0 || err == unix.EAGAIN {
		p.sockets[p.index[fd]].events |= unix.POLLIN
	}
	return max(n, 0), errnoOf(err)
}

// Send needs no MSG_NOSIGNAL: Go ignores SIGPIPE, except on standard output and error (package
// os/signal).
func (p *poll) Send(fd int32, b []byte) (int, syscall.Errno) {
	n, err := unix.Write(int(fd), b)
	if (err == nil && n < len(b)) || err == unix.EAGAIN {
		p.sockets[p.index[fd]].events |= unix.POLLOUT
	}
	return max(n, 0), errnoOf(err)
}

func (p *poll) Send2(fd int32, a, b []byte) (int, syscall.Errno) {
	p.joined = append(append(p.joined[:0], a...), b...)
	return p.Send(fd, p.joined)
}

func (p *poll) SendAll(all []Op) {
	for i := range all {
		all[i].N, all[i].Errno = p.Send(all[i].FD, all[i].B)
	}
}

func (p *poll) RecvAll(all []Op) {
	for i := range all {
		all[i].Errno = syscall.EINTR
	}
}

func (p *poll) Pipe() (Pipe, syscall.Errno) { return Pipe{}, syscall.ENOSYS }

func (p *poll) Splice(int32, int32, int) (int, syscall.Errno) { return 0, syscall.ENOSYS }

func (p *poll) ShutdownWrite(fd int32) {
	p.sockets[p.index[fd]].events &^= unix.POLLOUT // our own half-close would be reported as POLLHUP
	unix.Shutdown(int(fd), unix.SHUT_WR)
}

func (p *poll) Abort(fd int32) {
	unix.SetsockoptLinger(int(fd), unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
	p.Close(fd)
}

func (p *poll) Close(fd int32) {
	p.Unwatch(fd)
	unix.Close(int(fd))
}

// errnoOf converts an error from package unix, or nil, to an errno.
func errnoOf(err error) syscall.Errno {
	errno, _ := err.(syscall.Errno)
	return errno
}

func addrPortOf(address unix.Sockaddr) netip.AddrPort {
	switch a := address.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
	case *unix.SockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16(a.Addr).Unmap(), uint16(a.Port))
	}
	return netip.AddrPort{}
}
