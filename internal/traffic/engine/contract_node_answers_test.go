package engine_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"roost/internal/core"
	. "roost/internal/traffic/engine/enginetest"
)

// replies starts a node that sends raw in response to every request. If hangUp is set, it then closes the connection.
func replies(t testing.TB, raw string, hangUp bool) string {
	return RawNode(t, func(c net.Conn, _ int) {
		br := bufio.NewReader(c)
		for {
			req, err := http.ReadRequest(br)
			if err != nil {
				return
			}
			io.Copy(io.Discard, req.Body)
			io.WriteString(c, raw)
			if hangUp {
				return
			}
		}
	})
}

func (engine subject) TestResponseTruncatedAtAnyByteNeverLooksComplete(t *testing.T) {
	for _, whole := range []string{
		CRLF("HTTP/1.1 200 OK", "Content-Length: 10", "X: y") + "0123456789",
		CRLF("HTTP/1.1 200 OK", "Transfer-Encoding: chunked") + "5\r\n01234\r\n5\r\n56789\r\n0\r\nSum: 1\r\n\r\n",
		CRLF("HTTP/1.1 100 Continue") + CRLF("HTTP/1.1 200 OK", "Content-Length: 10") + "0123456789",
	} {
		for cut := range len(whole) {
			n := replies(t, whole[:cut], true)
			p := engine.start(t, nil, n)
			_, br := p.Send(CRLF("POST / HTTP/1.1", "Host: h", "Content-Length: 0"))
			res, err := http.ReadResponse(br, nil)
			for err == nil && res.StatusCode == 100 {
				res, err = http.ReadResponse(br, nil)
			}
			if err != nil {
				t.Fatalf("node response cut at byte %d: the client got no response: %v", cut, err)
			}
			body, err := io.ReadAll(res.Body)
			headEnd := strings.LastIndex(whole, "HTTP/1.1")
			headEnd += strings.Index(whole[headEnd:], "\r\n\r\n") + 4
			switch {
			case cut < headEnd && (res.StatusCode != 502 || !strings.Contains(string(body), "node_reset")):
				t.Errorf("head cut at byte %d: got %d %q, want 502 node_reset", cut, res.StatusCode, body)
			case cut >= headEnd && (res.StatusCode != 200 || err == nil):
				t.Errorf("body cut at byte %d: got %d %q, error %v; want 200 and a read error", cut, res.StatusCode, body, err)
			}
			if r := p.Wait(1); r.Aborted != (cut >= headEnd) || r.Fault != core.FaultReset || r.Cause == "" {
				t.Errorf("response cut at byte %d: record = %+v, want FaultReset, a cause and Aborted %t", cut, r, cut >= headEnd)
			}
			p.Close()
		}
	}
}

func (engine subject) TestBrokenCloseDelimitedResponseIsReset(t *testing.T) {
	n := RawNode(t, func(c net.Conn, _ int) {
		http.ReadRequest(bufio.NewReader(c))
		io.WriteString(c, CRLF("HTTP/1.1 200 OK")+"partial")
		c.(*net.TCPConn).SetLinger(0) // close with a reset
	})
	for _, version := range []string{"HTTP/1.0", "HTTP/1.1"} {
		p := engine.start(t, nil, n)
		_, br := p.Send(CRLF("GET / "+version, "Host: h"))
		res, err := http.ReadResponse(br, nil)
		if err == nil {
			_, err = io.ReadAll(res.Body)
		}
		if err == nil {
			t.Errorf("%s: a response that the node reset ended cleanly, want a read error", version)
		}
	}
}

func (engine subject) TestCloseDelimitedResponseStaysCloseDelimited(t *testing.T) {
	n := replies(t, CRLF("HTTP/1.0 200 OK", "X: y")+"all of it", true)
	p := engine.start(t, nil, n)
	_, br := p.Send(CRLF("GET / HTTP/1.1", "Host: h"))
	res, body := ReadAnswer(t, br, "GET")
	if body != "all of it" || !res.Close || len(res.TransferEncoding) > 0 || res.Header.Get("Via") != "1.0 roost" {
		t.Errorf("got body %q in %+v, want \"all of it\", close, no chunking and Via: 1.0 roost", body, res)
	}
}

