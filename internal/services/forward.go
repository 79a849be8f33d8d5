package services

import (
	"context"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"roost/internal/services/supervisor"
)

// forwards are connections that are carried to a program's own port. The bytes are not looked at, as if the program had accepted them.
type forwards struct {
	accepts sync.WaitGroup
	running sync.WaitGroup

	mu    sync.Mutex
	conns map[net.Conn]struct{}
	ended bool
}

// dialTime is how long a program's queue may be full.
const dialTime = 30 * time.Second

// giveBack forwards a connection that was accepted too late to its own destination, where a program now accepts. A client from another
// host is reset, because the program would take it for a local one.
func (f *forwards) giveBack(client net.Conn) {
	to := client.LocalAddr().String()
	if source, ok := supervisor.SourceFor(client, to); ok {
		f.run(client, net.TCPAddrFromAddrPort(netip.AddrPortFrom(source, 0)), to)
		return
	}
	client.(*net.TCPConn).SetLinger(0)
	client.Close()
}

// run forwards a connection in the background. from is our own address, or nil for any.
func (f *forwards) run(client net.Conn, from net.Addr, to string) {
	if !f.add(client) {
		client.Close()
		return
	}
	f.running.Go(func() {
		defer f.remove(client)
		program, err := (&net.Dialer{LocalAddr: from, Timeout: dialTime}).Dial("tcp", to)
		if err != nil {
			client.(*net.TCPConn).SetLinger(0) // the client sees a reset, as it would without us
			return
		}
		if !f.add(program) {
			program.Close()
			return
		}
		defer f.remove(program)
		var back sync.WaitGroup
		back.Go(func() { carry(client, program) })
		carry(program, client)
		back.Wait()
	})
}

// carry copies what one end says, and then its end. An end that broke breaks the other.
func carry(to, from net.Conn) {
	if _, err := io.Copy(to, from); err != nil {
		for _, c := range []net.Conn{to, from} {
			c.(*net.TCPConn).SetLinger(0)
			c.Close()
		}
		return
	}
	to.(*net.TCPConn).CloseWrite()
}

// add reports false after the end.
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

// drain waits until all have ended. At the end of ctx it cuts them off. Nobody accepts any more.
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
