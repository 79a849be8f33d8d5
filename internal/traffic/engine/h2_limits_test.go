//go:build linux

package engine

import (
	"bytes"
	"log/slog"
	"slices"
	"testing"
	"time"

	"golang.org/x/net/http2"
)

func TestStreamLimitIsASetting(t *testing.T) {
	s := newSessionLoop(t, func(set *setup) { h2Nodes(set); set.listener.MaxStreams = 3 })
	c := s.connect()
	for range 4 {
		c.request("GET", "/")
	}
	s.settle()
	if c.settings[http2.SettingMaxConcurrentStreams] != 3 || c.streams[2].reset != "" || c.streams[3].reset != "REFUSED_STREAM" {
		t.Fatalf("settings %v, streams %v; want a limit of 3, and only the fourth stream refused", c.settings, c.streams)
	}
	if n := s.loop.engine.countsOf(0).streamLimitReached.Load(); n != 1 || s.last().Reason != "too_many_streams" {
		t.Errorf("streamLimitReached = %d, record %+v; want 1 and reason too_many_streams", n, s.last())
	}

	reloaded := *s.snap.Load()
	reloaded.Listeners = slices.Clone(reloaded.Listeners)
	reloaded.Listeners[0].Settings.MaxStreams = 200
	s.snap.Store(&reloaded)
	s.atNode("/").respond(nil)
	s.settle()
	c.request("GET", "/")
	s.settle()
	if got := c.settings[http2.SettingMaxConcurrentStreams]; got != 200 {
		t.Errorf("stream limit after the reload = %d, want 200", got)
	}
}

func TestMalformedRequestsAreRecorded(t *testing.T) {
	for name, send := range map[string]func(*sessionLoop, *framePeer){
		"in the head": func(_ *sessionLoop, c *framePeer) { c.request("GET", "/", "connection", "close") },
		"in a body that comes with the head": func(_ *sessionLoop, c *framePeer) {
			c.request("POST", "/", "content-length", "1").finish([]byte("four"))
		},
		"in a body that comes later": func(s *sessionLoop, c *framePeer) {
			st := c.request("POST", "/", "content-length", "1")
			s.settle()
			st.finish([]byte("four"))
		},
	} {
		s := newSessionLoop(t, nil)
		send(s, s.connect())
		s.settle()
		r := s.last()
		if len(s.records) != 1 || r.Status != 400 || r.Reason != "http2_malformed" || r.Cause == "" || r.Client.String() != "192.0.2.1" {
			t.Errorf("error %s: records = %+v, want one 400 http2_malformed with a cause and client 192.0.2.1", name, s.records)
		}
	}
}

func (s *testLoop) openDescriptors() (n int) {
	for _, f := range s.kernel.fds {
		if f != nil {
			n++
		}
	}
	return n
}

func TestStreamsLeaveDescriptorsForOtherClients(t *testing.T) {
	const limit = 256
	s := newSessionLoop(t, func(set *setup) {
		set.listener.IdleTimeout = time.Hour
		set.pool.HeadTimeout = time.Hour
	})
	s.loop.engine.opts.Log = slog.New(slog.DiscardHandler)
	s.loop.engine.descriptors.setLimit(limit, 1)
	for range 10 {
		c := s.connect()
		for range defaultStreamLimit {
			c.request("GET", "/")
		}
		s.settle()
		if first, last := c.streams[0], c.streams[defaultStreamLimit-1]; first.heads != nil || (len(s.peers) > 1 && last.field(":status") != "503") {
			t.Fatalf("want a session's first stream to be forwarded, and its last to get 503 from the second session on; got\n%v\n%v", first, last)
		}
	}
	if r := s.last(); r.Reason != "out_of_resources" || s.failures() != 0 {
		t.Errorf("%d node failures, record %+v; want 0 and reason out_of_resources", s.failures(), r)
	}

	served := 0
	for range limit {
		dials := len(s.dialled)
		c := s.client(1<<20, getRequest)
		switch {
		case len(s.dialled) > dials:
			served++
		case !c.aborted && !bytes.HasPrefix(c.out, []byte("HTTP/1.1 503 ")):
			t.Fatalf("a client is neither served nor refused: %+v", c)
		}
		if open := s.openDescriptors(); open > limit-24 {
			t.Fatalf("%d descriptors are open, want at most %d", open, limit-24)
		}
	}
	if served < 10 {
		t.Errorf("%d new clients were served, want at least 10", served)
	}
}

