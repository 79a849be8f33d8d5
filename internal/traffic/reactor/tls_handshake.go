package reactor

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime/debug"
	"slices"
	"syscall"

	"roost/internal/core"
	"roost/internal/format/pki"
	"roost/internal/traffic/kernel"
	"roost/internal/traffic/sniff"
)

// crypto/tls cannot suspend and resume a handshake, as an event loop would require. So each
// handshake runs on its own goroutine. The goroutine only computes: the loop does all socket I/O,
// and resumes the goroutine when more input has arrived.
//
//	startTLS           wait for the client
//	readClientHello    read the ClientHello; no goroutine or TLS state exists until then
//	queueHandshake     wait if too many handshakes are in progress
//	startHandshake     start the goroutine (handshake.run) with the bytes read so far
//	handshakeWaits     the goroutine needs more input: send its output, and
//	feedHandshake      pass it the next records
//	handshakeEnded     the goroutine has finished or failed
//	handshakeDone      all output is sent: continue in setupConn (listener_setup.go)

// handshake is the state of a TLS handshake. While the goroutine is running, it owns all fields
// except waiting. Otherwise the loop owns them.
type handshake struct {
	engine     *Engine
	slots      chan struct{} // semaphore, held while the goroutine is running
	conn       *tlsConn
	token      kernel.Token
	nodeConfig func() (*tls.Config, error) // nil for a handshake with a client
	client     netip.AddrPort
	listener   *listener // the client's
	last       bool      // no more input will come
	output     []byte    // to be sent by the loop
	waiting    bool      // the goroutine is waiting for input; accessed only by the loop
	resume     chan struct{}
}

const (
	// maxHandshakes is the maximum number of handshakes in progress per loop. Each uses a goroutine
	// and about 30 KiB.
	maxHandshakes = 2048
	// maxHandshakeQueue is the maximum number of handshakes waiting to start. At 2,000 handshakes
	// per second, the last one waits for half the usual head timeout. Further connections are
	// closed.
	maxHandshakeQueue = 8192
)

func (l *loop) startTLS(c *conn) {
	c.state = handshaking
	l.arm(c, c.settings(l.engine.opts.Snapshot.Load()).HeadTimeout)
	l.requeue(c)
}

// handshake advances the handshake after c has become readable or its output has drained.
func (l *loop) handshake(c *conn) {
	switch {
	case c.tls == nil:
		l.readClientHello(c)
	case c.tls.socket.handshake == nil:
		l.handshakeDone(c)
	case c.tls.socket.handshake.waiting:
		l.feedHandshake(c)
	}
}

func (l *loop) readClientHello(c *conn) {
	b := l.input(c)
	for range readBudget {
		var hello sniff.Hello
		switch sniff.ClientHello(unsafeString(b), &hello) {
		case sniff.Whole:
			l.saveInput(c, b)
			l.queueHandshake(c)
			return
		case sniff.Malformed:
			l.saveInput(c, b)
			l.startHandshake(c, true) // let crypto/tls send the right alert
			return
		case sniff.Other:
			l.rejectClearText(c, b)
			return
		}
		l.saveInput(c, b)
		if !c.canRead {
			return
		}
		var errno syscall.Errno
		if b, errno = l.readInput(c, sniff.MaxHello); errno == syscall.EAGAIN {
			return
		} else if errno != 0 {
			l.close(c)
			return
		}
	}
	l.requeue(c)
}

// rejectClearText closes a connection that does not begin with TLS. If the input looks like HTTP,
// it sends an error response first.
func (l *loop) rejectClearText(c *conn, b []byte) {
	if !sniff.Letter(b) || c.settings(l.engine.opts.Snapshot.Load()).Protocol != core.ServesHTTP {
		l.refuseHandshake(c, errNotTLS)
		return
	}
	l.countFailedHandshake(c.listener, errNotTLS)
	ex := l.newExchange(c)
	l.rejectRequest(ex, ex.RejectClearText(ex.snapshot, &ex.peer, unsafeString(b), ex.start))
}

func (l *loop) queueHandshake(c *conn) {
	switch {
	case l.handshakes < maxHandshakes:
		l.startHandshake(c, false)
	case len(l.handshakeQueue) < maxHandshakeQueue:
		c.state = handshakeQueued
		l.handshakeQueue = append(l.handshakeQueue, c.token())
	default:
		l.refuseHandshake(c, errTooManyHandshakes)
	}
	l.stats.handshakesPending.Store(int64(l.handshakes + len(l.handshakeQueue)))
}