func (engine subject) TestResponsesAreValidatedAsStrictlyAsRequests(t *testing.T) {
	for _, c := range []struct{ name, raw, code string }{
		{"not HTTP", "hello\r\n\r\n", "node_protocol"},
		{"HTTP/0.9", "<html>", "node_protocol"},
		{"bare LF among others", "HTTP/1.1 200 OK\r\nX: a\nSet-Cookie: b\r\nContent-Length: 0\r\n\r\n", "node_protocol"},
		{"status of two digits", CRLF("HTTP/1.1 20 OK", "Content-Length: 0"), "node_protocol"},
		{"status 099", CRLF("HTTP/1.1 099 OK", "Content-Length: 0"), "node_protocol"},
		{"length and chunked", CRLF("HTTP/1.1 200 OK", "Content-Length: 5", "Transfer-Encoding: chunked") + "0\r\n\r\n", "node_protocol"},
		{"two lengths", CRLF("HTTP/1.1 200 OK", "Content-Length: 0", "Content-Length: 1"), "node_protocol"},
		{"obs-fold", "HTTP/1.1 200 OK\r\nX: a\r\n b\r\nContent-Length: 0\r\n\r\n", "node_protocol"},
		{"interim with a body", CRLF("HTTP/1.1 103 Early Hints", "Content-Length: 5") + "hello", "node_protocol"},
		{"unrequested upgrade", CRLF("HTTP/1.1 101 Switching Protocols", "Connection: upgrade", "Upgrade: websocket"), "node_protocol"},
		{"a stream of 1xx", strings.Repeat(CRLF("HTTP/1.1 102 Processing"), 17), "node_protocol"},
		{"head too large", CRLF("HTTP/1.1 200 OK", "X: "+strings.Repeat("x", 64<<10)), "node_head_too_large"},
		{"nothing", "", "node_reset"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := engine.start(t, nil, replies(t, c.raw, true))
			_, br := p.Send(CRLF("POST / HTTP/1.1", "Host: h"))
			res, body := ReadAnswer(t, br, "POST")
			for res.StatusCode < 200 {
				res, body = ReadAnswer(t, br, "POST")
			}
			if res.StatusCode != 502 || !strings.Contains(body, c.code) {
				t.Errorf("response = %d %q, want 502 %s", res.StatusCode, body, c.code)
			}
			if res.Close {
				t.Error("the client's connection was closed for a fault of the node")
			}
		})
	}
}

// A response that is malformed but unambiguous is forwarded in normalized form. The later requests prove that the engine found
// its end, whether or not it could reuse the node's connection.
func (engine subject) TestSloppyButUnambiguousResponsesAreForwarded(t *testing.T) {
	for _, c := range []struct{ name, raw, head, body string }{
		{"204 with a length", CRLF("HTTP/1.1 204 No Content", "Content-Length: 5"), "204 No Content", ""},
		{"204 with a body", CRLF("HTTP/1.1 204 No Content", "Content-Length: 5") + "hello", "204 No Content", ""},
		{"chunked 204 without chunks", CRLF("HTTP/1.1 204 No Content", "Transfer-Encoding: chunked"), "204 No Content", ""},
		{"chunked 204 with a final chunk", CRLF("HTTP/1.1 204 No Content", "Transfer-Encoding: chunked") + "0\r\n\r\n", "204 No Content", ""},
		{"padded chunk sizes", CRLF("HTTP/1.1 200 OK", "Transfer-Encoding: chunked") + "5   \r\nhello\r\n0 \t \r\n\r\n", "200 OK", "hello"},
		{"status 999", CRLF("HTTP/1.1 999 Request denied", "Content-Length: 5") + "hello", "999 Request denied", "hello"},
		{"the same length twice", CRLF("HTTP/1.1 200 OK", "Content-Length: 5", "content-length: 5") + "hello", "200 OK", "hello"},
		{"chunked twice", CRLF("HTTP/1.1 200 OK", "Transfer-Encoding: chunked", "Transfer-Encoding: chunked") + "5\r\nhello\r\n0\r\n\r\n", "200 OK", "hello"},
		{"Connection names Transfer-Encoding", CRLF("HTTP/1.1 200 OK", "Connection: Transfer-Encoding", "Transfer-Encoding: chunked") + "5\r\nhello\r\n0\r\n\r\n", "200 OK", "hello"},
		{"invalid Connection option", CRLF("HTTP/1.1 200 OK", "Connection: keep-alive; timeout=5", "Content-Length: 5") + "hello", "200 OK", "hello"},
		{"identity coding", CRLF("HTTP/1.1 200 OK", "Transfer-Encoding: identity", "Content-Length: 5") + "hello", "200 OK", "hello"},
		{"a space before a colon", CRLF("HTTP/1.1 200 OK", "Content-Length : 5") + "hello", "200 OK", "hello"},
		{"lines that end in LF", "HTTP/1.1 200 OK\nContent-Length: 5\n\nhello", "200 OK", "hello"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := engine.start(t, nil, replies(t, c.raw, false))
			conn, br := p.Send("")
			for i := range 3 {
				io.WriteString(conn, CRLF("PATCH / HTTP/1.1", "Host: h", "Content-Length: 0"))
				res, body := ReadAnswer(t, br, "PATCH")
				framing := res.Header.Values("Content-Length")
				if res.Status != c.head || body != c.body || res.Close || len(framing) > 1 || (c.body == "" && len(framing)+len(res.TransferEncoding) > 0) {
					t.Fatalf("response %d = %s %q in %+v, want %s %q, keep-alive and normalized framing", i, res.Status, body, res, c.head, c.body)
				}
				if r := p.Wait(i + 1); r.Fault != core.NoFault || r.Tries != 1 {
					t.Errorf("record = %+v, want no fault and 1 try", r)
				}
			}
		})
	}
}

