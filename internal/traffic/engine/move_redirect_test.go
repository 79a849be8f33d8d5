//go:build linux

package engine

import (
	"net"
	"strings"
	"testing"
	"time"
	"unsafe"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/protocol/redirect"
)

// mover is a raw connection whose route has a redirect message.
type mover struct {
	*testLoop
	c, n *fakeFD
}

func newMover(t *testing.T, fromClient, fromNode string) mover {
	s := newTestLoop(t, serveTCP, oneNode, "192.0.2.12:80")
	s.snap.Load().Listeners[0].Routes[0].Redirect = &core.Redirect{Text: "GO {node.name}\n"}
	m := mover{s, s.client(1<<20, fromClient), s.node(0)}
	m.n.receive([]byte(fromNode))
	s.turns(3)
	t.Cleanup(func() {
		s.end()
		if r := &s.loop.redirects; !t.Failed() && len(r.moves)+len(r.partial)+len(r.first) > 0 {
			t.Errorf("redirect state after all connections ended = %+v, want it empty", r)
		}
	})
	return m
}

func (m mover) tunnel() *tunnel { return m.conn(m.c).tunnel }
func (m mover) move()           { m.loop.redirects.moveTunnel(m.tunnel(), &m.snap.Load().Pools[0], 1) }

func (m mover) expectOutput(want string) {
	m.t.Helper()
	if string(m.c.out) != want {
		m.t.Fatalf("the client received %q, want %q", m.c.out, want)
	}
}

func (m mover) endsAs(aborted bool, cause string) {
	m.t.Helper()
	m.run(7*time.Second, nil)
	if r := m.last(); !r.Moved || r.Aborted != aborted || m.c.aborted != aborted || r.Cause != cause {
		m.t.Errorf("client reset %v, record %+v; want a move with cause %q, and reset and Aborted both %v", m.c.aborted, r, cause, aborted)
	}
}

func TestATunnelKeepsItsSizeClass(t *testing.T) {
	if n := unsafe.Sizeof(tunnel{}); n > 160 {
		t.Errorf("a tunnel is %d bytes, want at most 160", n)
	}
}

func TestAMoveWaitsForTheEndOfAMessage(t *testing.T) {
	const connect = "\x10\x0d\x00\x04MQTT\x04\x02\x00\x3c\x00\x01a"
	for _, c := range [][4]string{ // sent by client and node before the move, then by each during it
		{"a\n", "b\nha", "", "lf\n"}, {"a\nha", "b\n", "lf\n", ""}, {connect, "\x20\x02\n", "", "\x00"}, {connect + "\xc0", "", "\x00", ""},
	} {
		m := newMover(t, c[0], c[1])
		m.move()
		m.run(300*time.Millisecond, nil)
		m.expectOutput(c[1])
		m.c.receive([]byte(c[2]))
		m.n.receive([]byte(c[3]))
		m.run(300*time.Millisecond, nil)
		m.expectOutput(c[1] + c[3] + "GO n2\n")
		if len(m.loop.redirects.partial) > 0 {
			t.Error("the state of a partial message is kept after the message has ended")
		}
		m.endsAs(false, "")
	}
}

func TestDataSentAfterRedirectStillReachesNode(t *testing.T) {
	m := newMover(t, "a\n", "")
	m.move()
	m.run(300*time.Millisecond, nil)
	m.c.receive([]byte("late\n"))
	m.c.receiveEOF()
	m.n.receive([]byte("too late\n"))
	m.turns(3)
	m.n.receiveReset()
	m.endsAs(false, "")
	if m.expectOutput("GO n2\n"); string(m.n.out) != "a\nlate\n" {
		t.Errorf("the node received %q, want %q", m.n.out, "a\nlate\n")
	}
}

func TestBusyTunnelIsMovedBetweenMessages(t *testing.T) {
	m := newMover(t, "ab\na", "ab\na")
	m.move()
	for i := 0; i < 200 && !m.c.closed; i++ {
		m.c.receive([]byte("b\na"))
		m.n.receive([]byte("b\na"))
		m.kernel.now = m.kernel.now.Add(10 * time.Millisecond)
		m.turns(1)
	}
	if !m.c.closed || strings.ReplaceAll(string(m.c.out)+string(m.n.out), "ab\n", "") != "GO n2\n" {
		t.Errorf("closed %v, client received %q, node received %q; want a close, only whole lines, and one redirect", m.c.closed, m.c.out, m.n.out)
	}
	m.endsAs(false, "")
}

func TestMoveInMidMessageResetsTunnel(t *testing.T) {
	m := newMover(t, "a\n", "b\nha")
	m.move()
	if m.run(1200*time.Millisecond, nil); !m.c.closed {
		t.Error("the tunnel is still open after the deadline for a message boundary")
	}
	m.expectOutput("b\nha")
	m.endsAs(true, causeMidMessage)

	m = newMover(t, "a\nha", "")
	m.move()
	if m.endsAs(false, causeMidMessage); !m.n.aborted {
		t.Error("the node got a clean close after half a line, want a reset")
	}
}

