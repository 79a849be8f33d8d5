//go:build linux

package engine

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h2"
)

// failures returns how many attempts count against the health of the first node.
func (s *testLoop) failures() uint64 {
	l := s.live()
	return l.Errors.Load() + l.Broken.Load() + l.ConnectFail.Load()
}

func (p *framePeer) callWithin(path, timeout string) *peerStream {
	return p.request("POST", path, "content-type", "application/grpc", "te", "trailers", "grpc-timeout", timeout).finish(nil)
}

func TestNodeResetAtDeadlineCountsAsClientCancel(t *testing.T) {
	s := newSessionLoop(t, nil)
	c := s.connect()
	late := c.callWithin("/late", "100m")
	s.pass(100 * time.Millisecond)
	s.atNode("/late").sendReset(http2.ErrCodeCancel)
	s.settle()
	if r := s.last(); late.reset != "CANCEL" || late.heads != nil || r.Fault != core.FaultClientGone || s.failures() != 0 {
		t.Errorf("reset at the deadline: client has %v; record %+v; %d node failures; want CANCEL without a head, fault %v and 0 failures",
			late, r, s.failures(), core.FaultClientGone)
	}

	early := c.callWithin("/early", "10S")
	s.atNode("/early").sendReset(http2.ErrCodeCancel)
	s.expect(early, "502", nil)
	if s.failures() != 1 {
		t.Errorf("reset before the deadline: %d node failures, want 1", s.failures())
	}
}

func TestClientChoicesDoNotCountAgainstNode(t *testing.T) {
	const badRequest = "HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n"
	settings := h2.AppendSettings(nil)
	for name, tc := range map[string]struct {
		change   func(*setup)
		act      func(*sessionLoop, *framePeer)
		failures uint64
	}{
		"a quiet subscription": {act: func(s *sessionLoop, c *framePeer) { c.call("/").finish(nil) }},
		"a call to a node that hangs": {failures: 1, act: func(s *sessionLoop, c *framePeer) {
			c.call("/").finish(nil)
			c.step(1<<20, 1<<20)
			s.turns(4)
			s.node(0).owner = t // keeps sessionLoop from creating a peer for this connection
		}},
		"a call to an HTTP/1.1 node": {act: func(s *sessionLoop, c *framePeer) {
			c.call("/").finish(nil)
			c.step(1<<20, 1<<20)
			s.turns(4)
			s.node(0).owner = t
			s.node(0).receive([]byte(badRequest))
		}},
		"a GET to a gRPC node": {act: func(s *sessionLoop, c *framePeer) {
			c.request("GET", "/")
			s.settle()
			s.node(0).receive(settings)
		}},
		"an HTTP/2 node in a pool with protocol http1": {failures: 1, change: func(set *setup) { set.pool.Protocol = core.ProtocolHTTP1 },
			act: func(s *sessionLoop, c *framePeer) {
				c.request("GET", "/")
				s.settle()
				s.node(0).receive(settings)
			}},
		"a WebSocket to a node without HTTP/1.1": {change: h2Nodes, act: func(s *sessionLoop, c *framePeer) {
			c.request("CONNECT", "/", ":protocol", "websocket")
			s.settle()
			s.node(0).receiveEOF()
		}},
		"metadata over the node's limit": {act: func(s *sessionLoop, c *framePeer) {
			c.call("/").finish(nil)
			s.atNode("/").sendReset(http2.ErrCodeFrameSize)
		}},
		"a refusal after a canceled call": {act: func(s *sessionLoop, c *framePeer) {
			canceled := c.call("/canceled")
			s.settle()
			canceled.sendReset(http2.ErrCodeCancel)
			c.call("/").finish(nil)
			s.atNode("/").sendReset(http2.ErrCodeRefusedStream)
		}},
		"an upload that pauses until the node closes": {act: func(s *sessionLoop, c *framePeer) {
			c.request("POST", "/")
			s.pass(2 * time.Second)
			s.node(0).receiveEOF()
		}},
		"a node that closes after a whole upload": {failures: 1, act: func(s *sessionLoop, c *framePeer) {
			c.request("POST", "/").finish(nil)
			s.pass(2 * time.Second)
			s.node(0).receiveEOF()
		}},
		"an unknown method": {act: func(s *sessionLoop, c *framePeer) {
			c.request("BREW", "/").finish(nil)
			s.settle()
			s.node(0).receive([]byte(strings.Replace(badRequest, "400", "501", 1)))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSessionLoop(t, func(set *setup) {
				set.pool.MaxTries = 1
				if tc.change != nil {
					tc.change(set)
				}
			})
			tc.act(s, s.connect())
			s.pass(6 * time.Second)
			if r := s.last(); r.Status < 500 || s.failures() != tc.failures {
				t.Errorf("%d node failures, record %+v; want %d and a 5xx status", s.failures(), r, tc.failures)
			}
		})
	}
}

