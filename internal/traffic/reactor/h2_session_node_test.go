//go:build linux

package reactor

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"golang.org/x/net/http2"
)

func TestANodeGetsAnotherSessionWhenItsStreamsAreUsedUp(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	s.nodeSettings = []http2.Setting{{ID: http2.SettingMaxConcurrentStreams, Val: 3}}
	c := s.connect()
	for round := range 2 {
		for i := range 9 {
			c.request("POST", fmt.Sprint("/", i)).finish([]byte("body"))
		}
		if s.settle(); round == 0 { // they were sent before the node's settings came
			for _, st := range s.nodes[0].streams[3:] {
				st.giveUp(http2.ErrCodeRefusedStream)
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
				t.Fatalf("%d streams on one of %d sessions", open, len(s.nodes))
			}
		}
		for _, st := range c.streams {
			s.expect(st, "200", []byte("body"))
		}
	}
	s.pass(6 * time.Second)
	for _, n := range s.nodes {
		if !n.fd.closed || n.pings > 0 {
			t.Errorf("an idle session: closed %v, %d pings", n.fd.closed, n.pings)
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
			t.Fatalf("%d dials; %v", len(s.dialled), st)
		}
	}
}

func TestStreamsUnprocessedAtGoAwayAreResent(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	c := s.connect()
	taken, left := c.request("POST", "/taken").finish(nil), c.request("POST", "/left")
	left.unsent = []byte("half")
	old := s.atNode("/taken")
	old.peer.WriteGoAway(old.id, http2.ErrCodeNo, nil)
	s.settle()
	left.finish([]byte(" and half"))
	again := s.atNode("/left")
	again.respond(again.body)
	if s.expect(left, "200", []byte("half and half")); again.peer == old.peer || s.last().Tries != 1 {
		t.Errorf("%+v", s.last())
	}
	old.respond(nil)
	if s.expect(taken, "200", nil); !old.peer.fd.closed {
		t.Error("the old session stays")
	}
}

func TestAPostIsSentAgainOnlyIfItsNodeDidNotStartIt(t *testing.T) {
	refuse := func(st *peerStream) { st.giveUp(http2.ErrCodeRefusedStream) }
	for name, tc := range map[string]struct {
		size  int
		act   func(*peerStream)
		again bool
	}{
		"refused":              {100, refuse, true},
		"refused and not kept": {100_000, refuse, false},
		"refused after a head": {100, func(st *peerStream) { refuse(st.head(false, ":status", "103")) }, false},
		"reset":                {100, func(st *peerStream) { st.giveUp(http2.ErrCodeInternal) }, false},
		"reset without error":  {100, func(st *peerStream) { st.giveUp(http2.ErrCodeNo) }, false},
		"closed":               {100, func(st *peerStream) { st.peer.fd.receiveEOF() }, false},
		"malformed":            {100, func(st *peerStream) { st.head(true, ":status", "200", "a", "b\r\nc: d") }, false},
	} {
		t.Run(name, func(t *testing.T) {
			s, body := newSessionLoop(t, h2Nodes, "192.0.2.12:80"), numbered(tc.size)
			c := s.connect()
			c.request("GET", "/")
			s.atNode("/").respond(nil)
			st := c.request("POST", "/").finish(body)
			first := s.atNode("/")
			tc.act(first)
			last := s.atNode("/")
			if (last != first) != tc.again || !bytes.Equal(last.body, body) {
				t.Fatal(last)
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
	s, body := newSessionLoop(t, h2Nodes), numbered(100_000)
	st := s.connect(windowOf(1000)).request("POST", "/")
	node := s.atNode("/").respond(body)
	st.paused, node.paused, st.unsent = true, true, body
	s.settle()
	node.giveUp(http2.ErrCodeNo)
	s.settle()
	node.peer.fd.receiveEOF()
	s.settle()
	st.paused = false
	if s.expect(st, "200", body); st.reset != "NO_ERROR" {
		t.Error(st)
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
		t.Error(node)
	}
}

func TestLargeUploadIsResentAfterGoAway(t *testing.T) {
	s, body := newSessionLoop(t, h2Nodes), numbered(1<<20)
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
		t.Error(again)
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
		t.Errorf("%v\nthe node got %q", ws, node.out)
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
		n.connecting, n.changed = false, true
	}
	s.settle()
	if len(s.nodes) != 11 || s.failures() != 0 {
		t.Errorf("%d sessions, %d failures", len(s.nodes), s.failures())
	}
}
