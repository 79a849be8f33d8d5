package engine_test

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
)

// Second adds a copy of the first listener to the snapshot, and returns its ID.
func (p *proxy) Second() core.ListenerID {
	next := Successor(p.Snap.Load())
	view := next.Listeners[0]
	view.Name = "second"
	next.Listeners = append(next.Listeners, view)
	p.Snap.Store(next)
	return core.ListenerID(len(next.Listeners) - 1)
}

// ListenOn listens on a free loopback port, or on a unix socket.
func ListenOn(t testing.TB, network string) net.Listener {
	t.Helper()
	addr := "127.0.0.1:0"
	if network == "unix" {
		addr = filepath.Join(t.TempDir(), "s")
	}
	ln, err := net.Listen(network, addr)
	if err != nil {
		t.Fatal(err)
	}
	return ln
}

func (engine subject) TestRetiredListenerFinishesItsRequestsAndAffectsNoOther(t *testing.T) {
	t.Parallel()
	cert := Cert(t)
	for name, kind := range map[string]struct {
		network string
		secure  bool
	}{"tcp": {"tcp", false}, "tls": {"tcp", true}, "unix": {"unix", false}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := &PausingHandler{At: make(chan bool), On: make(chan bool)}
			p := engine.start(t, nil, Node(t, n.ServeHTTP))
			var conf func() *tls.Config
			if kind.secure {
				conf = func() *tls.Config { return &tls.Config{Certificates: []tls.Certificate{cert}} }
			}
			open := func(ln net.Listener, send string) (net.Conn, *bufio.Reader) {
				c, err := net.Dial(kind.network, ln.Addr().String())
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { c.Close() })
				if kind.network == "tcp" {
					c = Guard(c)
				} else {
					c.SetDeadline(time.Now().Add(LongTimeout))
				}
				if kind.secure {
					c = tls.Client(c, &tls.Config{InsecureSkipVerify: true})
				}
				io.WriteString(c, send)
				return c, bufio.NewReader(c)
			}
			id := p.Second()
			ln := ListenOn(t, kind.network)
			served := p.Serve(ln, id, conf)
			mainConn, main := p.Send(CRLF("GET /ok HTTP/1.1", "Host: h"))
			ReadAnswer(t, main, "GET")
			ic, idle := open(ln, CRLF("GET /ok HTTP/1.1", "Host: h"))
			ReadAnswer(t, idle, "GET")
			bc, busy := open(ln, CRLF("GET /wait HTTP/1.1", "Host: h"))
			<-n.At
			tc, tunnel := open(ln, CRLF("GET /tunnel HTTP/1.1", "Host: h", "Connection: Upgrade", "Upgrade: websocket"))
			http.ReadResponse(tunnel, nil)
			late, crossing := open(ln, CRLF("GET /ok HTTP/1.1", "Host: h"))
			ReadAnswer(t, crossing, "GET")

			resume := p.Engine.StopClock()
			p.Engine.Retire(id)
			p.Engine.Retire(id) // a second call has no effect
			if got := RoundTrip(t, late, crossing); got != "200 close" {
				t.Errorf("a request sent just after Retire got %q, want \"200 close\"", got)
			}
			resume()
			Ended(t, idle)
			late.Close() // otherwise the engine waits for the client to close
			ic.Close()
			n.On <- true
			if res, body := ReadAnswer(t, busy, "GET"); body != "waited" || !res.Close {
				t.Errorf("the request in flight got %q, close %v; want \"waited\" and close", body, res.Close)
			}
			Ended(t, busy)
			bc.Close()
			if _, err := net.Dial(kind.network, ln.Addr().String()); err == nil {
				t.Error("the retired listener accepted a connection")
			}

			// Serve the listener again on another socket, while the tunnel is still open.
			again := ListenOn(t, kind.network)
			returned := p.Serve(again, id, conf)
			nc, next := open(again, CRLF("GET /ok HTTP/1.1", "Host: h"))
			ReadAnswer(t, next, "GET")
			waittest.For(t, "only the tunnel and the new connection are left", func() bool { return p.Engine.Connections(id) == 2 })
			if got := RoundTrip(t, nc, next); got != "200" {
				t.Errorf("a request to the reopened listener got %q, want 200", got)
			}
			if got := RoundTrip(t, mainConn, main); got != "200" {
				t.Errorf("a request to the other listener got %q, want 200", got)
			}
			select {
			case err := <-served:
				t.Fatalf("Serve returned %v, with a tunnel still open", err)
			default:
			}
			io.WriteString(tc, "!")
			if b, err := tunnel.ReadByte(); b != '!' {
				t.Errorf("the tunnel echoed %q, error %v; want '!'", b, err)
			}
			tc.Close()
			if err := <-served; err != nil {
				t.Errorf("Serve of the retired listener = %v, want nil", err)
			}
			nc.Close()
			p.Engine.Retire(id)
			if err := <-returned; err != nil {
				t.Errorf("Serve of the reopened listener = %v, want nil", err)
			}
			if got := p.Engine.Connections(id); got != 0 {
				t.Errorf("Connections after Serve returned = %d, want 0", got)
			}
		})
	}
}

