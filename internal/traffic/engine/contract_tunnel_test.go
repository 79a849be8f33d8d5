package engine_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
)

func (engine subject) TestWebSocketsPassThrough(t *testing.T) {
	n := Node(t, func(w http.ResponseWriter, r *http.Request) {
		c, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{"chat"}})
		if err != nil {
			return
		}
		defer c.CloseNow()
		c.SetReadLimit(1 << 20)
		for {
			kind, b, err := c.Read(r.Context())
			if err != nil {
				return
			}
			if err = c.Write(r.Context(), kind, b); err != nil {
				return
			}
		}
	})
	cert := Cert(t)
	bothWays(t, func(t *testing.T, secure bool) {
		p := engine.start(t, func(s *Setup) {
			if secure {
				s.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
			}
		}, n)
		url := "ws://" + p.Addr + "/chat"
		hc := Client(t)
		if secure {
			url = "wss://" + p.Addr + "/chat"
			hc.Transport.(*http.Transport).TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
		}
		ctx, cancel := context.WithTimeout(context.Background(), waittest.HangTimeout)
		defer cancel()
		c, _, err := websocket.Dial(ctx, url, &websocket.DialOptions{Subprotocols: []string{"chat"}, HTTPClient: hc})
		if err != nil {
			t.Fatal(err)
		}
		c.SetReadLimit(1 << 20)
		live := p.Snap.Load().Pools[0].Nodes[0].Live
		for _, size := range []int{0, 1, 200, 70_000, 500_000} {
			want := strings.Repeat("w", size)
			if err := c.Write(ctx, websocket.MessageText, []byte(want)); err != nil {
				t.Fatal(err)
			}
			if _, got, err := c.Read(ctx); err != nil || string(got) != want {
				t.Fatalf("echoed message has %d bytes, error %v; want the %d bytes sent", len(got), err, size)
			}
			if live.InFlight.Load() != 0 || live.Conns.Load() != 1 {
				t.Errorf("the node counts %d requests in flight and %d connections, want 0 and 1", live.InFlight.Load(), live.Conns.Load())
			}
		}
		c.Close(websocket.StatusNormalClosure, "")
		if r := p.Wait(1); !r.Upgraded || r.Status != 101 || r.BytesIn < 570_000 || r.BytesOut < 570_000 || r.Target != "/chat" {
			t.Errorf("record = %+v, want an upgrade of /chat with status 101, and at least 570,000 bytes in and out", r)
		}
	})
}

// Upgrade is a request for a WebSocket tunnel.
const Upgrade = "GET / HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"

func (engine subject) TestBytesReadAheadOfATunnelAreNotLost(t *testing.T) {
	n := RawNode(t, func(c net.Conn, _ int) {
		br := bufio.NewReader(c)
		http.ReadRequest(br)
		io.WriteString(c, CRLF("HTTP/1.1 101 Switching Protocols", "Connection: upgrade", "Upgrade: websocket")+"early")
		io.Copy(c, br)
	})
	p := engine.start(t, nil, n)
	c, br := p.Send(Upgrade + "ahead") // in the request's segment, before the 101
	res, err := http.ReadResponse(br, nil)
	if err != nil || res.StatusCode != 101 || res.Header.Get("Upgrade") != "websocket" || res.Header.Get("Connection") != "Upgrade" {
		t.Fatalf("upgrade response = %v, %v; want 101 with Upgrade: websocket and Connection: Upgrade", res, err)
	}
	io.WriteString(c, " and behind")
	c.CloseWrite()
	if b, err := io.ReadAll(br); err != nil || string(b) != "earlyahead and behind" {
		t.Errorf("the client read %q, error %v; want \"earlyahead and behind\"", b, err)
	}
}

func (engine subject) TestTunnelPropagatesHalfClose(t *testing.T) {
	n := RawNode(t, func(c net.Conn, _ int) {
		br := bufio.NewReader(c)
		http.ReadRequest(br)
		io.WriteString(c, CRLF("HTTP/1.1 101 Switching Protocols", "Connection: upgrade", "Upgrade: websocket"))
		b, _ := io.ReadAll(br) // until the client's half-close
		io.WriteString(c, "you said "+string(b))
	})
	p := engine.start(t, nil, n)
	c, br := p.Send(Upgrade)
	http.ReadResponse(br, nil)
	io.WriteString(c, "all")
	c.CloseWrite()
	if b, err := io.ReadAll(br); err != nil || string(b) != "you said all" {
		t.Errorf("after its half-close, the client read %q, error %v; want \"you said all\"", b, err)
	}
}

