package engine

import (
	"bytes"
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/protocol/sniff"
)

// An HTTP/1.1 client connection handles requests sequentially:
//
//	awaitRequest    wait for the first byte of a request
//	readHead        read the request head and start the exchange (http_exchange.go)
//	nextRequest     after the exchange, wait for the next request or close
//	startLinger     close, but give the client time to read the response
//	discardInput    discard the client's input while lingering

const (
	// lingerFor is how long a lingering client may be silent. Closing immediately would make the kernel reset the
	// connection, and the client could lose the response (RFC 9112, 9.6).
	lingerFor = 2 * time.Second
	// maxLinger is how long a client may keep sending after its last response. Many read only after they have sent
	// the whole body. An HTTP/2 client sends window updates while it reads the data that is still queued in the kernel.
	maxLinger = 30 * time.Second
	// lingerBytes limits the input that is discarded while memory is tight, because the budget of transfers does not
	// count lingering sockets. It also applies to a client that has no response to read.
	lingerBytes = 256 << 10
)

func (l *loop) awaitRequest(c *conn, settings *core.ListenerSettings) {
	c.state = awaitingRequest
	timeout := settings.IdleTimeout
	if !c.served && (timeout == 0 || settings.HeadTimeout < timeout) {
		timeout = settings.HeadTimeout
	}
	if grace := c.listener.grace.Load(); grace != 0 {
		timeout = time.Duration(grace)
	}
	l.arm(c, timeout)
}

// readHead reads a request head. It is called repeatedly until the head is complete.
func (l *loop) readHead(c *conn) {
	if c.writeBlocked() {
		// Read no more requests until the client reads its responses. Continues in flushed.
		return
	}
	ex := c.exchange
	for range readBudget {
		var b []byte
		var errno syscall.Errno
		if ex == nil && c.input != nil {
			b = c.input.Bytes() // a pipelined request
		} else {
			limit := maxKeptBuf
			if ex != nil {
				limit = ex.limits.Head
			}
			b, errno = l.readInput(c, limit)
		}
		if errno == syscall.EAGAIN {
			return
		}
		if ex == nil && len(b) > 0 {
			ex = l.newExchange(c)
		}
		if ex == nil { // closed without a request
			l.close(c)
			return
		}
		if errno != 0 && errno != errEnd {
			l.freeExchange(ex)
			l.close(c)
			return
		}
		if !c.served && ex.allowsHTTP2 && c.tls == nil {
			if match, more := sniff.Preface(b); match {
				l.freeExchange(ex)
				l.serveSession(c, b)
				return
			} else if more && errno == 0 {
				l.saveInput(c, b)
				if !c.canRead {
					return
				}
				continue
			}
		}
		done, err := ex.parser.Parse(b, &ex.req)
		switch {
		case err != nil && c.tls == nil && !c.isStream() && sniff.TLSRecord(b):
			l.rejectRequest(ex, ex.RejectTLS(ex.snapshot, &ex.peer, ex.Record.Start))
			return
		case err != nil:
			l.rejectRequest(ex, ex.RejectHead(ex.snapshot, &ex.peer, &ex.req, err.(h1.Reason), ex.Record.Start))
			return
		case done:
			input := b[ex.req.Size:]
			ex.keepHead(b)
			c.bulk = len(b) >= prefetchSize
			c.served = true
			l.startExchange(ex, input)
			return
		case errno == errEnd && blank(b):
			l.freeExchange(ex)
			l.close(c)
			return
		case errno == errEnd:
			l.rejectRequest(ex, ex.RejectHead(ex.snapshot, &ex.peer, &ex.req, h1.ErrTruncated, ex.Record.Start))
			return
		}
		l.saveInput(c, b)
		if !c.canRead {
			return
		}
	}
	l.requeue(c)
}

// keepHead copies the request head, which was parsed from b. It percent-encodes raw UTF-8 in the
// request target, so routes, keys and nodes all see the encoded form.
func (ex *exchange) keepHead(b []byte) {
	if !ex.req.RawUTF8 {
		ex.head = append(ex.head[:0], b[:ex.req.Size]...)
		return
	}
	ex.head = h1.AppendEscaped(ex.head[:0], b, &ex.req)
	ex.parser.Limits.Head = len(ex.head)
	ex.parser.Reset(h1.Request)
	ex.parser.Parse(ex.head, &ex.req) // cannot fail: only the path and query have changed
}

// blank reports whether b holds only the empty lines that some clients send after a request (RFC
// 9112, 2.2).
func blank(b []byte) bool { return len(bytes.Trim(b, "\r\n")) == 0 }