func (engine subject) TestStreamsOfARetiredListenerAreAnswered(t *testing.T) {
	t.Parallel()
	n := &PausingHandler{At: make(chan bool), On: make(chan bool)}
	p := engine.start(t, nil, Node(t, n.ServeHTTP))
	id := p.Second()
	ln := ListenOn(t, "tcp")
	served := p.Serve(ln, id, nil)
	c := h2client(t)
	got := make(chan string)
	go func() {
		_, body := Get(t, c, "http://"+ln.Addr().String()+"/wait")
		got <- body
	}()
	<-n.At
	p.Engine.Retire(id)
	n.On <- true
	if body := <-got; body != "waited" {
		t.Errorf("the stream in flight got %q, want \"waited\"", body)
	}
	if err := <-served; err != nil { // the client keeps its connection, so the engine must close it
		t.Errorf("Serve of the retired listener = %v, want nil", err)
	}
}

// During a graceful shutdown, the engine sends GOAWAY on open connections and still accepts new ones. No request may fail meanwhile.
// This test only guards against failures and hangs. TestYoungSessionGetsNoGoAway checks the rule that keeps clients from backing off.
func (engine subject) TestHTTP2RequestsSucceedDuringGracefulShutdown(t *testing.T) {
	t.Parallel()
	p := engine.start(t, nil, Node(t, func(_ http.ResponseWriter, r *http.Request) {}))
	next := Successor(p.Snap.Load())
	next.Listeners[0].Retired = true
	p.Snap.Store(next)
	c := h2client(t)
	until := time.Now().Add(time.Second)
	var clients sync.WaitGroup
	for range 100 {
		clients.Go(func() {
			for time.Now().Before(until) {
				res, err := c.Get("http://" + p.Addr + "/")
				if err != nil {
					t.Error(err)
					return
				}
				res.Body.Close()
			}
		})
	}
	clients.Wait()
}

func (engine subject) TestServeOnClosedListenerReturnsError(t *testing.T) {
	p := engine.start(t, nil)
	ln := ListenOn(t, "tcp")
	ln.Close()
	if err := <-p.Serve(ln, p.Second(), nil); err == nil {
		t.Error("Serve on a closed listener = nil, want an error")
	}
}

func (engine subject) TestServeAfterDrainClosesItsListener(t *testing.T) {
	p := engine.start(t, nil)
	p.Engine.Drain(Deadline(t, waittest.HangTimeout))
	ln := ListenOn(t, "tcp")
	if err := <-p.Serve(ln, 0, nil); err != nil {
		t.Error(err)
	}
	if _, err := net.Dial("tcp", ln.Addr().String()); err == nil {
		t.Error("Serve after Drain left its listener open")
	}
}