func (engine subject) TestResponsesWithoutABody(t *testing.T) {
	for _, c := range []struct{ method, raw, length string }{
		{"HEAD", CRLF("HTTP/1.1 200 OK", "Content-Length: 1000"), "1000"},
		{"HEAD", CRLF("HTTP/1.1 200 OK", "Transfer-Encoding: chunked"), ""},
		{"GET", CRLF("HTTP/1.1 204 No Content"), ""},
		{"GET", CRLF("HTTP/1.1 304 Not Modified", "Content-Length: 77", "ETag: x"), "77"},
		{"GET", CRLF("HTTP/1.1 200 OK", "Content-Length: 0"), "0"},
	} {
		p := engine.start(t, nil, replies(t, c.raw, false))
		req := CRLF(c.method+" / HTTP/1.1", "Host: h")
		_, br := p.Send(req + req) // the second response proves that the engine found the end of the first
		for range 2 {
			res, body := ReadAnswer(t, br, c.method)
			if body != "" || res.Header.Get("Content-Length") != c.length || (len(res.TransferEncoding) > 0 && c.method != "HEAD") {
				t.Errorf("%s answered with %q: got body %q in %+v, want no body or chunking, and Content-Length %q", c.method, c.raw, body, res, c.length)
			}
		}
		if r := p.Wait(2); r.Tries != 1 {
			t.Errorf("record = %+v, want 1 try", r)
		}
	}
}

func (engine subject) TestChunksAndTrailersGoBothWays(t *testing.T) {
	n := Node(t, func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		w.Header().Set("Trailer", "Sum")
		w.Write(b)
		w.(http.Flusher).Flush()
		w.Header().Set("Sum", r.Trailer.Get("Sum")+" seen")
	})
	p := engine.start(t, nil, n)
	_, br := p.Send(CRLF("POST / HTTP/1.1", "Host: h", "TE: trailers", "Connection: TE", "Transfer-Encoding: chunked", "Trailer: Sum") +
		"5\r\nhello\r\n0\r\nSum: 42\r\n\r\n")
	res, body := ReadAnswer(t, br, "POST")
	if body != "hello" || res.Trailer.Get("Sum") != "42 seen" {
		t.Errorf("got body %q and trailers %v, want \"hello\" and Sum: 42 seen", body, res.Trailer)
	}
}

func (engine subject) TestAnHTTP10ClientGetsBodiesWithoutChunks(t *testing.T) {
	n := Node(t, func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "hello ")
		w.(http.Flusher).Flush()
		io.WriteString(w, r.Proto)
	})
	p := engine.start(t, nil, n)
	_, br := p.Send(CRLF("GET / HTTP/1.0", "Host: h", "Connection: keep-alive"))
	res, body := ReadAnswer(t, br, "GET")
	if body != "hello HTTP/1.1" || len(res.TransferEncoding) > 0 || !res.Close {
		t.Errorf("got body %q in %+v, want \"hello HTTP/1.1\", no chunking and close", body, res)
	}

	fixed := replies(t, CRLF("HTTP/1.1 100 Continue")+CRLF("HTTP/1.1 200 OK", "Content-Length: 2")+"ok", false)
	p = engine.start(t, nil, fixed)
	req := CRLF("GET / HTTP/1.0", "Host: h", "Connection: keep-alive")
	_, br = p.Send(req + req)
	for range 2 {
		res, body := ReadAnswer(t, br, "GET")
		if res.StatusCode != 200 || body != "ok" || res.Header.Get("Connection") != "keep-alive" {
			t.Errorf("response with a length = %d %q with headers %v, want 200 \"ok\" and Connection: keep-alive", res.StatusCode, body, res.Header)
		}
	}
}

