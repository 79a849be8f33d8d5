package engine

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/format/pki"
	"roost/internal/traffic/engine/kernel"
)

// A listener's sockets and connections are distributed over the loops.
//
//	assignSockets     called by Serve; assigns each socket to a loop (addSocket)
//	accept            a socket has pending connections
//	admit             count the connection and choose a loop for it
//	adopt             on that loop, watch the connection and set it up (listener_setup.go)
//	drain             stop accepting, after Retire, Drain, HandOver or the end of
//	                  Serve's context
//	checkListeners    later, close the draining sockets

// listener is the state of one Serve call, shared by all loops.
type listener struct {
	engine    *Engine
	source    net.Listener
	id        core.ListenerID
	tlsConfig func() *tls.Config // returns nil for cleartext

	revoked atomic.Pointer[func() pki.Revoked] // nil until AbortRevoked is called

	protocol      core.ListenProtocol // as configured when the listener was opened
	proxyProtocol bool                // likewise; connections begin with a PROXY header

	*listenerCounts
	// grace is nonzero while the listener drains. It is the time, in nanoseconds, in which an idle
	// connection may still send a request.
	grace atomic.Int64

	refs          atomic.Int64 // one per connection, plus one for Serve while sockets are open
	openSockets   atomic.Int64
	socketsClosed chan struct{}
	empty         chan struct{} // closed when refs drops to zero
}

// listenerCounts holds the counters of a listener ID. They are shared with earlier listeners that
// had the same ID.
type listenerCounts struct {
	connCount          atomic.Int64 // open connections
	held               atomic.Int64 // requests and TCP connections that wait for a held tenant
	streamLimitReached atomic.Uint64
	refused            atomic.Uint64
	refusedAt          mono.Atomic // time of the last refusal

	handshakes, failedHandshakes atomic.Uint64
	handshakeError               atomic.Pointer[error] // cause of the last failure

	nearLimit, atLimit warning
}

// listenSocket is a listening socket of a loop.
type listenSocket struct {
	listener *listener
	fd       int32
	index    int // position in loop.sockets
	// acceptUntil is nonzero while the socket drains. Queued connections are accepted until then.
	acceptUntil mono.Time
	// pausedUntil is nonzero while accepting is paused for lack of descriptors or memory.
	pausedUntil mono.Time
	pause       time.Duration // length of the last pause; grows with each failure
	// inherits is set once the accept queue has been seen empty. From then on, all connections
	// inherit the socket options that assignSockets set.
	inherits bool
}

const (
	// acceptGrace is how long a draining socket keeps accepting. Clients in the kernel's accept
	// queue have already completed the handshake and would otherwise see a reset.
	acceptGrace = 20 * time.Millisecond
	// maxAcceptGrace is the maximum extension of acceptGrace while connections keep arriving.
	maxAcceptGrace = time.Second
	// idleGrace is how long an idle connection stays open during a drain, so that a request that is
	// already in transit does not fail.
	idleGrace = 500 * time.Millisecond
	// handOverGrace replaces idleGrace during a handover, which is less urgent.
	handOverGrace = 2 * time.Second
	// acceptBatch is the maximum number of connections accepted per event. If more are pending,
	// another event follows immediately.
	acceptBatch = 64

	minAcceptPause, maxAcceptPause = 5 * time.Millisecond, time.Second

	// maxImbalance is how many more connections than another loop a loop may have, in addition to
	// an eighth of its own count. The slack exists because handing a connection to another loop has
	// a cost.
	maxImbalance = 4
	// A single HTTP/2 connection can keep a loop busy, so a loop also evens out smaller imbalances. It
	// does so once in spreadEvery, in bursts of one connection per loop, which costs next to nothing when
	// clients connect for each request.
	spreadEvery = time.Second
)

