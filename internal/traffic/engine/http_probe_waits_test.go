//go:build linux

package engine

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

const longerThanAtOnce = closeAtOnce + 100*time.Millisecond

func TestClientThatGivesUpIsProbedInEachWait(t *testing.T) {
	inEachPhase(t, func(t *testing.T, s waitLoop, client *fakeFD, _ phaseCase) {
		p := s.conn(client).exchange.phase
		switch p {
		case phaseStarting, phaseKeyInMessage, phaseKeyInBody, phaseThrottled, phaseResponseBody, phaseFlushing:
			return // there, the FIN itself ends the request, or the response has begun
		}
		s.pass(longerThanAtOnce)
		client.receiveEOF()
		s.settle()
		if string(client.out) != "H" {
			t.Errorf("after its FIN, the client received %q, want the probe H", client.out)
		}
	})
}

// uploadWait keeps an upload from its node until end is called.
type uploadWait struct{ begin, end func(waitLoop) }

func uploadWaits() map[string]uploadWait {
	authenticate := func(s waitLoop) {
		s.view.Routes[0].Auth = &core.Auth{PoolID: s.pool.ID, Path: "/check", Timeout: time.Hour}
	}
	grant := func(s waitLoop) { s.node(0).receive(withLength(nil)) }
	endBackoff := func(s waitLoop) { s.live().BackoffUntil.Store(0) }
	return map[string]uploadWait{
		"queue": {phaseCases()[phaseQueued].prepare, func(s waitLoop) { s.node(0).receive(withLength(nil)) }},
		"owner": {phaseCases()[phaseParked].prepare, endBackoff},
		"dial":  {func(s waitLoop) { s.dialsHang = true }, func(s waitLoop) { s.node(0).finishConnect(0) }},
		"auth":  {authenticate, grant},
		"auth, and then a key in the body": {func(s waitLoop) {
			authenticate(s)
			s.view.Routes[0].Keys[0].Ops[0] = core.KeyOp{From: core.FromJSON, Name: "org"}
		}, grant},
	}
}

func (w uploadWait) start(t *testing.T) waitLoop {
	s := waitLoop{sessionLoop: newSessionLoop(t, nil)}
	s.view = &s.snap.Load().Listeners[0]
	s.pool = &s.snap.Load().Pools[0]
	w.begin(s)
	s.pool.Settings.QueueTimeout = time.Minute
	s.pool.Table.Policy.HoldFor *= 10
	return s
}

func orderOf(size int) (request, body string) {
	body = `{"org":"acme","a":"` + strings.Repeat("x", size) + `"}`
	return fmt.Sprintf("POST /order HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s", len(body), body), body
}

func (s waitLoop) nodeWith(text string) *fakeFD {
	for _, n := range s.dialled {
		if bytes.Contains(n.out, []byte(text)) {
			return n
		}
	}
	return nil
}

// The last part of the body, and any FIN, stay in the client's kernel until the wait is over.
func TestLargeUploadIsProbedWhenItsWaitEnds(t *testing.T) {
	for name, wait := range uploadWaits() {
		for _, c := range []struct {
			name   string
			size   int
			waits  time.Duration
			probed bool
		}{
			{"large", 3 * maxReadAhead, longerThanAtOnce, true},
			{"large and brief", 3 * maxReadAhead, closeAtOnce / 10, false},
			{"small", 5000, longerThanAtOnce, false},
		} {
			t.Run(name+", "+c.name, func(t *testing.T) {
				s := wait.start(t)
				request, body := orderOf(c.size)
				last := len(request) - 1000
				client := s.send(1000, request[:last])
				s.pass(c.waits)
				if len(client.out) > 0 {
					t.Fatalf("during the wait, the client received %q, want nothing", client.out)
				}
				wait.end(s)
				s.pass(2 * queueCheckEvery)
				if probed := string(client.out) == "H"; probed != c.probed {
					t.Fatalf("after the wait, the client has received %q; want a probe: %t", client.out, c.probed)
				}

				client.receive([]byte(request[last:]))
				client.receiveEOF()
				s.settle()
				node := s.nodeWith("\r\n\r\n" + body)
				if node == nil {
					t.Fatalf("no node has received the whole body of a client that stayed; records: %+v", s.records)
				}
				if c.probed && string(client.out) != "HT" {
					t.Errorf("after its FIN, the client has received %q, want a second probe", client.out)
				}
				node.receive(withLength(nil))
				s.settle()
				if !bytes.HasPrefix(client.out, []byte("HTTP/1.1 200 ")) {
					t.Errorf("the client received %q, want status 200", client.out)
				}
			})
		}
	}
}

