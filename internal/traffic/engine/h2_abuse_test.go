//go:build linux

package engine

import (
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"roost/internal/traffic/protocol/h2"
)

func TestEachMisbehaviourGetsItsGoAwayAndItsCounter(t *testing.T) {
	unfinished := func(c *framePeer, size int) {
		if c.lastID == 1 {
			c.WriteHeaders(http2.HeadersFrameParam{StreamID: c.open(3).id, BlockFragment: []byte{0x82}})
		}
		c.WriteContinuation(3, false, make([]byte, size))
	}
	for name, tc := range map[string]struct {
		counter string
		why     error
		act     func(c *framePeer) // stream 1 is open, and its response waits for a window
	}{
		"resets":             {"rapid_resets", resets.error(), func(c *framePeer) { c.request("GET", "/").sendReset(http2.ErrCodeCancel) }},
		"provoked resets":    {"rapid_resets", resets.error(), func(c *framePeer) { c.WriteWindowUpdate(c.request("GET", "/").id, 0) }},
		"malformed requests": {"rapid_resets", resets.error(), func(c *framePeer) { c.request("GET", "/", "connection", "close") }},
		"empty CONTINUATION": {"continuation_flood", continuations.error(), func(c *framePeer) { unfinished(c, 0) }},
		"full CONTINUATION":  {"continuation_flood", continuations.error(), func(c *framePeer) { unfinished(c, h2.MaxFrame) }},
		"SETTINGS":           {"settings_flood", settingsFrames.error(), func(c *framePeer) { c.WriteSettings() }},
		"PING":               {"ping_flood", pings.error(), func(c *framePeer) { c.WritePing(false, [8]byte{}) }},
		"empty DATA":         {"empty_frames", emptyFrames.error(), func(c *framePeer) { c.WriteData(1, false, nil) }},
		"only padding":       {"empty_frames", emptyFrames.error(), func(c *framePeer) { c.WriteDataPadded(1, false, nil, make([]byte, 255)) }},
		"PRIORITY":           {"empty_frames", emptyFrames.error(), func(c *framePeer) { c.WritePriority(1, http2.PriorityParam{}) }},
		"unknown frames":     {"empty_frames", emptyFrames.error(), func(c *framePeer) { c.WriteRawFrame(99, 0, 0, nil) }},
		"tiny windows":       {"tiny_windows", tinyWindows.error(), func(c *framePeer) { c.streams[0].unread = 1 }},
		"huge HPACK table": {"header_table", h2.ErrTableSize, func(c *framePeer) {
			c.encoder.SetMaxDynamicTableSizeLimit(1 << 20)
			c.encoder.SetMaxDynamicTableSize(1 << 20)
			c.request("GET", "/")
		}},
		"PRIORITY_UPDATE for stream 0": {"protocol_error", errPriorityUpdate, func(c *framePeer) {
			c.WriteRawFrame(http2.FrameType(h2.PriorityUpdate), 0, 0, make([]byte, 4))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSessionLoop(t, h2Nodes)
			c := s.connect(windowOf(0))
			other := s.connect()
			c.AllowIllegalWrites = true
			c.request("POST", "/open")
			node := s.atNode("/open").respond(numbered(1 << 18))
			for i := 0; i < 2*maxWaste && c.goAways == nil; i++ {
				tc.act(c)
				s.settle()
			}
			if len(c.goAways) != 1 || c.goAways[0] != tc.why || !c.fd.writeClosed || node.reset != "CANCEL" || len(node.peer.streams) != 1 {
				t.Fatalf("GOAWAYs %v, client write-closed %v, %d streams at the node, the first: %v; want one GOAWAY (%v), a close, and one canceled stream",
					c.goAways, c.fd.writeClosed, len(node.peer.streams), node, tc.why)
			}
			for counter, n := range s.loop.engine.Abuses() {
				if n > 1 || (n == 1) != (counter == tc.counter) {
					t.Errorf("abuse counter %s = %d, want 1 for %s and 0 for the others", counter, n, tc.counter)
				}
			}
			st := other.request("GET", "/other")
			s.atNode("/other").respond(nil)
			s.expect(st, "200", nil)
		})
	}
}

