//go:build linux

package engine

import (
	"bufio"
	"bytes"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/engine/enginetest"
	"roost/internal/traffic/engine/kernel"
)

// tlsProxy is an engine that terminates TLS in front of one node.
type tlsProxy struct {
	clock testClock
	t     testing.TB
	e     *Engine
	addr  string
	conf  *tls.Config
	ca    *x509.CertPool
	set   *core.ListenerSettings
	gone  chan struct{} // closed when Serve has returned
	stop  context.CancelFunc
	keys  chan string // keys of the exchanges; dropped if the channel is full
	wrap  func(kernel.Kernel) kernel.Kernel

	loops   int // 0: one
	permits chan struct{}
}

func certificate(t testing.TB, key crypto.Signer, change func(*x509.Certificate)) (tls.Certificate, *x509.CertPool) {
	t.Helper()
	c := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), DNSNames: []string{"roost.test"},
		BasicConstraintsValid: true, IsCA: true, KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment | x509.KeyUsageCertSign,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}}
	if change != nil {
		change(c)
	}
	der, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	c, _ = x509.ParseCertificate(der)
	pool := x509.NewCertPool()
	pool.AddCert(c)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: c}, pool
}

func p256(t testing.TB) crypto.Signer {
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// openTLS serves node behind TLS until the test ends. change may alter the settings first.
func openTLS(t testing.TB, node http.HandlerFunc, change func(*tlsProxy, *core.Snapshot)) *tlsProxy {
	t.Helper()
	n := httptest.NewServer(node)
	t.Cleanup(n.Close)
	s := snapshotOf(n.Listener.Addr().String())
	d := &tlsProxy{t: t, set: &s.Listeners[0].Settings, gone: make(chan struct{}), keys: make(chan string, 64)}
	cert, pool := certificate(t, p256(t), nil)
	d.ca = pool
	d.conf = &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: []string{"h2", "http/1.1"}}
	if change != nil {
		change(d, s)
	}
	snap := &atomic.Pointer[core.Snapshot]{}
	snap.Store(s)
	log := slog.New(slog.NewTextHandler(testLog{t}, nil))
	record := func(r *core.Record) {
		select {
		case d.keys <- string(r.Key):
		default:
		}
	}
	var err error
	d.e, err = newEngine(Options{Snapshot: snap, Log: log, Loops: d.loops, Permits: d.permits, Record: record, Clock: clockOf(d.clock.now)}, func() (kernel.Kernel, error) {
		s, err := kernel.Open(slog.New(slog.DiscardHandler))
		if d.wrap == nil || err != nil {
			return s, err
		}
		return d.wrap(s), nil
	})
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	d.addr = ln.Addr().String()
	ctx, cancel := context.WithCancel(context.Background())
	run, halt := context.WithCancel(context.Background())
	d.stop = cancel
	var all sync.WaitGroup
	all.Go(func() { d.e.Run(run) })
	go func() {
		if err := d.e.Serve(ctx, ln, 0, func() *tls.Config { return d.conf }); err != nil {
			t.Errorf("Serve: %v", err)
		}
		close(d.gone)
	}()
	t.Cleanup(func() {
		cancel()
		<-d.gone
		halt()
		all.Wait()
		if n := d.e.Panics.Load(); n > 0 {
			t.Errorf("the engine recovered from %d panics, want 0", n)
		}
		if n := s.Pools[0].Live.InFlight.Load(); n != 0 {
			t.Errorf("%d requests still counted in flight", n)
		}
		for _, l := range d.e.loops {
			if n := l.slab.used; n != 0 {
				t.Errorf("a loop leaked %d connections, want 0", n)
			}
		}
	})
	return d
}

// snapshotOf returns a snapshot with one listener and a pool of one node. A request's key is its path.
func snapshotOf(node string) *core.Snapshot {
	const long = enginetest.LongTimeout
	return snapshot(core.ListenerSettings{MaxConns: 20000, MaxHead: 32 << 10, MaxFields: 100, HeadTimeout: long, IdleTimeout: long,
		BodyTimeout: long, SendTimeout: long, HTTP2: true, Upgrades: []string{"websocket"}},
		core.PoolSettings{ConnectTimeout: long, HeadTimeout: long, BodyTimeout: long, MaxTries: 1, IdleConns: 1000, IdleTimeout: long},
		[]string{node})
}