func TestIdleConnectionsAreClosedWhenDescriptorsAreScarce(t *testing.T) {
	s := newTestLoop(t, func(set *setup) { set.pool.IdleConns = 100 }, oneNode)
	s.loop.engine.descriptors.setLimit(100, 1)
	for range 30 {
		s.client(1<<20, getRequest)
	}
	for _, n := range s.dialled {
		n.receive(withLength(nil))
	}
	s.turns(2)
	for range 30 {
		if c := s.client(1<<20, ""); len(c.out) > 0 || c.closed {
			t.Fatalf("a new client was refused with %q at %d open descriptors; want idle node connections to be closed instead", c.out, s.openDescriptors())
		}
	}
}

// heldByBuffers adds up the buffers of all streams, without the engine's own accounting.
func (s *testLoop) heldByBuffers() (n int) {
	s.loop.slab.all(func(c *conn) {
		if c.isStream() {
			n += c.stream.text.Size()
		}
		n += c.output.Size() + c.input.Size()
	})
	return n
}

func TestStalledStreamsStayWithinTheMemoryLimit(t *testing.T) {
	t.Parallel()
	skipIfRaced(t)
	const limit = 8 << 20
	body := make([]byte, 1<<20)
	for name, stall := range map[string]func(*sessionLoop, *framePeer){
		"responses": func(s *sessionLoop, c *framePeer) {
			for _, n := range s.nodes {
				for _, st := range n.streams {
					if !st.began && st.field(":path") == "/stalled" {
						st.respond(body)
					}
				}
			}
		},
		"uploads": func(s *sessionLoop, c *framePeer) {
			for _, n := range s.nodes {
				for _, st := range n.streams {
					st.paused = st.field(":path") == "/stalled"
				}
			}
			for _, st := range c.streams {
				st.unsent = body
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSessionLoop(t, nil)
			s.loop.engine.opts.StreamMemory = limit
			s.loop.memory.checkFrom = 0
			modest := s.connect()
			slow := modest.call("/slow")
			slow.paused = true
			s.atNode("/slow").respond(body)

			var greedy []*framePeer
			for range 4 { // all streams are admitted before any has data
				c := s.connect(windowOf(0))
				for range 100 {
					c.call("/stalled")
				}
				greedy = append(greedy, c)
			}
			s.settle()
			for _, c := range greedy {
				stall(s, c)
				s.settle()
				if held := s.heldByBuffers(); held > limit {
					t.Fatalf("stream buffers hold %d bytes, want at most %d", held, limit)
				}
			}
			if r := s.last(); r.Reason != "out_of_resources" || s.failures() != 0 {
				t.Errorf("%d node failures, record %+v; want 0 and reason out_of_resources", s.failures(), r)
			}
			slow.paused = false
			s.expect(slow, "200", body)
		})
	}
}

func TestStreamsAreRefusedWhileTheirMemoryIsFull(t *testing.T) {
	s := newSessionLoop(t, nil)
	s.loop.engine.opts.StreamMemory = 64 * silentStream
	s.loop.memory.checkFrom = 0
	c := s.connect()
	for range 100 {
		c.call("/")
		s.settle()
	}
	if first, last := c.streams[0], c.streams[99]; first.reset != "" || last.reset != "REFUSED_STREAM" || s.last().Reason != "out_of_resources" {
		t.Fatalf("want the first stream to be admitted, and the last refused as out_of_resources; got\n%v\n%v", first, last)
	}
	other := s.connect()
	first := other.call("/first")
	s.atNode("/first")

	c.fd.receiveReset()
	s.pass(time.Second)
	second := other.call("/second")
	s.settle()
	if first.reset != "" || second.reset != "" {
		t.Errorf("want neither stream of the other client to be reset; got\n%v\n%v", first, second)
	}
}