// assignSockets gives each socket of the listener to a loop.
func (ln *listener) assignSockets() error {
	if !hasSockets(ln.source) {
		ln.openSockets.Store(1)
		ln.engine.background.Go(ln.acceptEach)
		return nil
	}
	sockets := []net.Listener{ln.source}
	if several, ok := ln.source.(interface{ Sockets() []net.Listener }); ok {
		sockets = several.Sockets()
	}
	ln.openSockets.Store(int64(len(sockets)))
	for i, socket := range sockets {
		fd, err := dupSocket(socket)
		if err != nil {
			for range len(sockets) - i {
				ln.socketClosed()
			}
			return fmt.Errorf("serve %s: %w", socket.Addr(), err)
		}
		kernel.SetTCPOptions(int(fd)) // accepted connections inherit the options, which saves system calls
		l := ln.engine.loops[i%len(ln.engine.loops)]
		if !l.post(func(l *loop) { l.addSocket(ln, fd) }) {
			unix.Close(int(fd))
			ln.socketClosed()
		}
	}
	return nil
}

func hasSockets(source net.Listener) bool {
	switch source.(type) {
	case syscall.Conn, interface{ Sockets() []net.Listener }:
		return true
	}
	return false
}

// acceptEach serves a listener that the loops cannot poll. It accepts connections and passes them
// to the loops until the listener is closed.
func (ln *listener) acceptEach() {
	defer ln.socketClosed()
	for pause := time.Duration(0); ; {
		switch err := ln.acceptOne(); {
		case err == nil:
			pause = 0
		case errors.Is(err, net.ErrClosed) || ln.draining():
			return
		default: // usually out of descriptors or memory
			pause = ln.nextPause(pause, err)
			time.Sleep(pause)
		}
	}
}

func (ln *listener) acceptOne() error {
	c, err := ln.source.Accept()
	if err != nil {
		return err
	}
	var from netip.AddrPort
	if tcp, ok := c.RemoteAddr().(*net.TCPAddr); ok {
		from = tcp.AddrPort()
	}
	fd, err := dupSocket(c)
	c.Close()
	if err != nil {
		return err
	}
	ln.refs.Add(1) // held until a loop has counted the connection
	if !ln.engine.loops[0].post(func(l *loop) { l.admit(ln, fd, from); ln.release() }) {
		unix.Close(int(fd))
		ln.release()
	}
	return nil
}

// nextPause returns the backoff after an accept error. It logs the first error of a series, for
// which last is 0.
func (ln *listener) nextPause(last time.Duration, err error) time.Duration {
	if last == 0 {
		ln.engine.opts.Log.Warn("failed to accept connections; retrying", "listener", ln.source.Addr().String(), "error", err)
	}
	return min(max(2*last, minAcceptPause), maxAcceptPause)
}

// dupSocket duplicates the descriptor of a listener or connection. The duplicate stays open when
// the original is closed.
func dupSocket(socket any) (int32, error) {
	sc, ok := socket.(syscall.Conn)
	if !ok {
		return 0, fmt.Errorf("%T: %w", socket, errNotSocket)
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return 0, err
	}
	var fd int
	var dupErr error
	if err := raw.Control(func(s uintptr) { fd, dupErr = unix.FcntlInt(s, unix.F_DUPFD_CLOEXEC, 0) }); err != nil {
		return 0, err
	}
	return int32(fd), dupErr
}

// addSocket starts accepting from fd on this loop.
func (l *loop) addSocket(ln *listener, fd int32) {
	s := &listenSocket{listener: ln, fd: fd, index: len(l.sockets)}
	for i, old := range l.sockets {
		if old == nil {
			s.index = i
		}
	}
	if s.index == len(l.sockets) {
		l.sockets = append(l.sockets, nil)
	}
	l.sockets[s.index] = s
	if errno := l.kernel.Listen(fd, kernel.Token{Index: int32(kernel.TokenListen - s.index)}); errno != 0 {
		l.engine.opts.Log.Error("failed to add a listener to the event loop", "listener", ln.source.Addr().String(), "error", errno)
		l.closeSocket(s)
		return
	}
	if ln.draining() { // the drain began before this loop got the socket
		s.acceptUntil = l.now.Add(acceptGrace)
		l.wakeBy(s.acceptUntil)
	}
}

