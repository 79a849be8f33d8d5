package engine_test

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/format/proxyproto"
	. "roost/internal/traffic/engine/enginetest"
	"roost/internal/traffic/route"
)

// startRaw starts a proxy for raw connections. key is in configuration syntax, and host lists the hosts that the route matches.
func (engine subject) startRaw(t *testing.T, key, host string, change func(*Setup), nodes ...string) *proxy {
	t.Helper()
	k, err := route.ParseKey(key, route.Scope{})
	if err != nil {
		t.Fatal(err)
	}
	p := engine.start(t, func(s *Setup) {
		s.Listener.Protocol = core.ServesTCP
		if change != nil {
			change(s)
		}
		s.Edit = func(s *core.Snapshot) {
			rt := &core.Route{Name: "raw", PoolID: "pool", Keys: []core.KeyProgram{k}, Match: core.Match{Hosts: strings.Fields(host)}, OnMissing: core.MissingReject}
			s.Listeners[0].Routes, s.Listeners[0].NeedsSNI = []*core.Route{rt}, route.NeedsHello(rt)
		}
	}, nodes...)
	return p
}

// wantRejected sends bytes, and checks that the engine closes the connection without a response. The close may come so early
// that the dial fails. If half is set, the client closes its write side.
func (p *proxy) wantRejected(send string, half bool) {
	p.T.Helper()
	raw, err := net.Dial("tcp", p.Addr)
	if err != nil {
		return
	}
	c := Guard(raw)
	defer c.Close()
	io.WriteString(c, send)
	if half {
		c.CloseWrite()
	}
	if b, err := io.ReadAll(c); len(b) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		p.T.Errorf("after sending %q: read %q, error %v; want the connection closed without a response", send, b, err)
	}
}

// echo starts a node that echoes its input, and closes after the client has closed.
func echo(t *testing.T) string {
	return RawNode(t, func(c net.Conn, _ int) { io.Copy(struct{ io.Writer }{c}, c) })
}

func (engine subject) TestRawConnectionForwardsUntilBothSidesClose(t *testing.T) {
	p := engine.startRaw(t, "client_ip", "", nil, echo(t))
	c := p.Dial()
	for _, want := range []string{"hello", strings.Repeat("x", 300_000)} {
		go io.WriteString(c, want)
		got := make([]byte, len(want))
		if _, err := io.ReadFull(c, got); err != nil || string(got) != want {
			t.Fatalf("the echo of %d bytes differs from the input (error %v)", len(got), err)
		}
	}
	live := p.First.Pools[0].Nodes[0].Live
	if live.Conns.Load() != 1 || live.InFlight.Load() != 0 {
		t.Errorf("the node counts %d connections and %d requests in flight, want 1 and 0", live.Conns.Load(), live.InFlight.Load())
	}
	io.WriteString(c, "last words")
	c.CloseWrite()
	if b, err := io.ReadAll(c); err != nil || string(b) != "last words" {
		t.Errorf("echo after the client's half-close = %q, %v; want \"last words\"", b, err)
	}
	r := p.Wait(1)
	if r.Proto != "TCP" || r.BytesIn != 300_015 || r.BytesOut != 300_015 || r.Aborted || string(r.Key) != "127.0.0.1" || r.Node != "n1" || r.Route.Name != "raw" {
		t.Errorf("record = %+v, want TCP, 300015 bytes in and out, no abort, key 127.0.0.1, node n1 and route raw", r)
	}
}

func (engine subject) TestNodeMaySendFirst(t *testing.T) {
	n := RawNode(t, func(c net.Conn, _ int) {
		io.WriteString(c, "220 ready\r\n")
		c.(*net.TCPConn).CloseWrite()
		io.Copy(io.Discard, c)
	})
	p := engine.startRaw(t, "client_ip", "", nil, n)
	c := p.Dial()
	if b, err := io.ReadAll(c); err != nil || string(b) != "220 ready\r\n" {
		t.Errorf("the client read %q, error %v; want the node's \"220 ready\" line", b, err)
	}
	c.Close()
	p.Wait(1)
}