// client returns an HTTP/1.1 client configuration that trusts the proxy's certificate.
func (d *tlsProxy) client() *tls.Config {
	return &tls.Config{RootCAs: d.ca, ServerName: "roost.test", NextProtos: []string{"http/1.1"}}
}

func (d *tlsProxy) dial() net.Conn {
	d.t.Helper()
	c, err := net.Dial("tcp", d.addr)
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(func() { c.Close() })
	return enginetest.Guard(c)
}

// handshake completes a client handshake over c.
func (d *tlsProxy) handshake(c net.Conn, conf *tls.Config) *tls.Conn {
	d.t.Helper()
	s := tls.Client(c, conf)
	if err := s.Handshake(); err != nil {
		d.t.Fatal(err)
	}
	return s
}

func send(t testing.TB, w io.Writer, s string) {
	t.Helper()
	if _, err := io.WriteString(w, s); err != nil {
		t.Fatal(err)
	}
}

// readOKBody reads one response, checks that its status is 200, and returns its body.
func readOKBody(t testing.TB, br *bufio.Reader) string {
	t.Helper()
	res, err := http.ReadResponse(br, nil)
	if err != nil {
		t.Fatal(err)
	}
	body, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != 200 {
		t.Fatalf("response has status %d and %d bytes of body, error %v; want a complete 200", res.StatusCode, len(body), err)
	}
	return string(body)
}

const get = "GET /k HTTP/1.1\r\nHost: h\r\n\r\n"

func echo(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	fmt.Fprintf(w, "%s %s", r.Header.Get("X-Forwarded-Proto"), body)
}

func TestRequestsWorkWithEveryTLSVersionAndKeyType(t *testing.T) {
	rsaKey, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range []crypto.Signer{p256(t), rsaKey} {
		d := openTLS(t, echo, func(d *tlsProxy, s *core.Snapshot) {
			cert, pool := certificate(t, key, nil)
			d.ca = pool
			d.conf.Certificates = []tls.Certificate{cert}
		})
		for _, v := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			conf := d.client()
			conf.MinVersion = v
			conf.MaxVersion = v
			c := d.handshake(d.dial(), conf)
			br := bufio.NewReader(c)
			for range 3 {
				send(t, c, get)
				if got := readOKBody(t, br); got != "https " {
					t.Errorf("%s with %T: response body = %q, want \"https \"", tls.VersionName(v), key, got)
				}
			}
			c.Close()
		}
	}
}

// dribble writes one byte at a time.
type dribble struct{ net.Conn }

func (d dribble) Write(b []byte) (int, error) {
	for i := range b {
		if _, err := d.Conn.Write(b[i : i+1]); err != nil {
			return i, err
		}
	}
	return len(b), nil
}

func TestHandshakesAndRecordsMayComeByteByByte(t *testing.T) {
	d := openTLS(t, echo, nil)
	for _, v := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		conf := d.client()
		conf.MaxVersion = v
		c := d.handshake(dribble{d.dial()}, conf)
		send(t, c, "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\nhello")
		if got := readOKBody(t, bufio.NewReader(c)); got != "https hello" {
			t.Errorf("%s: response body = %q, want \"https hello\"", tls.VersionName(v), got)
		}
	}
}

func TestClientIdentityComesFromItsCertificate(t *testing.T) {
	cert, authorities := certificate(t, p256(t), func(c *x509.Certificate) { c.Subject = pkix.Name{CommonName: "device-7"} })
	d := openTLS(t, echo, func(d *tlsProxy, s *core.Snapshot) {
		d.conf.ClientAuth = tls.VerifyClientCertIfGiven
		d.conf.ClientCAs = authorities
		s.Listeners[0].Routes[0].Keys = []core.KeyProgram{{Ops: []core.KeyOp{{From: core.FromCert, Name: "cn"}}, Text: "cert:cn"},
			{Ops: []core.KeyOp{{From: core.FromSNI}}, Text: "sni"}}
	})
	conf := d.client()
	conf.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	for i, want := range []string{"roost.test", "device-7", "device-7"} {
		if i == 1 {
			conf = conf.Clone()
			conf.Certificates = []tls.Certificate{cert}
			conf.ClientSessionCache = tls.NewLRUClientSessionCache(1)
		}
		c := d.handshake(d.dial(), conf)
		send(t, c, get)
		readOKBody(t, bufio.NewReader(c))
		if got := <-d.keys; got != want {
			t.Errorf("the key is %q, want %q", got, want)
		}
		if resumed := c.ConnectionState().DidResume; resumed != (i == 2) {
			t.Errorf("handshake %d: DidResume = %v, want %v", i, resumed, i == 2)
		}
		c.Close()
	}
}

