package services

import (
	"context"
	"io"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"roost/internal/services/sockets"
	"roost/internal/services/supervisor"
)

// forwards tracks the connections that are forwarded to a program's own port. Bytes are copied
// without inspection, as if the program had accepted the connection itself.
type forwards struct {
	accepts sync.WaitGroup
	running sync.WaitGroup

	mu    sync.Mutex
	conns map[net.Conn]struct{}
	ended bool
}

// dialTime is the timeout for connecting to a program, whose accept queue may be full.
const dialTime = 30 * time.Second

// ForwardQueued passes the clients that are queued on a released socket to the listener that has
// replaced it. Closing the socket would reset them.
func (s *Services) ForwardQueued(ln net.Listener) {
	socket, ok := ln.(interface {
		syscall.Conn
		SetDeadline(time.Time) error
	})
	// The deadline ends the wait for a client that a draining program has accepted first.
	if !ok || socket.SetDeadline(time.Now().Add(time.Second)) != nil {
		return
	}
	queued, _ := sockets.Queued(socket)
	for range queued {
		client, err := ln.Accept()
		if err != nil {
			return
		}
		s.forwards.giveBack(client)
	}
}

// giveBack forwards a connection to its original destination, where another listener has taken
// over. A client from another host is reset instead, because it would be mistaken for a local one.
func (f *forwards) giveBack(client net.Conn) {
	to := client.LocalAddr().String()
	if source, ok := supervisor.SourceFor(client, to); ok {
		f.run(client, net.TCPAddrFromAddrPort(netip.AddrPortFrom(source, 0)), to)
		return
	}
	reset(client)
}

// giveBackAny is like giveBack, but also forwards a client of another host. That client has not connected to loopback, so
// the kernel does not choose loopback as the source.
func (f *forwards) giveBackAny(client net.Conn) {
	if ipOf(client.LocalAddr()).IsLoopback() {
		f.giveBack(client)
		return
	}
	f.run(client, nil, client.LocalAddr().String())
}

func reset(c net.Conn) {
	c.(*net.TCPConn).SetLinger(0)
	c.Close()
}

// run forwards a connection in the background. from is the source address, or nil for any.
func (f *forwards) run(client net.Conn, from net.Addr, to string) {
	if !f.add(client) {
		client.Close()
		return
	}
	f.running.Go(func() {
		defer f.remove(client)
		program, err := (&net.Dialer{LocalAddr: from, Timeout: dialTime}).Dial("tcp", to)
		if err != nil {
			client.(*net.TCPConn).SetLinger(0) // reset the client, as a direct connection would be
			return
		}
		if !f.add(program) {
			program.Close()
			return
		}
		defer f.remove(program)
		var back sync.WaitGroup
		back.Go(func() { copyOneWay(client, program) })
		copyOneWay(program, client)
		back.Wait()
	})
}

// copyOneWay copies data in one direction and then propagates EOF. On error it resets both connections.
func copyOneWay(to, from net.Conn) {
	if _, err := io.Copy(to, from); err != nil {
		reset(to)
		reset(from)
		return
	}
	to.(*net.TCPConn).CloseWrite()
}

// add registers c. It returns false if drain has already cut off all connections.
func (f *forwards) add(c net.Conn) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.conns == nil {
		f.conns = map[net.Conn]struct{}{}
	}
	f.conns[c] = struct{}{}
	return !f.ended
}

func (f *forwards) remove(c net.Conn) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.conns, c)
	c.Close()
}

// drain waits for all forwarded connections to end, and closes them when ctx is done. The listeners
// must already be closed.
func (f *forwards) drain(ctx context.Context) {
	f.accepts.Wait()
	defer context.AfterFunc(ctx, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.ended = true
		for c := range f.conns {
			c.Close()
		}
	})()
	f.running.Wait()
}