func TestOrdinaryClientsAreNotFlaggedAsAbusive(t *testing.T) {
	for name, act := range map[string]func(*sessionLoop, *framePeer){
		"cancels all its streams every two seconds": func(s *sessionLoop, c *framePeer) {
			for range 10 {
				c.streams = nil
				for range defaultStreamLimit {
					c.request("GET", "/")
				}
				s.settle()
				for _, st := range c.streams {
					st.sendReset(http2.ErrCodeCancel)
				}
				s.pass(2 * time.Second)
			}
		},
		"pings after each message": func(s *sessionLoop, c *framePeer) {
			c.call("/")
			node := s.atNode("/").head(false, ":status", "200")
			for range 2 * maxWaste {
				node.unsent = []byte("m")
				c.WritePing(false, [8]byte{})
				s.settle()
			}
		},
		"ends, resets and pings calls that were answered early": func(s *sessionLoop, c *framePeer) {
			for range 30 {
				c.streams = nil
				for range 100 {
					c.call("/")
				}
				s.settle()
				for _, st := range s.nodes[0].streams {
					st.head(true, ":status", "200", "grpc-status", "16")
				}
				s.nodes[0].streams = nil
				s.settle()
				for _, st := range c.streams {
					c.WriteData(st.id, true, nil)
					st.sendReset(http2.ErrCodeCancel)
					c.WritePing(false, [8]byte{})
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSessionLoop(t, h2Nodes)
			c := s.connect()
			if act(s, c); c.goAways != nil {
				t.Errorf("the client received the GOAWAYs %v, want none", c.goAways)
			}
		})
	}
}

func TestAStreamOverTheLimitIsRefused(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	c := s.connect()
	for range c.settings[http2.SettingMaxConcurrentStreams] {
		c.request("GET", "/")
	}
	over := c.request("POST", "/over").finish([]byte("body"), "sum", "1")
	s.atNode("/").respond(nil)
	s.settle()
	c.request("GET", "/next")
	if s.atNode("/next"); over.reset != "REFUSED_STREAM" {
		t.Errorf("the stream over the limit is %v; want it reset with REFUSED_STREAM", over)
	}
}

func TestIncompleteFieldBlockTimesOut(t *testing.T) {
	s := newSessionLoop(t, nil)
	c := s.connect()
	c.call("/keeps-the-session")
	c.WriteHeaders(http2.HeadersFrameParam{StreamID: 3, BlockFragment: []byte{0x82}})
	for range 6 {
		c.WriteContinuation(3, false, []byte{0x82})
		s.pass(time.Second)
	}
	if len(c.goAways) != 1 || !strings.Contains(c.goAways[0].Text, "timed out") {
		t.Errorf("GOAWAYs after an incomplete field block = %v, want one with \"timed out\"", c.goAways)
	}
}

func TestClientThatNeverReadsIsBoundedAndDisconnected(t *testing.T) {
	s := newSessionLoop(t, nil)
	c := s.connect()
	c.stopped = true
	c.fd.window = 0
	for range 100 {
		for range 100 {
			c.request("HEAD", "/not valid") // the reply needs no window
		}
		c.fd.receive(c.out.Next(c.out.Len()))
		s.settle()
	}
	if n := s.conn(c.fd).unsent(); n > maxUnsentReplies+flushFrom || len(c.fd.in) == 0 {
		t.Errorf("%d bytes are unsent and %d unread; want at most %d unsent, and the loop to stop reading", n, len(c.fd.in), maxUnsentReplies+flushFrom)
	}
	if s.pass(6 * time.Second); !c.fd.closed {
		t.Error("the client that never reads is still connected after the send timeout")
	}
}
