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

	"roost"
	"roost/internal/format/pki"
	"roost/internal/traffic/sniff"
)

// crypto/tls can't pause in the middle of a handshake and go on later, as a loop would need it. So each handshake has a
// goroutine. That only computes: the loop does all that touches the socket, and resumes the goroutine when the client has
// sent more.
//
//	startTLS           wait for the client
//	readClientHello    read the first message. Until it is complete, the connection has no goroutine and no TLS state
//	queueHandshake     wait while too many handshakes are under way
//	startHandshake     start the goroutine (handshake.run) with the bytes that are there
//	handshakeWaits     it needs more: send what it has written, and
//	feedHandshake      give it the client's next records
//	handshakeEnded     it is done, or has failed
//	handshakeDone      all of it was sent: continue with setupConn (listener_setup.go)

// handshake is the state of one. While the goroutine computes, all of it but waiting belongs to the goroutine, and
// otherwise to the loop.
type handshake struct {
	engine     *Engine
	slots      chan struct{} // it has an element in there while it computes
	conn       *tlsConn
	token      token
	nodeConfig func() (*tls.Config, error) // nil: it is with a client
	client     netip.AddrPort
	last       bool   // no more input will come
	output     []byte // to be sent by the loop
	waiting    bool   // for input; only the loop uses it
	resume     chan struct{}
}

const (
	// maxHandshakes bounds those under way on a loop. Each has a goroutine and some 30 KiB.
	maxHandshakes = 2048
	// maxHandshakeQueue bounds those that wait to begin. At 2,000 handshakes a second the last one waits for half the
	// usual head timeout. Further connections are closed.
	maxHandshakeQueue = 8192
)

func (l *loop) startTLS(c *conn) {
	c.state = handshaking
	l.arm(c, c.settings(l.engine.opts.Snapshot.Load()).HeadTimeout)
	l.requeue(c)
}

// handshake continues with a connection that has sent or taken something.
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
			l.startHandshake(c, true) // crypto/tls knows the right alert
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

// rejectClearText ends a connection that does not begin with TLS. If it seems to be HTTP, it replies so.
func (l *loop) rejectClearText(c *conn, b []byte) {
	if !sniff.Letter(b) || c.settings(l.engine.opts.Snapshot.Load()).Protocol != roost.ServesHTTP {
		l.refuseHandshake(c, errNotTLS)
		return
	}
	l.stats.unshaken.Add(1)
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
	l.stats.shaking.Store(int64(l.handshakes + len(l.handshakeQueue)))
}

func (l *loop) startQueuedHandshakes() {
	for len(l.handshakeQueue) > 0 && l.handshakes < maxHandshakes {
		c := l.slab.find(l.handshakeQueue[0])
		l.handshakeQueue = l.handshakeQueue[1:]
		if c != nil && c.state == handshakeQueued {
			l.startHandshake(c, false)
		}
	}
	l.stats.shaking.Store(int64(l.handshakes + len(l.handshakeQueue)))
}

// startHandshake starts a handshake with the records in c.input. last: it will fail because of them, and must not wait
// for more.
func (l *loop) startHandshake(c *conn, last bool) {
	config := c.listener.tlsConfig()
	if config == nil { // since a reload the listener is for clear text
		l.close(c)
		return
	}
	h := l.newHandshake(c)
	t := h.conn
	h.last, t.tls = last, tls.Server(&t.socket, config)
	t.maxRecord = uint16(c.settings(l.engine.opts.Snapshot.Load()).MaxRecord)
	b := c.input.bytes()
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
	h := &handshake{engine: l.engine, slots: l.engine.handshakeSlots, conn: &tlsConn{}, client: netip.AddrPortFrom(c.clientAddr.addr(), c.clientPort), token: c.token(), resume: make(chan struct{}, 1)}
	h.conn.socket = tlsSocket{loop: l, conn: c, handshake: h}
	c.state, c.tls = handshaking, h.conn
	return h
}

// run is the goroutine. Only some compute at a time, so that the loops keep their processors.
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
			h.engine.opts.Log.Error("a bug ended a connection", "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	t := h.conn
	if h.nodeConfig != nil {
		config, err := h.nodeConfig() // which may parse certificates
		if err != nil {
			return err
		}
		t.tls = tls.Client(&t.socket, config)
	}
	if err := t.tls.Handshake(); err != nil {
		return err
	}
	state := t.tls.ConnectionState()
	t.sni, t.alpn, t.cert = state.ServerName, state.NegotiatedProtocol, pki.Names(state.VerifiedChains)
	t.version, t.resumed = state.Version, state.DidResume
	return nil
}

// awaitInput is called by the goroutine when crypto/tls reads, and returns when there is more input.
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

// feedHandshake reads until there is a whole record, and resumes the goroutine.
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

// wholeRecords returns how many bytes of b are complete records. If they are no records, it returns all: crypto/tls
// knows the right alert.
func wholeRecords(b []byte) (n int) {
	const most = maxRecord + 2048 // RFC 5246, 6.2.3
	for len(b)-n >= recordHeaderSize {
		size := int(b[n+3])<<8 | int(b[n+4])
		switch {
		case size > most || b[n] < 20 || b[n] > 23: // the types of RFC 8446, 5.1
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
		h.sendOutput(l, c) // an alert, for its log
		l.dialFailed(dialingOf(c), roost.FaultTLS, pki.Explain(err))
		return
	}
	socket.handshake = nil
	alert := len(h.output) > 0
	switch errno := h.sendOutput(l, c); {
	case errno != 0, err != nil && !alert:
		l.handshakeBroke(c, errno)
	case err != nil:
		l.startLinger(c) // so that the client reads the alert
	default:
		socket.input = append(socket.input, l.input(c)...)
		l.freeInput(c)
		socket.drained, c.canRead = !c.canRead, true // crypto/tls may hold the first request
		l.handshakeDone(c)
	}
}

// countHandshake notes the end of a client's.
func (l *loop) countHandshake(h *handshake, err error) {
	l.handshakes--
	l.startQueuedHandshakes()
	if err != nil {
		if errors.Is(err, net.ErrClosed) {
			err = errHandshakeUnfinished
		}
		l.handshakeFailed(h.client, err)
		return
	}
	l.stats.shaken.Add(1)
}

func (l *loop) handshakeBroke(c *conn, errno syscall.Errno) {
	if c.toNode {
		l.dialFailed(dialingOf(c), roost.FaultTLS, pki.Explain(connError(c, errno)))
		return
	}
	l.close(c)
}

// sendOutput sends what the goroutine has written.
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
	case c.tls.alpn == "h2" && c.settings(l.engine.opts.Snapshot.Load()).Protocol == roost.ServesHTTP:
		l.serveSession(c, nil)
	default:
		l.setupConn(c)
	}
}

func (l *loop) handshakeTimeout(c *conn) {
	if c.toNode {
		l.dialFailed(dialingOf(c), roost.FaultTLS, errHandshakeSlow)
		return
	}
	if c.tls == nil {
		l.refuseHandshake(c, errHandshakeUnfinished)
		return
	}
	l.close(c) // handshakeEnded counts it
}

// refuseHandshake closes a connection before its handshake has begun.
func (l *loop) refuseHandshake(c *conn, why error) {
	l.handshakeFailed(netip.AddrPortFrom(c.clientAddr.addr(), c.clientPort), why)
	l.close(c)
}

// abandon makes the goroutine end, at once if it waits, or else when it has computed.
func (h *handshake) abandon() {
	if h.waiting {
		h.waiting = false
		close(h.resume)
	}
}