// nextRequest waits for the next request or closes the connection. linger is true if the client may
// still be sending.
func (l *loop) nextRequest(c *conn, keepAlive, linger bool) {
	switch {
	case c.isStream():
		l.shutdownWrite(c)
		l.close(c)
	case !keepAlive && linger:
		l.lingerAfterResponse(c)
	case !keepAlive && c.writeBlocked():
		c.state = lingering
		c.closeAfterFlush = true
	case !keepAlive:
		l.close(c)
	default:
		l.awaitRequest(c, c.settings(l.engine.opts.Snapshot.Load()))
		if c.canRead || c.input != nil {
			l.requeue(c) // one pipelined request per turn, so that other connections are not starved
		}
	}
}

// lingerAfterResponse is like startLinger, but lasts while the client keeps sending, up to maxLinger.
func (l *loop) lingerAfterResponse(c *conn) {
	c.idleSince = max(l.coarseNow(), 1)
	l.startLinger(c)
}

// startLinger begins a lingering close: it discards the client's input for a while before closing
// the connection.
func (l *loop) startLinger(c *conn) {
	c.state = lingering
	l.freeInput(c)
	c.discarded = 0
	l.kernel.LockReceiveBuffer(c.fd, true) // discarding would look like a fast transfer, and grow the buffer
	l.arm(c, lingerFor)
	if !c.writeBlocked() {
		l.closeWrite(c)
	}
	l.discardInput(c)
}

// closeWrite half-closes the connection once its unsent output has been written.
func (l *loop) closeWrite(c *conn) {
	if c.writeClosed {
		return
	}
	c.writeClosed = true
	if c.tls != nil {
		c.tls.closeNotify(l, c)
	}
	if !c.writeBlocked() {
		l.shutdownWrite(c)
	}
}

func (l *loop) discardInput(c *conn) {
	if c.closeAfterFlush {
		return
	}
	hasResponse := c.idleSince != 0
	for range readBudget {
		n, errno := l.kernel.Recv(c.fd, l.readBuf)
		switch {
		case errno == syscall.EAGAIN:
			c.canRead = false
			return
		case errno == syscall.EINTR:
			continue
		}
		if !hasResponse || l.engine.transfersTight.Load() {
			c.discarded += int32(n)
		}
		if errno != 0 || n == 0 || c.discarded > lingerBytes {
			if c.writeBlocked() && errno == 0 {
				c.closeAfterFlush = true // a client may half-close before it has read the response
				return
			}
			l.close(c)
			return
		}
		if hasResponse && l.since(c.idleSince) < maxLinger {
			l.arm(c, lingerFor)
		}
	}
	l.requeue(c)
}

// refuseConn replies to a connection over the listener's limit, and closes it.
func (l *loop) refuseConn(c *conn) {
	if snapshot := l.engine.opts.Snapshot.Load(); c.settings(snapshot).Protocol == core.ServesTCP {
		tcp := l.newTCPSession(c)
		l.rejectTCP(c, tcp, tcp.RejectOverLimit(snapshot, &tcp.peer, l.now))
		return
	}
	ex := l.newExchange(c)
	reply := ex.RejectOverLimit(ex.snapshot, &ex.peer, ex.Record.Start)
	// Send no reply, because a handshake would cost more than serving the connection.
	if c.listener.tlsConfig() != nil {
		l.keepWriteBuf(ex.AppendReply(l.writeBuf[:0], reply, l.now))
		ex.Record.Aborted = true
		l.record(ex)
		l.freeExchange(ex)
		l.close(c)
		return
	}
	l.refused.add(l, c)
	l.rejectRequest(ex, reply)
}

// refusedConns is a ring of over-limit connections that are lingering after their reply. Adding to
// a full ring closes the oldest connection.
type refusedConns struct {
	conns [maxRefused]kernel.Token
	next  int
}

// maxRefused bounds refusedConns, because each connection holds a descriptor. At 2,000 refusals per
// second each lingers for 128 ms, which exceeds most round-trip times. A client that is still
// sending after that may lose the reply.
const maxRefused = 256

func (r *refusedConns) add(l *loop, c *conn) {
	switch old := l.slab.find(r.conns[r.next]); {
	case old == nil || old == c:
	case old.exchange != nil: // the reply has not even been flushed yet
		l.clientGone(old.exchange)
	default:
		l.close(old)
	}
	r.conns[r.next] = c.token()
	r.next = (r.next + 1) % l.engine.descriptors.lingering
}