// accept accepts connections from the socket at index i. It reports whether more may be pending.
func (l *loop) accept(i int) bool {
	if i >= len(l.sockets) || l.sockets[i] == nil {
		return false
	}
	s := l.sockets[i]
	for range acceptBatch {
		fd, from, errno := l.kernel.Accept(s.fd)
		switch errno {
		case 0:
			s.pause = 0
			if !s.inherits {
				l.kernel.SetOptions(fd)
			}
			l.admit(s.listener, fd, from)
		case syscall.EINTR, syscall.ECONNABORTED, syscall.EPROTO, syscall.EPERM:
		case syscall.EAGAIN:
			s.inherits = true
			return false
		default:
			// Out of descriptors or memory. Pause, because epoll would keep reporting the pending
			// connections.
			s.pause = s.listener.nextPause(s.pause, errno)
			if s.pausedUntil == 0 { // otherwise the socket is draining and already unwatched
				l.kernel.Unwatch(s.fd)
			}
			s.pausedUntil = l.now.Add(s.pause)
			l.wakeBy(s.pausedUntil)
			return false
		}
	}
	return true
}

// admit counts a new connection and assigns it to a loop.
func (l *loop) admit(ln *listener, fd int32, from netip.AddrPort) {
	l.stats.accepted.Add(1)
	fds := &l.engine.descriptors
	open := fds.open.Load()
	if open >= fds.forReplies {
		l.warnOfDescriptors()
		ln.countRefusal(l.now)
		l.kernel.Abort(fd)
		return
	}
	noDescriptor := open >= fds.usable && !l.freeDescriptor()
	settings := ln.settings(l.engine.opts.Snapshot.Load())
	ln.refs.Add(1)
	if n := ln.connCount.Add(1); !l.withinLimit(ln, settings, n) || noDescriptor {
		ln.connCount.Add(-1)
		ln.countRefusal(l.now)
		l.clientCount.Add(1)
		l.adopt(ln, fd, from, true)
		return
	}
	if settings.KeepAlive != 0 {
		l.kernel.SetKeepAlive(fd, settings.KeepAlive)
	}
	to := l.assignLoop()
	if to == l {
		l.adopt(ln, fd, from, false)
		return
	}
	l.stats.handedOff.Add(1)
	if !to.post(func(l *loop) { l.adopt(ln, fd, from, false) }) {
		l.kernel.Close(fd)
		to.clientCount.Add(-1)
		ln.connClosed(true)
	}
}

// assignLoop chooses the loop for a new connection: this loop, unless another has clearly fewer. It counts
// the connection at once, so that a burst does not all go to a loop that has yet to wake up.
func (l *loop) assignLoop() *loop {
	for {
		mine := l.clientCount.Load()
		slack := mine / 8
		if l.nextSpread > l.now.Add(time.Duration(len(l.engine.loops))*spreadEvery) {
			slack += maxImbalance
		}
		to := l
		count := mine
		for i := 0; i < len(l.engine.loops) && mine > slack; i++ {
			if n := l.engine.loops[i].clientCount.Load(); n < min(count, mine-slack) {
				to = l.engine.loops[i]
				count = n
			}
		}
		if !to.clientCount.CompareAndSwap(count, count+1) {
			continue
		}
		if to != l && mine-count <= maxImbalance+mine/8 {
			l.nextSpread = max(l.nextSpread, l.now).Add(spreadEvery)
		}
		return to
	}
}

// adopt registers a socket as one of the loop's connections. A connection over the listener's limit
// is refused and closed.
func (l *loop) adopt(ln *listener, fd int32, from netip.AddrPort, overLimit bool) {
	c := l.slab.take()
	defer l.recoverPanic(c)
	c.fd = fd
	c.listener = ln
	c.clientAddr = addressOf(from.Addr())
	c.clientPort = from.Port()
	c.counted = !overLimit
	l.engine.descriptors.open.Add(1)
	if errno := l.kernel.Watch(fd, c.token()); errno != 0 {
		l.engine.opts.Log.Warn("failed to add a connection to the event loop", "error", errno)
		l.close(c)
		return
	}
	if overLimit {
		l.refuseConn(c)
		return
	}
	c.created = l.now
	l.setupConn(c)
}

// settings returns the listener's settings in s. If the listener is no longer in s, it returns
// fallback limits, within which the remaining requests are read and refused.
func (ln *listener) settings(s *core.Snapshot) *core.ListenerSettings {
	if v := s.Listener(ln.id); v.Name != "" {
		return &v.Settings
	}
	return &core.ListenerSettings{Protocol: ln.protocol, ProxyProtocol: ln.proxyProtocol, HeadTimeout: lingerFor, IdleTimeout: idleGrace,
		BodyTimeout: lingerFor, SendTimeout: lingerFor}
}