func TestMoveLetsSlowClientReadRemainingData(t *testing.T) {
	for _, takes := range []bool{true, false} {
		m := newMover(t, "a\n", "")
		m.c.window = 2
		m.n.receive([]byte("long\n"))
		m.move()
		if m.run(3*time.Second, nil); !takes {
			m.endsAs(true, causeWriteTimeout)
			continue
		}
		m.c.window = 100
		m.c.changed = true
		m.endsAs(false, "")
		m.expectOutput("long\nGO n2\n")
	}
}

func TestMoveFromUnhealthyOrCutNodeIsImmediate(t *testing.T) {
	for _, dead := range []bool{true, false} {
		m := newMover(t, "a\n", "")
		if dead {
			m.snap.Load().Pools[0].Liveness = &core.Liveness{Dead: []uint64{1}}
			m.snap.Load().Pools[0].Seal()
		}
		if m.move(); !dead {
			m.loop.shutdownTunnel(m.tunnel())
		}
		m.expectOutput("GO n2\n")
		m.endsAs(false, "")
	}
}

func TestClientThatIgnoresNodeRedirectIsClosed(t *testing.T) {
	m := newMover(t, "a\n", "")
	m.loop.redirects.startMove(m.tunnel(), core.MovedByRebalance).phase = awaitingCallback
	m.loop.redirects.moveAnswered(m.tunnel(), redirect.Answer{NodeRedirects: true}, "")
	m.run(nodeRedirectWait-time.Second, nil)
	m.n.receive([]byte("please go\n"))
	m.endsAs(false, causeRedirectIgnored)
	m.expectOutput("please go\n")
}

func TestMoveUsesReloadedRedirectAndLimitsCallbacks(t *testing.T) {
	m := newMover(t, "a\n", "")
	routes := m.snap.Load().Listeners[0].Routes
	next := *routes[0]
	next.Redirect, routes[0] = &core.Redirect{CallbackURL: "never called"}, &next
	m.loop.redirects.callbackCaller.calls = maxCallbacks
	m.move()
	m.endsAs(false, "redirect callback failed: "+errTooManyCallbacks.Error())
	m.expectOutput("")
}

func TestReleasedClientGetsNoNodeAddress(t *testing.T) {
	m := newMover(t, "\x00", "\x01")
	m.loop.redirects.releaseTunnel(m.tunnel())
	m.endsAs(false, "")
	m.expectOutput("\x01")
}

func TestProtocolDetectionWaitsOneSecond(t *testing.T) {
	s := newTestLoop(t, serveTCP, oneNode)
	s.snap.Load().Listeners[0].Routes[0].Redirect = &core.Redirect{AtStart: true}
	slow := s.client(100, "")
	silent := s.client(100, "")
	gone := s.client(100, "\x10")
	gone.receiveReset()
	for _, c := range []byte("\x10\x0e\x00\x04MQTT\x05\x02\x00\x3c\x00\x00\x01a") {
		slow.receive([]byte{c})
		s.turns(1)
	}
	if !strings.HasSuffix(string(slow.out), oneNode) || len(s.dialled) > 0 {
		t.Fatalf("the slow MQTT client received %q after %d dials, want a redirect to %s and no dial", slow.out, len(s.dialled), oneNode)
	}
	s.run(2*time.Second, nil)
	s.node(0).receive([]byte("220\n"))
	if s.turns(2); string(silent.out) != "220\n" || len(s.dialled) != 1 {
		t.Errorf("the silent client received %q after %d dials, want the node's greeting and 1 dial", silent.out, len(s.dialled))
	}
}

func TestWebSocketOverHTTP2IsRedirected(t *testing.T) {
	for _, atStart := range []bool{false, true} {
		s := newSessionLoop(t, nil)
		s.snap.Load().Listeners[0].Routes[0].Redirect = &core.Redirect{Text: "go", AtStart: atStart}
		ws := s.connect().request("CONNECT", "/chat", ":protocol", "websocket", "sec-websocket-version", "13")
		if s.settle(); !atStart {
			s.node(0).receive([]byte("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"))
			s.settle()
			s.loop.redirects.moveTunnel(s.conn(s.node(0)).tunnel, &s.snap.Load().Pools[0], 0)
		}
		s.run(2*time.Second, nil)
		s.expect(ws, "200", []byte("\x81\x02go\x88\x02\x03\xf4"))
		if r := s.last(); !r.Moved || r.Aborted || r.Status != 200 {
			t.Errorf("at start %v: record = %+v, want a move with status 200 and no abort", atStart, r)
		}
	}
}

