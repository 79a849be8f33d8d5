//go:build linux

package engine

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"golang.org/x/net/http2"
)

func TestNodeGetsAnotherSessionAtItsStreamLimit(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	s.nodeSettings = []http2.Setting{{ID: http2.SettingMaxConcurrentStreams, Val: 3}}
	c := s.connect()
	for round := range 2 {
		for i := range 9 {
			c.request("POST", fmt.Sprint("/", i)).finish([]byte("body"))
		}
		if s.settle(); round == 0 { // these requests were sent before the node's SETTINGS arrived
			for _, st := range s.nodes[0].streams[3:] {
				st.sendReset(http2.ErrCodeRefusedStream)
			}
			s.settle()
		}
		for _, n := range s.nodes {
			open := 0
			for _, st := range n.streams {
				if !st.began && !st.closedWithoutData {
					open++
					st.respond(st.body)
				}
			}
			if open != 3 {
				t.Fatalf("one of %d node sessions has %d open streams, want 3", len(s.nodes), open)
			}
		}
		for _, st := range c.streams {
			s.expect(st, "200", []byte("body"))
		}
	}
	s.pass(6 * time.Second)
	for _, n := range s.nodes {
		if !n.fd.closed || n.pings > 0 {
			t.Errorf("idle node session: closed %v after %d pings, want true and 0", n.fd.closed, n.pings)
		}
	}
}

func TestRequestsShareOneDialAndItsFailure(t *testing.T) {
	s := newSessionLoop(t, func(set *setup) { h2Nodes(set); set.pool.MaxTries = 1 })
	s.dialsHang = true
	c := s.connect()
	for range 10 {
		c.request("GET", "/")
	}
	s.pass(6 * time.Second)
	for _, st := range c.streams {
		if !st.ended || st.field(":status") < "500" || len(s.dialled) != 1 {
			t.Fatalf("%d dials, client has %v; want 1 dial and a complete 5xx response", len(s.dialled), st)
		}
	}
}

func TestStreamsUnprocessedAtGoAwayAreResent(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	c := s.connect()
	taken := c.request("POST", "/taken").finish(nil)
	left := c.request("POST", "/left")
	left.unsent = []byte("half")
	old := s.atNode("/taken")
	old.peer.WriteGoAway(old.id, http2.ErrCodeNo, nil)
	s.settle()
	left.finish([]byte(" and half"))
	again := s.atNode("/left")
	again.respond(again.body)
	if s.expect(left, "200", []byte("half and half")); again.peer == old.peer || s.last().Tries != 1 {
		t.Errorf("resent on the old session: %v, record %+v; want a new session and 1 try", again.peer == old.peer, s.last())
	}
	old.respond(nil)
	if s.expect(taken, "200", nil); !old.peer.fd.closed {
		t.Error("the session that sent GOAWAY is still open after its last stream")
	}
}

func TestAPostIsSentAgainOnlyIfItsNodeDidNotStartIt(t *testing.T) {
	refuse := func(st *peerStream) { st.sendReset(http2.ErrCodeRefusedStream) }
	for name, tc := range map[string]struct {
		size  int
		act   func(*peerStream)
		again bool
	}{
		"refused":                      {100, refuse, true},
		"refused, too large to replay": {100_000, refuse, false},
		"refused after a head":         {100, func(st *peerStream) { refuse(st.head(false, ":status", "103")) }, false},
		"reset":                        {100, func(st *peerStream) { st.sendReset(http2.ErrCodeInternal) }, false},
		"reset without error":          {100, func(st *peerStream) { st.sendReset(http2.ErrCodeNo) }, false},
		"closed":                       {100, func(st *peerStream) { st.peer.fd.receiveEOF() }, false},
		"malformed":                    {100, func(st *peerStream) { st.head(true, ":status", "200", "a", "b\r\nc: d") }, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSessionLoop(t, h2Nodes, "192.0.2.12:80")
			body := numbered(tc.size)
			c := s.connect()
			c.request("GET", "/")
			s.atNode("/").respond(nil)
			st := c.request("POST", "/").finish(body)
			first := s.atNode("/")
			tc.act(first)
			last := s.atNode("/")
			if (last != first) != tc.again || !bytes.Equal(last.body, body) {
				t.Fatalf("POST resent: %v, node has %v; want resent %v and all %d bytes", last != first, last, tc.again, len(body))
			}
			if !tc.again {
				s.expect(st, "502", nil)
				return
			}
			last.respond(nil)
			s.expect(st, "200", nil)
		})
	}
}