func (engine subject) TestTLSPassthroughIsRoutedBySNI(t *testing.T) {
	cert := Cert(t)
	n := RawNode(t, func(c net.Conn, _ int) {
		s := tls.Server(c, &tls.Config{Certificates: []tls.Certificate{cert}})
		fmt.Fprintf(s, "for %s\n", sniOf(s))
		s.Close()
	})
	p := engine.startRaw(t, "sni", "*.example.com", nil, n)
	c := tls.Client(p.Dial(), &tls.Config{ServerName: "A.example.com", InsecureSkipVerify: true})
	if b, err := io.ReadAll(c); err != nil || string(b) != "for A.example.com\n" {
		t.Errorf("the client read %q, error %v; want \"for A.example.com\"", b, err)
	}
	c.Close()
	if r := p.Wait(1); string(r.Key) != "a.example.com" || r.Host != "A.example.com" {
		t.Errorf("record = %+v, want key a.example.com and host A.example.com", r)
	}
	for i, conf := range []*tls.Config{{ServerName: "example.org"}, {InsecureSkipVerify: true}} {
		if err := tls.Client(p.Dial(), conf).Handshake(); err == nil {
			t.Errorf("the handshake with SNI %q succeeded, want it rejected", conf.ServerName)
		}
		if r := p.Wait(i + 2); r.Reason != "no_route" || !r.Aborted {
			t.Errorf("record = %+v, want no_route and Aborted", r)
		}
	}
}

func sniOf(c *tls.Conn) string {
	if err := c.Handshake(); err != nil {
		return err.Error()
	}
	return c.ConnectionState().ServerName
}

func (engine subject) TestTerminatedTLSYieldsSNIAndPlaintext(t *testing.T) {
	cert := Cert(t)
	p := engine.startRaw(t, "sni", "", func(s *Setup) { s.TLS = &tls.Config{Certificates: []tls.Certificate{cert}} }, echo(t))
	c := tls.Client(p.Dial(), &tls.Config{ServerName: "a.example", InsecureSkipVerify: true})
	io.WriteString(c, "hello")
	c.CloseWrite()
	if b, err := io.ReadAll(c); err != nil || string(b) != "hello" {
		t.Errorf("echo = %q, %v; want \"hello\"", b, err)
	}
	if r := p.Wait(1); string(r.Key) != "a.example" || r.Host != "a.example" || r.BytesIn != 5 {
		t.Errorf("record = %+v, want key and host a.example, and 5 bytes in", r)
	}
}

func (engine subject) TestKeysFromFirstBytesIgnoreSegmentation(t *testing.T) {
	for _, c := range []struct{ key, send, want string }{
		{"bytes[1:4]", "0123456789", "123"},
		{`bytes_until:\r\n`, "room 7\r\nhello", "room 7"},
		{"{bytes[0:2]}-{bytes_until:!}", "ab cd!rest", "ab-ab cd"},
	} {
		p := engine.startRaw(t, c.key, "", nil, echo(t))
		for i, step := range []int{1, len(c.send)} {
			conn := p.Dial()
			for b := c.send; b != ""; b = b[min(step, len(b)):] {
				io.WriteString(conn, b[:min(step, len(b))])
			}
			conn.CloseWrite()
			if b, err := io.ReadAll(conn); err != nil || string(b) != c.send {
				t.Errorf("key %s: echo = %q, %v; want %q", c.key, b, err, c.send)
			}
			if r := p.Wait(i + 1); string(r.Key) != c.want || r.BytesIn != int64(len(c.send)) {
				t.Errorf("key %s: record = %+v, want key %q and %d bytes in", c.key, r, c.want, len(c.send))
			}
		}
	}
}

