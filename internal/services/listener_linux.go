package services

import (
	"errors"
	"net"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"roost/internal/services/supervisor/protocol"
)

// listener accepts from sockets that a program may take over at any time and switch to blocking
// mode. It therefore polls before accepting, on one goroutine per socket, and Close does not wait
// for those goroutines. If the program accepts a connection first, the goroutine blocks until the
// next one arrives. Connections accepted after Close are passed to late.
type listener struct {
	address  net.Addr
	accepted chan net.Conn
	closed   chan struct{}
	close    func() error
	late     func(net.Conn)
}

// newListener returns a listener for sockets and takes ownership of their files.
func newListener(sockets []protocol.Listener, late func(net.Conn)) (net.Listener, error) {
	if len(sockets) == 0 {
		return nil, errors.New("service has no listener")
	}
	address, err := net.ResolveTCPAddr("tcp", sockets[0].Address)
	wake, wakes, perr := os.Pipe()
	if err = errors.Join(err, perr); err != nil {
		for _, s := range sockets {
			s.File.Close()
		}
		return nil, err
	}
	l := &listener{address: address, accepted: make(chan net.Conn), closed: make(chan struct{}), late: late}
	l.close = sync.OnceValue(func() error {
		close(l.closed)
		return wakes.Close()
	})
	var all sync.WaitGroup
	for _, s := range sockets {
		all.Go(func() {
			defer s.File.Close()
			l.accept(s.File, wake)
		})
	}
	go func() {
		all.Wait()
		wake.Close()
	}()
	return l, nil
}

// acceptPause is the delay in milliseconds before retrying a failed accept.
const acceptPause = 100

// accept accepts from socket until the listener is closed or the socket is shut down.
func (l *listener) accept(socket, wake *os.File) {
	fd := -1
	woken := -1
	for file, number := range map[*os.File]*int{socket: &fd, wake: &woken} {
		raw, err := file.SyscallConn()
		if err != nil {
			return
		}
		raw.Control(func(n uintptr) { *number = int(n) }) // both stay open until we return
	}
	for {
		ready := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}, {Fd: int32(woken), Events: unix.POLLIN}}
		if _, err := unix.Poll(ready, -1); err != nil && err != unix.EINTR {
			return
		}
		if ready[1].Revents != 0 || ready[0].Revents&(unix.POLLERR|unix.POLLNVAL) != 0 {
			return
		}
		if ready[0].Revents == 0 {
			continue
		}
		n, _, err := unix.Accept4(fd, unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC)
		switch err {
		case nil:
		case unix.EAGAIN, unix.EINTR, unix.ECONNABORTED:
			continue
		case unix.EINVAL: // the socket is no longer listening
			return
		default: // usually too many open files
			unix.Poll(ready[1:], acceptPause)
			continue
		}
		file := os.NewFile(uintptr(n), "connection")
		c, err := net.FileConn(file)
		file.Close()
		if err != nil {
			continue
		}
		select {
		case l.accepted <- c:
		case <-l.closed:
			l.late(c)
		}
	}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.accepted:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Addr() net.Addr { return l.address }

func (l *listener) Close() error { return l.close() }
