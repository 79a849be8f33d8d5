//go:build linux

package engine

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

const (
	earlyBodySize = 300_000
	// The timeouts for bodies in newEarlyLoop.
	clientPauseLimit = 30 * time.Second
	nodePauseLimit   = 20 * time.Second
)

// earlyExchange is an upload to a node that has responded while its socket was full.
type earlyExchange struct {
	*sessionLoop
	client, node *fakeFD
}

func newEarlyLoop(t *testing.T) *sessionLoop {
	s := newSessionLoop(t, func(s *setup) {
		s.listener.BodyTimeout = clientPauseLimit
		s.pool.BodyTimeout = nodePauseLimit
	})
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
		if len(e.client.out) > 0 {
			t.Fatalf("status %d: the client received %q, want no response yet", status, e.client.out)
		}
		e.makeRoom(earlyBodySize)
		if n, got := bytes.Count(e.node.out, []byte("~")), replyOn(e.client); n != earlyBodySize || got != (reply{status, "ok", true}) {
			t.Errorf("the node received %d bytes of the body, and the client %+v; want %d and a complete %d", n, got, earlyBodySize, status)
		}
		if e.client.closed || !e.node.closed || e.node.aborted {
			t.Errorf("status %d: client closed %v, node closed %v and reset %v; want only a graceful close to the node", status, e.client.closed, e.node.closed, e.node.aborted)
		}
	}
}

func TestEarlyResponseWaitsForASlowUpload(t *testing.T) {
	const piece = earlyBodySize / 100
	for name, c := range map[string]struct {
		sent    int
		pause   time.Duration
		advance func(earlyExchange)
	}{
		"slow node": {earlyBodySize, nodePauseLimit - time.Second, func(e earlyExchange) { e.makeRoom(piece) }},
		"slow client": {0, clientPauseLimit - time.Second, func(e earlyExchange) {
			e.makeRoom(piece)
			e.client.receive(bytes.Repeat([]byte("~"), piece))
		}},
	} {
		s := newEarlyLoop(t)
		s.loop.engine.opts.TotalMemory = 16 << 20
		e := s.respondEarly(202, c.sent)
		for i := 0; i < 100 && len(e.client.out) == 0; i++ {
			e.pass(c.pause)
			c.advance(e)
			e.settle()
		}
		if n, got := bytes.Count(e.node.out, []byte("~")), replyOn(e.client); n != earlyBodySize || got != (reply{202, "ok", true}) {
			t.Errorf("%s: the node received %d bytes of the body, and the client %+v; want %d and a complete 202", name, n, got, earlyBodySize)
		}
	}
}

func TestUploadBehindAnEarlyResponseMayFillItsSendBufferBesideSlowDownloads(t *testing.T) {
	for memory, want := range map[int64]bool{oneLargeBuffer: true, 2 * grownBuffer: false} {
		s := newEarlyLoop(t)
		s.loop.engine.opts.TotalMemory = memory
		s.loop.engine.reserveLargeBuffer()
		e := s.respondEarly(202, earlyBodySize)
		if got := e.node.unsentLimit == grownBuffer; got != want {
			t.Errorf("with %d bytes of memory, the socket takes %d unsent bytes; want a large buffer: %v", memory, e.node.unsentLimit, want)
		}
	}
}

func TestEarlyResponseWaitsWhileABlockedSocketStillDelivers(t *testing.T) {
	e := newEarlyLoop(t).respondEarly(202, earlyBodySize)
	for range 10 {
		e.node.delivered += 1000
		e.node.deliveredAt = e.kernel.now
		e.pass(nodePauseLimit / 2)
	}
	if len(e.client.out) > 0 {
		t.Fatalf("the client received %q while the node still read, want no response yet", e.client.out)
	}
	if e.pass(nodePauseLimit); replyOn(e.client).status != 504 {
		t.Errorf("after the node has stopped, the client received %q, want a 504", e.client.out)
	}
}

func TestEarlyResponseWaitsForAChunkedUploadBeyondTheHeadTimeout(t *testing.T) {
	const chunks = 30
	s := newSessionLoop(t, func(s *setup) { s.pool.HeadTimeout = 10 * time.Second })
	client := s.send(1<<20, "POST /k HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n")
	node := s.node(0)
	node.receive([]byte("HTTP/1.1 204 No Content\r\n\r\n"))
	s.settle()
	for range chunks {
		s.pass(time.Second)
		client.receive([]byte("1\r\n~\r\n"))
		s.settle()
	}
	if len(client.out) > 0 {
		t.Fatalf("the client received %q during its upload, want no response yet", client.out)
	}
	client.receive([]byte("0\r\n\r\n"))
	s.settle()
	if n, got := bytes.Count(node.out, []byte("~")), replyOn(client); n != chunks || got.status != 204 {
		t.Errorf("the node received %d bytes of the body, and the client %+v; want %d and the 204", n, got, chunks)
	}
}

