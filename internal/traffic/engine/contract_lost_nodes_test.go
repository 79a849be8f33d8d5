package engine_test

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	. "roost/internal/traffic/engine/enginetest"
)

// Lose publishes a snapshot in which node ref is unhealthy, and has been unreachable since the given time.
func (p *proxy) Lose(ref int, since time.Time) {
	next := Successor(p.Snap.Load())
	nodes := append([]core.NodeView(nil), next.Pools[0].Nodes...)
	nodes[ref].Health = core.Unhealthy
	nodes[ref].EffectiveWeight = 0
	nodes[ref].Live.Lost.Store(mono.Of(since))
	next.Pools[0].Nodes = nodes
	next.Pools[0].Seal()
	p.Snap.Store(next)
}

// silent starts a node that sends "hello" on each connection or stream, and then nothing.
func silent(t *testing.T, protocol core.NodeProtocol) string {
	if protocol == core.ProtocolHTTP1 {
		return RawNode(t, func(c net.Conn, _ int) {
			br := bufio.NewReader(c)
			switch r, err := http.ReadRequest(br); {
			case err != nil:
				return
			case r.URL.Path == "/events":
				io.WriteString(c, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n")
			case r.URL.Path == "/raw":
				io.WriteString(c, "hello")
			default:
				io.WriteString(c, switching+"hello")
			}
			io.Copy(io.Discard, br)
		})
	}
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	ln := ListenOn(t, "tcp")
	s := &http.Server{Protocols: &protocols, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "hello")
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})}
	done := make(chan bool)
	go func() { s.Serve(ln); close(done) }()
	t.Cleanup(func() { s.Close(); <-done })
	return ln.Addr().String()
}

// A machine that loses power closes no connections. The engine must close them, so that clients reconnect to their key's new home.
func (engine subject) TestConnectionsToLostNodeAreClosed(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		send     string
		protocol core.NodeProtocol
		raw      bool
	}{
		"raw connection":             {CRLF("GET /raw HTTP/1.1", "Host: h"), core.ProtocolHTTP1, true},
		"WebSocket":                  {Upgrade, core.ProtocolHTTP1, false},
		"stream of events":           {CRLF("GET /events HTTP/1.1", "Host: h"), core.ProtocolHTTP1, false},
		"stream of events, HTTP/2":   {CRLF("GET /events HTTP/1.1", "Host: h"), core.ProtocolH2C, false},
		"stream of events, HTTP/1.0": {CRLF("GET /events HTTP/1.0", "Host: h"), core.ProtocolHTTP1, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes := []string{silent(t, c.protocol), silent(t, c.protocol)}
			change := func(s *Setup) {
				s.Pool.Protocol = c.protocol
				s.Pool.BodyTimeout = time.Hour
			}
			var p *proxy
			if c.raw {
				p = engine.startRaw(t, "client_ip", "", change, nodes...)
			} else {
				p = engine.start(t, change, nodes...)
			}
			_, br := p.Send(c.send)
			ReadUntil(t, br, "hello")
			p.Lose(0, time.Now())
			_, other := p.Send(c.send) // goes to the remaining node
			ReadUntil(t, other, "hello")
			if b, err := io.ReadAll(br); err == nil && !strings.HasPrefix(c.send, "GET /events HTTP/1.1") {
				t.Errorf("the connection closed cleanly after %q, want a reset", b)
			} else if strings.Contains(string(b), "0\r\n") {
				t.Error("the aborted response has a final chunk, so it looks complete")
			}
			if r := p.Wait(1); r.Node != "n1" || !r.Aborted || !strings.Contains(r.Cause, "has stopped sending") {
				t.Errorf("record = %+v, want node n1, Aborted, and a cause with \"has stopped sending\"", r)
			}
			for range 3 {
				p.Engine.Housekeeping()
			}
			if records := p.Records(); len(records) > 1 {
				t.Errorf("the connection to the healthy node was closed too: %+v", records[1])
			}
		})
	}
}

// A node may be too busy to pass its probes, and still serve its open connections.
func (engine subject) TestUnhealthyNodeThatStillSendsKeepsItsConnections(t *testing.T) {
	t.Parallel()
	p := engine.startRaw(t, "client_ip", "", nil, echo(t))
	c, br := p.Send("x")
	br.ReadByte()
	p.Lose(0, time.Now().Add(-time.Minute)) // the node has sent data since then
	for range 3 {
		p.Engine.Housekeeping()
	}
	io.WriteString(c, "y")
	if b, err := br.ReadByte(); b != 'y' {
		t.Errorf("the unhealthy node's connection echoed %q, error %v; want 'y'", b, err)
	}
}

// Browsers keep hundreds of event streams open to a node. Neither the end of a stream nor a client's disconnect may count as
// activity of the node.
func (engine subject) TestAllStreamsToALostNodeEnd(t *testing.T) {
	t.Parallel()
	p := engine.start(t, func(s *Setup) { s.Pool.BodyTimeout = time.Hour }, silent(t, core.ProtocolHTTP1))
	var streams []*bufio.Reader
	for range 5 {
		_, br := p.Send(CRLF("GET /events HTTP/1.1", "Host: h"))
		ReadUntil(t, br, "hello")
		streams = append(streams, br)
	}
	p.First.Pools[0].Nodes[0].Live.LastData.Store(mono.Now().Add(-time.Minute))
	p.Lose(0, time.Now())
	for i, br := range streams {
		if _, err := io.ReadAll(br); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("stream %d to the lost node is still open", i)
		}
	}
}

// Spliced bytes count as activity too, so that the node's other connections are not closed.
func (engine subject) TestSplicedResponseCountsAsNodeActivity(t *testing.T) {
	more := make(chan bool)
	n := Node(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "1000001")
		for _, size := range []int{500_000, 500_000, 1} {
			w.Write(make([]byte, size))
			http.NewResponseController(w).Flush()
			<-more
		}
	})
	p := engine.start(t, nil, n)
	live := p.First.Pools[0].Nodes[0].Live
	_, br := p.Send(CRLF("GET / HTTP/1.1", "Host: h"))
	res, err := http.ReadResponse(br, nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if _, err := io.CopyN(io.Discard, res.Body, 500_000); err != nil {
			t.Fatal(err)
		}
		if live.LastData.Load() == 0 {
			t.Error("spliced bytes did not update the node's LastData")
		}
		live.LastData.Store(0)
		more <- true
	}
	more <- true
	io.Copy(io.Discard, res.Body)
}

// A long close-delimited response is spliced, and must be aborted too.
func (engine subject) TestSplicedResponseFromLostNodeIsAborted(t *testing.T) {
	t.Parallel()
	const size = 1 << 20
	n := RawNode(t, func(c net.Conn, _ int) {
		br := bufio.NewReader(c)
		http.ReadRequest(br)
		io.WriteString(c, CRLF("HTTP/1.1 200 OK")+strings.Repeat("x", size))
		io.Copy(io.Discard, br)
	})
	p := engine.start(t, func(s *Setup) { s.Pool.BodyTimeout = time.Hour }, n)
	_, br := p.Send(CRLF("GET / HTTP/1.1", "Host: h"))
	res, err := http.ReadResponse(br, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.CopyN(io.Discard, res.Body, size); err != nil {
		t.Fatal(err)
	}
	p.First.Pools[0].Nodes[0].Live.LastData.Store(mono.Now().Add(-time.Minute))
	p.Lose(0, time.Now())
	if _, err := io.ReadAll(res.Body); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("reading the response from the lost node ended with %v, want a reset", err)
	}
}