func (l *loop) startQueuedHandshakes() {
	for len(l.handshakeQueue) > 0 && l.handshakes < maxHandshakes {
		c := l.slab.find(l.handshakeQueue[0])
		l.handshakeQueue = l.handshakeQueue[1:]
		if c != nil && c.state == handshakeQueued {
			l.startHandshake(c, false)
		}
	}
	l.stats.handshakesPending.Store(int64(l.handshakes + len(l.handshakeQueue)))
}

// startHandshake starts a handshake with the records in c.input. If last is true, the input is
// invalid, and the handshake must fail without waiting for more.
func (l *loop) startHandshake(c *conn, last bool) {
	config := c.listener.tlsConfig()
	if config == nil { // a reload has switched the listener to cleartext
		l.close(c)
		return
	}
	h := l.newHandshake(c)
	t := h.conn
	h.last, t.tls = last, tls.Server(&t.socket, config)
	t.maxRecord = uint16(c.settings(l.engine.opts.Snapshot.Load()).MaxRecord)
	b := c.input.Bytes()
	n := len(b)
	if !last {
		n = wholeRecords(b)
	}
	t.socket.input = slices.Clone(b[:n])
	l.saveInput(c, b[n:])
	l.handshakes++
	l.engine.background.Go(func() { h.run(l) })
}

func (l *loop) newHandshake(c *conn) *handshake {
	h := &handshake{engine: l.engine, slots: l.engine.handshakeSlots, conn: &tlsConn{}, listener: c.listener,
		client: netip.AddrPortFrom(c.clientAddr.addr(), c.clientPort), token: c.token(), resume: make(chan struct{}, 1)}
	h.conn.socket = tlsSocket{loop: l, conn: c, handshake: h}
	c.state, c.tls = handshaking, h.conn
	return h
}

// run is the handshake goroutine. A semaphore limits how many run at once, so that they do not take
// CPUs away from the loops.
func (h *handshake) run(l *loop) {
	h.slots <- struct{}{}
	err := h.compute()
	<-h.slots
	l.post(func(l *loop) { l.handshakeEnded(h, err) })
}