func TestUploadBelowTheLowestRateGetsNoSuccess(t *testing.T) {
	s := newSessionLoop(t, func(s *setup) {
		s.listener.MinBodyRate = 240
		s.listener.BodyTimeout = 5 * time.Second
	})
	e := s.respondEarly(202, 0)
	for range 7 {
		e.pass(time.Second)
		e.client.receive([]byte("~"))
		e.settle()
	}
	if got := replyOn(e.client); got.status != 408 {
		t.Errorf("the client received %+v, want a 408", got)
	}
}

func TestEarlyResponseWaitsForAPausedUploadUntilTheBodyTimeout(t *testing.T) {
	for name, c := range map[string]struct {
		sent      int
		wait      time.Duration
		meanwhile func(earlyExchange)
		want      int
	}{
		"the node reads nothing":   {earlyBodySize, nodePauseLimit, func(earlyExchange) {}, 504},
		"the node resets":          {earlyBodySize, 0, func(e earlyExchange) { e.node.receiveReset() }, 202},
		"the client sends nothing": {50_000, clientPauseLimit, func(earlyExchange) {}, 408},
	} {
		t.Run(name, func(t *testing.T) {
			e := newEarlyLoop(t).respondEarly(202, c.sent)
			var waited time.Duration
			for ; waited < c.wait+time.Second && len(e.records) == 0; waited += 10 * time.Millisecond {
				c.meanwhile(e)
				e.pass(10 * time.Millisecond)
			}
			if waited < c.wait {
				t.Errorf("the exchange ended after %v, want %v", waited, c.wait)
			}
			if got := replyOn(e.client); got.status != c.want || !bytes.Contains(e.client.out, []byte("Connection: close")) || len(e.dialled) != 1 {
				t.Errorf("after %d dials, the client received %q; want 1 dial, and a %d with Connection: close", len(e.dialled), e.client.out, c.want)
			}
		})
	}
}

func TestEarlyRedirectWaitsOnlyBriefly(t *testing.T) {
	e := newEarlyLoop(t).respondEarly(302, earlyBodySize)
	e.pass(maxRedirectHold + 2*slotTime)
	if got := replyOn(e.client); got != (reply{302, "ok", true}) {
		t.Errorf("the client received %+v, want a complete 302", got)
	}
}

func TestEarlyResponseThatNeedsNoUploadDoesNotWait(t *testing.T) {
	for _, status := range []int{307, 308, 413, 500} {
		if got := replyOn(newEarlyLoop(t).respondEarly(status, earlyBodySize).client); got != (reply{status, "ok", true}) {
			t.Errorf("the client received %+v, want a complete %d at once", got, status)
		}
	}
}

