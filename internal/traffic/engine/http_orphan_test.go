package engine

import (
	"bytes"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"roost/internal/core"
)

// leavingClients returns functions that send a PURGE with the body "tag", and return the client's way of leaving.
func leavingClients() map[string]func(*sessionLoop) (leave func()) {
	const request = "PURGE /k HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\ntag"
	overHTTP2 := func(s *sessionLoop) *peerStream {
		st := s.connect().request("PURGE", "/k").finish([]byte("tag"))
		s.settle()
		return st
	}
	return map[string]func(*sessionLoop) func(){
		"close": func(s *sessionLoop) func() { return s.client(1<<20, request).receiveEOF },
		"reset": func(s *sessionLoop) func() { return s.client(1<<20, request).receiveReset },
		"reset with unsent output": func(s *sessionLoop) func() {
			return s.client(1, "PURGE /k HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\ntag").receiveReset
		},
		"HTTP2 cancel": func(s *sessionLoop) func() {
			st := overHTTP2(s)
			return func() { st.sendReset(http2.ErrCodeCancel) }
		},
		"HTTP2 close": func(s *sessionLoop) func() { return overHTTP2(s).peer.fd.receiveEOF },
		"HTTP2 reset": func(s *sessionLoop) func() { return overHTTP2(s).peer.fd.receiveReset },
	}
}

func TestPurgeReachesAllNodesAfterItsClientHasLeft(t *testing.T) {
	for name, send := range leavingClients() {
		for when, dialsHang := range map[string]bool{"during the dial": true, "at the first node": false} {
			t.Run(name+" "+when, func(t *testing.T) {
				s := newCachesLoop(t, func(set *setup) { set.pool.SendProxy = 1 })
				s.dialsHang = dialsHang
				leave := send(s)
				s.pass(time.Second / 2)
				leave()
				s.settle()
				s.dialsHang = false
				if dialsHang {
					s.node(0).finishConnect(0)
				}
				for n := range 3 {
					s.settle()
					// Without the client's address, a node would apply its rules for this balancer.
					if got := s.node(n).out; !bytes.HasPrefix(got, []byte("PROXY TCP")) || !bytes.HasSuffix(got, []byte("\r\n\r\ntag")) {
						t.Fatalf("node %d got %q, want the client's address and the body", n, got)
					}
					s.respond(n, 200)
				}
				if len(s.loop.exchanges) != 0 || len(s.records) != 1 {
					t.Errorf("%d exchanges are left, and the records are %+v; want none and one", len(s.loop.exchanges), s.records)
				}
			})
		}
	}
}

func TestPurgeWithoutAClientEndsWhenEachNodeHasHadItsTurn(t *testing.T) {
	for name, send := range leavingClients() {
		t.Run(name, func(t *testing.T) {
			s := newCachesLoop(t, nil)
			send(s)()
			s.pass(1250 * time.Millisecond)
			s.respond(1, 200)
			s.respond(2, 200)
			if name == "close" { // the client's kernel responds to the probe
				s.kernel.fds[s.loop.exchanges[0].client.fd].receiveReset()
				s.settle()
			}
			if hung := s.node(0); len(s.loop.exchanges) != 0 || !hung.closed || hung.aborted {
				t.Errorf("%d exchanges are left; the hung node's connection is closed: %t, reset: %t; want 0, true and false", len(s.loop.exchanges), hung.closed, hung.aborted)
			}
		})
	}
}

func TestPurgeWithAnIncompleteBodyReachesNoNode(t *testing.T) {
	s := newCachesLoop(t, nil)
	s.client(1<<20, "PURGE /k HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\nta").receiveReset()
	st := s.connect().request("PURGE", "/k")
	s.settle()
	st.sendReset(http2.ErrCodeCancel)
	s.settle()
	if len(s.dialled) != 0 || len(s.loop.exchanges) != 0 {
		t.Errorf("%d dials and %d open exchanges, want none", len(s.dialled), len(s.loop.exchanges))
	}
}

func TestCancelledPurgesKeepTheirPlacesInTheLimits(t *testing.T) {
	const limit = 4
	s := newCachesLoop(t, func(set *setup) { set.listener.MaxStreams = limit })
	client := s.connect()
	for range 3 * limit {
		st := client.request("PURGE", "/k").finish(nil)
		s.settle()
		st.sendReset(http2.ErrCodeCancel)
	}
	client.fd.receiveEOF()
	s.settle()
	if open, conns := len(s.loop.exchanges), s.listener.connCount.Load(); open != limit || conns != 1 {
		t.Errorf("after the client has left: %d exchanges on %d connections, want %d on 1", open, conns, limit)
	}
	s.pass(4 * time.Second)
	if open, conns := len(s.loop.exchanges), s.listener.connCount.Load(); open != 0 || conns != 0 || len(s.dialled) != 3*limit {
		t.Errorf("after all turns: %d exchanges on %d connections and %d dials, want 0, 0 and %d", open, conns, len(s.dialled), 3*limit)
	}
}

func TestShutdownWaitsForAPurgeWithoutAClientUntilItsDeadline(t *testing.T) {
	for name, send := range leavingClients() {
		t.Run(name, func(t *testing.T) {
			s := newCachesLoop(t, nil)
			send(s)()
			s.pass(1250 * time.Millisecond)
			if refs := s.listener.refs.Load(); refs != 2 {
				t.Fatalf("the listener has %d references, want 2: its own and that of the request", refs)
			}
			s.loop.abortConnsOf(s.listener)
			if refs := s.listener.refs.Load(); refs != 1 || len(s.loop.exchanges) != 0 || s.last().Fault != core.FaultClientGone {
				t.Errorf("after the abort: %d references, %d exchanges, record %+v; want 1, 0 and an aborted request", refs, len(s.loop.exchanges), s.last())
			}
		})
	}
}
