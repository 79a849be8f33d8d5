package engine_test

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
)

// secureNode serves h over TLS until the test ends. It negotiates HTTP/2 or HTTP/1.1.
func secureNode(t testing.TB, conf *tls.Config, h http.HandlerFunc) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	conf.NextProtos = []string{"h2", "http/1.1"}
	s := &http.Server{Handler: h, TLSConfig: conf, ErrorLog: log.New(io.Discard, "", 0)}
	done := make(chan struct{})
	go func() { s.ServeTLS(ln, "", ""); close(done) }()
	t.Cleanup(func() { s.Close(); <-done })
	return ln.Addr().String()
}

func serverTLS(l pkitest.Leaf) *tls.Config {
	return &tls.Config{Certificates: []tls.Certificate{l.Pair}}
}

// trust returns a pool's TLS settings that trust the CA a. Different settings need different ids.
func trust(a *pkitest.Authority, id byte) *core.NodeTLS {
	return &core.NodeTLS{CA: a.PEM, MinVersion: tls.VersionTLS12, ID: core.Digest{id}}
}

// getOnce sends one GET request on a new connection.
func (p *proxy) getOnce() (status int, body string) {
	p.T.Helper()
	_, br := p.Send(CRLF("GET /x HTTP/1.1", "Host: shop", "Connection: close"))
	res, body := ReadAnswer(p.T, br, "GET")
	return res.StatusCode, body
}

func (engine subject) TestNodesUnderTLSAreVerifiedAndSessionsResume(t *testing.T) {
	ca := pkitest.New(t, "ca")
	node := func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s %s %q resumed %v, %s", r.Proto, r.Host, r.TLS.ServerName, r.TLS.DidResume, r.Header.Get("X-Forwarded-Proto"))
	}
	byIP := secureNode(t, serverTLS(ca.Issue(t, nil, "127.0.0.1")), node)
	byName := secureNode(t, serverTLS(ca.Issue(t, nil, "app.internal")), node)
	for _, c := range []struct {
		addr, name, want string
		protocol         core.NodeProtocol
	}{
		{byIP, "", `HTTP/1.1 shop "" resumed %v, http`, core.ProtocolAuto},
		{byName, "app.internal", `HTTP/1.1 shop "app.internal" resumed %v, http`, core.ProtocolHTTP1},
		{byName, "app.internal", `HTTP/2.0 shop "app.internal" resumed %v, http`, core.ProtocolH2C},
	} {
		p := engine.start(t, func(s *Setup) {
			s.Pool.TLS = trust(ca, 1)
			s.Pool.Protocol = c.protocol
			s.Pool.TLS.ServerName = c.name
			s.Pool.IdleConns, s.Pool.IdleTimeout = 0, 1 // no connection is used twice
		}, c.addr)
		if status, body := p.getOnce(); status != 200 || body != fmt.Sprintf(c.want, false) {
			t.Errorf("first GET: got %d %q, want 200 %q", status, body, fmt.Sprintf(c.want, false))
		}
		want := fmt.Sprintf(c.want, true)
		// A response may arrive before its stream has ended, and only an idle connection is closed.
		waittest.Until(t, func() string {
			p.Engine.Housekeeping()
			if status, body := p.getOnce(); status != 200 {
				t.Fatalf("later GET: got %d %q, want 200", status, body)
			} else if body != want {
				return fmt.Sprintf("the node reports %q, want %q", body, want)
			}
			return ""
		})
		p.Close()
	}
}

func (engine subject) TestTLSNodeConnectionIsReused(t *testing.T) {
	ca := pkitest.New(t, "ca")
	var handshakesDone atomic.Int32
	conf := serverTLS(ca.Issue(t, nil, "127.0.0.1"))
	conf.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { handshakesDone.Add(1); return nil, nil }
	big := strings.Repeat("0123456789abcdef", 1<<16) // 1 MiB, large enough to be spliced where possible
	p := engine.start(t, func(s *Setup) { s.Pool.TLS = trust(ca, 1) }, secureNode(t, conf, func(w http.ResponseWriter, r *http.Request) {
		b, err := io.ReadAll(r.Body)
		if err != nil || string(b) != big {
			t.Errorf("the node got %d bytes, error %v; want the %d bytes sent", len(b), err, len(big))
		}
		w.Header().Set("Content-Length", fmt.Sprint(len(b)))
		w.Write(b)
	}))
	c, br := p.Send("")
	for range 3 {
		go io.WriteString(c, CRLF("POST / HTTP/1.1", "Host: h", fmt.Sprintf("Content-Length: %d", len(big)))+big)
		if res, body := ReadAnswer(t, br, "POST"); res.StatusCode != 200 || body != big {
			t.Fatalf("POST: got %d with %d bytes, want 200 and the same %d bytes back", res.StatusCode, len(body), len(big))
		}
	}
	if n := handshakesDone.Load(); n != 1 {
		t.Errorf("%d handshakes for three requests, want 1", n)
	}
}