func TestIdleMovableTunnelIsSmall(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	const connect = "\x10\x0d\x00\x04MQTT\x04\x02\x00\x3c\x00\x01a"
	b := &rawSockets{t: t}
	t.Cleanup(b.close)
	p := startProxy(t, func(s *setup) { serveTCP(s); s.pool.Moves.Rate = 500 }, b.listen())
	b.checkHeap("an idle tunnel", 614+slabSlack, func() {
		c := b.dial(p.addr)
		n := b.accept()
		for _, part := range []string{connect[:5], connect[5:]} {
			b.write(c, part)
			b.expect(n, part)
		}
	})
}

func TestAServerReferenceFitsTheClientsLargestPacket(t *testing.T) {
	for _, atStart := range []bool{false, true} {
		for limit, want := range map[byte]string{100: oneNode + " lb:1", 21: oneNode, 19: ""} {
			s := newTestLoop(t, serveTCP, oneNode)
			s.snap.Load().Listeners[0].Routes[0].Redirect = &core.Redirect{AtStart: atStart, Balancer: "lb:1"}
			c := s.client(100, "\x10\x13\x00\x04MQTT\x05\x02\x00\x3c\x05\x27\x00")
			c.receive([]byte{0, 0, limit, 0, 1, 'a'})
			if s.turns(3); !atStart {
				s.node(0).receive([]byte("\x20\x03\x00\x00\x00"))
				s.turns(3)
				c.takeOutput(5)
				if len(s.loop.redirects.first) > 0 {
					t.Error("the CONNECT packet is kept although the route has no callback")
				}
				s.loop.redirects.moveTunnel(s.conn(c).tunnel, &s.snap.Load().Pools[0], 0)
			}
			if s.run(2*time.Second, nil); len(c.out) > int(limit) || !strings.HasSuffix(string(c.out), want) {
				t.Errorf("at start %v: the client received %q, want at most %d bytes that end in %q", atStart, c.out, limit, want)
			}
			if len(s.loop.redirects.limits) > 0 && c.closed {
				t.Error("the client's packet size limit is still stored after its connection closed")
			}
		}
	}
}

func TestUpgradeUsesProtocolSelectedByNode(t *testing.T) {
	s := newStormLoop(t, nil, core.MoveSettings{Rate: 1})
	c := s.client(1000, strings.Replace(deviceHello, "websocket", "other, websocket", 1))
	s.node(0).receive([]byte("HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"))
	s.turns(3)
	s.loop.redirects.releaseTunnel(s.conn(c).tunnel)
	if s.run(2*time.Second, nil); !strings.HasSuffix(string(c.out), "\x88\x02\x03\xf4") {
		t.Errorf("the released client received %q, want a WebSocket close frame with code 1012 at the end", c.out)
	}
}

// silentService returns the URL of a server that never responds.
func (s *testLoop) silentService() string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() {
		s.loop.engine.cancel()
		s.loop.engine.background.Wait()
		ln.Close()
	})
	return "http://" + ln.Addr().String()
}

func newKeyedLoop(t *testing.T) stormLoop {
	return newStormLoop(t, func(set *setup) {
		serveTCP(set)
		set.key = core.KeyOp{From: core.FromBytes, End: 1}
	}, core.MoveSettings{Rate: 1})
}

func TestCutNodeWaitsOneEvictionRoundForCallback(t *testing.T) {
	for _, want := range []string{"go\n", ""} {
		s := newKeyedLoop(t)
		s.snap.Load().Listeners[0].Routes[0].Redirect = &core.Redirect{CallbackURL: s.silentService(), Timeout: time.Hour}
		c := s.client(100, "a\n")
		s.changePool(func(p *core.PoolView) {
			p.Table.Roster[0].Closed = true
			p.Nodes[0].Cut = true
		})
		if s.loop.evict(s.snap.Load()); want != "" {
			s.loop.redirects.moveAnswered(s.conn(c).tunnel, redirect.Answer{Message: []byte(want)}, "")
		}
		if s.run(time.Second, nil); string(c.out) != want || !c.closed {
			t.Errorf("the client received %q, closed %v; want %q and true", c.out, c.closed, want)
		}
	}
}

// Forwarding its CONNECT would take over the session from the device's next connection.
func TestClientThatResetsDuringLookupReachesNoNode(t *testing.T) {
	s := newKeyedLoop(t)
	s.snap.Load().Listeners[0].Routes[0].Keys[0].Lookup = &core.Lookup{URL: s.silentService(), Timeout: time.Hour}
	c := s.client(100, "a\n")
	c.receiveReset()
	if s.turns(2); !c.closed || s.last().Reason != "client_gone" {
		t.Errorf("after a reset during the lookup: closed %v, records %+v; want true and reason client_gone", c.closed, s.records)
	}
	s.client(100, "a\n")
	if s.end(); len(s.records) != 2 {
		t.Errorf("records after a second client was aborted during its lookup = %+v, want 2", s.records)
	}
}
