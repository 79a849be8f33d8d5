package reactor

import (
	"cmp"
	"crypto/tls"
	"io"
	"syscall"

	"roost"
	"roost/internal/traffic/proxy"
)

// tlsConn is the TLS of a connection: a tls.Conn on top of the loop's socket (tls_socket.go). During the
// handshake it belongs to a goroutine (tls_handshake.go). Then the loop calls it, and it never waits: crypto/tls keeps
// a record that has come in part, and goes on after a Temporary error.
//
// Trap: crypto/tls holds bytes that are in the socket no more. So canRead of such a connection is about plaintext, and
// false only after a read that found none. Whether the socket is empty is in socket.drained.
type tlsConn struct {
	tls    *tls.Conn
	socket tlsSocket
	err    error // behind EPROTO

	// From the handshake.
	sni     string // the host that the client asked for
	alpn    string // the protocol agreed on
	cert    *roost.CertNames
	version uint16
	resumed bool

	maxRecord uint16 // bytes of data in a record that we send; 0: as many as TLS allows
}

const (
	// maxRecord is the most plaintext in a record (RFC 8446, 5.1).
	maxRecord = 16 << 10
	// recordHeaderSize is that of type, version and length.
	recordHeaderSize = 5
	// maxUnsentReplies bounds what reads may write for a client that takes nothing: TLS replies to each KeyUpdate. It
	// is more than one turn writes of a response, because a client that still sends a body need not take that yet.
	maxUnsentReplies = 256 << 10
)

// recv is loop.recv. During the handshake it reads records, for crypto/tls.
func (t *tlsConn) recv(l *loop, c *conn, b []byte) (n int, errno syscall.Errno) {
	if t.socket.handshake != nil {
		return l.recvSocket(c, b)
	}
	if c.output != nil && len(c.output.bytes()) > maxUnsentReplies {
		return 0, syscall.EAGAIN // canRead stays true: onEvent reads again when some was taken
	}
	var err error
	for n < len(b) && err == nil {
		if n > 0 && t.socket.empty() { // crypto/tls would notice, too, but allocate an error
			err = errWouldBlock
			break
		}
		var m int
		t.socket.want = len(b) - n
		m, err = t.tls.Read(b[n:])
		n += m
	}
	errno = l.sendRecords(c) // a read can write: an alert, or the reply to a KeyUpdate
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

// send writes a and then b, in as few records as they take. It always takes everything, because crypto/tls never
// recovers from a write that failed. What the socket does not take becomes unsent output.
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

// sendRecords sends what crypto/tls has written.
func (l *loop) sendRecords(c *conn) syscall.Errno {
	if len(l.tlsOutput) == 0 {
		return 0
	}
	b := l.tlsOutput
	l.tlsOutput = emptied(b)
	return l.writeSocket(c, b, nil)
}

// closeNotify tells the client that we close the connection. Without it anybody in between could have cut it short (RFC
// 8446, 6.1).
func (t *tlsConn) closeNotify(l *loop, c *conn) {
	if t.socket.handshake == nil {
		t.tls.CloseWrite()
		l.sendRecords(c)
	}
}

// abandon ends a handshake whose connection is closed.
func (t *tlsConn) abandon() {
	if h := t.socket.handshake; h != nil {
		h.abandon()
	}
}

// fillPeer adds what the handshake says of the client.
func (t *tlsConn) fillPeer(p *proxy.Peer) {
	p.TLS, p.SNI, p.ALPN, p.Version, p.Resumed, p.Cert = true, t.sni, t.alpn, t.version, t.resumed, t.cert
}