// Docker's exec and attach are POST requests with both a body and an upgrade. The body may end long after the node's 101.
// The tunnel begins exactly at the end of the body.
func (engine subject) TestUpgradeTakesEffectAfterRequestBody(t *testing.T) {
	for _, c := range []struct{ name, framing, body, late, want string }{
		{"a length", "Content-Length: 16", `{"Detach":false}`, "", `{"Detach":false}`},
		{"a length, late", "Content-Length: 16", `{"Detach"`, ":false}", `{"Detach":false}`},
		{"chunks, late", "Transfer-Encoding: chunked", "10\r\n{\"Detach\":false}\r\n", "0\r\n\r\n", `{"Detach":false}`},
		{"a large body, late", "Content-Length: 3000000", "", strings.Repeat("abc", 1_000_000), strings.Repeat("abc", 1_000_000)},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := RawNode(t, func(conn net.Conn, _ int) {
				br := bufio.NewReader(conn)
				req, err := http.ReadRequest(br)
				if err != nil || req.Header.Get("Upgrade") != "tcp" || req.Header.Get("Connection") != "Upgrade" {
					t.Errorf("the node got %+v, error %v; want Upgrade: tcp and Connection: Upgrade", req, err)
					return
				}
				io.WriteString(conn, CRLF("HTTP/1.1 101 UPGRADED", "Content-Type: application/vnd.docker.raw-stream", "Connection: Upgrade", "Upgrade: tcp")+"$ ")
				if b, err := io.ReadAll(req.Body); err != nil || string(b) != c.want {
					t.Errorf("the node got a body of %d bytes, error %v; want the %d bytes sent", len(b), err, len(c.want))
				}
				io.Copy(conn, br)
			})
			p := engine.start(t, func(s *Setup) { s.Listener.Upgrades = []string{"websocket", "tcp"} }, n)
			conn, br := p.Send(CRLF("POST /exec/a/start HTTP/1.1", "Host: h", c.framing, "Connection: Upgrade", "Upgrade: tcp") + c.body)
			if c.late != "" {
				waittest.For(t, "the attempt begins", func() bool { return p.Snap.Load().Pools[0].Nodes[0].Live.InFlight.Load() > 0 })
			}
			io.WriteString(conn, c.late+"ls\n")
			res, err := http.ReadResponse(br, nil)
			if err != nil || res.StatusCode != 101 || res.Header.Get("Upgrade") != "tcp" {
				t.Fatalf("upgrade response = %+v, %v; want 101 with Upgrade: tcp", res, err)
			}
			io.WriteString(conn, "exit\n")
			conn.CloseWrite()
			if b, err := io.ReadAll(br); err != nil || string(b) != "$ ls\nexit\n" {
				t.Errorf("the client read %q, error %v; want %q", b, err, "$ ls\nexit\n")
			}
			if r := p.Wait(1); !r.Upgraded || r.Aborted || r.Method != "POST" || r.BytesIn != int64(len(c.want)+len("ls\nexit\n")) {
				t.Errorf("record = %+v, want an upgraded POST without an abort, and %d bytes in", r, len(c.want)+len("ls\nexit\n"))
			}
		})
	}
}

func (engine subject) TestUnrequested101AbortsUpload(t *testing.T) {
	n := RawNode(t, func(c net.Conn, _ int) {
		http.ReadRequest(bufio.NewReader(c))
		io.WriteString(c, CRLF("HTTP/1.1 101 Switching Protocols", "Connection: upgrade", "Upgrade: websocket"))
		io.Copy(io.Discard, c)
	})
	p := engine.start(t, nil, n)
	_, br := p.Send(CRLF("POST / HTTP/1.1", "Host: h", "Content-Length: 5") + "he") // the body stays incomplete
	if res, body := ReadAnswer(t, br, "POST"); res.StatusCode != 502 || !strings.Contains(body, "node_protocol") || !res.Close {
		t.Errorf("after an unrequested 101: got %d %q, close %t; want 502 node_protocol and close", res.StatusCode, body, res.Close)
	}
}

