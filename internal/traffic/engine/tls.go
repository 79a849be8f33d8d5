package engine

import (
	"cmp"
	"crypto/tls"
	"io"
	"syscall"

	"roost/internal/core"
	"roost/internal/traffic/proxy"
)

// tlsConn is a connection's TLS state: a tls.Conn on top of the loop's socket (tls_socket.go).
// During the handshake it is owned by a coroutine (tls_handshake.go). Afterwards the loop calls it
// directly, and it never blocks: crypto/tls buffers a partial record and resumes after a Temporary
// error.
//
// Because crypto/tls buffers data that has left the socket, canRead of a TLS connection refers to
// plaintext, and becomes false only after a read finds none. socket.drained records whether the
// socket itself is empty.
type tlsConn struct {
	tls    *tls.Conn
	socket tlsSocket
	err    error // the TLS error that recv reported as EPROTO

	// Results of the handshake.
	sni     string // server name requested by the client
	alpn    string // negotiated application protocol
	cert    *core.CertNames
	version uint16
	resumed bool

	maxRecord uint16 // maximum plaintext per outgoing record; 0 means the TLS maximum
}

const (
	// maxRecord is the maximum plaintext size of a record (RFC 8446, 5.1).
	maxRecord = 16 << 10
	// recordHeaderSize is the size of a record's type, version and length fields.
	recordHeaderSize = 5
	// maxUnsentReplies limits the output that reads can generate for a client that is not reading;
	// for example, TLS replies to each KeyUpdate. It exceeds the response data written in one turn,
	// because a client that is still sending a body need not read the response yet.
	maxUnsentReplies = 256 << 10
)

// recv implements loop.recv for TLS. During the handshake it returns raw records, to be passed to
// crypto/tls.
func (t *tlsConn) recv(l *loop, c *conn, b []byte) (n int, errno syscall.Errno) {
	if t.socket.handshake != nil {
		return l.recvSocket(c, b)
	}
	if c.output != nil && len(c.output.Bytes()) > maxUnsentReplies {
		return 0, syscall.EAGAIN // canRead stays true, so onEvent reads again once output drains
	}
	var err error
	for n < len(b) && err == nil {
		// crypto/tls would detect this too, but would allocate an error.
		if n > 0 && t.socket.empty() {
			err = errWouldBlock
			break
		}
		var m int
		t.socket.want = len(b) - n
		m, err = t.tls.Read(b[n:])
		n += m
	}
	errno = l.sendRecords(c) // a read may produce an alert or a KeyUpdate reply
	if err == errWouldBlock {
		c.canRead = false
		err = nil
		if n == 0 && errno == 0 {
			errno = syscall.EAGAIN
		}
	}
	socketErrno, ok := err.(syscall.Errno)
	switch {
	case n > 0:
		return n, 0 // the next read returns the error
	case err == io.EOF:
		return 0, 0
	case ok:
		return 0, socketErrno
	case err != nil:
		t.err = err
		return 0, syscall.EPROTO
	}
	return 0, errno
}

// send writes a and then b in as few records as possible. It always accepts all data, because
// crypto/tls cannot recover from a failed write. Data that the socket does not accept becomes
// unsent output.
func (t *tlsConn) send(l *loop, c *conn, a, b []byte) syscall.Errno {
	if m := min(len(b), maxRecord-len(a)%maxRecord); len(a)%maxRecord != 0 && m > 0 {
		l.tlsPlainBuf = append(append(l.tlsPlainBuf[:0], a...), b[:m]...)
		a, b = l.tlsPlainBuf, b[m:]
	}
	for _, part := range [...][]byte{a, b} {
		for len(part) > 0 {
			n := min(len(part), cmp.Or(int(t.maxRecord), len(part)))
			if _, err := t.tls.Write(part[:n]); err != nil {
				l.tlsOutput = l.tlsOutput[:0]
				return syscall.EPIPE
			}
			part = part[n:]
		}
	}
	return l.sendRecords(c)
}

// sendRecords sends the records that crypto/tls has produced.
func (l *loop) sendRecords(c *conn) syscall.Errno {
	if len(l.tlsOutput) == 0 {
		return 0
	}
	b := l.tlsOutput
	l.tlsOutput = emptied(b)
	return l.writeSocket(c, b, nil)
}

// closeNotify sends a close_notify alert, without which the peer cannot distinguish a clean close
// from truncation by an intermediary (RFC 8446, 6.1).
func (t *tlsConn) closeNotify(l *loop, c *conn) {
	if t.socket.handshake == nil {
		t.tls.CloseWrite()
		l.sendRecords(c)
	}
}

// abandon cancels a handshake in progress when its connection is closed.
func (t *tlsConn) abandon() {
	if h := t.socket.handshake; h != nil {
		h.abandon()
	}
}

// fillPeer copies the results of the handshake to p.
func (t *tlsConn) fillPeer(p *proxy.Peer) {
	p.TLS = true
	p.SNI = t.sni
	p.ALPN = t.alpn
	p.Version = t.version
	p.Resumed = t.resumed
	p.Cert = t.cert
}