func TestClientThatClosesDuringAuthenticationIsServedOnlyIfItDidNotWait(t *testing.T) {
	wait := uploadWaits()["auth"]
	for after, served := range map[time.Duration]bool{0: true, longerThanAtOnce: false} {
		s := wait.start(t)
		request, body := orderOf(10)
		client := s.send(1000, request)
		s.pass(after)
		client.receiveEOF()
		s.pass(time.Second)
		if len(client.out) > 0 {
			client.receiveReset()
			s.settle()
		}
		wait.end(s)
		s.settle()
		if got := s.nodeWith(body) != nil; got != served {
			t.Errorf("FIN after %v: the request has reached a node: %t, want %t", after, got, served)
		}
	}
}

func TestContinueFollowsAProbe(t *testing.T) {
	wait := uploadWaits()["auth, and then a key in the body"]
	s := wait.start(t)
	request, _ := orderOf(3 * maxReadAhead)
	client := s.send(1000, strings.Replace(request, "Host:", "Expect: 100-continue\r\nHost:", 1))
	s.pass(longerThanAtOnce)
	wait.end(s)
	s.settle()
	if want := "HTTP/1.1 100 Continue\r\n\r\n"; string(client.out) != want {
		t.Errorf("the client received %q, want %q", client.out, want)
	}
}

// holdTenant makes the pool keep data, and holds a tenant until release is called.
func (s *testLoop) holdTenant(tenant string) (release func()) {
	pool := &s.snap.Load().Pools[0]
	pool.Table.Sharded = true
	pool.Table.Policy.Owner = core.Available
	pool.Seal()
	lines := core.NewTenantLog()
	lines.Append([]byte(tenant), string(core.HeldNode))
	pool.Live.Tenants.Store(&core.TenantList{Log: lines, MoveWait: time.Minute})
	return func() { lines.Append([]byte(tenant), string(pool.Nodes[0].ID)) }
}

func TestHeldStreamThatIsResetNeverRuns(t *testing.T) {
	s := newSessionLoop(t, nil)
	release := s.holdTenant("/k")
	c := s.connect()
	stream := c.request("GET", "/k")
	s.pass(time.Second)
	if s.loop.parkedHeld != 1 {
		t.Fatalf("%d requests are held, want 1; records: %+v", s.loop.parkedHeld, s.records)
	}
	c.WriteRSTStream(stream.id, 0)
	s.settle()
	release()
	s.pass(time.Second)
	if len(s.dialled) > 0 {
		t.Errorf("the node received %q, want no connection", s.node(0).out)
	}
}

func TestWaitingTCPConnectionOfATenantIsDroppedIfItsClientGaveUp(t *testing.T) {
	for name, c := range map[string]struct {
		closes    time.Duration
		keepsData bool
		delivered bool
	}{
		"gives up":              {longerThanAtOnce, true, false},
		"closes at once":        {0, true, true},
		"closes late in a room": {longerThanAtOnce, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := waitLoop{sessionLoop: newSessionLoop(t, serveTCP)}
			s.pool = &s.snap.Load().Pools[0]
			s.pool.Table.Sharded = c.keepsData
			phaseCases()[phaseParked].prepare(s)
			s.pool.Table.Policy.HoldFor = time.Minute
			client := s.send(1000, "SET k 1\r\n")
			if s.loop.parked != 1 {
				t.Fatalf("%d connections wait, want 1; records: %+v", s.loop.parked, s.records)
			}
			s.pass(cmp.Or(c.closes, time.Millisecond))
			client.receiveEOF()
			s.pass(time.Second)
			client.changed = true // a later event reports the same FIN
			s.settle()
			s.live().BackoffUntil.Store(0)
			s.pass(time.Second)
			if got := s.nodeWith("SET k 1") != nil; got != c.delivered {
				t.Errorf("the data has reached a node: %t, want %t", got, c.delivered)
			}
		})
	}
}
