package engine

import (
	"syscall"

	"roost/internal/core"
	"roost/internal/traffic/protocol/sniff"
	"roost/internal/traffic/proxy"
)

// A PostgreSQL client asks for TLS, and sends its ClientHello only after the server has agreed. A listener that
// needs the server name therefore agrees in the node's place, and repeats the request to the node. The node would
// refuse a ClientHello that arrives before its answer, so the tunnel keeps that in the client's input until then.
//
//	answerPostgres        answer the client's request
//	tcpConnected          repeat it to the node (tunnel_tcp.go)
//	readPostgresAnswer    the node has agreed; send the ClientHello
//	passCancel            the request was to cancel a query (tunnel_postgres_cancel.go)
//	refuseClearPostgres   the client did not ask for TLS

// expectsPostgresTLS reports whether c, the client of a TCP listener, has been told to begin TLS.
func (c *conn) expectsPostgresTLS() bool { return c.served }

// awaitsPostgresAnswer reports whether the node of an established tunnel has yet to agree. The client of no other
// tunnel has saved input.
func (t *tunnel) awaitsPostgresAnswer() bool { return t.client.input != nil }

// answerPostgres reports whether it has dealt with the client's first bytes.
func (l *loop) answerPostgres(c *conn, snapshot *core.Snapshot, settings *core.ListenerSettings) bool {
	awaitsHello := snapshot.Listener(c.listener.id).NeedsSNI && c.tls == nil
	if !awaitsHello || c.expectsPostgresTLS() {
		return false
	}
	var answer byte
	switch request := sniff.Postgres(unsafeString(l.input(c))); {
	case request == sniff.PostgresCancel:
		l.passCancel(c, snapshot)
		return true
	case request == sniff.PostgresStartup:
		l.refuseClearPostgres(c, snapshot)
		return true
	case c.eof:
		return false
	case request == sniff.PostgresPartial:
		l.awaitFirstBytes(c, settings)
		return true
	case request == sniff.PostgresTLS:
		answer = 'S'
		c.served = true
	case request == sniff.PostgresGSS:
		answer = 'N' // GSSAPI's encryption has no server name
	default:
		return false
	}
	l.freeInput(c)
	if l.write(c, append(l.writeBuf[:0], answer), nil) != 0 || c.unsent() > 1 { // a client that reads has one answer due at most
		l.abort(c)
	} else {
		l.awaitFirstBytes(c, settings)
	}
	return true
}

// refuseClearPostgres ends a session that would begin in clear text. By default, libpq tries one after TLS has failed
// for any reason. It has no server name, so a route for all other names would take it to a server that it was not meant for.
func (l *loop) refuseClearPostgres(c *conn, snapshot *core.Snapshot) {
	tcp := l.newTCPSession(c)
	tcp.Record.Offset = l.offset
	reply := tcp.RejectClearPostgres(snapshot, &tcp.peer, c.created)
	l.report(tcp.Finish(reply, l.now))
	l.freeTCPSession(tcp)
	l.write(c, proxy.AppendPostgresError(l.writeBuf[:0], reply), nil) // the connection closes even if this fails
	l.close(c)
}

const causePostgresNoTLS = "the client asked for TLS as PostgreSQL does, and the node did not agree"

// readPostgresAnswer handles input on either side of a tunnel whose node has yet to agree to TLS. It reports whether
// the node has now agreed.
//
// A node that does not agree is not blamed, because any client can send such a request to a node of any protocol.
func (l *loop) readPostgresAnswer(t *tunnel, c *conn) bool {
	client := t.client
	node := t.node
	switch {
	case t.leaving():
		l.endTunnel(t, true, causeCut, l.abort)
		return false
	case client.hup || client.eof: // it can no longer complete a handshake
		l.tunnelBroke(t, client, syscall.ECONNRESET)
		return false
	case c == client:
		return false
	}
	n, errno := l.recv(node, l.readBuf[:2]) // a second byte would be clear text that precedes TLS
	switch {
	case errno == syscall.EAGAIN:
		return false
	case errno != 0:
		l.tunnelBroke(t, node, errno)
		return false
	case n != 1 || l.readBuf[0] != 'S':
		t.closedBy(core.ClosedByNode)
		l.endTunnel(t, true, causePostgresNoTLS, l.abort)
		return false
	}
	t.bytesOut++
	t.bytesIn += int64(len(l.input(client)))
	errno = l.write(node, l.input(client), nil)
	l.freeInput(client)
	if errno != 0 {
		l.tunnelBroke(t, node, errno)
		return false
	}
	l.setTunnelTimeout(t, node)
	if client.canRead {
		l.requeue(client)
	}
	return true
}
