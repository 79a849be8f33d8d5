package reactor_test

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
	. "roost/internal/traffic/enginetest"
)

// Lose has control say that a node, by number, is dead, and that nothing was heard of it since a time.
func (p *proxy) Lose(ref int, since time.Time) {
	next := Successor(p.Snap.Load())
	nodes := append([]core.NodeView(nil), next.Pools[0].Nodes...)
	nodes[ref].Health, nodes[ref].Weight = core.Unhealthy, 0
	nodes[ref].Live.Lost.Store(since.UnixNano())
	next.Pools[0].Nodes = nodes
	p.Snap.Store(next)
}

// silent is a node whose connections, streams of events among them, say hello and nothing else. In HTTP/2, too.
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

// A machine that lost its power ends no connection. Who waits there is told, and can go where its key lives now.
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
			change := func(s *Setup) { s.Pool.Protocol, s.Pool.BodyTimeout = c.protocol, time.Hour }
			var p *proxy
			if c.raw {
				p = engine.startRaw(t, "client_ip", "", change, nodes...)
			} else {
				p = engine.start(t, change, nodes...)
			}
			_, br := p.Send(c.send)
			ReadUntil(t, br, "hello")
			p.Lose(0, time.Now())
			_, other := p.Send(c.send) // at the node that is left
			ReadUntil(t, other, "hello")
			if b, err := io.ReadAll(br); err == nil && !strings.HasPrefix(c.send, "GET /events HTTP/1.1") {
				t.Errorf("the connection ended in order, after %q", b)
			} else if strings.Contains(string(b), "0\r\n") {
				t.Error("the answer looks complete")
			}
			if r := p.Wait(1); r.Node != "n1" || !r.Aborted || !strings.Contains(r.Cause, "has stopped sending") {
				t.Errorf("record %+v", r)
			}
			for range 3 {
				p.Engine.Housekeeping()
			}
			if records := p.Records(); len(records) > 1 {
				t.Errorf("the connection to the other node ended: %+v", records[1])
			}
		})
	}
}

// A node may be too busy for its probes, and still serve those that are connected.
func (engine subject) TestUnhealthyNodeThatStillSendsKeepsItsConnections(t *testing.T) {
	t.Parallel()
	p := engine.startRaw(t, "client_ip", "", nil, echo(t))
	c, br := p.Send("x")
	br.ReadByte()
	p.Lose(0, time.Now().Add(-time.Minute)) // and it was heard since
	for range 3 {
		p.Engine.Housekeeping()
	}
	io.WriteString(c, "y")
	if b, err := br.ReadByte(); b != 'y' {
		t.Errorf("%q, %v", b, err)
	}
}

// Browsers keep hundreds of event streams open to a machine, and come and go. Neither the end of one nor a client that leaves is a word
// of the node.
func (engine subject) TestAllStreamsToALostNodeEnd(t *testing.T) {
	t.Parallel()
	p := engine.start(t, func(s *Setup) { s.Pool.BodyTimeout = time.Hour }, silent(t, core.ProtocolHTTP1))
	var streams []*bufio.Reader
	for range 5 {
		_, br := p.Send(CRLF("GET /events HTTP/1.1", "Host: h"))
		ReadUntil(t, br, "hello")
		streams = append(streams, br)
	}
	p.First.Pools[0].Nodes[0].Live.LastData.Store(time.Now().Add(-time.Minute).UnixNano())
	p.Lose(0, time.Now())
	for i, br := range streams {
		if _, err := io.ReadAll(br); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("stream %d goes on", i)
		}
	}
}

// What is moved unseen is a word of the node as well: others that wait there for theirs are not cut off.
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
		if live.LastData.Swap(0) == 0 {
			t.Error("it was not heard")
		}
		more <- true
	}
	more <- true
	io.Copy(io.Discard, res.Body)
}

// So does an answer that has no announced end and was long: it is moved unseen.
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
	p.First.Pools[0].Nodes[0].Live.LastData.Store(time.Now().Add(-time.Minute).UnixNano())
	p.Lose(0, time.Now())
	if _, err := io.ReadAll(res.Body); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the answer ended with %v", err)
	}
}
