package engine_test

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"strings"
	"testing"

	"roost/internal/format/proxyproto"
	. "roost/internal/traffic/engine/enginetest"
)

func (engine subject) TestClearTextOnTLSPortGetsErrorReply(t *testing.T) {
	n := unreachedNode(t)
	cert := Cert(t)
	p := engine.start(t, func(s *Setup) { s.TLS = &tls.Config{Certificates: []tls.Certificate{cert}} }, n)
	for i, c := range []struct{ method, send string }{
		{"GET", CRLF("GET / HTTP/1.1", "Host: h")},
		{"HEAD", CRLF("HEAD / HTTP/1.1", "Host: h")},
		{"POST", CRLF("POST / HTTP/1.1", "Host: h", "Content-Length: 100000") + strings.Repeat("x", 100_000)},
		{"PRI", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"},
	} {
		_, br := p.Send(c.send)
		res, body := ReadAnswer(t, br, c.method)
		if res.StatusCode != 400 || !res.Close || (c.method != "HEAD" && !strings.Contains(body, "plain HTTP request was sent to HTTPS port")) {
			t.Errorf("clear-text %s: got %d %q, close %v; want 400 with an explanation, and close", c.method, res.StatusCode, body, res.Close)
		}
		Ended(t, br)
		if r := p.Wait(i + 1); r.Status != 400 || r.Reason != "clear_text_on_tls" {
			t.Errorf("clear-text %s: record = %+v, want 400 clear_text_on_tls", c.method, r)
		}
	}
	_, br := p.Send("\x00\x01\x02\x03\x04\x05") // neither TLS nor HTTP
	if b, err := io.ReadAll(br); strings.Contains(string(b), "HTTP") {
		t.Errorf("a client of an unknown protocol read %q, error %v; want no HTTP response", b, err)
	}
}

// The client presents its certificate, and then resumes the session.
func (engine subject) TestNodeReceivesClientTLSDetails(t *testing.T) {
	received := make(chan string, 1)
	n := RawNode(t, func(c net.Conn, _ int) {
		b := make([]byte, proxyproto.MaxHeader)
		var h proxyproto.Header
		for have := 0; h.Size == 0; {
			m, err := c.Read(b[have:])
			if have += m; err != nil {
				return
			}
			if _, err := proxyproto.Parse(string(b[:have]), &h); err != nil {
				t.Error(err)
				return
			}
		}
		ssl, _ := h.TLVs.Find(proxyproto.TypeSSL)
		received <- ssl
		io.WriteString(c, CRLF("HTTP/1.1 204 No Content", "Connection: close"))
	})
	cert := Cert(t)
	leaf, err := x509.ParseCertificate(cert.Certificate[0])
	if err != nil {
		t.Fatal(err)
	}
	known := x509.NewCertPool()
	known.AddCert(leaf)
	p := engine.start(t, func(s *Setup) {
		s.Pool.SendProxy = 2
		s.TLS = &tls.Config{Certificates: []tls.Certificate{cert}, ClientCAs: known, ClientAuth: tls.VerifyClientCertIfGiven}
	}, n)
	const v12, v13, name = "\x21\x00\x07TLSv1.2", "\x21\x00\x07TLSv1.3", "\x22\x00\x0aroost test"
	sessions := tls.NewLRUClientSessionCache(1)
	for _, c := range []struct {
		name string
		conf *tls.Config
		want string
	}{
		{"no certificate", &tls.Config{MaxVersion: tls.VersionTLS12}, "\x01\x00\x00\x00\x01" + v12},
		{"a certificate", &tls.Config{Certificates: []tls.Certificate{cert}, ClientSessionCache: sessions}, "\x07\x00\x00\x00\x00" + v13 + name},
		{"certificate from a resumed session", &tls.Config{Certificates: []tls.Certificate{cert}, ClientSessionCache: sessions}, "\x05\x00\x00\x00\x00" + v13 + name},
	} {
		c.conf.InsecureSkipVerify = true
		c.conf.ServerName = "localhost"
		conn := tls.Client(p.Dial(), c.conf)
		io.WriteString(conn, CRLF("GET / HTTP/1.1", "Host: h"))
		if res, _ := ReadAnswer(t, bufio.NewReader(conn), "GET"); res.StatusCode != 204 {
			t.Fatalf("%s: status %d, want 204", c.name, res.StatusCode)
		}
		if got := <-received; got != c.want {
			t.Errorf("%s: the node got the SSL TLV %q, want %q", c.name, got, c.want)
		}
	}
}

// bothWays runs a test over clear text and over TLS.
func bothWays(t *testing.T, f func(t *testing.T, secure bool)) {
	t.Run("clear text", func(t *testing.T) { f(t, false) })
	t.Run("TLS", func(t *testing.T) { f(t, true) })
}