func TestResendsAfterGoAwayAreLimited(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	st := s.connect().request("GET", "/")
	for range maxResends + 3 {
		s.atNode("/").peer.WriteGoAway(0, http2.ErrCodeNo, nil)
	}
	s.expect(st, "502", nil)
}

func TestCompleteResponseOutlivesItsStreamAndSession(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	body := numbered(100_000)
	st := s.connect(windowOf(1000)).request("POST", "/")
	node := s.atNode("/").respond(body)
	st.paused = true
	node.paused = true
	st.unsent = body
	s.settle()
	node.sendReset(http2.ErrCodeNo)
	s.settle()
	node.peer.fd.receiveEOF()
	s.settle()
	st.paused = false
	if s.expect(st, "200", body); st.reset != "NO_ERROR" {
		t.Errorf("the client has %v; want a reset with NO_ERROR after the response", st)
	}
}

func TestUploadResumesAfterControlFramesBlockedIt(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	st := s.connect().request("POST", "/")
	node := s.atNode("/")
	node.paused = true
	st.finish(numbered(70_000))
	s.settle()
	for range maxFrames / 16 {
		node.peer.WritePing(false, [8]byte{})
	}
	node.paused = false
	if s.settle(); !node.ended {
		t.Errorf("the node has %v; want the whole upload", node)
	}
}

func TestLargeUploadIsResentAfterGoAway(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	body := numbered(1 << 20)
	c := s.connect()
	c.request("GET", "/last")
	last := s.atNode("/last").respond(nil)
	s.settle()
	last.peer.stopped = true // its GOAWAY is on the way
	upload := c.request("POST", "/upload").finish(body)
	s.settle()
	last.peer.WriteGoAway(last.id, http2.ErrCodeNo, nil)
	last.peer.fd.receive(last.peer.out.Bytes())
	again := s.atNode("/upload").respond(nil)
	s.expect(upload, "200", nil)
	if !bytes.Equal(again.body, body) {
		t.Errorf("the resent upload is %v; want the original %d bytes", again, len(body))
	}
}

func TestWebSocketReachesAnHTTP2PoolInHTTP1(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	c := s.connect()
	c.request("GET", "/")
	s.atNode("/").respond(nil)
	ws, node := s.openWebSocket(c)
	node.receive([]byte("message"))
	s.settle()
	if !bytes.Contains(node.out, []byte("Upgrade: websocket\r\n")) || ws.field(":status") != "200" || string(ws.body) != "message" {
		t.Errorf("the node received %q, the client has %v; want an HTTP/1.1 upgrade, status 200 and the node's message", node.out, ws)
	}
}

func TestWaitForConnectingSessionsIsNotAConnectTimeout(t *testing.T) {
	s := newSessionLoop(t, func(set *setup) { h2Nodes(set); set.pool.HeadTimeout = time.Hour })
	s.nodeSettings = []http2.Setting{{ID: http2.SettingMaxConcurrentStreams, Val: 1}}
	c := s.connect()
	c.request("GET", "/first")
	s.atNode("/first")
	s.dialsHang = true
	for range 10 {
		c.request("GET", "/")
	}
	for i := range 10 { // twice the connect timeout
		s.pass(time.Second)
		n := s.node(1 + i)
		n.connecting = false
		n.changed = true
	}
	s.settle()
	if len(s.nodes) != 11 || s.failures() != 0 {
		t.Errorf("%d node sessions and %d node failures, want 11 and 0", len(s.nodes), s.failures())
	}
}
