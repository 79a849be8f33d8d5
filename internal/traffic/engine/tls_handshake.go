package engine

import (
	"container/list"
	"crypto/tls"
	"errors"
	"fmt"
	"iter"
	"net"
	"net/netip"
	"runtime/debug"
	"slices"
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/format/pki"
	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/protocol/sniff"
)

// crypto/tls cannot suspend and resume a handshake, as an event loop would require. So each
// handshake is a coroutine, which workers run one step at a time. The coroutine only computes: the
// loop does all socket I/O, and schedules the next step when more input has arrived.
//
//	startTLS           wait for the client
//	readClientHello    read the ClientHello
//	queueHandshake     wait for a worker and for memory (tls_schedule.go)
//	handshake.advance  on a worker: start or resume the coroutine
//	handshakeWaits     the coroutine needs more input: send its output, and
//	feedHandshake      pass it the next records
//	handshakeEnded     the coroutine has finished or failed
//	handshakeDone      all output is sent: continue in setupConn (listener_setup.go)

// handshake is the state of a TLS handshake.
type handshake struct {
	// These fields are constant once the handshake is queued.
	engine     *Engine
	conn       *tlsConn
	token      kernel.Token
	config     *tls.Config                 // for a handshake with a client
	nodeConfig func() (*tls.Config, error) // for a handshake with a node
	client     netip.AddrPort
	listener   *listener // the client's
	last       bool      // no more input will come
	queuedAt   mono.Time

	queued *list.Element // nil once started; guarded by the scheduler's mutex

	// The loop owns these fields while waiting is true, and after the end.
	step      func() (_ struct{}, needsInput bool) // runs the coroutine; nil until started
	yield     func(struct{}) bool
	output    []byte // to be sent by the loop
	err       error
	abandoned bool
	evictable bool // see shouldEvict

	// Only the loop accesses these fields.
	waiting  bool          // the coroutine is waiting for input
	answered bool          // the first step is complete
	timeLeft time.Duration // of the head timeout, which pauses in the queue
	deadline mono.Time     // of a client that has been answered
}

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
	case c.hup && !c.toNode && !c.tls.socket.handshake.answered && !c.tls.socket.handshake.last:
		l.close(c) // the client can no longer send its part
	}
}