func TestHTTP2StreamsInheritTLSState(t *testing.T) {
	d := openTLS(t, echo, nil)
	conf := d.client()
	conf.NextProtos = nil
	tr := &http.Transport{TLSClientConfig: conf, ForceAttemptHTTP2: true}
	defer tr.CloseIdleConnections()
	for range 3 {
		res, err := (&http.Client{Transport: tr}).Post("https://"+d.addr+"/", "", strings.NewReader("two"))
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(res.Body)
		res.Body.Close()
		if res.ProtoMajor != 2 || string(body) != "https two" {
			t.Errorf("response is %s with body %q, want HTTP/2 with \"https two\"", res.Proto, body)
		}
	}
	if s := d.e.Loops()[0]; s.Handshakes != 1 {
		t.Errorf("Handshakes after 3 requests = %d, want 1", s.Handshakes)
	}
}

func TestPipelinedRequestsGoToNodesOfBothVersions(t *testing.T) {
	protocols := &http.Protocols{}
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true)
	two := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s %s", r.Proto, body)
	}))
	two.Config.Protocols = protocols
	two.Start()
	defer two.Close()
	d := openTLS(t, echo, func(d *tlsProxy, s *core.Snapshot) {
		other := snapshotOf(two.Listener.Addr().String()).Pools[0]
		other.ID = "two"
		other.Settings.Protocol = core.ProtocolH2C
		s.Pools = append(s.Pools, other)
		first := *s.Listeners[0].Routes[0]
		first.Name = "two"
		first.PoolID = "two"
		first.Pool = 1
		first.Match.Methods = []string{"POST"}
		s.Listeners[0].Routes = slices.Insert(s.Listeners[0].Routes, 0, &first)
	})
	c := d.handshake(d.dial(), d.client())
	br := bufio.NewReader(c)
	send(t, c, get)
	readOKBody(t, br)
	body := strings.Repeat("b", 100_000)
	send(t, c, "POST /two HTTP/1.1\r\nHost: h\r\nContent-Length: 100000\r\n\r\n"+body+get)
	if got := readOKBody(t, br); got != "HTTP/2.0 "+body {
		t.Errorf("the POST got %.20q (%d bytes), want \"HTTP/2.0 \" and the echoed body", got, len(got))
	}
	if got := readOKBody(t, br); got != "https " {
		t.Errorf("the pipelined GET got %q, want \"https \"", got)
	}

}

func TestLargeBodiesArriveIntactOverTLS(t *testing.T) {
	const size = 8 << 20
	body := make([]byte, size)
	rand.Read(body)
	d := openTLS(t, func(w http.ResponseWriter, r *http.Request) {
		got, _ := io.ReadAll(r.Body)
		if r.Method == "POST" && !bytes.Equal(got, body) {
			w.WriteHeader(500)
			return
		}
		w.Header().Set("Content-Length", fmt.Sprint(size))
		w.Write(body)
	}, nil)
	for _, v := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		conf := d.client()
		conf.MaxVersion = v
		c := d.dial()
		c.(*enginetest.Conn).SetReadBuffer(64 << 10) // so that the loop is blocked again and again
		s := d.handshake(c, conf)
		br := bufio.NewReader(s)
		sent := make(chan error, 1)
		go func() {
			_, err := s.Write(append([]byte(fmt.Sprintf("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n", size)), body...))
			sent <- err
		}()
		if got := readOKBody(t, br); got != string(body) {
			t.Errorf("%s: the response has %d bytes, want the node's %d bytes unchanged", tls.VersionName(v), len(got), size)
		}
		if err := <-sent; err != nil {
			t.Errorf("sending the body: %v", err)
		}
		send(t, s, get)
		readOKBody(t, br)
	}
}

