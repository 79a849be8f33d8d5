//go:build linux

package engine

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"roost/internal/core"
	"roost/internal/traffic/proxy"
)

const (
	paceGrace = 5 * time.Second // all timeouts of a testLoop

	noContent   = "HTTP/1.1 204 No Content\r\n\r\n"
	chunkedHead = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
	chunkedPut  = "PUT /k HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n"
	smallPut    = "PUT /k HTTP/1.1\r\nHost: h\r\nContent-Length: 25\r\n\r\n"
	oneChunk    = "1\r\n.\r\n"
)

func withMinBodyRate(set *setup) {
	set.listener.MinBodyRate = 240
	set.listener.HTTP2 = true
}

// drip returns a function that delivers the next byte of text on each call.
func (f *fakeFD) drip(text string) func() {
	return func() {
		if text != "" && !f.closed {
			f.receive([]byte(text[:1]))
			text = text[1:]
		}
	}
}

// endsAfter checks that the first exchange ends after d, and not before. It calls meanwhile once a second.
func (s *testLoop) endsAfter(d time.Duration, meanwhile func()) core.Record {
	s.t.Helper()
	if s.run(d-time.Second, meanwhile); len(s.records) > 0 {
		s.t.Fatalf("the exchange ended early, want it to last %v; record %+v", d, s.last())
	}
	s.run(3*time.Second, meanwhile)
	return s.last()
}

func TestTricklingDoesNotExtendHeadOrPrefaceTimeout(t *testing.T) {
	for _, text := range []string{getRequest, http2.ClientPreface} {
		s := newTestLoop(t, withMinBodyRate, oneNode)
		if r := s.endsAfter(paceGrace, s.client(1<<20, "").drip(text)); r.Status != 408 || r.Reason != "head_timeout" {
			t.Errorf("trickling %q: record = %+v, want 408 head_timeout", text, r)
		}
	}
	s := newTestLoop(t, nil, oneNode)
	s.client(1<<20, getRequest)
	if r := s.endsAfter(paceGrace, s.node(0).drip(noContent)); r.Fault != core.FaultTimeout {
		t.Errorf("trickling a response head: record = %+v, want fault %v", r, core.FaultTimeout)
	}
}

func TestResponseTimeoutStartsAtEndOfRequest(t *testing.T) {
	s := newTestLoop(t, nil, oneNode)
	if r := s.endsAfter(24*time.Second+paceGrace, s.client(1<<20, smallPut).drip(strings.Repeat(".", 25))); r.Fault != core.FaultTimeout {
		t.Errorf("record = %+v, want fault %v", r, core.FaultTimeout)
	}
}

func TestTricklingRequestBodyIsTooSlow(t *testing.T) {
	for _, head := range []string{smallPut, chunkedPut} {
		s := newTestLoop(t, withMinBodyRate, oneNode)
		if r := s.endsAfter(paceGrace, s.client(1<<20, head).drip(strings.Repeat(oneChunk, 4))); r.Reason != "body_too_slow" || r.Status != 408 || r.Fault != core.FaultClientSlow {
			t.Errorf("trickling the body of %q: record = %+v, want 408 body_too_slow with fault %v", head, r, core.FaultClientSlow)
		}
	}
}

func TestRequestBodyThrottledByNodeIsNotTooSlow(t *testing.T) {
	s := newTestLoop(t, withMinBodyRate, oneNode)
	s.nodeWindow = 3
	c := s.client(1<<20, chunkedPut)
	s.run(20*paceGrace, func() { c.receive([]byte(oneChunk)); s.node(0).takeOutput(3) })
	if len(s.records) > 0 {
		t.Errorf("an upload that the node throttles ended with %+v, want it to continue", s.last())
	}
}

func TestClientMustReadAtMinimumRate(t *testing.T) {
	for rate, cause := range map[int]string{1: proxy.ErrTooSlow.Error(), 250: ""} {
		s := newTestLoop(t, withMinBodyRate, oneNode)
		c := s.client(250, getRequest)
		half := strings.Repeat(".", 10_000)
		s.node(0).receive([]byte("HTTP/1.1 200 OK\r\nContent-Length: 20000\r\n\r\n" + half))
		s.run(2*paceGrace, func() { c.takeOutput(rate) })
		if cause == "" {
			s.node(0).receive([]byte(half))
			s.run(80*time.Second, func() { c.takeOutput(rate) })
		}
		if r := s.last(); r.Cause != cause || r.Aborted != (cause != "") {
			t.Errorf("reading %d bytes a second: record = %+v, want cause %q and aborted %v", rate, r, cause, cause != "")
		}
	}
}