// One listener keeps its socket while TLS is switched on, given another certificate, and switched off. Open connections keep
// the settings that they started with.
func (engine subject) TestListenerTLSChangeAppliesToNewConnections(t *testing.T) {
	first, second := Cert(t), Cert(t)
	var conf atomic.Pointer[tls.Config]
	p := engine.start(t, nil, Node(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Header.Get("X-Forwarded-Proto")) }))
	id := p.Second()
	ln := ListenOn(t, "tcp")
	p.Serve(ln, id, conf.Load)
	t.Cleanup(func() { p.Engine.Retire(id) })
	type client struct {
		c    net.Conn
		br   *bufio.Reader
		want string
	}
	var clients []client
	for i, cert := range []*tls.Certificate{nil, &first, &second, nil} {
		conf.Store(nil)
		if cert != nil {
			conf.Store(&tls.Config{Certificates: []tls.Certificate{*cert}})
		}
		c, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		want := "http"
		if cert != nil {
			tc := tls.Client(c, &tls.Config{InsecureSkipVerify: true})
			if err := tc.Handshake(); err != nil {
				t.Fatalf("connection %d: handshake failed: %v", i, err)
			}
			if !bytes.Equal(tc.ConnectionState().PeerCertificates[0].Raw, cert.Certificate[0]) {
				t.Errorf("connection %d did not get the listener's current certificate", i)
			}
			c = tc
			want = "https"
		}
		clients = append(clients, client{c, bufio.NewReader(c), want})
		for j, k := range clients {
			io.WriteString(k.c, CRLF("GET / HTTP/1.1", "Host: h"))
			if _, body := ReadAnswer(t, k.br, "GET"); body != k.want {
				t.Errorf("connection %d after change %d: X-Forwarded-Proto = %q, want %q", j, i, body, k.want)
			}
		}
	}
}

// Two engines share a listening socket, as two processes do during an upgrade. One hands over under load, and no request may
// fail, on either old or new connections.
func (engine subject) TestHandOverUnderLoadFailsNoRequest(t *testing.T) {
	n := &PausingHandler{}
	addr := Node(t, n.ServeHTTP)
	var shared net.Listener
	old := engine.start(t, func(s *Setup) { s.Wrap = func(ln net.Listener) net.Listener { shared = ln; return ln } }, addr)
	file, err := shared.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	dup, err := net.FileListener(file)
	if err != nil {
		t.Fatal(err)
	}
	fresh := engine.start(t, func(s *Setup) { s.Wrap = func(ln net.Listener) net.Listener { ln.Close(); return dup } }, addr)

	tc, tunnel := old.Send(CRLF("GET /tunnel HTTP/1.1", "Host: h", "Connection: Upgrade", "Upgrade: websocket"))
	http.ReadResponse(tunnel, nil)
	if old.Engine.Connections(0) == 0 { // the engine that accepted the tunnel must be the one that hands over
		old, fresh = fresh, old
	}
	stop := make(chan bool)
	var clients sync.WaitGroup
	var answered atomic.Int64
	warm := make(chan bool, 500)
	for i := range 10 {
		clients.Go(func() {
			for {
				c, err := net.Dial("tcp", shared.Addr().String())
				if err != nil {
					t.Errorf("client %d: dial failed: %v", i, err)
					return
				}
				br := bufio.NewReader(c)
				for range 20 {
					io.WriteString(c, CRLF("GET /ok HTTP/1.1", "Host: h"))
					res, err := http.ReadResponse(br, nil)
					if err != nil || res.StatusCode != 200 {
						t.Errorf("client %d: response = %v, %v; want 200", i, res, err)
						c.Close()
						return
					}
					io.Copy(io.Discard, res.Body)
					answered.Add(1)
					select {
					case warm <- true:
					case <-stop:
						c.Close()
						return
					}
					if res.Close {
						break
					}
				}
				c.Close()
			}
		})
	}
	some := func() {
		for range cap(warm) {
			<-warm
		}
	}
	some()
	resume := old.Engine.StopClock() // a stalled client must not count as idle
	handed := make(chan error)
	go func() { handed <- old.Engine.HandOver(Deadline(t, waittest.HangTimeout)) }()
	some()
	waittest.For(t, "the clients leave the old engine", func() bool {
		some()
		return old.Engine.Connections(0) <= 1
	})
	resume()
	if got := old.Engine.Connections(0); got != 1 {
		t.Errorf("the old engine has %d connections, want only the tunnel", got)
	}
	some()
	close(stop)
	clients.Wait()
	select {
	case err := <-handed:
		t.Errorf("HandOver returned %v while a tunnel is still open", err)
	default:
	}
	io.WriteString(tc, "!")
	if b, err := tunnel.ReadByte(); b != '!' {
		t.Errorf("the tunnel echoed %q, error %v; want '!'", b, err)
	}
	tc.Close()
	if err := <-handed; err != nil {
		t.Error(err)
	}
	t.Logf("%d requests", answered.Load())
}

