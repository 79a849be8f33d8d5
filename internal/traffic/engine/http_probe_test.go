//go:build linux

package engine

import (
	"bytes"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
)

// Each client sends its request in two parts while it waits for a node, and then FIN.
func TestWaitingRequestIsDroppedOnlyIfItsClientGaveUp(t *testing.T) {
	const early, late = closeAtOnce - 100*time.Millisecond, closeAtOnce + 100*time.Millisecond
	waits := map[string]struct{ begin, end func(waitLoop) }{
		"queued": {phaseCases()[phaseQueued].prepare, func(s waitLoop) { s.node(0).receive(withLength(nil)) }},
		"parked": {phaseCases()[phaseParked].prepare, func(s waitLoop) { s.live().BackoffUntil.Store(0) }},
	}
	for name, c := range map[string]struct {
		first, second int           // bytes of the body
		pause, close  time.Duration // before the second part, and after it
		reads         bool          // the client has only shut down its sending side
		keyInBody     bool
		served        bool
	}{
		"gives up":                      {first: 10, close: late},
		"gives up after a second part":  {second: 5000, pause: early, close: late},
		"gives up with a held body":     {first: 300_000, second: 10, close: late, keyInBody: true},
		"closes at once":                {first: 10, served: true},
		"closes soon":                   {first: 10, close: early, served: true},
		"closes after a slow upload":    {second: 5000, pause: late, served: true},
		"closes after a large upload":   {second: 3 * maxReadAhead, pause: late, close: early, served: true},
		"closes after a held body":      {first: 300_000, second: 5000, pause: late, keyInBody: true, served: true},
		"gives up after a large upload": {second: 3 * maxReadAhead, close: late},
		"half-closes after a large one": {second: 3 * maxReadAhead, close: late, reads: true, served: true},
		"half-closes late":              {second: 10, close: late, reads: true, served: true},
	} {
		for where, wait := range waits {
			t.Run(name+", "+where, func(t *testing.T) {
				s := waitLoop{sessionLoop: newSessionLoop(t, nil)}
				s.pool = &s.snap.Load().Pools[0]
				wait.begin(s)
				s.pool.Settings.QueueTimeout = time.Minute
				s.pool.Table.Policy.HoldFor *= 10
				body := strings.Repeat("x", c.first+c.second)
				if c.keyInBody {
					s.snap.Load().Listeners[0].Routes[0].Keys[0].Ops[0] = core.KeyOp{From: core.FromJSON, Name: "org"}
					body = `{"a":"` + body[:c.first-20] + `","org":"acme"` + body[c.first:]
				}
				client := s.send(1000, fmt.Sprintf("POST /order HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s", len(body), body[:c.first]))
				s.pass(c.pause)
				client.receive([]byte(body[c.first:]))
				if c.close > 0 {
					s.pass(c.close)
				}
				client.receiveEOF()
				s.pass(time.Second)
				if len(client.out) > 0 && !c.reads {
					client.receiveReset() // a closed socket's response to the probe
				}
				s.settle()
				wait.end(s)
				s.pass(time.Second)

				var node *fakeFD
				for _, n := range s.dialled {
					if bytes.Contains(n.out, []byte("POST /order")) {
						node = n
					}
				}
				switch {
				case (node != nil) != c.served:
					t.Fatalf("the request has reached a node: %t, want %t", node != nil, c.served)
				case !c.served && s.records[0].Reason != "client_gone":
					t.Errorf("record = %+v, want the reason client_gone", s.records[0])
				case c.served && !bytes.HasSuffix(node.out, []byte("\r\n\r\n"+body)):
					t.Errorf("the node received %d bytes, want the whole body of %d", len(node.out), len(body))
				case c.reads:
					node.receive(withLength(nil))
					s.settle()
					if !bytes.HasPrefix(client.out, []byte("HTTP/1.1 200 ")) {
						t.Errorf("the client received %q, want status 200", client.out)
					}
				}
			})
		}
	}
}

// The time of the FIN decides, even if the request joins the queue only after a slow attempt.
func TestClientThatClosedDuringADialIsProbedOnlyIfItHasWaited(t *testing.T) {
	for after, want := range map[time.Duration]string{0: "", time.Second: "H"} {
		s := newSessionLoop(t, func(set *setup) {
			set.pool.ConnectTimeout = 2 * time.Second
			set.pool.QueueLen = 1
			set.pool.QueueTimeout = time.Minute
		})
		s.snap.Load().Pools[0].RecentlyUp = true
		s.dialsHang = true
		client := s.send(1000, getRequest)
		s.pass(after)
		client.receiveEOF()
		s.settle()
		if string(client.out) != want {
			t.Errorf("FIN after %v: the client received %q during the attempt, want %q", after, client.out, want)
		}
		s.pass(2 * time.Second)
		if string(client.out) != want {
			t.Errorf("FIN after %v: the client received %q in the queue, want %q", after, client.out, want)
		}
	}
}

func TestRequestIsDroppedIfItsClientLeavesDuringTheDial(t *testing.T) {
	for result, failures := range map[syscall.Errno]uint64{0: 0, syscall.ETIMEDOUT: 1} {
		s := newTestLoop(t, nil, oneNode, otherNode)
		s.dialsHang = true
		client := s.client(1<<20, emptyPost)
		client.receiveReset()
		s.turns(2)
		s.node(0).finishConnect(result)
		s.turns(3)
		if len(s.dialled) != 1 || len(s.node(0).out) > 0 || !client.closed {
			t.Errorf("dial result %d: %d dials, %q was sent, client closed: %v; want one dial, nothing sent, and a closed client",
				result, len(s.dialled), s.node(0).out, client.closed)
		}
		if got := s.live().ConnectFail.Load(); got != failures {
			t.Errorf("dial result %d: the node has %d failed connects, want %d", result, got, failures)
		}
		if r := s.last(); r.GaveUp != core.GaveUpBeforeNode {
			t.Errorf("dial result %d: the record is %+v, want one of a client that gave up before the node", result, r)
		}
	}
}

func TestLargeUploadStaysInItsSocketDuringTheDial(t *testing.T) {
	s := newSessionLoop(t, func(set *setup) { set.pool.ConnectTimeout = time.Minute })
	s.dialsHang = true
	client := s.send(1000, postOfLength(400_000))
	client.receive(make([]byte, 400_000))
	s.pass(time.Second)
	if read := len(s.loop.input(s.loop.exchanges[0].client)); read > maxDialReadAhead {
		t.Errorf("%d bytes were read ahead, want at most %d", read, maxDialReadAhead)
	}
}

func TestCallThatIsCancelledBeforeItsDeadlineHasNotGivenUp(t *testing.T) {
	const call = "Content-Type: application/grpc\r\nTE: trailers\r\n"
	for fields, want := range map[string]core.GaveUp{
		"":                             core.GaveUpAtNode,
		call:                           core.GaveUpAtNode,
		call + "Grpc-Timeout: 10S\r\n": core.DidNotGiveUp,
		call + "Grpc-Timeout: 1S\r\n":  core.GaveUpAtNode,
	} {
		s := newSessionLoop(t, nil)
		client := s.send(1000, postHead+fields+"Content-Length: 0\r\n\r\n")
		s.pass(time.Second)
		client.receiveReset()
		if s.settle(); s.last().GaveUp != want {
			t.Errorf("with the fields %q, GaveUp = %v, want %v", fields, s.last().GaveUp, want)
		}
	}
}
