package listen

import (
	"errors"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// lazyListener is a listening TCP socket that is registered with Go's netpoller only on the first
// Accept. The event loops accept from the descriptor directly. If it were registered, every new
// connection would also wake the Go scheduler, which accounts for a third of the total cost of a
// short connection.
type lazyListener struct {
	addr net.Addr

	mu sync.Mutex // guards the next two fields
	fd int        // -1 after Close
	ln net.Listener
}

// newLazyListener converts a TCP listener to a lazyListener and closes the original. It returns
// other listeners unchanged.
func newLazyListener(ln net.Listener) (net.Listener, error) {
	if _, ok := ln.(*net.TCPListener); !ok {
		return ln, nil
	}
	defer ln.Close()
	fd, err := duplicateFD(ln)
	if err != nil {
		return nil, err
	}
	return &lazyListener{addr: ln.Addr(), fd: fd}, nil
}

// netListener returns a listener that is registered with the netpoller, creating it on first use.
func (s *lazyListener) netListener() (net.Listener, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fd < 0 {
		return nil, &net.OpError{Op: "accept", Net: s.addr.Network(), Addr: s.addr, Err: net.ErrClosed}
	}
	if s.ln == nil {
		fd, err := duplicateFD((*lockedRawConn)(s))
		if err != nil {
			return nil, err
		}
		f := os.NewFile(uintptr(fd), "")
		defer f.Close() // the listener has a duplicate
		s.ln, err = net.FileListener(f)
		if err != nil {
			return nil, err
		}
	}
	return s.ln, nil
}

func (s *lazyListener) Accept() (net.Conn, error) {
	ln, err := s.netListener()
	if err != nil {
		return nil, err
	}
	return ln.Accept()
}

// SetDeadline sets the deadline for Accept, like that of [net.TCPListener].
func (s *lazyListener) SetDeadline(t time.Time) error {
	ln, err := s.netListener()
	if err != nil {
		return err
	}
	return ln.(*net.TCPListener).SetDeadline(t)
}

func (s *lazyListener) Addr() net.Addr { return s.addr }

func (s *lazyListener) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fd < 0 {
		return &net.OpError{Op: "close", Net: s.addr.Network(), Addr: s.addr, Err: net.ErrClosed}
	}
	err := os.NewSyscallError("close", syscall.Close(s.fd))
	s.fd = -1
	if s.ln != nil {
		err = errors.Join(err, s.ln.Close())
	}
	return err
}

// SyscallConn gives access to the descriptor, for example to duplicate it, while it is open.
func (s *lazyListener) SyscallConn() (syscall.RawConn, error) { return (*rawConn)(s), nil }

// rawConn implements syscall.RawConn for a lazyListener.
type rawConn lazyListener

func (o *rawConn) Control(f func(fd uintptr)) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return (*lockedRawConn)(o).Control(f)
}

func (*rawConn) Read(func(uintptr) bool) error  { return errors.ErrUnsupported }
func (*rawConn) Write(func(uintptr) bool) error { return errors.ErrUnsupported }

// lockedRawConn is like rawConn, for callers that already hold the lock.
type lockedRawConn lazyListener

func (l *lockedRawConn) SyscallConn() (syscall.RawConn, error) { return l, nil }

func (l *lockedRawConn) Control(f func(fd uintptr)) error {
	if l.fd < 0 {
		return net.ErrClosed
	}
	f(uintptr(l.fd))
	return nil
}

func (*lockedRawConn) Read(func(uintptr) bool) error  { return errors.ErrUnsupported }
func (*lockedRawConn) Write(func(uintptr) bool) error { return errors.ErrUnsupported }
