//go:build linux

package engine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

const (
	callHead     = "POST /k HTTP/1.1\r\nHost: h\r\nTE: trailers\r\nContent-Type: application/grpc\r\n"
	callRequest  = callHead + "Content-Length: 5\r\n\r\n\x00\x00\x00\x00\x00"
	callResponse = "HTTP/1.1 200 OK\r\nContent-Type: application/grpc\r\nTransfer-Encoding: chunked\r\n\r\n"
	callMessage  = "\x00\x00\x00\x00\x04ping"
	unavailable  = "0\r\nGrpc-Status: 14\r\nGrpc-Message: the stream was ended by the load balancer; call again\r\n\r\n"
)

func asChunk(s string) string { return fmt.Sprintf("%x\r\n%s\r\n", len(s), s) }

func bodyOf(c *fakeFD) string {
	_, body, _ := strings.Cut(string(c.out), "\r\n\r\n")
	return body
}

func TestStreamEndsBetweenTwoMessages(t *testing.T) {
	const untilClose = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n"
	large := "data: " + strings.Repeat("x", 2*minSplice)
	for name, c := range map[string]struct {
		request, head string
		before, after string // sent by the node before and after the move starts
		want          string
		aborted       bool
	}{
		"quiet events": {getRequest, eventsResponse, asChunk("data: a\n\n"), "", asChunk("data: a\n\n") + "0\r\n\r\n", false},
		"busy events": {getRequest, eventsResponse, asChunk("data: a\n"), asChunk("\ndata: b\n\nda") + asChunk("ta: c\n\n"),
			asChunk("data: a\n") + asChunk("\ndata: b\n\n") + "0\r\n\r\n", false},
		"boundary between chunks": {getRequest, eventsResponse, asChunk("data"), asChunk(": a\n\n") + asChunk("data"),
			asChunk("data") + asChunk(": a\n\n") + "0\r\n\r\n", false},
		"stalled event":  {getRequest, eventsResponse, asChunk("data: a"), "", asChunk("data: a") + "0\r\n\r\n", true},
		"without chunks": {getRequest, untilClose, large, "\n\ndata: b", large + "\n\n", false},
		"quiet call":     {callRequest, callResponse, asChunk(callMessage), "", asChunk(callMessage) + unavailable, false},
		"silent call":    {callRequest, callResponse, "", "", unavailable, false},
		"busy call": {callRequest, callResponse, asChunk(callMessage + callMessage[:3]), asChunk(callMessage[3:] + callMessage[:6]),
			asChunk(callMessage+callMessage[:3]) + asChunk(callMessage[3:]) + unavailable, false},
		"call that finishes": {callRequest, callResponse, asChunk(callMessage + callMessage[:3]), asChunk(callMessage[3:]) + "0\r\nGrpc-Status: 0\r\n\r\n",
			asChunk(callMessage+callMessage[:3]) + asChunk(callMessage[3:]) + "0\r\nGrpc-Status: 0\r\n\r\n", false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newOwnerLoop(t, nil)
			client, node := s.open(c.request, c.head+c.before)
			s.run(streamAge+time.Second, nil)
			if got := s.census(); got.Nodes["n1"] != 1 || len(s.records) > 0 {
				t.Fatalf("before the move: connections by node %v, records %+v; want one open stream on n1", got.Nodes, s.records)
			}
			s.change(giveAway("/k", core.MovedGroup))
			s.run(time.Second, nil)
			if c.after != "" {
				node.receive([]byte(c.after))
			}
			s.run(boundaryWait, nil)
			if got := bodyOf(client); got != c.want || client.aborted || !node.closed {
				t.Errorf("the client received %.200q, reset %v, node closed %v; want %.200q, false, true", got, client.aborted, node.closed, c.want)
			}
			if r := s.last(); r.MovedTo != "n2" || r.Aborted != c.aborted || r.Fault != core.NoFault || s.live().Broken.Load() > 0 {
				t.Errorf("record = %+v, want a move to n2, aborted %v, and no fault of the node", r, c.aborted)
			}
		})
	}
}

