package probe

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"sync/atomic"

	"roost/internal/core"
)

// h2 is the ALPN identifier of HTTP/2 (RFC 9113, 3.2).
const h2 = "h2"

var (
	errNoHTTP2   = errors.New("the node does not support HTTP/2, which the pool's protocol requires")
	errOnlyHTTP2 = errors.New("the node supports only HTTP/2; the pool needs protocol: h2c")
)

// alpnProtocols returns the protocols that a probe offers over TLS (ALPN, RFC 7301). A pool with an
// automatic protocol sends gRPC over HTTP/2 and everything else over HTTP/1.1, so its nodes may
// support either, and the probe offers both.
func alpnProtocols(t *core.Target) []string {
	switch {
	case t.Settings.Kind != core.HealthHTTP:
		return nil
	case t.Settings.Protocol == core.ProtocolH2C || usesGRPC(t):
		return []string{h2}
	case t.Settings.Protocol == core.ProtocolAuto:
		return []string{h2, "http/1.1"}
	}
	return []string{"http/1.1"}
}

// usesHTTP2 reports whether a probe uses HTTP/2 on c. That depends on the pool's settings for
// cleartext, and on ALPN for TLS.
func usesHTTP2(c net.Conn, t *core.Target) bool {
	if secure, ok := c.(*tls.Conn); ok {
		return secure.ConnectionState().NegotiatedProtocol == h2
	}
	return t.Settings.Protocol == core.ProtocolH2C || usesGRPC(t)
}

// sendHTTP2 sends an HTTP/2 request on a new connection, starting with the preface (RFC 9113, 3.3).
// The reading goroutine of net/http exits when c is closed.
func sendHTTP2(c net.Conn, req *http.Request) (*http.Response, error) {
	var protocols http.Protocols
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	detector := &http1Detector{Conn: c}
	dial := func(context.Context, string, string) (net.Conn, error) { return detector, nil }
	dialTLS := func(context.Context, string, string) (net.Conn, error) { return c, nil }
	rt := &http.Transport{Protocols: &protocols, DialContext: dial, DialTLSContext: dialTLS, DisableCompression: true, MaxResponseHeaderBytes: maxHead}
	req.URL.Scheme = "http"
	req.URL.Host = req.Host
	if _, secure := c.(*tls.Conn); secure {
		req.URL.Scheme = "https"
	}
	res, err := rt.RoundTrip(req)
	if err != nil && detector.http1.Load() {
		err = errNoHTTP2
	}
	return res, err
}

// http1Detector detects a node that responds in HTTP/1.1, for which net/http returns only a generic
// error.
type http1Detector struct {
	net.Conn
	started bool
	http1   atomic.Bool
}

func (l *http1Detector) Read(b []byte) (int, error) {
	n, err := l.Conn.Read(b)
	if n > 0 && !l.started {
		l.started = true
		l.http1.Store(bytes.HasPrefix(b[:n], []byte("HTTP/")))
	}
	return n, err
}