// deliver returns a function that lets the peer acknowledge n bytes, after which the socket is still not writable.
func (s *testLoop) deliver(f *fakeFD, n int64) func() {
	return func() {
		f.delivered += n
		f.deliveredAt = s.kernel.now
	}
}

func TestAcknowledgedBytesCountAsProgressOfAWrite(t *testing.T) {
	for _, tc := range []struct{ request, head string }{{getRequest, unlimitedHead}, {upgradeRequest, upgradeResponse}} {
		s := newTestLoop(t, withMinBodyRate, oneNode)
		c := s.client(1000, tc.request)
		s.node(0).receive([]byte(tc.head + strings.Repeat(".", 100_000)))
		if s.run(10*paceGrace, s.deliver(c, 250)); c.closed {
			t.Fatalf("after %q, a client on a slow link was closed: %+v", tc.head, s.last())
		}
		if r := s.endsAfter(paceGrace-time.Second, nil); !r.Aborted {
			t.Errorf("after %q and a dead link: record = %+v, want Aborted", tc.head, r)
		}
	}
}

func TestAcknowledgedBytesMustReachMinimumRate(t *testing.T) {
	s := newTestLoop(t, withMinBodyRate, oneNode)
	c := s.client(1000, getRequest)
	s.node(0).receive([]byte(unlimitedHead + strings.Repeat(".", 100_000)))
	c.delivered = 1 << 20
	if s.run(4*paceGrace, s.deliver(c, 1)); !c.closed || s.last().Fault != core.FaultClientSlow {
		t.Errorf("at one byte a second: closed %v, records %+v; want fault %v", c.closed, s.records, core.FaultClientSlow)
	}
}

// passChunks checks that ten chunks are forwarded, each after a pause.
func (s *testLoop) passChunks(from, to *fakeFD, pause time.Duration) {
	s.t.Helper()
	for i := range 10 {
		s.run(pause, nil)
		from.receive([]byte(oneChunk))
		if s.turns(1); !bytes.HasSuffix(to.takeOutput(1<<20), []byte(oneChunk)) {
			s.t.Fatalf("chunk %d was not forwarded after a pause of %v; records: %+v", i, pause, s.records)
		}
	}
}

func TestSparseEventStreamIsNotTooSlow(t *testing.T) {
	s := newTestLoop(t, func(set *setup) { withMinBodyRate(set); set.pool.BodyTimeout = time.Hour }, oneNode)
	c := s.client(1<<20, getRequest)
	s.node(0).receive([]byte(chunkedHead))
	s.passChunks(s.node(0), c, 10*time.Minute)
}

func TestBidirectionalStreamTimesOutOnlyIfBothSidesAreIdle(t *testing.T) {
	s := newTestLoop(t, withMinBodyRate, oneNode)
	c := s.client(1<<20, chunkedPut)
	s.node(0).receive([]byte(chunkedHead))
	s.passChunks(s.node(0), c, paceGrace/2)
	s.passChunks(c, s.node(0), paceGrace/2)
	if r := s.endsAfter(paceGrace, nil); r.Fault == core.NoFault {
		t.Errorf("record after both sides fell silent = %+v, want a fault", r)
	}
}

func TestIdleTunnelGetsFullTimeoutAfterHalfClose(t *testing.T) {
	s := newTestLoop(t, serveTCP, oneNode)
	c := s.client(1<<20, "hello")
	s.run(time.Hour, nil)
	c.receiveEOF()
	s.passChunks(s.node(0), c, paceGrace-time.Second)
	if r := s.endsAfter(paceGrace, nil); r.Cause != causeHalfClosedTimeout {
		t.Errorf("record = %+v, want cause %q", r, causeHalfClosedTimeout)
	}
}

func TestTunnelsOfACutNodeEndWithinASecond(t *testing.T) {
	s := newTestLoop(t, serveTCP, oneNode)
	s.client(1<<20, "hello")
	s.changePool(func(p *core.PoolView) { p.Nodes[0].Cut = true })
	if s.run(900*time.Millisecond, nil); s.last().Cause != causeCut {
		t.Errorf("record = %+v, want cause %q", s.last(), causeCut)
	}
}