func (engine subject) Test101IsAcceptedRegardlessOfOtherFields(t *testing.T) {
	for _, raw := range []string{
		CRLF("HTTP/1.1 101 Switching Protocols", "Connection: Upgrade", "Upgrade: websocket", "Transfer-Encoding: chunked"),
		CRLF("HTTP/1.1 101 Switching Protocols", "Connection: Upgrade", "Upgrade: websocket", "Content-Length: 5"),
		CRLF("HTTP/1.1 101 Web Socket Protocol Handshake", "Upgrade: WebSocket"),
		CRLF("HTTP/1.0 101 Switching Protocols", "Connection: Upgrade", "Upgrade: websocket"),
		CRLF("HTTP/1.1 101 Switching Protocols", "Connection: Upgrade", "Upgrade: websocket", "Upgrade: websocket"),
	} {
		p := engine.start(t, nil, replies(t, raw+"hello", true))
		_, br := p.Send(Upgrade)
		res, err := http.ReadResponse(br, nil)
		if err != nil {
			t.Fatalf("node response %q: the client got no response: %v", raw, err)
		}
		framing := append(res.TransferEncoding, res.Header.Values("Content-Length")...)
		if res.StatusCode != 101 || res.Header.Get("Connection") != "Upgrade" || len(res.Header["Upgrade"]) != 1 || len(framing) > 0 {
			t.Errorf("node response %q: the client got %+v, want 101 with Connection: Upgrade, one Upgrade field and no framing", raw, res)
		}
		if b, err := io.ReadAll(br); err != nil || string(b) != "hello" {
			t.Errorf("node response %q: the tunnel delivered %q, error %v; want \"hello\"", raw, b, err)
		}
	}
}

func (engine subject) TestRefusedUpgradeIsAnOrdinaryResponse(t *testing.T) {
	n := replies(t, CRLF("HTTP/1.1 426 Upgrade Required", "Connection: upgrade", "Upgrade: websocket", "Content-Length: 2")+"no", false)
	p := engine.start(t, nil, n)
	_, br := p.Send(Upgrade + Upgrade)
	for range 2 {
		res, body := ReadAnswer(t, br, "GET")
		if res.StatusCode != 426 || body != "no" || res.Header.Get("Upgrade") != "websocket" || res.Header.Get("Connection") != "Upgrade" {
			t.Errorf("refused upgrade: got %d %q with headers %v, want 426 \"no\" with Upgrade and Connection", res.StatusCode, body, res.Header)
		}
	}
}

func (engine subject) TestUpgradeToAnotherProtocolIsRefused(t *testing.T) {
	n := replies(t, CRLF("HTTP/1.1 101 Switching Protocols", "Connection: upgrade", "Upgrade: h2c"), false)
	p := engine.start(t, nil, n)
	_, br := p.Send(Upgrade)
	if res, body := ReadAnswer(t, br, "GET"); res.StatusCode != 502 || !strings.Contains(body, "node_protocol") {
		t.Errorf("after a 101 for another protocol: got %d %q, want 502 node_protocol", res.StatusCode, body)
	}
}

func (engine subject) TestTunnelPropagatesReset(t *testing.T) {
	switched := CRLF("HTTP/1.1 101 Switching Protocols", "Connection: upgrade", "Upgrade: websocket")
	n := RawNode(t, func(c net.Conn, _ int) {
		http.ReadRequest(bufio.NewReader(c))
		io.WriteString(c, switched+"half of it")
		c.(*net.TCPConn).SetLinger(0)
	})
	p := engine.start(t, nil, n)
	_, br := p.Send(Upgrade)
	http.ReadResponse(br, nil)
	if b, err := io.ReadAll(br); err == nil {
		t.Errorf("after the node's reset, the client read %q and a clean end; want an error", b)
	}
	if r := p.Wait(1); !r.Aborted {
		t.Errorf("record after the node's reset = %+v, want Aborted", r)
	}

	broke := make(chan error, 1)
	n = RawNode(t, func(c net.Conn, _ int) {
		br := bufio.NewReader(c)
		http.ReadRequest(br)
		io.WriteString(c, switched)
		_, err := io.Copy(io.Discard, br)
		broke <- err
	})
	p = engine.start(t, nil, n)
	c, br := p.Send(Upgrade)
	http.ReadResponse(br, nil)
	c.SetLinger(0)
	c.Close()
	if err := <-broke; err == nil {
		t.Error("after the client's reset, the node read a clean end; want an error")
	}
	if r := p.Wait(1); !r.Aborted {
		t.Errorf("record after the client's reset = %+v, want Aborted", r)
	}
}