func TestInvalidClientHelloIsRefused(t *testing.T) {
	d := openTLS(t, echo, nil)
	for _, x := range []struct {
		name, sent string
		alert      byte // 0: closed without an alert
	}{
		{"neither TLS nor HTTP", "\x10\x0c\x00\x04MQTT", 0},
		{"a ServerHello", "\x16\x03\x01\x00\x04\x02\x00\x00\x00", 50},                           // decode_error
		{"a hello that is cut off", "\x16\x03\x01\x00\x08\x01\x00\x00\x04\x03\x03\x00\x00", 50}, // decode_error
		{"a record that is too long", "\x16\x03\x01\xff\xff" + strings.Repeat("x", 600), 22},    // record_overflow
	} {
		c := d.dial()
		send(t, c, x.sent)
		got, err := io.ReadAll(c)
		want := ""
		if x.alert != 0 {
			want = "\x15\x03\x01\x00\x02\x02" + string(x.alert)
		}
		if len(got) > 2 {
			got[2] = 1
		}
		if err != nil || string(got) != want {
			t.Errorf("%s: the client received %x, error %v; want %x", x.name, got, err, want)
		}
	}
	if s := d.e.Loops()[0]; s.FailedHandshakes != 4 || s.Handshakes != 0 {
		t.Errorf("%d failed and %d completed handshakes, want 4 and 0", s.FailedHandshakes, s.Handshakes)
	}
}

func TestHandshakeTimesOut(t *testing.T) {
	d := openTLS(t, echo, func(d *tlsProxy, s *core.Snapshot) { d.set.HeadTimeout = enginetest.LongTimeout / 2 })
	half := d.dial() // half a ClientHello
	stall := d.dial()
	server, client := net.Pipe()
	go tls.Client(client, d.client()).Handshake()
	hello := make([]byte, 4096)
	n, _ := server.Read(hello)
	client.Close()
	send(t, half, string(hello[:n/2]))
	send(t, stall, string(hello[:n]))            // and nothing more
	if _, err := stall.Read(hello); err != nil { // the ServerHello; half was accepted earlier
		t.Fatal(err)
	}
	d.clock.advance(d.e, d.set.HeadTimeout+time.Second)
	for _, c := range []net.Conn{half, stall} {
		if _, err := io.Copy(io.Discard, c); err != nil {
			t.Errorf("reading after the handshake timeout: %v, want a clean close", err)
		}
	}
}

// Stopping the engine, or closing a client, must end a handshake in any of its stages.
func TestNoHandshakeOutlivesTheEngine(t *testing.T) {
	computing := make(chan bool, 1)
	on := make(chan bool)
	endless := func(w http.ResponseWriter, r *http.Request) {
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}
	d := openTLS(t, endless, func(d *tlsProxy, s *core.Snapshot) {
		cert := d.conf.Certificates[0]
		d.conf.GetCertificate = func(h *tls.ClientHelloInfo) (*tls.Certificate, error) {
			if h.ServerName == "slow.test" {
				computing <- true
				<-on
			}
			return &cert, nil
		}
	})
	c := d.handshake(d.dial(), d.client())
	send(t, c, "GET / HTTP/1.1\r\nHost: h\r\n\r\n")
	// The response stays unfinished, because an idle connection may be closed cleanly before the abort.
	if _, err := http.ReadResponse(bufio.NewReader(c), nil); err != nil {
		t.Fatal(err)
	}
	server, client := net.Pipe()
	go tls.Client(client, d.client()).Handshake()
	hello := make([]byte, 4096)
	n, _ := server.Read(hello)
	client.Close()
	waits := d.dial()
	send(t, waits, string(hello[:n]))
	if _, err := waits.Read(hello[:1]); err != nil { // the server's flight; it now waits for the client's
		t.Fatal(err)
	}
	slow := d.dial()
	conf := d.client()
	conf.ServerName = "slow.test"
	failed := make(chan error, 1)
	go func() { failed <- tls.Client(slow, conf).Handshake() }()
	<-computing
	gone := d.dial()
	send(t, gone, string(hello[:10]))
	gone.Close()
	d.stop()
	<-d.gone
	if err := <-failed; err == nil {
		t.Error("a handshake succeeded after the listener had stopped")
	}
	if _, err := c.Read(hello); err == nil || errors.Is(err, io.EOF) {
		t.Errorf("Read on an aborted connection = %v, want an error other than EOF", err)
	}
	close(on)
}
