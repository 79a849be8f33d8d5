package gossip

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"roost/internal/core"
)

const (
	// tlsRecord is the first byte of a TLS stream (RFC 8446, 5.1). memberlist's streams begin with
	// 244, which introduces the label.
	tlsRecord = 22
	// identifyOnly is the server name in a handshake whose only purpose is to learn the member's name.
	identifyOnly = "identify"
	// TCP keep-alive settings. A stream may be idle for days; with these settings a silent peer is
	// detected after a minute.
	silentAfter = 30 * time.Second
	silentProbe = 10 * time.Second
)

var errNoStreams = errors.New("this member accepts no streams")

// Open opens an authenticated, encrypted stream to another member. The caller must close it. The
// stream has no time limit and may outlive Run. The error is ErrUnknown, ErrNoMember, the error of
// ctx, or a connection error.
func (c *Cluster) Open(ctx context.Context, to core.MemberID) (net.Conn, error) {
	c.mu.Lock()
	p := c.current()[to]
	runs := c.list != nil
	c.mu.Unlock()
	switch {
	case !runs:
		return nil, fmt.Errorf("open a stream to %s: %w", to, ErrNoMember)
	case p.peer == nil || !p.reachable:
		return nil, fmt.Errorf("open a stream to %s: %w", to, ErrUnknown)
	}
	conn, err := c.open(ctx, p.member.ID, p.member.Addr, "")
	if err != nil {
		return nil, err
	}
	return conn, nil
}

func (c *Cluster) open(ctx context.Context, to core.MemberID, address, serverName string) (*tls.Conn, error) {
	conf, err := c.tlsConfig(to)
	if err != nil {
		return nil, err
	}
	conf.ServerName = serverName
	ctx, cancel := context.WithTimeout(ctx, streamTimeout)
	defer cancel()
	conn, err := c.transport.dialFastest(ctx, address)
	if err != nil {
		return nil, fmt.Errorf("open a stream to %s: %w", to, err)
	}
	secure := tls.Client(strictEOFConn{conn}, conf)
	if err := secure.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, fmt.Errorf("open a stream to %s: %w", to, err)
	}
	setKeepAlive(conn)
	return secure, nil
}

// acceptStream performs the TLS handshake on an incoming stream. It returns a function that passes
// the stream to serveCalls or Options.Stream, or nil if the stream is rejected.
func (c *Cluster) acceptStream(conn net.Conn) (handOver func()) {
	conf, err := c.tlsConfig("")
	if err != nil {
		c.log.Error("cannot accept streams from other members", "error", err)
		return nil
	}
	conf.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if c.opts.Stream == nil && hello.ServerName != identifyOnly && hello.ServerName != callsName {
			return nil, errNoStreams
		}
		return nil, nil
	}
	secure := tls.Server(strictEOFConn{conn}, conf)
	if err := secure.Handshake(); err != nil { // bounded by the deadline that track set
		if _, broken := errors.AsType[syscall.Errno](err); !broken && c.opts.Stream != nil && !errors.Is(err, os.ErrDeadlineExceeded) && !errors.Is(err, net.ErrClosed) {
			c.logFilter.noKey(conn.RemoteAddr())
		}
		return nil
	}
	state := secure.ConnectionState()
	if state.ServerName == identifyOnly {
		return nil
	}
	from, err := c.verifyMember(&state)
	if err != nil {
		return nil // the peer's key has just been removed
	}
	conn.SetDeadline(time.Time{})
	setKeepAlive(conn)
	if state.ServerName == callsName {
		return func() { c.serveCalls(from, secure) }
	}
	return func() { c.opts.Stream(from, secure) }
}

// setKeepAlive enables TCP keep-alive on the connection underlying conn.
func setKeepAlive(conn net.Conn) {
	for {
		below, ok := conn.(interface{ NetConn() net.Conn })
		if !ok {
			break
		}
		conn = below.NetConn()
	}
	if tcp, ok := conn.(*net.TCPConn); ok {
		tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: silentAfter, Interval: silentProbe, Count: 3})
	}
}

// strictEOFConn sits below TLS and turns an EOF without close_notify into a connection reset.
// crypto/tls treats an EOF between two records as a clean close, which would hide truncation from
// protocols that end a message by closing.
type strictEOFConn struct{ net.Conn }

func (w strictEOFConn) Read(b []byte) (int, error) {
	n, err := w.Conn.Read(b)
	if err == io.EOF {
		err = syscall.ECONNRESET
	}
	return n, err
}

// NetConn returns the underlying connection.
func (w strictEOFConn) NetConn() net.Conn { return w.Conn }

// prefixConn is a connection that first returns a byte that was already read from it.
type prefixConn struct {
	net.Conn
	first []byte
}

func (b *prefixConn) Read(p []byte) (int, error) {
	if len(b.first) > 0 && len(p) > 0 {
		n := copy(p, b.first)
		b.first = b.first[n:]
		return n, nil
	}
	return b.Conn.Read(p)
}

func (b *prefixConn) NetConn() net.Conn { return b.Conn }

// dispatch passes an incoming stream to memberlist or, if it begins with TLS, to t.handshake.
func (t *transport) dispatch(s *stream) {
	first := make([]byte, 1)
	if _, err := io.ReadFull(s, first); err != nil {
		s.Close()
		return
	}
	if first[0] != tlsRecord {
		select {
		case t.streamCh <- &prefixConn{s, first}:
		case <-t.done:
			s.Close()
		}
		return
	}
	handOver := t.handshake(&prefixConn{s.Conn, first})
	if handOver == nil {
		s.Close()
		return
	}
	s.release()
	handOver()
}

// release stops tracking an incoming stream. Its new owner must close it.
func (s *stream) release() {
	s.transport.mu.Lock()
	defer s.transport.mu.Unlock()
	if _, ok := s.transport.open[s]; ok {
		delete(s.transport.open, s)
		s.transport.in--
	}
}
