package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// serveTLS serves handler over TLS, with a certificate from makeCertificate.
func serveTLS(t *testing.T, handler http.Handler) (port int) {
	crt, err := makeCertificate(t.TempDir(), ecdsaKey)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.LoadX509KeyPair(crt.cert, crt.key)
	if err != nil {
		t.Fatal(err)
	}
	ln, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}})
	if err != nil {
		t.Fatal(err)
	}
	return serveOn(t, ln, handler)
}

func TestGeneratedCertificateVerifies(t *testing.T) {
	crt, err := makeCertificate(t.TempDir(), ecdsaKey)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.LoadX509KeyPair(crt.both, crt.both) // as HAProxy reads it
	if err != nil {
		t.Fatal(err)
	}
	a, b := net.Pipe()
	defer a.Close()
	defer b.Close()
	server := tls.Server(a, &tls.Config{Certificates: []tls.Certificate{pair}})
	done := make(chan error, 1)
	go func() { done <- server.Handshake() }()
	client := tls.Client(b, clientTLS(crt.roots))
	if err := client.Handshake(); err != nil {
		t.Error(err)
	}
	if st := client.ConnectionState(); st.Version != tls.VersionTLS13 || tls.CipherSuiteName(st.CipherSuite) != suite {
		t.Errorf("negotiated %s with %s, want TLS 1.3 with %s", tls.VersionName(st.Version), tls.CipherSuiteName(st.CipherSuite), suite)
	}
	go client.Close()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestLoadOverTLSCountsGoodResponsesAndHandshakes(t *testing.T) {
	h := testHarness(t, 0.1)
	var wrong atomic.Bool
	var seen sync.Map // addresses of clients
	count := func() (n int64) {
		seen.Range(func(any, any) bool { n++; return true })
		return n
	}
	port := serveTLS(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen.Store(r.RemoteAddr, nil)
		if wrong.Load() {
			w.Write(body(99))
			return
		}
		w.Write(body(100))
	}))
	c := Case{Front: TLS, Conns: 4, Path: pathSmall}
	s := h.steady(t, c, port)
	if s.Errors != 0 || s.Wrong != 0 || s.P50 <= 0 || s.P999 < s.P50 || s.RSS == 0 {
		t.Errorf("sample over TLS = %+v, want no errors or wrong bodies, 0 < P50 <= P999, and an RSS", s)
	}
	if n := count(); n%int64(c.Conns) != 0 || n > 8*int64(c.Conns) { // each run opens its own connections
		t.Errorf("the server saw %d connections, want %d per run, for at most 8 runs", n, c.Conns)
	}
	seen.Clear()
	c.PerRequest = true
	if s := h.steady(t, c, port); s.Errors != 0 || count() < s.Requests {
		t.Errorf("with a connection per request: %d connections for sample %+v, want at least one per request and no errors", count(), s)
	}
	wrong.Store(true)
	if s := h.repeatUntil(t, c, port, 0.1, hasResponses); s.Requests != 0 || s.Wrong == 0 || s.Errors == 0 {
		t.Errorf("sample with wrong bodies = %+v, want no good requests, and Wrong and Errors above 0", s)
	}
}

func TestIdleConnectionsStayOpenAfterOneRequest(t *testing.T) {
	h := testHarness(t, 0.1)
	ports := startUpstream(t, h)
	r := &runner{target: target{port: ports[0]}, pids: []int{os.Getpid()}}
	for _, c := range []Case{
		{Kind: Idle, Conns: 40, Path: pathSmall},
		{Kind: Idle, Conns: 40, Path: pathEcho, Upgrade: true},
		{Kind: Idle, Conns: 40, Path: path32K, Post: 32 << 10},
	} {
		s, err := h.load(t.Context(), Load{Case: c}, r, -1)
		if err != nil || s.Requests != 40 || s.Errors != 0 || s.RSS == 0 {
			t.Errorf("idle load on %s = %+v, %v; want 40 requests, no errors and an RSS", c.Path, s, err)
		}
	}
}

func TestIdleConnectionsClosedByTheProxyAreErrors(t *testing.T) {
	h := testHarness(t, 0.1)
	port := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close")
		w.Write(body(100))
	}))
	s, err := h.load(t.Context(), Load{Case: Case{Kind: Idle, Conns: 9, Path: pathSmall}}, &runner{target: target{port: port}, pids: []int{os.Getpid()}}, -1)
	if err != nil || s.Requests != 9 || s.Errors != 9 {
		t.Errorf("idle load on a server that closes connections = %+v, %v; want 9 requests and 9 errors", s, err)
	}
}

// limited is a listener that accepts a fixed number of connections, and passes the rest to refuse.
type limited struct {
	net.Listener
	left   int
	refuse func(net.Conn)
}

func (l *limited) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		l.left--
		if l.left >= 0 {
			return c, nil
		}
		l.refuse(c)
	}
}