func (engine subject) TestInterimResponsesArePassedOn(t *testing.T) {
	n := replies(t, CRLF("HTTP/1.1 103 Early Hints", "Link: </a.css>; rel=preload", "Connection: x", "X: y")+
		CRLF("HTTP/1.1 200 OK", "Content-Length: 2")+"ok", false)
	p := engine.start(t, nil, n)
	_, br := p.Send(CRLF("GET / HTTP/1.1", "Host: h"))
	res, _ := ReadAnswer(t, br, "GET")
	if res.StatusCode != 103 || res.Header.Get("Link") == "" || res.Header.Get("X") != "" {
		t.Errorf("interim response = %d with headers %v, want 103 with Link and without X", res.StatusCode, res.Header)
	}
	if res, body := ReadAnswer(t, br, "GET"); res.StatusCode != 200 || body != "ok" {
		t.Errorf("final response = %d %q, want 200 \"ok\"", res.StatusCode, body)
	}
}

func (engine subject) TestBytesAfterResponseAreNeverTheNextResponse(t *testing.T) {
	poison := CRLF("HTTP/1.1 200 OK", "Content-Length: 6") + "poison"
	good := CRLF("HTTP/1.1 200 OK", "Content-Length: 4") + "good"
	late := make(chan struct{})
	n := RawNode(t, func(c net.Conn, conn int) {
		br := bufio.NewReader(c)
		for i := 0; ; i++ {
			if _, err := http.ReadRequest(br); err != nil {
				return
			}
			switch {
			case conn == 1: // in the same write as the response
				io.WriteString(c, good+poison)
			case conn == 2: // in a later write
				io.WriteString(c, good)
				<-late
				io.WriteString(c, poison)
				late <- struct{}{}
			default:
				io.WriteString(c, good)
			}
		}
	})
	p := engine.start(t, nil, n)
	_, br := p.Send(CRLF("GET /1 HTTP/1.1", "Host: h") + CRLF("GET /2 HTTP/1.1", "Host: h"))
	for range 2 {
		if _, body := ReadAnswer(t, br, "GET"); body != "good" {
			t.Fatalf("pipelined response = %q, want \"good\"", body)
		}
	}
	p.Wait(2)
	late <- struct{}{}
	<-late
	_, br = p.Send(CRLF("GET /3 HTTP/1.1", "Host: h"))
	if _, body := ReadAnswer(t, br, "GET"); body != "good" {
		t.Errorf("response after the node's stray bytes = %q, want \"good\"", body)
	}
}

func (engine subject) TestStaleConnectionCausesNoError(t *testing.T) {
	closed := make(chan struct{}, 10)
	n := RawNode(t, func(c net.Conn, _ int) {
		http.ReadRequest(bufio.NewReader(c))
		io.WriteString(c, CRLF("HTTP/1.1 200 OK", "Content-Length: 2")+"ok")
		c.Close() // without Connection: close
		closed <- struct{}{}
	})
	p := engine.start(t, nil, n)
	for i := range 20 {
		method := []string{"GET", "POST"}[i%2]
		_, br := p.Send(CRLF(method+" / HTTP/1.1", "Host: h", "Content-Length: 0"))
		if res, body := ReadAnswer(t, br, method); res.StatusCode != 200 || body != "ok" {
			t.Fatalf("%s after the node closed its idle connection: got %d %q, want 200 \"ok\"", method, res.StatusCode, body)
		}
		p.Wait(i + 1)
		<-closed
	}
}

func (engine subject) TestOnlyAnIdempotentRequestIsRepeatedWhenAReusedConnectionBreaks(t *testing.T) {
	for _, c := range []struct {
		method string
		status int
	}{{"PUT", 200}, {"POST", 502}} {
		t.Run(c.method, func(t *testing.T) {
			n := RawNode(t, func(c net.Conn, conn int) {
				br := bufio.NewReader(c)
				for i := 0; ; i++ {
					req, err := http.ReadRequest(br)
					if err != nil || (conn == 1 && i == 1) {
						return // close after reading the second request
					}
					b, _ := io.ReadAll(req.Body)
					fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(b), b)
				}
			})
			p := engine.start(t, nil, n)
			client, br := p.Send("") // one connection, so that both requests are on the same loop
			for i, want := range []int{200, c.status} {
				io.WriteString(client, CRLF(c.method+" / HTTP/1.1", "Host: h", "Content-Length: 5")+"hello")
				res, body := ReadAnswer(t, br, c.method)
				if res.StatusCode != want || (want == 200 && body != "hello") {
					t.Errorf("request %d: got %d %q, want %d, with the echoed body for a 200", i, res.StatusCode, body, want)
				}
				p.Wait(i + 1) // the connection is idle again after this
			}
		})
	}
}