func (l *loop) readClientHello(c *conn) {
	b := l.input(c)
	for range readBudget {
		var hello sniff.Hello
		switch sniff.ClientHello(unsafeString(b), &hello) {
		case sniff.Whole:
			l.queueHandshake(c, b, false)
			return
		case sniff.Malformed:
			l.queueHandshake(c, b, true) // let crypto/tls send the right alert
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
	l.rejectRequest(ex, ex.RejectClearText(ex.snapshot, &ex.peer, unsafeString(b), ex.Record.Start))
}

// queueHandshake queues a handshake with the records in b. If last is true, the input is invalid,
// and the handshake must fail without waiting for more.
func (l *loop) queueHandshake(c *conn, b []byte, last bool) {
	if c.hup && !last {
		l.refuseHandshake(c, errHandshakeUnfinished)
		return
	}
	config := c.listener.tlsConfig()
	if config == nil { // a reload has switched the listener to cleartext
		l.close(c)
		return
	}
	h := l.newHandshake(c)
	t := h.conn
	h.last = last
	h.config = config
	t.maxRecord = uint16(c.settings(l.engine.opts.Snapshot.Load()).MaxRecord)
	n := len(b)
	if !last {
		n = wholeRecords(b)
	}
	t.socket.input = slices.Clone(b[:n])
	l.saveInput(c, b[n:])
	if c.deadline != 0 {
		h.timeLeft = max(1, c.deadline.Sub(l.now))
		l.arm(c, maxHandshakeWait)
	}
	l.stats.handshakesPending.Add(1)
	l.scheduleHandshake(h)
}

func (l *loop) newHandshake(c *conn) *handshake {
	h := &handshake{engine: l.engine, conn: &tlsConn{}, listener: c.listener,
		client: netip.AddrPortFrom(c.clientAddr.addr(), c.clientPort), token: c.token(), queuedAt: l.now}
	h.conn.socket = tlsSocket{loop: l, conn: c, handshake: h}
	c.state = handshaking
	c.tls = h.conn
	return h
}

// scheduleHandshake passes h to the workers for its next step.
func (l *loop) scheduleHandshake(h *handshake) {
	h.waiting = false
	for _, old := range l.engine.handshakes.add(h) {
		old.conn.socket.loop.post(func(l *loop) { l.handshakeEnded(old, errTooManyHandshakes) })
	}
	l.startHandshakeWorker()
}

// startHandshakeWorker starts a worker if handshakes are queued and a CPU is free.
func (l *loop) startHandshakeWorker() {
	if s := &l.engine.handshakes; s.addWorker() {
		l.engine.background.Go(func() {
			for h := s.next(); h != nil; h = s.next() {
				h.advance()
			}
		})
	}
}

// advance runs the handshake until it needs input or ends, and then returns it to its loop.
func (h *handshake) advance() {
	if h.step == nil {
		h.step, _ = iter.Pull(func(yield func(struct{}) bool) { // always runs to its end
			h.yield = yield
			growStack(0)
			h.err = h.compute()
		})
	}
	l := h.conn.socket.loop
	for _, needsInput := h.step(); needsInput; _, needsInput = h.step() {
		if l.post(func(l *loop) { l.handshakeWaits(h) }) {
			return
		}
		h.abandoned = true
	}
	if h.nodeConfig == nil {
		h.engine.handshakes.finish(h)
	}
	l.post(func(l *loop) { l.handshakeEnded(h, h.err) })
}

// growStack grows a new stack to 16 KiB while it has few frames to adjust. Otherwise the runtime
// would copy it several times, deep inside crypto/tls.
//
//go:noinline
func growStack(i int) byte {
	var frame [10 << 10]byte
	return frame[i]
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
	} else {
		t.tls = tls.Server(&t.socket, h.config)
	}
	if err := t.tls.Handshake(); err != nil {
		return err
	}
	state := t.tls.ConnectionState()
	if state.NegotiatedProtocol == pki.ACMEProtocol {
		return errChallengeAnswered
	}
	t.sni = state.ServerName
	t.alpn = state.NegotiatedProtocol
	t.cert = pki.Names(state.VerifiedChains)
	t.version = state.Version
	t.resumed = state.DidResume
	return nil
}

// awaitInput suspends the coroutine until its next step. It is called while crypto/tls lacks input.
func (h *handshake) awaitInput() error {
	if h.last || h.abandoned {
		return net.ErrClosed
	}
	h.yield(struct{}{})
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
	if h.answered && !c.toNode && l.engine.handshakes.shouldEvict(0) { // its input may be piling up
		l.close(c)
		return
	}
	if !h.answered && h.timeLeft != 0 {
		h.deadline = l.now.Add(h.timeLeft)
		l.armHandshake(c, h)
	}
	h.answered = true
	l.handshake(c)
}

// age returns the time since the first reply to a client that has a deadline.
func (h *handshake) age(now mono.Time) time.Duration { return h.timeLeft - h.deadline.Sub(now) }

// armHandshake sets the timer to the deadline, or to the next check for eviction.
func (l *loop) armHandshake(c *conn, h *handshake) {
	left := max(1, h.deadline.Sub(l.now))
	if h.evictable {
		left = min(left, handshakeGrace)
	}
	l.arm(c, left)
}

// feedHandshake reads until a complete record is available, and then schedules the next step.
func (l *loop) feedHandshake(c *conn) {
	h := c.tls.socket.handshake
	b := l.input(c)
	for range readBudget {
		if n := wholeRecords(b); n > 0 {
			c.tls.socket.input = slices.Clone(b[:n])
			l.saveInput(c, b[n:])
			l.scheduleHandshake(h)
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
	if h.step == nil { // dropped from the queue
		l.close(c)
		return
	}
	socket.handshake = nil
	if h.deadline != 0 {
		l.arm(c, max(1, h.deadline.Sub(l.now))) // ends the checks for eviction
	}
	alert := len(h.output) > 0
	switch errno := h.sendOutput(l, c); {
	case errno != 0, err != nil && !alert:
		l.handshakeBroke(c, errno)
	case err != nil:
		l.startLinger(c) // let the client read the alert
	default:
		socket.input = append(socket.input, l.input(c)...)
		l.freeInput(c)
		socket.drained = !c.canRead
		c.canRead = true // crypto/tls may have buffered the first request
		l.handshakeDone(c)
	}
}

// countHandshake accounts for the end of a client's handshake.
func (l *loop) countHandshake(h *handshake, err error) {
	l.stats.handshakesPending.Add(-1)
	if err != nil {
		if errors.Is(err, net.ErrClosed) {
			err = errHandshakeUnfinished
		}
		l.handshakeFailed(h.listener, h.client, err)
		return
	}
	if h.deadline != 0 {
		l.engine.handshakes.noteSuccess(h.age(l.now))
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

// sendOutput sends the output that the coroutine has produced.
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
	case c.isRevoked(): // since the handshake began
		l.abort(c)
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
	if h := c.tls.socket.handshake; h != nil && l.now < h.deadline && !(h.waiting && l.engine.handshakes.shouldEvict(h.age(l.now))) {
		l.armHandshake(c, h)
		l.startHandshakeWorker() // memory may have become free
		return
	}
	l.close(c) // abandon has the failure counted
}

// refuseHandshake closes a connection before its handshake has begun.
func (l *loop) refuseHandshake(c *conn, why error) {
	l.handshakeFailed(c.listener, netip.AddrPortFrom(c.clientAddr.addr(), c.clientPort), why)
	l.close(c)
}

// abandon ends a handshake whose connection is closed. If a step is under way, handshakeWaits calls
// abandon again.
func (h *handshake) abandon() {
	l := h.conn.socket.loop
	if h.waiting {
		h.abandoned = true
		l.scheduleHandshake(h)
	} else if h.engine.handshakes.cancel(h) && h.nodeConfig == nil {
		l.countHandshake(h, errHandshakeNotStarted)
	}
}