func (h *handshake) compute() (err error) {
	defer func() {
		if p := recover(); p != nil {
			h.engine.Panics.Add(1)
			h.engine.opts.Log.Error("recovered from a panic; connection aborted", "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	t := h.conn
	if h.nodeConfig != nil {
		config, err := h.nodeConfig() // called here because it may parse certificates
		if err != nil {
			return err
		}
		t.tls = tls.Client(&t.socket, config)
	}
	if err := t.tls.Handshake(); err != nil {
		return err
	}
	state := t.tls.ConnectionState()
	if state.NegotiatedProtocol == pki.ACMEProtocol {
		return errChallengeAnswered
	}
	t.sni, t.alpn, t.cert = state.ServerName, state.NegotiatedProtocol, pki.Names(state.VerifiedChains)
	t.version, t.resumed = state.Version, state.DidResume
	return nil
}

// awaitInput blocks the goroutine until more input is available. It is called when crypto/tls
// reads.
func (h *handshake) awaitInput() error {
	if h.last {
		return net.ErrClosed
	}
	<-h.slots
	defer func() { h.slots <- struct{}{} }()
	if !h.conn.socket.loop.post(func(l *loop) { l.handshakeWaits(h) }) {
		return net.ErrClosed
	}
	if _, ok := <-h.resume; !ok {
		return net.ErrClosed
	}
	return nil
}

func (l *loop) handshakeWaits(h *handshake) {
	h.waiting = true
	c := l.slab.find(h.token)
	if c == nil || c.tls != h.conn {
		h.abandon()
		return
	}
	defer l.recoverPanic(c)
	if errno := h.sendOutput(l, c); errno != 0 {
		l.handshakeBroke(c, errno)
		return
	}
	l.handshake(c)
}

// feedHandshake reads until a complete record is available, and then resumes the goroutine.
func (l *loop) feedHandshake(c *conn) {
	h := c.tls.socket.handshake
	b := l.input(c)
	for range readBudget {
		if n := wholeRecords(b); n > 0 {
			c.tls.socket.input = slices.Clone(b[:n])
			l.saveInput(c, b[n:])
			h.waiting = false
			h.resume <- struct{}{}
			return
		}
		l.saveInput(c, b)
		if !c.canRead {
			return
		}
		var errno syscall.Errno
		if b, errno = l.readInput(c, maxKeptBuf); errno == syscall.EAGAIN {
			return
		} else if errno != 0 {
			l.handshakeBroke(c, errno)
			return
		}
	}
	l.requeue(c)
}

// wholeRecords returns the length of the complete records at the start of b. If b is not valid TLS,
// it returns len(b), so that crypto/tls sends the right alert.
func wholeRecords(b []byte) (n int) {
	const most = maxRecord + 2048 // RFC 5246, 6.2.3
	for len(b)-n >= recordHeaderSize {
		size := int(b[n+3])<<8 | int(b[n+4])
		switch {
		case size > most || b[n] < 20 || b[n] > 23: // content types, RFC 8446, 5.1
			return len(b)
		case len(b)-n < recordHeaderSize+size:
			return n
		}
		n += recordHeaderSize + size
	}
	return n
}

func (l *loop) handshakeEnded(h *handshake, err error) {
	if h.nodeConfig == nil {
		l.countHandshake(h, err)
	}
	c := l.slab.find(h.token)
	if c == nil || c.tls != h.conn {
		return
	}
	defer l.recoverPanic(c)
	socket := &h.conn.socket
	if c.toNode && err != nil {
		h.sendOutput(l, c) // send the alert, for the node's log
		l.dialFailed(dialingOf(c), core.FaultTLS, pki.Explain(err))
		return
	}
	socket.handshake = nil
	alert := len(h.output) > 0
	switch errno := h.sendOutput(l, c); {
	case errno != 0, err != nil && !alert:
		l.handshakeBroke(c, errno)
	case err != nil:
		l.startLinger(c) // let the client read the alert
	default:
		socket.input = append(socket.input, l.input(c)...)
		l.freeInput(c)
		socket.drained, c.canRead = !c.canRead, true // crypto/tls may have buffered the first request
		l.handshakeDone(c)
	}
}

// countHandshake accounts for the end of a client's handshake.
func (l *loop) countHandshake(h *handshake, err error) {
	l.handshakes--
	l.startQueuedHandshakes()
	if err != nil {
		if errors.Is(err, net.ErrClosed) {
			err = errHandshakeUnfinished
		}
		l.handshakeFailed(h.listener, h.client, err)
		return
	}
	l.stats.handshakesDone.Add(1)
	h.listener.handshakes.Add(1)
}

func (l *loop) handshakeBroke(c *conn, errno syscall.Errno) {
	if c.toNode {
		l.dialFailed(dialingOf(c), core.FaultTLS, pki.Explain(connError(c, errno)))
		return
	}
	l.close(c)
}

// sendOutput sends the output that the goroutine has produced.
func (h *handshake) sendOutput(l *loop, c *conn) syscall.Errno {
	out := h.output
	h.output = nil
	if len(out) == 0 {
		return 0
	}
	return l.writeSocket(c, out, nil)
}

func (l *loop) handshakeDone(c *conn) {
	switch {
	case c.writeBlocked(): // continues in flushed
	case c.toNode:
		l.nodeHandshakeDone(c)
	case c.tls.alpn == "h2" && c.settings(l.engine.opts.Snapshot.Load()).Protocol == core.ServesHTTP:
		l.serveSession(c, nil)
	default:
		l.setupConn(c)
	}
}

func (l *loop) handshakeTimeout(c *conn) {
	if c.toNode {
		l.dialFailed(dialingOf(c), core.FaultTLS, errHandshakeTimeout)
		return
	}
	if c.tls == nil {
		l.refuseHandshake(c, errHandshakeUnfinished)
		return
	}
	l.close(c) // handshakeEnded counts the failure
}

// refuseHandshake closes a connection before its handshake has begun.
func (l *loop) refuseHandshake(c *conn, why error) {
	l.handshakeFailed(c.listener, netip.AddrPortFrom(c.clientAddr.addr(), c.clientPort), why)
	l.close(c)
}

// abandon stops the goroutine: immediately if it is waiting for input, and otherwise after its
// current computation.
func (h *handshake) abandon() {
	if h.waiting {
		h.waiting = false
		close(h.resume)
	}
}