func (engine subject) TestUnroutableConnectionIsClosedWithAReason(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		key, host, send string
		half            bool
		change          func(*Setup)
		node            string
		reason          string
	}{
		{"bytes[0:8]", "", "short", true, nil, "", "key_missing"},
		{`bytes_until:\n`, "", strings.Repeat("x", core.MaxFirst), false, nil, "", "key_missing"},
		{"sni", "", "\x16\x03\x01\x00\x05\x02\x00\x00\x01\x00", false, nil, "", "tls_hello_invalid"},
		{"sni", "", "\x16\x03\x01\x00\x05\x01", true, nil, "", "tls_hello_invalid"},
		{"sni", "", "SSH-2.0-x\r\n", false, nil, "", "key_missing"},
		{"sni", "a.example", "SSH-2.0-x\r\n", false, nil, "", "no_route"},
		{"client_ip", "", "", false, nil, refusing(t), "node_refused"},
	} {
		if c.node == "" {
			c.node = echo(t)
		}
		p := engine.startRaw(t, c.key, c.host, c.change, c.node)
		p.wantRejected(c.send, c.half)
		if r := p.Wait(1); r.Reason != c.reason || r.Proto != "TCP" || r.Status != 0 {
			t.Errorf("key %s of %q: record = %+v, want reason %s, TCP and no status", c.key, c.send, r, c.reason)
		}
	}
	// A client that disconnects without sending anything is not logged.
	p := engine.startRaw(t, "bytes[0:8]", "", nil, echo(t))
	p.Dial().Close()
	io.WriteString(p.Dial(), "")
	_, br := p.Send("12345678")
	br.ReadByte()
	if records := p.Records(); len(records) > 0 {
		t.Errorf("records = %+v, want none for clients that sent nothing", records)
	}
}

func (engine subject) TestRawConnectionFailsOverWithoutDataLoss(t *testing.T) {
	p := engine.startRaw(t, "bytes[0:4]", "", nil, refusing(t), echo(t))
	c, br := p.Send("key and more")
	c.CloseWrite()
	if b, err := io.ReadAll(br); err != nil || string(b) != "key and more" {
		t.Errorf("echo after the failover = %q, %v; want \"key and more\"", b, err)
	}
	if r := p.Wait(1); r.Node != "n2" || r.Tries != 2 || r.Reason != "" || r.Aborted {
		t.Errorf("record = %+v, want node n2 and 2 tries, without a reason or an abort", r)
	}
	if l := p.First.Pools[0].Nodes[0].Live; l.ConnectFail.Load() != 1 || l.BackoffUntil.Load() == 0 {
		t.Errorf("the refusing node has %d connect failures and BackoffUntil %d, want 1 and a backoff", l.ConnectFail.Load(), l.BackoffUntil.Load())
	}
	if e := p.First.Pools[0].Nodes[0].Live.DialError.Load(); e == nil || !e.NotListening {
		t.Errorf("the refusing node has the DialError %+v, want NotListening", e)
	}
	if l := p.First.Pools[0].Nodes[1].Live; l.Requests.Load() != 1 {
		t.Errorf("the second node counts %d attempts, want 1", l.Requests.Load())
	}
}

func (engine subject) TestNodeResetDoesNotAffectOtherConnections(t *testing.T) {
	n := RawNode(t, func(c net.Conn, n int) {
		if n == 1 {
			io.ReadFull(c, make([]byte, 4))
			c.(*net.TCPConn).SetLinger(0)
			return
		}
		io.Copy(struct{ io.Writer }{c}, c)
	})
	p := engine.startRaw(t, "client_ip", "", nil, n)
	first, br := p.Send("boom")
	if _, err := br.ReadByte(); err == nil {
		t.Error("the client read a byte after the node's reset, want an error")
	}
	first.Close()
	if r := p.Wait(1); !r.Aborted || r.Tries != 1 {
		t.Errorf("record = %+v, want Aborted and 1 try", r)
	}
	second, br2 := p.Send("ok")
	second.CloseWrite()
	if b, err := io.ReadAll(br2); err != nil || string(b) != "ok" {
		t.Errorf("echo on the second connection = %q, %v; want \"ok\"", b, err)
	}
}

// trusting makes a listener accept PROXY headers from the loopback network.
func trusting(s *Setup) {
	s.Listener.ProxyProtocol = true
	s.Listener.Trust = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
}

