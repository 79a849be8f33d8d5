//go:build linux

package engine

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"roost/internal/core/mono"
)

// lag lets peers act, and then lets shortTimeout expire before the loop sees any event.
func (s *sessionLoop) lag(peersAct func()) {
	s.kernel.interrupted = true
	peersAct()
	s.pass(shortTimeout + shortTimeout/4)
	s.kernel.interrupted = false
	s.settle()
}

func TestConnectThatALateLoopHasNotSeenDoesNotTimeOut(t *testing.T) {
	for name, change := range map[string]func(*setup){"HTTP": func(*setup) {}, "TCP": serveTCP} {
		t.Run(name, func(t *testing.T) {
			s := newSessionLoop(t, func(set *setup) {
				change(set)
				set.pool.ConnectTimeout = shortTimeout
			}, otherNode)
			s.dialsHang = true
			s.send(1<<20, getRequest)
			s.lag(func() { s.node(0).finishConnect(0) })
			if out := s.node(0).out; len(s.dialled) != 1 || !bytes.HasPrefix(out, []byte("GET /k")) {
				t.Errorf("%d dials, and the first node received %q; want 1 dial and the request", len(s.dialled), out)
			}
		})
	}
}

func TestResponseThatALateLoopHasNotSeenDoesNotTimeOut(t *testing.T) {
	inVersions(t, func(set *setup) { set.pool.HeadTimeout = shortTimeout }, nil, func(t *testing.T, s versionLoop) {
		response := s.get("/k", 1<<20)
		s.settle()
		s.lag(func() { s.respond("/k", 2, "ok") })
		if got, _ := response(); got != (reply{200, "ok", true}) {
			t.Errorf("the client received %+v, want the node's response", got)
		}
	})
}

func TestRequestThatALateLoopHasNotSeenDoesNotTimeOut(t *testing.T) {
	s := newSessionLoop(t, func(set *setup) { set.listener.HeadTimeout = shortTimeout })
	c := s.send(1<<20, getRequest[:10])
	s.lag(func() { c.receive([]byte(getRequest[10:])) })
	if len(s.dialled) != 1 || len(c.out) > 0 {
		t.Errorf("%d dials, and the client received %q; want 1 dial and no error reply", len(s.dialled), c.out)
	}
}

func TestReadThatALateLoopHasNotSeenDoesNotTimeOut(t *testing.T) {
	s := newSessionLoop(t, func(set *setup) { set.listener.SendTimeout = shortTimeout })
	c := s.send(1000, getRequest)
	s.node(0).receive([]byte("HTTP/1.1 200 OK\r\nContent-Length: 1500\r\n\r\n" + strings.Repeat("a", 1500)))
	s.settle()
	var received []byte
	s.lag(func() { received = c.takeOutput(1000) })
	c.out = append(received, c.out...)
	if got := replyOn(c); !got.complete || c.closed {
		t.Errorf("the client received %d bytes of the body, closed %v; want 1500 and an open connection", len(got.body), c.closed)
	}
}

// A client must not escape the timeout by always having a byte pending.
func TestMissedBytesOfAnIncompleteHeadDoNotExtendItsTimeout(t *testing.T) {
	s := newSessionLoop(t, func(set *setup) { set.listener.HeadTimeout = shortTimeout })
	c := s.send(1<<20, "GET /k HTTP/1.1\r\nHost: ")
	s.kernel.step = func() { c.receive([]byte("h")) }
	s.lag(func() {})
	if got := replyOn(c); got.status != 408 {
		t.Errorf("the client received %+v, want a 408", got)
	}
}

func TestDataThatALateLoopHasNotSeenKeepsATunnelOpen(t *testing.T) {
	s, c, node := newIdleTunnel(t, shortTimeout)
	s.lag(func() { node.receive([]byte("world")) })
	if string(c.out) != "world" || c.closed {
		t.Errorf("the client received %q, closed %v; want the node's data and an open connection", c.out, c.closed)
	}
}

func TestLateRequestDoesNotGetTheStaleDataOfAnIdleNodeConnection(t *testing.T) {
	s := newSessionLoop(t, func(set *setup) { set.listener.IdleTimeout = shortTimeout })
	c := s.send(1<<20, getRequest)
	s.node(0).receive([]byte("HTTP/1.1 204 No Content\r\n\r\n"))
	s.settle()
	c.takeOutput(1 << 20)
	s.lag(func() {
		s.node(0).receive([]byte("HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\n\r\n"))
		c.receive([]byte(emptyPost))
	})
	if len(c.out) > 0 || !bytes.HasPrefix(s.node(1).out, []byte("POST /k")) {
		t.Errorf("the client received %q, and a new connection %q; want nothing, and the request", c.out, s.node(1).out)
	}
}

// Sockets are reported in turn, as epoll does, and each has an event at all times.
func TestHorizonOfASaturatedLoopFollowsTheOldestUnseenEvent(t *testing.T) {
	const turn = mono.Time(time.Millisecond)
	for _, sockets := range []int{maxEvents, 3000, 100_000} {
		var h horizon
		seenAt := make([]mono.Time, sockets)
		next := 0
		round := mono.Time(sockets/maxEvents+1) * turn
		for now := turn; now < 10*round; now += turn {
			for range maxEvents {
				seenAt[next] = now
				next = (next + 1) % sockets
			}
			h.advance(maxEvents, sockets, now)
			if oldest := seenAt[next]; h.at > oldest || now-h.at > 2*round {
				t.Fatalf("%d sockets: the horizon at %d is %d; want at most %d, and less than two rounds of %d behind", sockets, now, h.at, oldest, round)
			}
		}
	}
}

func TestLoopWithFullWaitsDelaysTimeoutsByARound(t *testing.T) {
	s := newTestLoop(t, func(set *setup) { set.listener.HeadTimeout = shortTimeout }, oneNode)
	s.dialsHang = true // unlike epoll, the fake kernel would let the events of new sockets go first
	late := s.clients(3*maxEvents, getRequest[:10])
	silent := s.client(1<<20, getRequest[:10])
	s.kernel.now = s.kernel.now.Add(2 * shortTimeout)
	for _, c := range late {
		c.receive([]byte(getRequest[10:]))
	}
	s.turns(20)
	if len(s.dialled) != len(late) || replyOn(silent).status != 408 {
		t.Errorf("%d dials, and the silent client received %q; want %d and a 408", len(s.dialled), silent.out, len(late))
	}
}