func TestEarlyResponseDoesNotWaitForAClientThatExpectsContinue(t *testing.T) {
	for body, wantWait := range map[string]bool{"": false, "sent without permission": true} {
		s := newEarlyLoop(t)
		client := s.send(1<<20, "PUT /k HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: 300000\r\n\r\n"+body)
		s.node(0).receive([]byte("HTTP/1.1 204 No Content\r\n\r\n"))
		if s.settle(); (len(client.out) == 0) != wantWait {
			t.Errorf("after the body %q, the client received %q at once; want a wait: %v", body, client.out, wantWait)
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

// respondAtLength lets a client send a part of its body, and the node send a whole response that is too long to wait.
func (s *sessionLoop) respondAtLength(t *testing.T, status int) earlyExchange {
	client := s.send(1<<20, fmt.Sprintf("POST /k HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s", earlyBodySize, strings.Repeat("~", earlyBodySize/10)))
	body := strings.Repeat("x", 20_000)
	s.node(0).receive(fmt.Appendf(nil, "HTTP/1.1 %d Early\r\nContent-Length: %d\r\n\r\n%s", status, len(body), body))
	s.settle()
	if got := replyOn(client); got.status != status || len(got.body) < len(body)-1 {
		t.Fatalf("the client received a %d with %d bytes, want the response at once", got.status, len(got.body))
	}
	return earlyExchange{s, client, s.node(0)}
}

func TestUploadOutlastsALongSuccess(t *testing.T) {
	e := newEarlyLoop(t).respondAtLength(t, 202)
	for range 9 {
		e.pass(clientPauseLimit - time.Second) // longer than the node may pause
		e.client.receive(bytes.Repeat([]byte("~"), earlyBodySize/10))
		e.settle()
		e.makeRoom(earlyBodySize / 10)
	}
	if n := bytes.Count(e.node.out, []byte("~")); n != earlyBodySize || !e.node.closed || e.node.aborted {
		t.Errorf("the node received %d bytes of the body, closed %v, reset %v; want %d and a graceful close", n, e.node.closed, e.node.aborted, earlyBodySize)
	}
	if r := e.last(); len(e.records) != 1 || r.Status != 202 || r.Fault != core.NoFault {
		t.Errorf("records = %+v, want one 202 without a fault", e.records)
	}
}

func TestUploadAfterALongResponseEnds(t *testing.T) {
	for name, c := range map[string]struct {
		status    int
		meanwhile func(earlyExchange)
		wait      time.Duration
		want      core.Fault // with a fault, the response must be truncated
	}{
		"it is no success": {413, func(earlyExchange) {}, 0, core.NoFault},
		"the node resets":  {202, func(e earlyExchange) { e.node.receiveReset() }, 0, core.NoFault},
		"the node reads no more": {202, func(e earlyExchange) { e.client.receive(bytes.Repeat([]byte("~"), earlyBodySize/2)) },
			nodePauseLimit + time.Second, core.FaultTimeout},
		"the client sends no more": {202, func(earlyExchange) {}, clientPauseLimit + time.Second, core.FaultClientSlow},
	} {
		e := newEarlyLoop(t).respondAtLength(t, c.status)
		c.meanwhile(e)
		e.settle()
		e.pass(c.wait)
		if len(e.records) != 1 || e.last().Fault != c.want || !e.node.closed {
			t.Errorf("%s: the node's connection is closed: %v; records = %+v; want one with the fault %v", name, e.node.closed, e.records, c.want)
		}
		if got := replyOn(e.client); got.complete != (c.want == core.NoFault) {
			t.Errorf("%s: the response is complete: %v, with the fault %v", name, got.complete, c.want)
		}
	}
}

func TestLongSuccessIsCompleteOnlyAfterItsUpload(t *testing.T) {
	body := strings.Repeat("x", 3*minSplice)
	sized := fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(body), body)
	chunked := fmt.Sprintf("Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", len(body), body)
	for name, c := range map[string]struct{ start, rest, response string }{
		"both have a length": {"Content-Length: 2\r\n\r\n~", "~", sized},
		"chunked response":   {"Content-Length: 2\r\n\r\n~", "~", chunked},
		"chunked request":    {"Transfer-Encoding: chunked\r\n\r\n1\r\n~\r\n", "1\r\n~\r\n0\r\n\r\n", sized},
	} {
		s := newEarlyLoop(t)
		client := s.send(1<<20, "POST /k HTTP/1.1\r\nHost: h\r\n"+c.start)
		node := s.node(0)
		node.receive([]byte("HTTP/1.1 202 Early\r\n" + c.response))
		s.settle()
		if got := replyOn(client); got.complete || len(got.body) < len(body)-1 {
			t.Errorf("%s: during the upload, the client has %d bytes, complete: %v; want all but the end", name, len(got.body), got.complete)
		}
		client.receive([]byte(c.rest))
		s.settle()
		if n, got := bytes.Count(node.out, []byte("~")), replyOn(client); n != 2 || got != (reply{202, body, true}) {
			t.Errorf("%s: the node received %d bytes, and the client %d, complete: %v; want both bodies", name, n, len(got.body), got.complete)
		}
	}
}

func TestInteractiveResponseEndsDuringItsUpload(t *testing.T) {
	for _, nodeResets := range []bool{false, true} {
		s := newEarlyLoop(t)
		client := s.send(1<<20, "POST /k HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n~\r\n")
		node := s.node(0)
		for _, part := range []string{"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", "2\r\nok\r\n0\r\n\r\n"} {
			node.receive([]byte(part))
			s.settle()
		}
		if replyOn(client) != (reply{200, "ok", true}) || bytes.Contains(client.out, []byte("Connection: close")) {
			t.Fatalf("the client received %q, want a complete response that keeps the connection", client.out)
		}
		if nodeResets {
			node.receiveReset()
			s.settle()
		}
		client.receive([]byte("0\r\n\r\n"))
		s.settle()
		s.pass(lingerFor + time.Second)
		if client.closed != nodeResets || len(s.records) != 1 {
			t.Errorf("the node resets: %v; the client's connection is closed: %v, after %d requests", nodeResets, client.closed, len(s.records))
		}
	}
}

func TestLongSuccessToAnHTTP2ClientEndsWithItsUpload(t *testing.T) {
	body := strings.Repeat("x", 20_000)
	inVersions(t, func(*setup) {}, nil, func(t *testing.T, s versionLoop) {
		if !s.h2Clients {
			return
		}
		st := s.connect(windowOf(1<<20)).request("POST", "/k", "content-length", "1")
		s.settle()
		s.respond("/k", len(body), body)
		if st.ended || st.field("content-length") == fmt.Sprint(len(st.body)) {
			t.Fatalf("during the upload, the client has a complete response of %d bytes", len(st.body))
		}
		st.unsent = []byte("~")
		st.ends = true
		s.settle()
		if !st.ended || string(st.body) != body {
			t.Errorf("after the upload, the client has %d bytes, ended: %v; want the whole response", len(st.body), st.ended)
		}
	})
}