func (engine subject) TestProxyHeaderSetsClientAndIsForwarded(t *testing.T) {
	heads := make(chan proxyproto.Header, 1)
	n := RawNode(t, func(c net.Conn, _ int) {
		b := make([]byte, 4096)
		for have := 0; ; {
			m, err := c.Read(b[have:])
			if err != nil {
				return
			}
			var h proxyproto.Header
			have += m
			if whole, err := proxyproto.Parse(string(b[:have]), &h); whole {
				heads <- h
				c.Write(b[h.Size:have])
				io.Copy(struct{ io.Writer }{c}, c)
				return
			} else if err != nil {
				t.Error(err)
				return
			}
		}
	})
	in := proxyproto.Header{Src: netip.MustParseAddrPort("192.0.2.7:4242"), Dst: netip.MustParseAddrPort("198.51.100.1:8883"),
		TLVs: "\xea\x00\x05\x01vpce"}
	for version := range uint8(3) {
		if version == 0 {
			continue
		}
		p := engine.startRaw(t, "{proxy_tlv:aws}@{client_ip}", "", func(s *Setup) { trusting(s); s.Pool.SendProxy = version }, n)
		b := append(proxyproto.AppendV2(nil, &in), "hello"...)
		c := p.Dial()
		for i := range b { // one byte at a time
			c.Write(b[i : i+1])
		}
		c.CloseWrite()
		if got, err := io.ReadAll(c); err != nil || string(got) != "hello" {
			t.Fatalf("PROXY version %d: echo = %q, %v; want \"hello\"", version, got, err)
		}
		if h := <-heads; h.Version != version || h.Src != in.Src || h.Dst != in.Dst || (version == 2 && h.TLVs != in.TLVs) {
			t.Errorf("the node got the PROXY header %+v, want version %d with the addresses (and for version 2 the TLVs) of %+v", h, version, in)
		}
		if r := p.Wait(1); string(r.Key) != "vpce@192.0.2.7" || r.Client.String() != "192.0.2.7" || r.BytesIn != 5 {
			t.Errorf("record = %+v, want key vpce@192.0.2.7, client 192.0.2.7 and 5 bytes in", r)
		}
		// The proxy in front sends a LOCAL header for its own health checks.
		p = engine.startRaw(t, "client_ip", "", func(s *Setup) { trusting(s); s.Pool.SendProxy = version }, n)
		c, br := p.Send(string(proxyproto.AppendV2(nil, &proxyproto.Header{Local: true})))
		c.CloseWrite()
		io.ReadAll(br)
		if h := <-heads; h.Src.Addr() != loopback || h.Dst.String() != p.Addr {
			t.Errorf("after a LOCAL header, the node got %+v; want a loopback source and the destination %s", h, p.Addr)
		}
	}
}

func (engine subject) TestProxyHeadersAreAcceptedOnlyFromTrustedNetworks(t *testing.T) {
	const ask = "GET / HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n"
	n := Node(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Header.Get("X-Forwarded-For")) })
	for _, c := range []struct {
		head   string
		change func(*Setup)
		want   string // the client address that the node receives, if reason is empty
		reason string
	}{
		{"PROXY TCP4 192.0.2.7 198.51.100.1 4242 80\r\n", trusting, "192.0.2.7", ""},
		{"PROXY UNKNOWN\r\n", trusting, "127.0.0.1", ""},
		{"PROXY TCP4 192.0.2.7 198.51.100.1 4242 80\r\n", func(s *Setup) { s.Listener.ProxyProtocol = true }, "", "proxy_untrusted"},
		{"PROXY TCP4 192.0.2.7\r\n", trusting, "", "proxy_invalid"},
		{"", trusting, "", "proxy_invalid"},
	} {
		p := engine.start(t, c.change, n)
		if c.reason != "" {
			p.wantRejected(c.head+ask, false)
			if r := p.Wait(1); r.Reason != c.reason {
				t.Errorf("PROXY header %q: record = %+v, want reason %s", c.head, r, c.reason)
			}
			continue
		}
		_, br := p.Send(c.head + ask)
		if _, got := ReadAnswer(t, br, "GET"); got != c.want {
			t.Errorf("PROXY header %q: the node got X-Forwarded-For %q, want %q", c.head, got, c.want)
		}
	}
}