func (engine subject) TestNodeTLSFailureIsRetriedOnNextNode(t *testing.T) {
	t.Parallel()
	ca := pkitest.New(t, "ca")
	hello := func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "hello") }
	old := func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }
	mutual := serverTLS(ca.Issue(t, nil, "127.0.0.1"))
	mutual.ClientAuth, mutual.MaxVersion = tls.RequireAnyClientCert, tls.VersionTLS12 // in TLS 1.2, a missing client certificate fails the handshake itself
	good := secureNode(t, serverTLS(ca.Issue(t, nil, "127.0.0.1")), hello)
	const timeout = "exceeded the connect timeout"
	greeted := make(chan bool, 10)
	silent := RawNode(t, func(c net.Conn, _ int) {
		c.Read(make([]byte, 1))
		greeted <- true
		io.Copy(io.Discard, c)
	})
	for want, bad := range map[string]string{
		"its certificate is for app.internal, not for 127.0.0.1":          secureNode(t, serverTLS(ca.Issue(t, nil, "app.internal")), hello),
		"the certificate of 127.0.0.1 is valid only from":                 secureNode(t, serverTLS(ca.Issue(t, old, "127.0.0.1")), hello),
		`its certificate is signed by an unknown authority, "CN=another"`: secureNode(t, serverTLS(pkitest.New(t, "another").Issue(t, nil, "127.0.0.1")), hello),
		"the response is not TLS":                                         Node(t, hello),
		"node closed the connection during the TLS handshake":             RawNode(t, func(c net.Conn, _ int) { c.Read(make([]byte, 10_000)) }),
		"node rejected the TLS handshake: ":                               secureNode(t, mutual, hello),
		timeout:                                                           silent,
	} {
		under := func(s *Setup) {
			s.Pool.TLS = trust(ca, 1)
			s.Pool.ConnectTimeout = LongTimeout / 2
		}
		// send sends a request, and lets the connect timeout expire if the node is the silent one.
		send := func(p *proxy) (int, string) {
			_, br := p.Send(CRLF("GET / HTTP/1.1", "Host: h"))
			if want == timeout {
				<-greeted
				p.Engine.Advance(LongTimeout/2 + time.Second)
			}
			res, body := ReadAnswer(t, br, "GET")
			return res.StatusCode, body
		}
		for _, h2 := range []core.NodeProtocol{core.ProtocolAuto, core.ProtocolH2C} {
			alone := engine.start(t, func(s *Setup) { under(s); s.Pool.Protocol = h2 }, bad)
			if status, body := send(alone); status != 502 || !strings.Contains(body, "node_tls") {
				t.Errorf("%s: got %d %q, want 502 node_tls", want, status, body)
			}
			if r := alone.Wait(1); r.Fault != core.FaultTLS || r.Reason != "node_tls" || !strings.Contains(r.Cause, want) {
				t.Errorf("record has fault %v, reason %s and cause %q; want FaultTLS, node_tls and a cause with %q", r.Fault, r.Reason, r.Cause, want)
			}
			if l := alone.First.Pools[0].Nodes[0].Live; l.ConnectFail.Load() != 1 || l.BackoffUntil.Load() == 0 {
				t.Errorf("%s: the node has %d connect failures and BackoffUntil %d, want 1 and a backoff", want, l.ConnectFail.Load(), l.BackoffUntil.Load())
			}
			alone.Close()
		}
		p := engine.start(t, under, bad, good)
		if status, body := send(p); status != 200 || body != "hello" || p.Wait(1).Tries != 2 {
			t.Errorf("%s, with a good second node: got %d %q, want 200 \"hello\" after 2 tries", want, status, body)
		}
		p.Close()
	}
}