func (engine subject) TestHandOverLeavesAcceptQueueToTheOtherProcess(t *testing.T) {
	p := engine.start(t, nil, Node(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "hello") }))
	ln := ListenOn(t, "tcp")
	file, err := ln.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	p.Serve(ln, p.Second(), nil)
	if err := p.Engine.HandOver(Deadline(t, waittest.HangTimeout)); err != nil {
		t.Fatal(err)
	}
	c, err := net.Dial("tcp", ln.Addr().String()) // waits in the accept queue
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	io.WriteString(c, CRLF("GET / HTTP/1.1", "Host: h"))
	dup, err := net.FileListener(file)
	if err != nil {
		t.Fatal(err)
	}
	other := engine.start(t, nil, Node(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "hello") }))
	other.Serve(dup, 0, nil)
	if _, body := ReadAnswer(t, bufio.NewReader(c), "GET"); body != "hello" {
		t.Errorf("the queued connection got %q, want \"hello\"", body)
	}
}

// A second drain may shorten the deadline of the first, as when a process gets a signal to stop after a hand-over.
func (engine subject) TestEarlierDeadlineOfTwoDrainsApplies(t *testing.T) {
	n := &PausingHandler{}
	p := engine.start(t, nil, Node(t, n.ServeHTTP))
	_, tunnel := p.Send(CRLF("GET /tunnel HTTP/1.1", "Host: h", "Connection: Upgrade", "Upgrade: websocket"))
	http.ReadResponse(tunnel, nil)
	long := make(chan error)
	go func() { long <- p.Engine.HandOver(Deadline(t, time.Hour)) }()
	if err := p.Engine.Drain(Deadline(t, 30*time.Millisecond)); err == nil {
		t.Error("Drain with a short deadline = nil, want an error for the aborted tunnel")
	}
	if err := <-long; err != nil {
		t.Error(err)
	}
}

// socketless is a listener that does not expose its socket. Its first Accept fails.
type socketless struct {
	net.Listener
	failed bool
}

func (ln *socketless) Accept() (net.Conn, error) {
	if !ln.failed {
		ln.failed = true
		return nil, syscall.EMFILE
	}
	return ln.Listener.Accept()
}

func (engine subject) TestAListenerWithoutASocketIsServedAndDrains(t *testing.T) {
	node := Node(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Header.Get("X-Forwarded-For")) })
	p := engine.start(t, func(s *Setup) { s.Wrap = func(ln net.Listener) net.Listener { return &socketless{Listener: ln} } }, node)
	if status, body := p.getOnce(); status != 200 || body != "127.0.0.1" {
		t.Errorf("GET: got %d %q, want 200 with the client address 127.0.0.1", status, body)
	}
	if err := p.Engine.Drain(Deadline(t, waittest.HangTimeout)); err != nil {
		t.Error(err)
	}
}
