//go:build linux

package engine

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/format/proxyproto"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

func serveTCP(s *setup) {
	s.listener.Protocol = core.ServesTCP
	s.key = core.KeyOp{From: core.FromClientIP}
	s.listener.IdleTimeout = 0
}

// echoes starts a node that sends greeting, and then echoes its input.
func echoes(t testing.TB, greeting string) string {
	return node(t, func(c *net.TCPConn, _ int) {
		io.WriteString(c, greeting)
		io.Copy(c, c)
	})
}

func TestRawConnectionIsProxiedBeforeClientSends(t *testing.T) {
	p := startProxy(t, serveTCP, echoes(t, "220 hello\r\n"))
	c, br := p.dial("")
	if s, err := br.ReadString('\n'); s != "220 hello\r\n" {
		t.Fatalf("the client read %q, error %v; want the node's greeting", s, err)
	}
	if n := p.live().Conns.Load(); n != 1 || p.live().InFlight.Load() != 0 {
		t.Errorf("the node counts %d connections and %d requests in flight, want 1 and 0", n, p.live().InFlight.Load())
	}
	io.WriteString(c, "quit")
	c.CloseWrite()
	if b, err := io.ReadAll(br); string(b) != "quit" || err != nil {
		t.Errorf("the client read %q, error %v; want the echo \"quit\"", b, err)
	}
	if r := p.wait(1); r.Proto != "TCP" || r.BytesIn != 4 || r.BytesOut != 15 || r.Aborted || r.Reason != "" || r.Node != "n1" || string(r.Key) != "127.0.0.1" || r.Tries != 1 {
		t.Errorf("record = %+v, want a clean TCP connection to n1 with key 127.0.0.1, 1 try, BytesIn 4 and BytesOut 15", r)
	}
}

func TestKeyIsTakenFromFirstBytes(t *testing.T) {
	p := startProxy(t, func(s *setup) {
		serveTCP(s)
		s.key = core.KeyOp{From: core.FromBytes, Name: "\n"}
	}, echoes(t, ""))
	c, br := p.dial("dev")
	io.WriteString(c, "ice-7\nand more")
	c.CloseWrite()
	if b, err := io.ReadAll(br); string(b) != "device-7\nand more" || err != nil {
		t.Errorf("the client read %q, error %v; want the echo %q", b, err, "device-7\nand more")
	}
	if r := p.wait(1); string(r.Key) != "device-7" || r.BytesIn != 17 {
		t.Errorf("record = %+v, want key device-7 and BytesIn 17", r)
	}
}

func TestSNIIsTheKeyInTLSPassthrough(t *testing.T) {
	srv := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.TLS.ServerName) }))
	defer srv.Close()
	p := startProxy(t, func(s *setup) {
		serveTCP(s)
		s.hello = true
		s.key = core.KeyOp{From: core.FromSNI}
	}, srv.Listener.Addr().String())
	nc, _ := p.dial("")
	c := tls.Client(slowly{nc}, &tls.Config{ServerName: "Device-7.example", InsecureSkipVerify: true})
	io.WriteString(c, "GET / HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n")
	res, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatal(err)
	}
	if b, err := io.ReadAll(res.Body); string(b) != "Device-7.example" || err != nil {
		t.Errorf("the node saw the server name %q, error %v; want Device-7.example", b, err)
	}
	io.Copy(io.Discard, nc) // the close_notify
	nc.Close()
	if r := p.wait(1); string(r.Key) != "device-7.example" || !strings.EqualFold(r.Host, "device-7.example") || r.Aborted {
		t.Errorf("record = %+v, want key and host device-7.example, and no abort", r)
	}
}

func TestRawTLSConnectionIsRoutedByPlaintext(t *testing.T) {
	cert, ca := certificate(t, p256(t), nil)
	for _, bySNI := range []bool{true, false} {
		p := startProxy(t, func(s *setup) {
			serveTCP(s)
			s.tls = &tls.Config{Certificates: []tls.Certificate{cert}}
			s.listener.ProxyProtocol = true
			s.listener.Trust = everywhere
			s.hello = true
			s.key = core.KeyOp{From: core.FromSNI}
			if !bySNI {
				s.hello = false
				s.key = core.KeyOp{From: core.FromBytes, Name: "\n"}
			}
		}, echoes(t, "hi "))
		nc, _ := p.dial("PROXY TCP4 192.0.2.1 198.51.100.2 12345 443\r\n")
		c := tls.Client(nc, &tls.Config{RootCAs: ca, ServerName: "roost.test"})
		for _, s := range []string{"fir", "st\n", "second"} {
			if _, err := io.WriteString(c, s); err != nil {
				t.Fatal(err)
			}
		}
		c.CloseWrite()
		if b, err := io.ReadAll(c); string(b) != "hi first\nsecond" || err != nil {
			t.Errorf("the client read %q, error %v; want %q", b, err, "hi first\nsecond")
		}
		c.Close()
		want := "first"
		if bySNI {
			want = "roost.test"
		}
		if r := p.wait(1); string(r.Key) != want || r.Host != "roost.test" || r.Client.String() != "192.0.2.1" || r.BytesIn != 12 || r.BytesOut != 15 || r.Aborted {
			t.Errorf("record = %+v, want key %q, host roost.test, client 192.0.2.1, BytesIn 12, BytesOut 15 and no abort", r, want)
		}
	}
}

