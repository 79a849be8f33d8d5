//go:build linux

package engine

import (
	"bytes"
	"testing"
	"time"

	"roost/internal/core"
)

const heldTestLimit = 8

func limitConnections(set *setup) { set.listener.MaxConns = heldTestLimit }

func (s *testLoop) wantHeld(want int64) {
	s.t.Helper()
	if got := s.listener.held.Load(); got != want {
		s.t.Fatalf("the listener counts %d held clients, want %d; records: %+v", got, want, s.records)
	}
}

func TestHeldRequestsLeaveHalfOfTheListenerToOthers(t *testing.T) {
	s := newSessionLoop(t, limitConnections)
	release := s.holdTenant("/k")
	var clients []*fakeFD
	for range 2 * heldTestLimit {
		clients = append(clients, s.send(1000, getRequest))
	}
	s.pass(time.Second)
	s.wantHeld(heldTestLimit / 2)
	for i, c := range clients {
		isRefused := c.closed && bytes.HasPrefix(c.out, []byte("HTTP/1.1 503 ")) && bytes.Contains(c.out, []byte("tenant_held"))
		if want := i >= heldTestLimit/2; isRefused != want {
			t.Errorf("client %d received %q, closed: %t; want tenant_held and a close: %t", i, c.out, c.closed, want)
		}
	}
	s.send(1000, "GET /other HTTP/1.1\r\nHost: h\r\n\r\n")
	if !bytes.HasPrefix(s.node(0).out, []byte("GET /other ")) {
		t.Errorf("the node received %q, want the request of another tenant", s.node(0).out)
	}

	clients[0].receiveReset()
	s.settle()
	s.wantHeld(heldTestLimit/2 - 1)
	s.snap.Load().Listeners[0].Settings.MaxConns = 2 // a lower limit refuses none that wait already
	s.pass(time.Second)
	s.wantHeld(heldTestLimit/2 - 1)
	release()
	s.pass(time.Second)
	s.wantHeld(0)
	if len(s.dialled) != heldTestLimit/2 {
		t.Errorf("%d requests have reached the node, want %d", len(s.dialled), heldTestLimit/2)
	}
}

func TestHeldStreamsCountAsConnections(t *testing.T) {
	s := newSessionLoop(t, limitConnections)
	s.holdTenant("/k")
	c := s.connect()
	for range heldTestLimit / 2 {
		c.request("GET", "/k")
	}
	s.expect(c.request("GET", "/k"), "503", nil)
	s.wantHeld(heldTestLimit / 2)
	other := c.request("GET", "/other")
	s.settle()
	s.node(0).receive(withLength(nil))
	s.expect(other, "200", nil)
	c.fd.receiveReset()
	s.settle()
	s.wantHeld(0)
}

func TestLoopsShareTheLimitForHeldTCPConnections(t *testing.T) {
	s := newTestLoops(t, 4, func(set *setup) {
		serveTCP(set)
		limitConnections(set)
	}, oneNode)
	s.holdTenant("any")
	s.snap.Load().Pools[0].Live.Tenants.Load().Obstacle = core.TenantHeld
	loops := s.loop.engine.loops
	for range 2 * heldTestLimit {
		s.client(1000, "hello")
		for _, l := range loops[1:] {
			l.runInbox()
			l.turn()
		}
	}
	s.wantHeld(heldTestLimit / 2)
	if s.loop.parkedHeld == heldTestLimit/2 {
		t.Error("setup failed: the first loop has all the connections")
	}
	if open, r := s.listener.connCount.Load(), s.last(); open != heldTestLimit/2 || r.Reason != "tenant_held" {
		t.Errorf("%d connections are open, and the last was refused with %q; want %d and tenant_held", open, r.Reason, heldTestLimit/2)
	}
}