func TestShortDeadlinesDoNotCountAsRapidResets(t *testing.T) {
	t.Parallel()
	skipIfRaced(t)
	for name, tc := range map[string]struct {
		deadline  time.Duration
		calls     int // at once
		nodeFirst bool
		abuse     bool
	}{
		"400 calls a second":                      {deadline: 100 * time.Millisecond, calls: 40},
		"1,000 calls a second":                    {deadline: 20 * time.Millisecond, calls: 20},
		"the node's reset crosses the client's":   {deadline: 100 * time.Millisecond, calls: 40, nodeFirst: true},
		"all streams, as soon as they are opened": {deadline: 2 * time.Millisecond, calls: 128, abuse: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSessionLoop(t, nil)
			s.loop.engine.opts.Record = func(*core.Record) {}
			c := s.connect()
			for round := 0; round < 150 && c.goAways == nil; round++ {
				c.streams = nil
				for range tc.calls {
					c.callWithin("/", "1m")
				}
				s.pass(tc.deadline)
				for _, n := range s.nodes {
					for _, st := range n.streams {
						if tc.nodeFirst {
							st.sendReset(http2.ErrCodeCancel)
						}
					}
					n.streams = nil
				}
				s.settle()
				for _, st := range c.streams {
					st.sendReset(http2.ErrCodeCancel)
				}
			}
			if (c.goAways != nil) != tc.abuse {
				t.Errorf("GOAWAYs = %v; want one for abuse: %v", c.goAways, tc.abuse)
			}
		})
	}
}

func TestAbuseIsLoggedAtALimitedRate(t *testing.T) {
	s := newSessionLoop(t, nil)
	var log bytes.Buffer
	s.loop.engine.opts.Log = slog.New(slog.NewTextHandler(&log, nil))
	for _, pause := range []time.Duration{0, 0, 10 * time.Second} {
		s.pass(pause)
		c := s.connect()
		for range 2 * maxWaste {
			c.request("GET", "/").sendReset(http2.ErrCodeCancel)
		}
		s.settle()
	}
	if n := strings.Count(log.String(), "client=192.0.2.1 reason=rapid_resets"); n != 2 {
		t.Errorf("logged %d rapid_resets warnings, want 2:\n%s", n, &log)
	}
}

func TestCallTrailersArriveWhole(t *testing.T) {
	s := newSessionLoop(t, nil)
	trailers := []string{"grpc-status", "3", "grpc-message", strings.Repeat("e", 60_000)}
	for _, name := range []string{"retry-after", "www-authenticate", "location", "warning", "set-cookie"} {
		trailers = append(trailers, name, "value of "+name)
	}
	call := s.connect().call("/").finish(nil)
	s.atNode("/").head(false, ":status", "200").finish([]byte("message"), trailers...)
	s.expect(call, "200", []byte("message"))
	for i := 0; i < len(trailers); i += 2 {
		if got := call.field(trailers[i]); got != trailers[i+1] {
			t.Errorf("trailer %s = %.40q (%d bytes), want %.40q (%d bytes)", trailers[i], got, len(got), trailers[i+1], len(trailers[i+1]))
		}
	}
}

func TestCallMayBeReadSlowly(t *testing.T) {
	s := newSessionLoop(t, func(set *setup) { set.listener.MinBodyRate = 1000 })
	body := numbered(1 << 20)
	call := s.connect().call("/").finish(nil)
	s.atNode("/").head(false, ":status", "200").finish(body, "grpc-status", "0")
	call.paused = true
	s.pass(2 * time.Minute)
	call.paused = false
	s.expect(call, "200", body)
}

func TestCallEndsUnavailableWhenItsNodeDies(t *testing.T) {
	for _, die := range []func(*fakeFD){(*fakeFD).receiveEOF, (*fakeFD).receiveReset} {
		s := newSessionLoop(t, nil)
		c := s.connect()
		answered := c.call("/answered")
		old := c.call("/old")
		waiting := c.call("/waiting")
		s.atNode("/old").head(false, ":status", "200")
		s.pass(3 * sweepEvery)
		s.atNode("/answered").head(false, ":status", "200").unsent = []byte("one")
		s.settle()
		die(s.node(0))
		s.expect(waiting, "502", nil) // gRPC clients map 502 to UNAVAILABLE
		s.expect(answered, "200", []byte("one"))
		if answered.field("grpc-status") != "14" || old.field("grpc-status") != "14" {
			t.Errorf("after the node died, want grpc-status 14 on both calls; got\n%v\n%v", answered, old)
		}
		for _, r := range s.records {
			if r.Status == 200 && !r.Aborted {
				t.Errorf("record of an interrupted call = %+v, want Aborted", r)
			}
		}
	}
}

func TestNodeResetOfACallKeepsItsCode(t *testing.T) {
	for _, code := range []http2.ErrCode{http2.ErrCodeCancel, http2.ErrCodeInternal, http2.ErrCodeEnhanceYourCalm} {
		s := newSessionLoop(t, nil)
		call := s.connect().call("/")
		node := s.atNode("/").head(false, ":status", "200")
		s.settle()
		node.sendReset(code)
		s.settle()
		if call.reset != code.String() || call.ended {
			t.Errorf("the node reset the call with %v, and the client has %v; want the same reset, without END_STREAM", code, call)
		}
	}
}