// slowly writes at most 50 bytes at a time.
type slowly struct{ net.Conn }

func (s slowly) Write(b []byte) (n int, err error) {
	for n < len(b) && err == nil {
		var m int
		m, err = s.Conn.Write(b[n:min(len(b), n+50)])
		n += m
	}
	return n, err
}

func TestRejectedRawClientIsReset(t *testing.T) {
	for _, c := range []struct {
		why    string
		change func(*setup)
		text   string
	}{
		{"tls_hello_invalid", func(s *setup) { s.hello = true }, "\x16\x03\x01\x00\x05\x02\x00\x00\x01\x00"},
		{"proxy_untrusted", func(s *setup) { s.listener.ProxyProtocol = true }, ""},
		{"proxy_invalid", func(s *setup) {
			s.listener.ProxyProtocol = true
			s.listener.Trust = everywhere
		}, "GET / HTTP/1.1\r\n"},
		{"proxy_invalid", func(s *setup) {
			s.listener.ProxyProtocol = true
			s.listener.Trust = everywhere
			s.listener.Protocol = core.ServesHTTP
		}, "GET / HTTP/1.1\r\n"},
	} {
		p := startProxy(t, func(s *setup) { serveTCP(s); c.change(s) }, echoes(t, ""))
		p.expectReset(c.text)
		if r := p.wait(1); r.Reason != c.why || !r.Aborted || r.Proto != "TCP" {
			t.Errorf("record = %+v, want an aborted TCP connection with reason %s", r, c.why)
		}
	}
}

// expectReset connects a client that sends text, and checks that it is reset without receiving data.
func (r *testProxy) expectReset(text string) {
	r.t.Helper()
	var err error
	for range 5 { // the kernel reports a reset only once, and net.Dial may consume the error
		var c net.Conn
		if c, err = net.Dial("tcp", r.addr); err == nil {
			io.WriteString(c, text)
			var b []byte
			if b, err = io.ReadAll(c); len(b) > 0 {
				r.t.Errorf("the refused client received %q, want nothing", b)
			}
			c.Close()
		}
		if errors.Is(err, syscall.ECONNRESET) {
			return
		}
	}
	r.t.Errorf("the client that sent %q ended with error %v, want ECONNRESET", text, err)
}

var everywhere = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}

func TestTCPListenerLimitsConnections(t *testing.T) {
	p := startProxy(t, func(s *setup) { serveTCP(s); s.listener.MaxConns = 1 }, echoes(t, "hi"))
	_, br := p.dial("")
	br.ReadByte() // the connection is established
	p.expectReset("")
	if r := p.wait(1); r.Reason != "too_many_connections" {
		t.Errorf("record = %+v, want reason too_many_connections", r)
	}
}

// unresponsiveAddr returns an address at which connects hang, because its accept queue is full.
// With a backlog of 0, the queue holds one connection.
func unresponsiveAddr(t testing.TB) string {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	f := os.NewFile(uintptr(fd), "")
	t.Cleanup(func() { f.Close() })
	if err := errors.Join(syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}), syscall.Listen(fd, 0)); err != nil {
		t.Fatal(err)
	}
	sa, _ := syscall.Getsockname(fd)
	addr := fmt.Sprintf("127.0.0.1:%d", sa.(*syscall.SockaddrInet4).Port)
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	waittest.For(t, "a connection fills the accept queue", func() bool {
		n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		return n == 1
	})
	return addr
}

func TestRawClientIsResetIfAllNodesRefuse(t *testing.T) {
	q := startProxy(t, serveTCP, porttest.Free(t), porttest.Free(t))
	q.expectReset("once")
	if r := q.wait(1); r.Reason != "node_refused" || r.Tries != 2 || !r.Aborted {
		t.Errorf("record = %+v, want Aborted with reason node_refused after 2 tries", r)
	}
}

func TestNodeHostNameIsResolved(t *testing.T) {
	_, port, _ := net.SplitHostPort(echoes(t, ""))
	p := startProxy(t, serveTCP, "localhost:"+port)
	c, br := p.dial("x")
	c.CloseWrite()
	if b, err := io.ReadAll(br); string(b) != "x" || err != nil {
		t.Errorf("the client read %q, error %v; want the echo \"x\"", b, err)
	}
}

