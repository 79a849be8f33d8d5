//go:build linux

package reactor

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/flow"
)

const earlyBodySize = 300_000

// earlyExchange is an upload to a node that has responded while its socket was full.
type earlyExchange struct {
	*sessionLoop
	client, node *fakeFD
}

func newEarlyLoop(t *testing.T) *sessionLoop {
	s := newSessionLoop(t, func(*setup) {})
	s.nodeWindow = 100_000
	return s
}

// respondEarly lets a client send a part of its body, and the node respond with status.
func (s *sessionLoop) respondEarly(status, sent int) earlyExchange {
	client := s.send(1<<20, fmt.Sprintf("POST /k HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s", earlyBodySize, strings.Repeat("~", sent)))
	node := s.node(0)
	node.receive(fmt.Appendf(nil, "HTTP/1.1 %d Early\r\nContent-Length: 2\r\n\r\n", status))
	s.settle()
	node.receive([]byte("ok"))
	s.settle()
	return earlyExchange{s, client, node}
}

// makeRoom lets the node's socket take n more bytes.
func (e earlyExchange) makeRoom(n int) {
	e.node.window += n
	e.node.changed = true
	e.settle()
}

func TestEarlyResponseWaitsUntilTheSocketHasTakenTheUpload(t *testing.T) {
	for _, status := range []int{200, 202, 303} {
		e := newEarlyLoop(t).respondEarly(status, earlyBodySize)
		if len(e.client.out) > 0 || e.node.unsentLimit < earlyBodySize {
			t.Fatalf("status %d: the client received %q, and the socket takes %d unsent bytes; want no response yet, and room for the body", status, e.client.out, e.node.unsentLimit)
		}
		e.makeRoom(earlyBodySize)
		if n, got := bytes.Count(e.node.out, []byte("~")), replyOn(e.client); n != earlyBodySize || got != (reply{status, "ok", true}) {
			t.Errorf("the node received %d bytes of the body, and the client %+v; want %d and a complete %d", n, got, earlyBodySize, status)
		}
		if e.client.closed || !e.node.closed || e.node.aborted {
			t.Errorf("status %d: client closed %v, node closed %v and reset %v; want only a graceful close to the node", status, e.client.closed, e.node.closed, e.node.aborted)
		}
		if e.node.unsentLimit > flow.Fast.Piece() {
			t.Errorf("status %d: after the wait, the socket takes %d unsent bytes; want the usual limit", status, e.node.unsentLimit)
		}
	}
}

func TestEarlyResponseWaitsOnlyBriefly(t *testing.T) {
	for name, c := range map[string]struct {
		sent      int
		meanwhile func(earlyExchange)
	}{
		"the node reads nothing":   {earlyBodySize, func(earlyExchange) {}},
		"the node reads slowly":    {earlyBodySize, func(e earlyExchange) { e.makeRoom(100) }},
		"the node resets":          {earlyBodySize, func(e earlyExchange) { e.node.receiveReset() }},
		"the client sends nothing": {50_000, func(earlyExchange) {}},
		"the client sends slowly":  {50_000, func(e earlyExchange) { e.client.receive([]byte("~")) }},
	} {
		t.Run(name, func(t *testing.T) {
			e := newEarlyLoop(t).respondEarly(202, c.sent)
			for end := e.kernel.now.Add(maxResponseHold + slotTime); e.kernel.now.Before(end) && len(e.records) == 0; {
				c.meanwhile(e)
				e.pass(10 * time.Millisecond)
			}
			if got := replyOn(e.client); got.status != 202 || !bytes.Contains(e.client.out, []byte("Connection: close")) || len(e.dialled) != 1 {
				t.Errorf("after %d dials, the client received %q; want 1 dial, and the 202 with Connection: close", len(e.dialled), e.client.out)
			}
			if r := e.last(); r.Fault != core.NoFault && e.node.reset == 0 { // the fake kernel drops the body at a reset
				t.Errorf("record = %+v, want no fault", r)
			}
		})
	}
}

func TestEarlyResponseThatNeedsNoUploadDoesNotWait(t *testing.T) {
	for name, c := range map[string]struct {
		status, sent int
		memory       int64
	}{
		"a refusal":             {413, earlyBodySize, 0},
		"an error":              {500, earlyBodySize, 0},
		"before the body":       {200, 0, 0},
		"after a small message": {200, 1000, 0},
		"with little memory":    {200, earlyBodySize, 16 << 20},
	} {
		s := newEarlyLoop(t)
		s.loop.engine.opts.TotalMemory = c.memory
		if got := replyOn(s.respondEarly(c.status, c.sent).client); got != (reply{c.status, "ok", true}) {
			t.Errorf("%s: the client received %+v, want a complete %d at once", name, got, c.status)
		}
	}
}

func TestOnlyAShortEarlyResponseWaits(t *testing.T) {
	const chunked = "200 OK\r\nTransfer-Encoding: chunked\r\n"
	for response, wantWait := range map[string]bool{
		"204 No Content\r\n\r\n":                   true,
		"200 OK\r\nContent-Length: 8192\r\n\r\n":   true,
		chunked + "\r\n2\r\nok\r\n0\r\n\r\n":       true,
		"200 OK\r\nContent-Length: 300000\r\n\r\n": false,
		chunked + "\r\n2\r\nok\r\n":                false,
		chunked + "Age: 0\r\n\r\n":                 false,
		"200 OK\r\n\r\n":                           false,
		"103 Early Hints\r\n\r\n":                  false,
	} {
		s := newEarlyLoop(t)
		client := s.send(1<<20, "POST /k HTTP/1.1\r\nHost: h\r\nContent-Length: 300000\r\n\r\n"+strings.Repeat("~", 50_000))
		s.node(0).receive([]byte("HTTP/1.1 " + response))
		if s.settle(); (len(client.out) == 0) != wantWait {
			t.Errorf("response %q: the client received %q at once; want a wait: %v", response, client.out, wantWait)
		}
	}
}