func (engine subject) TestClientCertificateIsSentToNodeOrReportedMissing(t *testing.T) {
	ca := pkitest.New(t, "ca")
	conf := serverTLS(ca.Issue(t, nil, "127.0.0.1"))
	conf.ClientAuth, conf.ClientCAs = tls.RequireAndVerifyClientCert, ca.Pool()
	node := secureNode(t, conf, func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, r.TLS.PeerCertificates[0].Subject.CommonName)
	})
	p := engine.start(t, func(s *Setup) { s.Pool.TLS = trust(ca, 1) }, node)
	if status, body := p.getOnce(); status != 502 || !strings.Contains(body, "node_tls") || !strings.Contains(p.Wait(1).Cause, "node rejected the TLS handshake: certificate required") {
		t.Errorf("without a client certificate: got %d %q with cause %q, want 502 node_tls and \"certificate required\"", status, body, p.Wait(1).Cause)
	}
	own := ca.Issue(t, nil, "balancer")
	p = engine.start(t, func(s *Setup) {
		s.Pool.TLS = trust(ca, 2)
		s.Pool.TLS.Cert = own.PEM
		s.Pool.TLS.Key = core.Secret(own.KeyPEM)
	}, node)
	if status, body := p.getOnce(); status != 200 || body != "balancer" {
		t.Errorf("with a client certificate: got %d %q, want 200 \"balancer\"", status, body)
	}
}

func (engine subject) TestNodeTLSChangeAppliesToIdleConnections(t *testing.T) {
	ca := pkitest.New(t, "ca")
	node := secureNode(t, serverTLS(ca.Issue(t, nil, "127.0.0.1")), func(w http.ResponseWriter, _ *http.Request) {})
	for _, protocol := range []core.NodeProtocol{core.ProtocolHTTP1, core.ProtocolH2C} {
		p := engine.start(t, func(s *Setup) {
			s.Pool.TLS = trust(ca, 1)
			s.Pool.Protocol = protocol
		}, node)
		if status, _ := p.getOnce(); status != 200 {
			t.Fatalf("GET before the change: status %d, want 200", status)
		}
		next := Successor(p.Snap.Load())
		next.Pools[0].Settings.TLS = trust(pkitest.New(t, "another"), 2)
		p.Snap.Store(next)
		if status, _ := p.getOnce(); status != 502 {
			t.Errorf("GET after the node's CA was distrusted: status %d, want 502", status)
		}
		p.Close()
	}
}

func (engine subject) TestTLSTunnelClosesGracefully(t *testing.T) {
	ca := pkitest.New(t, "ca")
	node := secureNode(t, serverTLS(ca.Issue(t, nil, "127.0.0.1")), func(w http.ResponseWriter, r *http.Request) {
		c, br, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		io.WriteString(c, CRLF("HTTP/1.1 101 Switching Protocols", "Connection: Upgrade", "Upgrade: websocket"))
		line, err := br.ReadString('\n')
		if err != nil {
			t.Error(err)
		}
		io.WriteString(c, "you said "+line)
		if _, err := br.ReadByte(); err != io.EOF {
			t.Errorf("the node's read after the client's half-close = %v, want EOF", err)
		}
		io.WriteString(c, "bye")
	})
	p := engine.start(t, func(s *Setup) { s.Pool.TLS = trust(ca, 1) }, node)
	c, br := p.Send(Upgrade)
	if res, err := http.ReadResponse(br, nil); err != nil || res.StatusCode != 101 {
		t.Fatalf("upgrade response = %v, %v; want 101", res, err)
	}
	io.WriteString(c, "hi\n")
	if line, err := bufio.NewReader(io.LimitReader(br, 12)).ReadString('\n'); line != "you said hi\n" {
		t.Errorf("the client read %q, error %v; want \"you said hi\"", line, err)
	}
	c.CloseWrite()
	if rest, err := io.ReadAll(br); string(rest) != "bye" || err != nil {
		t.Errorf("after its half-close, the client read %q, error %v; want \"bye\"", rest, err)
	}
}
