package engine

import (
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/proxy"
)

// A new connection is set up in steps, each of which depends on the listener's settings:
//
//	setupConn          choose the next step; called again after each step
//	awaitFirstBytes    wait for a PROXY header, or for the bytes that a TCP route inspects
//	readFirstBytes     more of those bytes have arrived
//	startTLS           perform the handshake (tls_handshake.go)
//	routeTCP           on a TCP listener, find the node (tunnel_tcp.go)
//	awaitRequest       on an HTTP listener, wait for the first request (http_client.go)

func (l *loop) setupConn(c *conn) {
	snapshot := l.engine.opts.Snapshot.Load()
	settings := c.settings(snapshot)
	if settings.ProxyProtocol && c.proxyHeader == nil && c.tls == nil {
		p := c.peer()
		n, result, reply := p.ReadProxyHeader(settings, unsafeString(l.input(c)), c.eof)
		switch result {
		case proxy.NeedMore:
			l.awaitFirstBytes(c, settings)
			return
		case proxy.Reject:
			tcp := l.newTCPSession(c)
			tcp.RejectProxyHeader(snapshot, &tcp.peer, c.created)
			l.rejectTCP(c, tcp, reply)
			return
		}
		c.proxyHeader = new(proxy.Peer)
		*c.proxyHeader = p
		c.clientAddr = addressOf(p.Addr)
		c.clientPort = p.Port
		l.saveInput(c, l.input(c)[n:])
	}
	switch {
	case c.tls == nil && c.listener.tlsConfig() != nil:
		l.startTLS(c)
	case settings.Protocol == core.ServesTCP:
		l.routeTCP(c, snapshot, settings)
	case settings.HTTP2Only:
		l.serveSession(c, l.input(c))
	default:
		l.awaitRequest(c, settings)
		// Most clients have sent data by now, and waiting for the event would cost another turn.
		l.requeue(c)
	}
}

// awaitFirstBytes waits for more of the connection's initial bytes. The timeout is the same as for
// a request head.
func (l *loop) awaitFirstBytes(c *conn, settings *core.ListenerSettings) {
	if c.state != peeking {
		c.state = peeking
		l.requeue(c)
	}
	left := time.Duration(0)
	if settings.HeadTimeout > 0 {
		left = max(1, settings.HeadTimeout-l.now.Sub(c.created))
	}
	if grace := c.listener.grace.Load(); grace != 0 && c.input == nil {
		left = time.Duration(grace)
	}
	l.arm(c, left)
}

func (l *loop) readFirstBytes(c *conn) {
	for range readBudget {
		b, errno := l.readInput(c, proxy.MaxPeek)
		switch {
		case errno == syscall.EAGAIN:
			return
		case errno != 0 && errno != errEnd, errno == errEnd && len(b) == 0:
			l.close(c) // the client sent no request
			return
		}
		c.eof = errno == errEnd
		l.saveInput(c, b)
		l.setupConn(c)
		if c.closed || c.state != peeking || !c.canRead {
			return
		}
	}
	l.requeue(c)
}

func (l *loop) firstBytesTimeout(c *conn) {
	snapshot := l.engine.opts.Snapshot.Load()
	if c.input == nil && c.listener.draining() {
		l.close(c) // the client sent no request
		return
	}
	tcp := l.newTCPSession(c)
	l.rejectTCP(c, tcp, tcp.RejectLate(snapshot, &tcp.peer, c.created))
}

// peer returns the description of the client.
func (c *conn) peer() (p proxy.Peer) {
	c.fillPeer(&p)
	return p
}

// fillPeer is like peer, but writes to p to avoid a copy on every request.
func (c *conn) fillPeer(p *proxy.Peer) {
	if c.isStream() {
		c.socket().fillPeer(p)
		p.HTTP2 = true
		return
	}
	if c.proxyHeader != nil {
		*p = *c.proxyHeader
	} else {
		*p = proxy.Peer{}
		p.Listener = c.listener.id
		p.Addr = c.clientAddr.addr()
		p.Port = c.clientPort
	}
	if c.tls != nil {
		c.tls.fillPeer(p)
	}
}