func (engine subject) TestBusyNodeIsSkipped(t *testing.T) {
	busy := replies(t, CRLF("HTTP/1.1 503 Service Unavailable", "Retry-After: 3", "Content-Length: 4")+"busy", false)
	n := Node(t, func(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) })
	p := engine.start(t, func(s *Setup) { s.Pool.RetryOn503 = core.RetryAll }, busy, n)
	_, br := p.Send(CRLF("POST / HTTP/1.1", "Host: h", "Content-Length: 5") + "hello")
	if res, body := ReadAnswer(t, br, "POST"); res.StatusCode != 200 || body != "hello" {
		t.Errorf("POST with a busy first node: got %d %q, want 200 \"hello\"", res.StatusCode, body)
	}
	// Without another node, the client gets the busy node's response.
	p = engine.start(t, func(s *Setup) { s.Pool.RetryOn503 = core.RetryAll }, busy)
	_, br = p.Send(CRLF("POST / HTTP/1.1", "Host: h", "Content-Length: 5") + "hello")
	if res, body := ReadAnswer(t, br, "POST"); res.StatusCode != 503 || body != "busy" || res.Header.Get("Retry-After") != "3" {
		t.Errorf("POST with only a busy node: got %d %q, want 503 \"busy\" with Retry-After: 3", res.StatusCode, body)
	}
}

// gRPC sends the load report as an undeclared trailer.
func (engine subject) TestGRPCLoadReportIsReadAndStripped(t *testing.T) {
	n := h2node(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/grpc")
		io.WriteString(w, "answer")
		w.(http.Flusher).Flush()
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
		w.Header().Set(http.TrailerPrefix+"Endpoint-Load-Metrics-Bin", "Cc3MzMzMzOw/") // cpu_utilization: 0.9
	})
	p := engine.start(t, func(s *Setup) { s.Pool.Protocol = core.ProtocolH2C }, n)
	_, br := p.Send(CRLF("POST / HTTP/1.1", "Host: h", "Content-Length: 0"))
	res, body := ReadAnswer(t, br, "POST")
	if body != "answer" || res.Trailer.Get("Grpc-Status") != "0" || len(res.Trailer) != 1 {
		t.Errorf("got body %q and trailers %v, want \"answer\" and only Grpc-Status 0", body, res.Trailer)
	}
	p.Wait(1)
	if load := p.Snap.Load().Pools[0].Nodes[0].Live.Load.Load(); load == 0 {
		t.Error("the node's load report was not stored")
	}
}

func (engine subject) TestLoadReportsAreReadAndStripped(t *testing.T) {
	n := replies(t, CRLF("HTTP/1.1 200 OK", "Content-Length: 0", "endpoint-load-metrics: TEXT cpu_utilization=0.9", "XXX-FXLB-WAIT: 100ms",
		"endpoint-load-metrics-bin: CQ=="), false)
	p := engine.start(t, func(s *Setup) { s.Listener.DebugHeader = true }, n)
	_, br := p.Send(CRLF("GET / HTTP/1.1", "Host: h"))
	res, _ := ReadAnswer(t, br, "GET")
	for name := range res.Header {
		if strings.Contains(strings.ToLower(name), "metrics") || strings.Contains(strings.ToLower(name), "fxlb") {
			t.Errorf("the load header %s reached the client, want it removed", name)
		}
	}
	if res.Header.Get("Roost-Node") != "n1" || res.Header.Get("Roost-Why") == "" {
		t.Errorf("headers = %v, want Roost-Node: n1 and a Roost-Why", res.Header)
	}
	p.Wait(1)
	if load := p.Snap.Load().Pools[0].Nodes[0].Live.Load.Load(); load>>48 == 0 {
		t.Error("the node's load report was not stored")
	}
}

// ClickHouse adds a field for each 100 ms of a query.
func (engine subject) TestOnlyItsSizeLimitsTheFieldsOfAResponse(t *testing.T) {
	const fields = 10_000
	p := engine.start(t, nil, replies(t, "HTTP/1.1 200 OK\r\n"+strings.Repeat("P: 1\r\n", fields)+CRLF("Content-Length: 0"), false))
	_, br := p.Send(CRLF("GET / HTTP/1.1", "Host: h"))
	if res, _ := ReadAnswer(t, br, "GET"); res.StatusCode != 200 || len(res.Header["P"]) != fields {
		t.Errorf("response = %d with %d fields, want 200 with %d", res.StatusCode, len(res.Header["P"]), fields)
	}
}