func TestOrdinaryResponsesAreNeverCut(t *testing.T) {
	const chunked = "Transfer-Encoding: chunked\r\n\r\n"
	for name, c := range map[string]struct {
		request, response string
		upload            string // sent every second
		rate              int
	}{
		"download":              {getRequest, "HTTP/1.1 200 OK\r\n" + chunked + asChunk("a\n\n"), "", 20},
		"NDJSON":                {getRequest, "HTTP/1.1 200 OK\r\nContent-Type: application/x-ndjson\r\n" + chunked + asChunk("{}\n"), "", 20},
		"events with a length":  {getRequest, "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nContent-Length: 99\r\n\r\n", "", 20},
		"events after a POST":   {"POST /k HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n", eventsResponse, "", 20},
		"events without moves":  {getRequest, eventsResponse, "", 0},
		"slow unary message":    {callRequest, callResponse + asChunk(callMessage[:7]), "", 20},
		"unary with early head": {strings.Replace(callRequest, "TE:", "Grpc-Timeout: 1M\r\nTE:", 1), callResponse, "", 20},
		"gRPC upload":           {callHead + chunked, callResponse, asChunk(callMessage), 20},
	} {
		t.Run(name, func(t *testing.T) {
			s := newOwnerLoop(t, func(set *setup) { set.pool.Moves.Rate = c.rate })
			client, _ := s.open(c.request, c.response)
			s.change(func(v *core.PoolView) {
				v.Nodes[0].AdminState = core.AdminDown
				v.Nodes[0].Cut = true
				v.Table.Roster[0].Closed = true
			})
			s.run(10*time.Second, func() { client.receive([]byte(c.upload)) })
			if len(s.records) > 0 || len(s.loop.longConns) > 0 {
				t.Errorf("%d lists of long connections, records %+v; want the response to continue, untracked", len(s.loop.longConns), s.records)
			}
		})
	}
}

func TestUnaryCallOfSlowClientIsNotMoved(t *testing.T) {
	s := newOwnerLoop(t, nil)
	client := s.client(10, callRequest)
	s.node(0).receive([]byte(callResponse + asChunk(callMessage)))
	s.turns(3)
	s.node(0).receive([]byte("0\r\nGrpc-Status: 0\r\n\r\n"))
	s.change(giveAway("/k", core.MovedGroup))
	s.run(10*time.Second, nil)
	client.window = 1 << 20
	client.changed = true
	s.run(time.Second, nil)
	if r := s.last(); r.Moved || !strings.HasSuffix(string(client.out), "Grpc-Status: 0\r\n\r\n") {
		t.Errorf("the client received %q, record %+v; want Grpc-Status 0 and no move", client.out, r)
	}
}

func TestStalledStreamDoesNotHoldAFailedOrDownNode(t *testing.T) {
	for _, change := range []func(*core.PoolView){
		func(v *core.PoolView) { v.Liveness = &core.Liveness{Dead: []uint64{1}} },
		func(v *core.PoolView) { v.Nodes[0].Cut = true },
	} {
		s := newOwnerLoop(t, nil)
		client, _ := s.open(getRequest, eventsResponse+asChunk("data: a"))
		s.change(change)
		s.run(time.Second, nil)
		if r := s.last(); r.Cause != causeMidMessage || !strings.HasSuffix(bodyOf(client), "\r\n0\r\n\r\n") {
			t.Errorf("the client received %q, record %+v; want a last chunk and cause %q", bodyOf(client), r, causeMidMessage)
		}
	}
}

func TestOnlyASubscriptionOutlastsTheBodyTimeout(t *testing.T) {
	const chunked = "\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n:\n\r\n"
	for _, c := range []struct {
		method, response string
		stays            bool
	}{
		{"GET", "text/event-stream; charset=utf-8" + chunked, true},
		{"GET", "text/event-stream\r\n\r\n:\n", true},
		{"GET", "text/event-stream\r\nContent-Length: 9\r\n\r\n:\n", false},
		{"GET", "text/plain" + chunked, false},
		{"POST", "text/event-stream" + chunked, false},
	} {
		s := newSessionLoop(t, func(s *setup) { s.pool.BodyTimeout = core.DefaultBodyTimeout })
		s.send(1<<20, c.method+" /k HTTP/1.1\r\nHost: h\r\n\r\n")
		node := s.node(0)
		node.receive([]byte("HTTP/1.1 200 OK\r\nContent-Type: " + c.response))
		s.settle()
		s.pass(4 * core.DefaultBodyTimeout)
		if node.closed == c.stays {
			t.Errorf("%s with the response %q: the stream is cut: %t", c.method, c.response, node.closed)
		}
	}
}

func TestQuietSubscriptionEndsAtADrainOrAChangedTimeout(t *testing.T) {
	for name, c := range map[string]struct {
		timeout time.Duration
		change  func(*core.NodeView)
	}{
		"a changed timeout": {5 * time.Second, func(*core.NodeView) {}},
		"a drain":           {core.DefaultBodyTimeout, func(n *core.NodeView) { n.AdminState = core.AdminDraining }},
		"a failed check":    {core.DefaultBodyTimeout, func(n *core.NodeView) { n.Health = core.Unhealthy }},
	} {
		s := newSessionLoop(t, func(s *setup) { s.pool.BodyTimeout = c.timeout })
		s.send(1<<20, "GET /k HTTP/1.1\r\nHost: h\r\n\r\n")
		node := s.node(0)
		node.receive([]byte("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n:\n"))
		s.settle()
		s.changePool(func(p *core.PoolView) { c.change(&p.Nodes[0]) })
		s.pass(2 * c.timeout)
		if !node.closed {
			t.Errorf("the stream is still open after %s", name)
		}
	}
}