func TestFloodCountsTheOutcomeOfEveryConnection(t *testing.T) {
	h := testHarness(t, 0.1)
	for name, c := range map[string]struct {
		refuse func(net.Conn)
		want   Sample
	}{
		"503": {func(c net.Conn) {
			http.ReadRequest(bufio.NewReader(c))
			io.WriteString(c, "HTTP/1.1 503 full\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
			c.Close()
		}, Sample{Served: 30, Kept: 30, Refused: 10}},
		"closed": {func(c net.Conn) { c.Close() }, Sample{Served: 30, Kept: 30, Closed: 10}},
	} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		port := serveOn(t, &limited{ln, 30, c.refuse}, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.Write(body(100)) }))
		s, err := h.once(t, Case{Kind: Flooded, Conns: 40, Limit: 30, Path: pathSmall}, port)
		got := Sample{Served: s.Served, Kept: s.Kept, Refused: s.Refused, Closed: s.Closed, Silent: s.Silent}
		if err != nil || got != c.want || s.Requests != 40 {
			t.Errorf("%s: flood sample = %+v, %v; want 40 requests and the counts of %+v", name, s, err, c.want)
		}
	}
}

func TestSlowClientsRunAlongsideALoad(t *testing.T) {
	h := testHarness(t, 0.2)
	ports := startUpstream(t, h)
	c := Case{Kind: Slow, Conns: 4, Rate: 200, Path: pathSmall, Slow: 50}
	s := h.repeatUntil(t, c, ports[0], 0.2, func(s Sample) bool { return s.Errors > 0 || (s.P99 > 0 && s.AloneP99 > 0) })
	if s.Slow != 50 || s.Cut != 0 || s.Errors != 0 || s.P99 <= 0 || s.AloneP99 <= 0 {
		t.Errorf("sample with slow clients = %+v, want 50 slow clients, none cut, no errors, and both P99s above 0", s)
	}
}

func TestDisconnectedSlowClientIsCountedAndReconnects(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	accepted := make(chan net.Conn, 8)
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				close(accepted)
				return
			}
			accepted <- c
		}
	}()
	d := &dripper{load: &Load{Port: ln.Addr().(*net.TCPAddr).Port}, conns: make([]net.Conn, 2)}
	defer d.hangUp()
	d.step(t.Context(), 0, 2) // opens the first of two
	if got := d.count(); got != (Drips{Open: 1}) {
		t.Fatalf("count after the first step = %+v, want 1 open and 0 cut", got)
	}
	(<-accepted).Close()
	for d.cut == 0 { // the first write after the close succeeds, and a later one fails
		d.step(t.Context(), 0, 2)
	}
	if got := d.count(); got != (Drips{Cut: 1}) {
		t.Errorf("count after the server closed = %+v, want 0 open and 1 cut", got)
	}
	d.step(t.Context(), 0, 2)
	if got := d.count(); got != (Drips{Open: 1, Cut: 1}) {
		t.Errorf("count after reconnecting = %+v, want 1 open and 1 cut", got)
	}
	(<-accepted).Close()
}

func TestCrowdStopsOnlyAtItsFirstFailure(t *testing.T) {
	var done atomic.Int64
	if err := crowd(1000, func(int, []byte) error { done.Add(1); return nil }); err != nil || done.Load() != 1000 {
		t.Errorf("crowd(1000) made %d calls, error %v; want 1000 and no error", done.Load(), err)
	}
	done.Store(0)
	err := crowd(1_000_000, func(i int, _ []byte) error { done.Add(1); return io.EOF })
	if !errors.Is(err, io.EOF) || !strings.Contains(err.Error(), "connection ") || done.Load() > openers {
		t.Errorf("crowd with failing calls = %v after %d calls, want an EOF that names the connection after at most %d", err, done.Load(), openers)
	}
}

func TestRelayCheckRequiresAffinityByClientAddress(t *testing.T) {
	h := testHarness(t, 0.1)
	ports := startUpstream(t, h)
	var turn atomic.Int64
	for _, c := range []struct {
		name, want string
		choose     func(from net.Addr) int
	}{
		{"by address", "", func(from net.Addr) int { return int(from.(*net.TCPAddr).IP.To4()[3] % nodes) }},
		{"round robin", "no affinity", func(net.Addr) int { return int(turn.Add(1) % nodes) }},
		{"all to one", "1 of 4", func(net.Addr) int { return 0 }},
	} {
		port := relay(t, func(from net.Addr) target { return target{port: ports[c.choose(from)]} })
		err := check(t.Context(), target{port: port}, Relay)
		if (c.want == "" && err != nil) || (c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want))) {
			t.Errorf("%s: check = %v, want error text %q", c.name, err, c.want)
		}
	}
	reader := serve(t, proxy(t, ports, byHash))
	if err := check(t.Context(), target{port: reader}, Relay); err == nil || !strings.Contains(err.Error(), "no relay") {
		t.Errorf("check of an HTTP proxy as a relay = %v, want a \"no relay\" error", err)
	}
}

// relay copies bytes both ways until the test ends.
func relay(t *testing.T, choose func(net.Addr) target) (port int) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		ln.Close()
		wg.Wait()
	})
	wg.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			node, err := choose(c.RemoteAddr()).connect(ctx, 0)
			if err != nil {
				c.Close()
				continue
			}
			wg.Go(func() { io.Copy(node, c); node.Close() })
			wg.Go(func() { io.Copy(c, node); c.Close() })
		}
	})
	return ln.Addr().(*net.TCPAddr).Port
}