func TestClientDisconnectDuringDialLeaksNothing(t *testing.T) {
	p := startProxy(t, serveTCP, unresponsiveAddr(t))
	c, _ := p.dial("x")
	dialing := func() bool { return p.live().InFlight.Load() > 0 }
	waittest.For(t, "the first dial begins", dialing)
	c.SetLinger(0)
	c.Close()
	if r := p.wait(1); r.Reason != "client_gone" || !r.Aborted {
		t.Errorf("record = %+v, want Aborted with reason client_gone", r)
	}
	_, br := p.dial("y")
	waittest.For(t, "the second dial begins", dialing)
	p.stop() // aborts the second connection
	if _, err := br.ReadByte(); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("read after the engine stopped = %v, want ECONNRESET", err)
	}
}

func TestPROXYHeaderSetsClientAddress(t *testing.T) {
	for _, version := range []uint8{0, 1, 2} {
		received := make(chan string, 1)
		p := startProxy(t, func(s *setup) {
			serveTCP(s)
			s.listener.ProxyProtocol = true
			s.listener.Trust = everywhere
			s.pool.SendProxy = version
		}, node(t, func(c *net.TCPConn, _ int) {
			b, _ := io.ReadAll(c)
			received <- string(b)
		}))
		c, br := p.dial("PROXY TCP4 192.0.2.1 198.51.100.2 12345 443\r\nhe")
		io.WriteString(c, "llo")
		c.CloseWrite()
		io.ReadAll(br)
		got := <-received
		if r := p.wait(1); r.Client.String() != "192.0.2.1" || string(r.Key) != "192.0.2.1" || r.BytesIn != 5 {
			t.Errorf("record = %+v, want client and key 192.0.2.1, and BytesIn 5", r)
		}
		var h proxyproto.Header
		if version > 0 {
			if whole, err := proxyproto.Parse(got, &h); !whole || err != nil || h.Version != version || h.Src.String() != "192.0.2.1:12345" || h.Dst.String() != "198.51.100.2:443" {
				t.Errorf("the node received %q, parsed as %+v, error %v; want a version %d header from 192.0.2.1:12345 to 198.51.100.2:443", got, h, err, version)
			}
		}
		if got[h.Size:] != "hello" {
			t.Errorf("PROXY version %d: the node received %q, want \"hello\" after any header", version, got)
		}
	}
}

func TestHTTPWithPROXYHeaders(t *testing.T) {
	heads := make(chan proxyproto.Header, 2)
	p := startProxy(t, func(s *setup) {
		s.listener.ProxyProtocol = true
		s.listener.Trust = everywhere
		s.pool.SendProxy = 2
	}, node(t, func(c *net.TCPConn, _ int) {
		br := bufio.NewReader(c)
		b, _ := br.Peek(52)
		var h proxyproto.Header
		proxyproto.Parse(string(b), &h)
		heads <- h
		br.Discard(h.Size)
		for {
			req, err := http.ReadRequest(br)
			if err != nil {
				return
			}
			body := req.Header.Get("X-Forwarded-For")
			fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
		}
	}))
	c, br := p.dial("PROXY TCP6 2001:db8::1 2001:db8::2 7 8\r\nGET / HTTP/1.1\r\nHost: h\r\n\r\n")
	for i := range 2 {
		res, err := http.ReadResponse(br, nil)
		if err != nil {
			t.Fatal(err)
		}
		if b, _ := io.ReadAll(res.Body); string(b) != "2001:db8::1" {
			t.Errorf("X-Forwarded-For = %q, want 2001:db8::1", b)
		}
		if h := <-heads; h.Src.String() != "[2001:db8::1]:7" || h.Dst.String() != "[2001:db8::2]:8" {
			t.Errorf("PROXY header = %+v, want [2001:db8::1]:7 to [2001:db8::2]:8", h) // each request gets a new node connection
		}
		if i == 0 {
			io.WriteString(c, "GET / HTTP/1.1\r\nHost: h\r\n\r\n")
		}
	}
}

func TestNodeGetsSocketAddressWithoutIncomingPROXYHeader(t *testing.T) {
	received := make(chan []byte, 1)
	p := startProxy(t, func(s *setup) { serveTCP(s); s.pool.SendProxy = 1 }, node(t, func(c *net.TCPConn, _ int) {
		b, _ := io.ReadAll(c)
		received <- b
	}))
	c, br := p.dial("")
	c.CloseWrite()
	io.ReadAll(br)
	from, to := c.LocalAddr().(*net.TCPAddr), c.RemoteAddr().(*net.TCPAddr)
	want := fmt.Sprintf("PROXY TCP4 %s %s %d %d\r\n", from.IP, to.IP, from.Port, to.Port)
	if got := <-received; !bytes.Equal(got, []byte(want)) {
		t.Errorf("the node received %q, want %q", got, want)
	}
}
