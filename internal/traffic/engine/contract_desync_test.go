package engine_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"golang.org/x/net/http2"

	"roost/internal/core"
	. "roost/internal/traffic/engine/enginetest"
)

// The bytes of a rejected body must not be parsed as the data that follows the body.
func (engine subject) TestABodyOverItsLimitIsNeverReadAsTheNextRequest(t *testing.T) {
	began := make(chan struct{})
	got := make(chan string, 10)
	n := RawNode(t, func(c net.Conn, nth int) {
		req, err := http.ReadRequest(bufio.NewReader(c))
		if err != nil {
			return
		}
		got <- req.URL.Path
		if nth == 1 {
			io.ReadFull(req.Body, make([]byte, 1))
			close(began)
			io.Copy(io.Discard, req.Body)
		}
	})
	p := engine.start(t, func(s *Setup) { s.Listener.MaxBody = 50 }, n)
	payload := "\r\n0\r\n\r\n" + CRLF("GET /smuggled HTTP/1.1", "Host: h") + strings.Repeat("x", 50)
	c, br := p.Send(CRLF("POST / HTTP/1.1", "Host: h", "Transfer-Encoding: chunked") + fmt.Sprintf("1\r\nx\r\n%x\r\n", len(payload)))
	<-began // the engine has read the chunk size, so the payload arrives in a separate read
	io.WriteString(c, payload)
	if res, _ := ReadAnswer(t, br, "POST"); res.StatusCode != 413 || !res.Close {
		t.Errorf("oversized POST: got %d, close %v; want 413 and close", res.StatusCode, res.Close)
	}
	c.CloseWrite()
	Ended(t, br)
	if len(got) != 1 {
		t.Errorf("the node got %d requests, want 1", len(got))
	}
}

// After a 503, a request is retried on another node only if its whole body is buffered.
func (engine subject) TestUnbufferedBodyIsNotRetriedAfterBusyResponse(t *testing.T) {
	busy := record(t, CRLF("HTTP/1.1 503 Service Unavailable", "Retry-After: 1", "Content-Length: 0"))
	other := record(t, CRLF("HTTP/1.1 200 OK", "Content-Length: 0"))
	for _, size := range []int{10_000, 60_000, 70_000, 1 << 20} {
		p := engine.start(t, func(s *Setup) {
			s.Pool.RetryOn503 = core.RetryAll
			s.Pool.IdleConns = 0
		}, busy.addr, other.addr)
		body := strings.Repeat("b", size)
		_, br := p.Send(CRLF("POST / HTTP/1.1", "Host: h", "Content-Length: "+fmt.Sprint(size)) + body)
		res, _ := ReadAnswer(t, br, "POST")
		_, got, _ := strings.Cut(other.bytes(), "\r\n\r\n")
		if (res.StatusCode == 200 && got != body) || (res.StatusCode != 200 && got != "") {
			t.Errorf("POST of %d bytes: status %d, and the second node got %d bytes; want the whole body for a 200, and otherwise none", size, res.StatusCode, len(got))
		}
		if want := size <= 64<<10; want != (res.StatusCode == 200) {
			t.Errorf("POST of %d bytes: status %d, want a retry that gives 200: %t", size, res.StatusCode, want)
		}
	}
}

// The node reads two flow-control windows of the body, and then refuses the stream.
func (engine subject) TestUnbufferedBodyIsNotRetriedAfterRefusedStream(t *testing.T) {
	refuses := RawNode(t, func(c net.Conn, _ int) {
		io.ReadFull(c, make([]byte, len(http2.ClientPreface)))
		f := http2.NewFramer(c, c)
		f.WriteSettings()
		for got := 0; ; {
			frame, err := f.ReadFrame()
			if err != nil {
				return
			}
			if d, ok := frame.(*http2.DataFrame); ok {
				got += len(d.Data())
				switch got {
				case 65535, 2 * 65535:
					f.WriteWindowUpdate(0, 65535)
					f.WriteWindowUpdate(d.StreamID, 65535)
				case 3 * 65535: // more than is kept for a refused stream
					f.WriteRSTStream(d.StreamID, http2.ErrCodeRefusedStream)
				}
			}
		}
	})
	took := make(chan string, 1)
	other := h2node(t, func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		took <- string(b)
	})
	p := engine.start(t, func(s *Setup) { s.Pool.Protocol = core.ProtocolH2C }, refuses, other)
	body := strings.Repeat("0123456789abcdef", 1<<14)
	var msg strings.Builder
	msg.WriteString(CRLF("POST / HTTP/1.1", "Host: h", "Transfer-Encoding: chunked"))
	for rest := body; rest != ""; rest = rest[1<<12:] {
		fmt.Fprintf(&msg, "%x\r\n%s\r\n", 1<<12, rest[:1<<12])
	}
	_, br := p.Send(msg.String() + "0\r\n\r\n")
	res, _ := ReadAnswer(t, br, "POST")
	select {
	case got := <-took:
		if got != body {
			t.Errorf("the second node got a complete body of %d bytes, want the original %d (status %d)", len(got), len(body), res.StatusCode)
		}
	default:
		if res.StatusCode != 502 {
			t.Errorf("POST that was not retried: status %d, want 502", res.StatusCode)
		}
	}
}