func (engine subject) TestProxyHeaderPrecedesTLS(t *testing.T) {
	cert := Cert(t)
	p := engine.startRaw(t, "client_ip", "", func(s *Setup) {
		trusting(s)
		s.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
	}, echo(t))
	raw, _ := p.Send("PROXY TCP4 192.0.2.7 198.51.100.1 4242 80\r\n")
	c := tls.Client(raw, &tls.Config{InsecureSkipVerify: true})
	io.WriteString(c, "hello")
	c.CloseWrite()
	if b, err := io.ReadAll(c); err != nil || string(b) != "hello" {
		t.Errorf("echo = %q, %v; want \"hello\"", b, err)
	}
	if r := p.Wait(1); string(r.Key) != "192.0.2.7" {
		t.Errorf("record = %+v, want key 192.0.2.7", r)
	}
}

func (engine subject) TestProxyHeaderToHTTPNodeUsesOneConnectionPerClient(t *testing.T) {
	n := RawNode(t, func(c net.Conn, conn int) {
		br := bufio.NewReader(c)
		head, _ := br.ReadString('\n')
		for {
			if _, err := http.ReadRequest(br); err != nil {
				return
			}
			body := fmt.Sprintf("%d: %s", conn, head)
			fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
		}
	})
	p := engine.start(t, func(s *Setup) { s.Pool.SendProxy = 1 }, n)
	c, br := p.Send("")
	for i := range 2 {
		io.WriteString(c, "GET / HTTP/1.1\r\nHost: h\r\n\r\n")
		want := fmt.Sprintf("%d: PROXY TCP4 127.0.0.1 127.0.0.1 %d %s\r\n", i+1, c.LocalAddr().(*net.TCPAddr).Port, p.Addr[strings.LastIndexByte(p.Addr, ':')+1:])
		if _, got := ReadAnswer(t, br, "GET"); got != want {
			t.Errorf("the node got %q, want %q", got, want)
		}
	}
}

func (engine subject) TestRawConnectionsBeyondTheLimitAreClosed(t *testing.T) {
	p := engine.startRaw(t, "client_ip", "", func(s *Setup) { s.Listener.MaxConns = 1 }, echo(t))
	first, br := p.Send("x")
	br.ReadByte()
	p.wantRejected("", false)
	if r := p.Wait(1); r.Reason != "too_many_connections" {
		t.Errorf("record = %+v, want reason too_many_connections", r)
	}
	first.CloseWrite()
	if _, err := io.ReadAll(br); err != nil {
		t.Error(err)
	}
}

func (engine subject) TestRawConnectionsToACutNodeEnd(t *testing.T) {
	t.Parallel()
	p := engine.startRaw(t, "client_ip", "", nil, echo(t))
	_, br := p.Send("x")
	br.ReadByte()
	s := *p.First
	s.Pools = []core.PoolView{p.First.Pools[0]}
	s.Pools[0].Nodes = []core.NodeView{p.First.Pools[0].Nodes[0]}
	s.Pools[0].Nodes[0].Cut = true
	p.Snap.Store(&s)
	if _, err := br.ReadByte(); err != io.EOF {
		t.Errorf("read after the node was cut = %v, want EOF", err)
	}
	if r := p.Wait(1); !r.Aborted || r.Cause == "" || r.Reason != "" {
		t.Errorf("record = %+v, want Aborted with a cause and no reason", r)
	}
}

func (engine subject) TestRetiredListenerClosesOnlyRawConnectionsThatSentNothing(t *testing.T) {
	t.Parallel()
	p := engine.startRaw(t, "bytes[0:1]", "", nil, echo(t))
	c, br := p.Send("x")
	br.ReadByte()
	silent := p.Dial()
	p.Engine.Retire(0)
	if b, err := io.ReadAll(silent); len(b) > 0 || err != nil {
		t.Errorf("the silent client read %q, error %v; want a clean close", b, err)
	}
	io.WriteString(c, "y")
	if b, err := br.ReadByte(); b != 'y' || err != nil {
		t.Errorf("echo after Retire = %q, %v; want 'y'", b, err)
	}
	c.CloseWrite()
	if _, err := io.ReadAll(br); err != nil {
		t.Error(err)
	}
}
