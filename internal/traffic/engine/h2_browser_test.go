//go:build linux

package engine

import (
	"bytes"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"roost/internal/traffic/protocol/h2"
)

// openWebSocket returns a WebSocket on a stream, and the connection to its node.
func (s *sessionLoop) openWebSocket(c *framePeer) (*peerStream, *fakeFD) {
	ws := c.request("CONNECT", "/", ":protocol", "websocket")
	s.settle()
	node := s.dialled[len(s.dialled)-1]
	node.receive([]byte(switched))
	s.settle()
	return ws, node
}

func TestUrgentDownloadStarvesNoStream(t *testing.T) {
	for _, priority := range []string{"u=0", "u=0, i"} {
		s := newSessionLoop(t, nil)
		c := s.connect(windowOf(1 << 30))
		c.allow(1 << 30)
		ws, wsNode := s.openWebSocket(c)
		download := c.request("GET", "/1", "priority", priority)
		second := c.request("GET", "/2", "priority", priority)
		image := c.request("GET", "/image", "priority", "u=7")
		s.settle()
		c.stopped = true
		c.fd.window = 32 << 10
		s.node(1).receive(withLength(make([]byte, 8<<20)))
		s.node(2).receive(withLength(make([]byte, 8<<20)))
		s.settle()
		s.node(3).receive(withLength(numbered(2000)))
		wsNode.receive([]byte("message"))
		for range 32 { // 1 MiB
			s.settle()
			c.step(math.MaxInt, math.MaxInt)
		}
		if !image.ended || string(ws.body) != "message" || len(download.body) < 1<<18 || len(second.body) < 1<<16 {
			t.Errorf("priority %q: want the whole image, the WebSocket message, and 256 KiB and 64 KiB of the downloads; got, in that order:\n%v\n%v\n%v\n%v",
				priority, image, ws, download, second)
		}
	}
}

func TestWebSocketEndsCleanlyAfterItsNodeCloses(t *testing.T) {
	for name, client := range map[string]func(*peerStream){
		"the client keeps its side open": func(*peerStream) {},
		"the client resets the stream":   func(ws *peerStream) { ws.sendReset(http2.ErrCodeCancel) },
	} {
		s := newSessionLoop(t, func(set *setup) { set.pool.BodyTimeout = time.Minute })
		c := s.connect()
		ws, node := s.openWebSocket(c)
		node.receive([]byte("close frame"))
		node.receiveEOF()
		s.expect(ws, "200", []byte("close frame"))
		ws.unsent = []byte("reply")
		s.settle()
		client(ws)
		s.pass(2 * time.Second)
		if open := len(s.conn(c.fd).stream.session.streams); open > 0 || !node.closed || node.aborted || !bytes.HasSuffix(node.out, []byte("reply")) {
			t.Fatalf("%s: %d streams are open, node socket %+v; want no stream, and a clean close after the client's reply", name, open, node)
		}
		if r := s.last(); r.Aborted || r.Cause != "" {
			t.Errorf("%s: record = %+v, want no abort and no cause", name, r)
		}
	}
}

func TestSlowUploaderReceivesWindowUpdates(t *testing.T) {
	s := newSessionLoop(t, nil)
	c := s.connect()
	for range 20 {
		c.request("POST", "/")
	}
	s.settle()
	for _, st := range c.streams { // no stream uses half of its window
		before := c.maySend
		st.unsent = numbered(16 << 10)
		s.settle()
		s.pass(2 * time.Second)
		if st.id > 1 && c.maySend < before {
			t.Fatalf("stream %d sent DATA after 2 s of silence, and no WINDOW_UPDATE followed", st.id)
		}
	}
}

func TestUploadMayWaitWhileItsSessionSendsOthers(t *testing.T) {
	for rate, status := range map[int]string{0: "408", 100: "408", 2000: "200"} {
		s := newSessionLoop(t, func(set *setup) { set.listener.MinBodyRate = 1000 })
		c := s.connect()
		waiting := c.request("POST", "/waiting", "content-length", "2")
		other := c.call("/other")
		for range 20 {
			other.unsent = numbered(rate)
			s.pass(time.Second)
		}
		waiting.unsent = []byte("a")
		s.settle()
		waiting.finish([]byte("b"))
		s.settle()
		if node := s.node(0); !node.closed {
			node.receive(withLength(nil))
		}
		s.expect(waiting, status, nil)
	}
}

func TestContentLengthAndTrailersBothReachAnHTTP2Client(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	body := numbered(100_000)
	c := s.connect()
	for _, trailers := range [][]string{nil, {"sum", "1"}} {
		st := c.request("GET", "/", "te", "trailers")
		s.atNode("/").head(false, ":status", "200", "content-length", fmt.Sprint(len(body))).finish(body, trailers...)
		s.expect(st, "200", body)
		if st.field("content-length") != fmt.Sprint(len(body)) || (st.field("sum") == "1") != (trailers != nil) {
			t.Errorf("the client has %v; want content-length %d and trailers %q", st, len(body), trailers)
		}
	}
	old := s.client(1<<20, "GET /old HTTP/1.1\r\nHost: h\r\nTE: trailers\r\nConnection: TE\r\n\r\n")
	s.atNode("/old").head(false, ":status", "200", "content-length", "2").finish([]byte("ok"), "sum", "1")
	s.settle()
	if out := string(old.out); strings.Contains(out, "Content-Length") || !strings.HasSuffix(out, "Sum: 1\r\n\r\n") {
		t.Errorf("the HTTP/1.1 client received %q, want the trailer Sum and no Content-Length", out)
	}
}

func TestUnusedSessionIsNotAbuse(t *testing.T) {
	for first, want := range map[string]uint64{"": 0, h2.Preface[:5]: 1} {
		s := newSessionLoop(t, func(set *setup) {
			set.listener.HTTP2Only = true
			set.listener.IdleTimeout = time.Minute
		})
		c := s.client(1<<20, first)
		s.pass(10 * time.Second)
		if got := s.loop.engine.Abuses()["protocol_error"]; got != want || !c.closed {
			t.Errorf("after sending %q: %d protocol errors, closed %v; want %d and true", first, got, c.closed, want)
		}
	}
}