func (engine subject) TestEdgeCasesOfTargetsConnectAndUpgrade(t *testing.T) {
	n := record(t, CRLF("HTTP/1.1 200 OK", "Content-Length: 0"))
	p := engine.start(t, nil, n.addr)
	_, br := p.Send(CRLF("GET http://h?q HTTP/1.1", "Host: h"))
	ReadAnswer(t, br, "GET")
	if r := p.Wait(1); string(r.Key) != "/" || !strings.HasPrefix(n.bytes(), "GET /?q HTTP/1.1") {
		t.Errorf("GET http://h?q has key %q, want key \"/\" and the target /?q at the node", r.Key)
	}
	_, br = p.Send(CRLF("CONNECT h:443 HTTP/1.1", "Host: h:443") + CRLF("GET /in/the/tunnel HTTP/1.1", "Host: h"))
	if res, _ := ReadAnswer(t, br, "CONNECT"); res.StatusCode != 501 || !res.Close {
		t.Errorf("CONNECT: got %d, close %v; want 501 and close", res.StatusCode, res.Close)
	}
	_, br = p.Send(CRLF("POST /exec HTTP/1.1", "Host: h", "Content-Length: 0", "Connection: upgrade", "Upgrade: websocket"))
	ReadAnswer(t, br, "POST")
	if got := n.bytes(); !strings.Contains(got, "Upgrade: websocket") || strings.Contains(got, "tunnel") {
		t.Errorf("the node got %q, want the upgrade and not the request after CONNECT", got)
	}
}

func (engine subject) TestUnframedResponseAbortedByDrainDoesNotLookComplete(t *testing.T) {
	hold := make(chan struct{})
	n := RawNode(t, func(c net.Conn, _ int) {
		http.ReadRequest(bufio.NewReader(c))
		io.WriteString(c, CRLF("HTTP/1.1 200 OK")+"half")
		<-hold
	})
	p := engine.start(t, nil, n)
	defer close(hold)
	_, br := p.Send(CRLF("GET / HTTP/1.1", "Host: h"))
	res, err := http.ReadResponse(br, nil)
	if err != nil {
		t.Fatal(err)
	}
	io.ReadFull(res.Body, make([]byte, 4))
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if p.Engine.Drain(ctx) == nil {
		t.Error("Drain with a canceled context = nil, want an error for the aborted connection")
	}
	if b, err := io.ReadAll(res.Body); err == nil {
		t.Errorf("the aborted response ended cleanly after %q, want a read error", b)
	}
}

// net/url would parse some of these targets as hosts, or re-encode them. The node must see the exact target that gave the key.
func (engine subject) TestHTTP2NodeReceivesTheTargetUnchanged(t *testing.T) {
	n := h2node(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.RequestURI) })
	p := engine.start(t, func(s *Setup) { s.Pool.Protocol = core.ProtocolH2C }, n)
	for _, host := range []string{"h", "H:8080", "[::1]:80", "[::1]"} {
		for _, target := range []string{"/", "/a|b?", "//", "//a|b", "//a/%2F?", "//h//a?b=//c", "///", "//[x"} {
			_, br := p.Send(CRLF("GET "+target+" HTTP/1.1", "Host: "+host, "Connection: close"))
			if res, got := ReadAnswer(t, br, "GET"); res.StatusCode != 200 || got != target {
				t.Errorf("host %s: status %d, and the node saw the target %q; want 200 and %q", host, res.StatusCode, got, target)
			}
		}
		_, br := p.Send(CRLF("GET //%zz/secret HTTP/1.1", "Host: "+host, "Connection: close"))
		if res, got := ReadAnswer(t, br, "GET"); res.StatusCode == 200 {
			t.Errorf("host %s: the node saw %q for a target with an invalid escape, want an error status", host, got)
		}
	}
}