// drain stops the listener from accepting and closes its idle connections after grace. If atOnce is
// true, even connections in the kernel's accept queue are not accepted.
func (ln *listener) drain(grace time.Duration, atOnce bool) {
	if !ln.grace.CompareAndSwap(0, max(int64(grace), 1)) {
		return
	}
	if !hasSockets(ln.source) {
		ln.source.Close()
	}
	for _, l := range ln.engine.loops {
		l.post(func(l *loop) { l.drainListener(ln, atOnce) })
	}
}

// draining reports whether the listener is shutting down. Its connections then close after their
// current request.
func (ln *listener) draining() bool { return ln.grace.Load() != 0 }

func (l *loop) drainListener(ln *listener, atOnce bool) {
	for _, s := range l.sockets {
		switch {
		case s == nil || s.listener != ln:
		case atOnce:
			l.closeSocket(s)
		default:
			s.acceptUntil = l.now.Add(acceptGrace)
			l.wakeBy(s.acceptUntil)
		}
	}
	l.slab.all(func(c *conn) {
		if c.listener == ln && c.state == multiplexing {
			l.startGracefulShutdown(c.stream.session)
		} else if c.listener == ln && (c.state == awaitingRequest || (c.state == peeking && c.input == nil)) {
			l.arm(c, time.Duration(ln.grace.Load()))
		}
	})
}

// checkListeners closes sockets that have finished draining, and resumes accepting on paused
// sockets.
func (l *loop) checkListeners() {
	for i, s := range l.sockets {
		switch {
		case s == nil:
		case s.acceptUntil != 0 && l.now >= s.acceptUntil:
			if l.accept(i) && l.now < s.acceptUntil.Add(maxAcceptGrace) {
				l.wakeBy(l.now)
			} else {
				l.closeSocket(s)
			}
		case s.acceptUntil != 0:
			l.wakeBy(s.acceptUntil)
		case s.pausedUntil != 0 && l.now >= s.pausedUntil:
			s.pausedUntil = 0
			if errno := l.kernel.Listen(s.fd, kernel.Token{Index: int32(kernel.TokenListen - i)}); errno != 0 {
				s.pausedUntil = l.now.Add(maxAcceptPause)
				l.wakeBy(s.pausedUntil)
			}
		case s.pausedUntil != 0:
			l.wakeBy(s.pausedUntil)
		}
	}
}

func (l *loop) closeSocket(s *listenSocket) {
	if s.pausedUntil == 0 {
		// close alone would leave the socket registered if another listener or process shares it.
		l.kernel.Unwatch(s.fd)
	}
	l.kernel.Close(s.fd)
	l.sockets[s.index] = nil
	s.listener.socketClosed()
}

func (ln *listener) socketClosed() {
	if ln.openSockets.Add(-1) == 0 {
		ln.source.Close()
		close(ln.socketsClosed)
	}
}

// connClosed accounts for a closed connection. counted is true if it was included in connCount.
func (ln *listener) connClosed(counted bool) {
	if counted {
		ln.connCount.Add(-1)
	}
	ln.release()
}

func (ln *listener) release() {
	if ln.refs.Add(-1) == 0 {
		close(ln.empty)
	}
}

// abortConns aborts the listener's connections and returns their number.
func (ln *listener) abortConns() int {
	var wg sync.WaitGroup
	var n atomic.Int64
	for _, l := range ln.engine.loops {
		wg.Add(1)
		if !l.post(func(l *loop) {
			defer wg.Done()
			n.Add(l.abortConnsOf(ln))
		}) {
			wg.Done()
		}
	}
	wg.Wait()
	return int(n.Load())
}

// abortConnsOf is one loop's part of abortConns.
func (l *loop) abortConnsOf(ln *listener) (n int64) {
	l.slab.all(func(c *conn) {
		if c.listener == ln && (!c.isStream() || c.isOrphan()) {
			l.forceAbort(c)
			n++
		}
	})
	l.runStreams()
	return n
}
