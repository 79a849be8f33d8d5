//go:build linux

package engine

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"roost/internal/traffic/protocol/h2"
)

func withLength(body []byte) []byte {
	return fmt.Appendf(nil, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
}

func (p *framePeer) call(path string) *peerStream {
	return p.request("POST", path, "content-type", "application/grpc", "te", "trailers")
}

func TestUnreadUploadDoesNotBlockOtherStreams(t *testing.T) {
	s := newSessionLoop(t, nil)
	body := numbered(2 << 20)
	c := s.connect()
	s.nodeWindow = 1000
	stuck := c.request("POST", "/stuck").finish(body)
	s.settle()
	if held := len(body) - len(stuck.unsent); held > 2*clientWindow+readBufSize {
		t.Errorf("the loop accepted %d bytes of an upload that the node does not read, want at most %d", held, 2*clientWindow+readBufSize)
	}
	s.nodeWindow = 4 << 20
	other := c.request("POST", "/other", "content-length", fmt.Sprint(len(body))).finish(body)
	if s.settle(); !bytes.HasSuffix(s.node(1).out, body) {
		t.Fatalf("the node received %d bytes of the second upload, want the whole body of %d", len(s.node(1).out), len(body))
	}
	s.node(1).receive(withLength(nil))
	s.expect(other, "200", nil)
	s.pass(11 * time.Second)
	s.expect(stuck, "504", nil)
}

// Some servers, such as Go's, replenish the connection window only as handlers read.
func TestUploadFillingNodeSessionWindowDoesNotBlockLaterOnes(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	c := s.connect()
	stuck := c.request("POST", "/stuck")
	s.atNode("/stuck").peer.paused = true
	stuck.finish(numbered(1 << 20))
	s.pass(time.Second / 4)
	c.request("POST", "/other").finish([]byte("body"))
	if other := s.atNode("/other"); !other.ended {
		t.Errorf("the node has %v; want the whole second upload", other)
	}
}

func TestSessionSurvivesInvalidPathOrLargeHead(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	c := s.connect()
	for _, size := range []int{33 << 10, 200 << 10} {
		s.expect(c.request("GET", "/large", "cookie", strings.Repeat("c", size), "after", "it"), "431", nil)
	}
	odd := c.request("GET", "/save-100%", "after", "it")
	if got := s.atNode("/save-100%").respond(nil); got.field("after") != "it" || got.id != 1 {
		t.Errorf("the node has %v; want stream 1 with the field after: it", got)
	}
	s.expect(odd, "200", nil)
}

func TestIdleGRPCCallDoesNotTimeOut(t *testing.T) {
	s := newSessionLoop(t, func(set *setup) { set.listener.MinBodyRate = 1000 })
	call := s.connect().call("/call")
	node := s.atNode("/call")
	for _, next := range []func(){
		func() { call.unsent = []byte("one") },
		func() { node.head(false, ":status", "200") },
		func() { call.finish([]byte("two")) },
		func() { node.finish([]byte("three"), "grpc-status", "0") },
	} {
		s.pass(2 * time.Minute)
		next()
	}
	if s.expect(call, "200", []byte("three")); string(node.body) != "onetwo" || call.field("grpc-status") != "0" || node.peer.pings > 0 {
		t.Errorf("want grpc-status 0, the upload \"onetwo\" and no pings; got %d pings\nclient: %v\nnode: %v", node.peer.pings, call, node)
	}
}

func TestSlowStreamBuffersOneWindowAndBlocksNoOther(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	body := numbered(1 << 20)
	c := s.connect(windowOf(20_000))
	slow := c.request("GET", "/slow")
	never := c.request("GET", "/never")
	fast := c.request("GET", "/fast")
	slow.paused = true
	never.paused = true
	source := s.atNode("/slow").respond(body)
	s.atNode("/never").respond(body)
	s.atNode("/fast").respond(body)
	s.expect(fast, "200", body)
	if held := len(body) - len(source.unsent) - len(slow.body); held > nodeWindow+h2.MaxFrame || len(s.nodes) != 1 {
		t.Errorf("%d bytes are buffered for the slow stream, with %d node sessions; want at most %d, and 1", held, len(s.nodes), nodeWindow+h2.MaxFrame)
	}
	slow.paused = false
	s.expect(slow, "200", body)
	if s.pass(6 * time.Second); never.reset == "" || s.atNode("/never").reset != "CANCEL" || c.goAways != nil {
		t.Errorf("after the send timeout, the unread stream is %v; want it reset on both sides, without a GOAWAY", never)
	}
}

func TestMinimumRateAppliesToSessionSocket(t *testing.T) {
	body := numbered(600_000)
	for rate, served := range map[int]bool{0: false, 2000: false, 8000: true} {
		s := newSessionLoop(t, func(set *setup) { set.listener.MinBodyRate = 5000 })
		c := s.connect(windowOf(1 << 20))
		c.allow(1 << 20)
		st := c.request("GET", "/")
		s.settle()
		c.stopped = true
		c.fd.window = 10_000
		s.node(0).receive(withLength(body))
		for range 100 {
			s.pass(time.Second)
			c.step(rate, math.MaxInt)
		}
		if st.ended != served || s.last().Aborted == served {
			t.Errorf("reading %d bytes a second: client has %v, aborted %v; want served: %v", rate, st, s.last().Aborted, served)
		}
	}
}

func TestWindowsGrowToTheirLimitWhileTheyThrottleStreams(t *testing.T) {
	t.Parallel()
	skipIfRaced(t)
	const roundTrip = 100 * time.Millisecond
	body := make([]byte, maxStreamWindow)
	for _, tc := range []struct{ streams, perTrip, want int }{
		{1, clientWindow / 13, clientWindow},
		{1, maxStreamWindow, maxStreamWindow},
		{5, maxStreamWindow, 5*clientWindow + maxGrown},
	} {
		s := newSessionLoop(t, nil)
		s.nodeWindow = math.MaxInt
		c := s.newPeer(s.client(1<<20, h2.Preface), nil)
		c.stopped = true
		c.step(math.MaxInt, math.MaxInt)
		for range tc.streams {
			c.request("POST", "/")
		}
		windows := func() (sum int) {
			for _, st := range s.conn(c.fd).stream.session.streams {
				sum += int(st.window)
			}
			return sum
		}
		for trip, after := 0, 0; trip < 20 && after < 2; trip++ {
			for _, st := range c.streams {
				st.unsent = body[:tc.perTrip]
			}
			c.step(math.MaxInt, math.MaxInt)
			if s.pass(roundTrip); windows() >= tc.want && tc.want > clientWindow {
				after++
			}
			for _, n := range s.dialled {
				n.out = n.out[:0]
			}
		}
		if windows() != tc.want {
			t.Errorf("%d streams sending %d bytes per round trip: the windows total %d, want %d", tc.streams, tc.perTrip, windows(), tc.want)
		}
	}
}

func TestConnectionWindowIsSharedByPriority(t *testing.T) {
	body := numbered(1_000_000)
	for _, tc := range []struct {
		first, second, update string
		least, most           int // the first stream's share, in percent
	}{
		{"u=5", "u=1", "", 15, 35},
		{"u=1, i", "u=2, i", "", 65, 85},
		{"u=3", "u=3", "", 65, 85},
		{"i", "i", "", 35, 65},
		{"u=1", "u=2", "u=7", 15, 35},
	} {
		s := newSessionLoop(t, nil)
		c := s.connect(windowOf(1 << 20))
		c.paused = true
		first := c.request("GET", "/1", "priority", tc.first)
		second := c.request("GET", "/2", "priority", tc.second)
		s.settle()
		s.node(0).receive(withLength(body))
		s.node(1).receive(withLength(body))
		if s.settle(); tc.update != "" {
			c.WriteRawFrame(http2.FrameType(h2.PriorityUpdate), 0, 0, append([]byte{0, 0, 0, 1}, tc.update...))
		}
		before := len(first.body)
		for range 30 { // longer than the send timeout of a stream
			c.allow(30_000)
			s.pass(time.Second)
		}
		if share := (len(first.body) - before) / 9000; share < tc.least || share > tc.most {
			t.Errorf("priorities %q and %q, update %q: the first stream got %d%%, want %d%% to %d%%", tc.first, tc.second, tc.update, share, tc.least, tc.most)
		}
		c.paused = false
		s.expect(first, "200", body)
		s.expect(second, "200", body)
	}
}

func TestWebSocketRunsOverHTTP2Stream(t *testing.T) {
	const key = "dGhlIHNhbXBsZSBub25jZQ=="
	for _, own := range [][]string{nil, {"sec-websocket-key", key}} {
		s := newSessionLoop(t, nil)
		body := numbered(300_000)
		c := s.connect()
		ws := c.request("CONNECT", "/chat", append([]string{":protocol", "websocket"}, own...)...)
		ws.unsent = []byte("early")
		s.settle()
		n := s.node(0)
		head := strings.ToLower(string(n.takeOutput(math.MaxInt)))
		if c.settings[h2.EnableConnectProtocol] != 1 || !strings.HasPrefix(head, "get /chat ") || !strings.HasSuffix(head, "upgrade: websocket\r\n\r\n") ||
			strings.Count(head, "sec-websocket-key") != 1 {
			t.Fatalf("settings %v, node received %q; want extended CONNECT enabled, and an upgrade of GET /chat with one Sec-WebSocket-Key", c.settings, head)
		}
		n.receive([]byte("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: a\r\n\r\n"))
		s.pass(time.Minute)
		ws.finish(body)
		if s.settle(); string(n.out) != "early"+string(body) || !n.writeClosed {
			t.Fatalf("the node received %d bytes, write-closed %v; want %d and true; client has %v", len(n.out), n.writeClosed, len("early")+len(body), ws)
		}
		n.receive(body)
		n.receiveEOF()
		if s.expect(ws, "200", body); ws.reset != "" || s.last().Aborted || (ws.field("sec-websocket-accept") == "a") != (own != nil) {
			t.Errorf("the client has %v, aborted %v; want a clean end, and sec-websocket-accept only if it sent a key (%v)", ws, s.last().Aborted, own != nil)
		}
	}
}

func TestAWebSocketThatBreaksOnOneSideIsResetOnTheOther(t *testing.T) {
	s := newSessionLoop(t, nil)
	s.nodeWindow = 1000
	c := s.connect()
	for i := range 3 {
		c.request("CONNECT", "/", ":protocol", "websocket")
		s.settle()
		s.node(i).receive([]byte("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"))
	}
	c.streams[2].unsent = numbered(5000) // more than the node's socket accepts
	s.settle()
	s.node(0).receiveReset()
	c.streams[1].sendReset(http2.ErrCodeCancel)
	c.streams[2].sendReset(http2.ErrCodeCancel)
	if s.settle(); c.streams[0].reset == "" || c.streams[0].ended || !s.node(1).aborted || !s.node(2).aborted {
		t.Errorf("first client has %v, other nodes reset: %v and %v; want all three reset", c.streams[0], s.node(1).aborted, s.node(2).aborted)
	}
}

func TestWebSocketDataIsNotSentToNodeThatRefusesUpgrade(t *testing.T) {
	s := newSessionLoop(t, nil)
	ws := s.connect().request("CONNECT", "/", ":protocol", "websocket", "content-length", "0")
	ws.unsent = []byte(getRequest)
	s.settle()
	s.node(0).receive(withLength(nil))
	if s.expect(ws, "502", nil); bytes.Count(s.node(0).out, []byte("GET ")) != 1 || len(s.dialled) != 1 {
		t.Errorf("the node received %q after %d dials, want only the upgrade request and 1 dial", s.node(0).out, len(s.dialled))
	}
}

func TestInterimResponsesAndTrailersPassBetweenStreams(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	st := s.connect().request("POST", "/", "expect", "100-continue")
	node := s.atNode("/").head(false, ":status", "100").head(false, ":status", "103", "link", "</a>")
	if s.settle(); len(st.heads) != 2 || st.heads[0][0].Value != "100" || st.field("link") != "</a>" {
		t.Fatalf("the client has %v; want a 100, then a 103 with the link", st)
	}
	st.finish([]byte("up"), "sum", "1")
	s.settle()
	node.head(false, ":status", "200").finish([]byte("down"), "sum", "2")
	if s.expect(st, "200", []byte("down")); len(st.heads) != 4 || st.field("sum") != "2" || len(node.heads) != 2 || node.field("sum") != "1" {
		t.Errorf("want 4 field blocks with sum 2 at the client, and 2 with sum 1 at the node; got\nclient: %v\nnode: %v", st, node)
	}
}

func TestBodyWithWrongContentLengthNeverCompletes(t *testing.T) {
	for _, length := range []string{"3", "5"} {
		for _, trailers := range [][]string{nil, {"sum", "1"}} {
			s := newSessionLoop(t, h2Nodes)
			c := s.connect()
			up := c.request("POST", "/up", "content-length", length)
			down := c.request("GET", "/down")
			s.atNode("/down").head(false, ":status", "200", "content-length", length).finish([]byte("four"), trailers...)
			up.finish([]byte("four"), trailers...)
			for _, st := range []*peerStream{up, down, s.atNode("/up")} {
				if st.ended || st.reset == "" {
					t.Errorf("4 bytes with content-length %s: the peer has %v; want a reset without END_STREAM", length, st)
				}
			}
		}
	}
}

func TestClientIsServedUntilItReceivesGoAway(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	c := s.connect()
	s.listener.drain(time.Second, false)
	if s.pass(minSessionAge + time.Second + 2*slotTime); len(c.goAways) != 1 || c.goAwayAfter != h2.MaxStream {
		t.Fatalf("draining sent the GOAWAYs %v with last stream %d, want one with %d", c.goAways, c.goAwayAfter, h2.MaxStream)
	}
	crossed := c.request("GET", "/crossed")
	s.pass(3 * time.Second)
	late := c.request("GET", "/late")
	s.atNode("/crossed").respond(nil)
	if s.expect(crossed, "200", nil); c.goAwayAfter != crossed.id || late.reset != "REFUSED_STREAM" || !c.fd.writeClosed {
		t.Errorf("final GOAWAY has last stream %d, late request is %v, write-closed %v; want %d, REFUSED_STREAM and true",
			c.goAwayAfter, late, c.fd.writeClosed, crossed.id)
	}
}

// Chromium fails a request that it is about to send when a GOAWAY arrives, and a busy one may take long to send it.
func TestGoAwayWaitsUntilTheClientHasSentItsRequests(t *testing.T) {
	for name, answered := range map[string]bool{"client is waiting": false, "client is between requests": true} {
		t.Run(name, func(t *testing.T) {
			s := newSessionLoop(t, h2Nodes)
			c := s.connect()
			c.request("GET", "/a")
			c.request("GET", "/b")
			s.pass(minSessionAge)
			if answered {
				s.atNode("/a").respond(nil)
				s.settle()
			}
			s.listener.drain(handOverGrace, true)
			s.pass(2 * slotTime)
			if answered {
				if s.pass(handOverGrace / 2); len(c.goAways) != 0 {
					t.Fatal("got a GOAWAY before the next request")
				}
				c.request("GET", "/c")
				s.settle()
			}
			if len(c.goAways) != 1 {
				t.Errorf("got %d GOAWAYs with all requests in flight, want 1", len(c.goAways))
			}
		})
	}
}

// A client sends WINDOW_UPDATEs while it reads. If its socket were closed, the kernel would respond with a reset and drop the unsent data.
func TestDrainedSessionStaysOpenWhileClientReads(t *testing.T) {
	s := newSessionLoop(t, nil)
	body := numbered(200_000)
	c := s.connect(windowOf(1 << 20))
	c.allow(1 << 20)
	st := c.request("GET", "/")
	s.settle()
	c.stopped = true
	s.node(0).receive(withLength(body))
	s.listener.drain(time.Second, false)
	for !st.ended {
		if s.pass(time.Second); c.fd.closed {
			t.Fatalf("the connection was closed while the client was still reading %v", st)
		}
		c.step(20_000, math.MaxInt)
	}
	if s.pass(5 * time.Second); !c.fd.closed {
		t.Error("the connection is still open 5 s after the client has read the response")
	}
}

func TestABatchedWriteToAFullSocketIsSentLater(t *testing.T) {
	s := newSessionLoop(t, nil)
	c := s.connect()
	st := c.request("GET", "/")
	old := s.client(0, "")
	s.settle()
	old.receive([]byte(getRequest))
	s.settle()
	c.fd.window = 0
	s.node(0).receive(withLength(nil))
	s.node(1).receive(withLength(nil))
	s.settle()
	c.fd.window = 1000
	c.fd.changed = true
	old.window = 1000
	old.changed = true
	if s.settle(); len(old.out) == 0 {
		t.Error("the HTTP/1.1 client received no response after its socket became writable")
	}
	s.expect(st, "200", nil)
}

// Go's client backs off for a second when two connections in a row go away under a request. So a session on a retired listener
// must serve requests for a while before its GOAWAY.
func TestYoungSessionGetsNoGoAway(t *testing.T) {
	s := newSessionLoop(t, h2Nodes)
	retired := *s.snap.Load()
	retired.Listeners = slices.Clone(retired.Listeners)
	retired.Listeners[0].Retired = true
	s.snap.Store(&retired)
	c := s.connect()
	for _, path := range []string{"/first", "/second", "/third"} {
		st := c.request("POST", path).finish(nil)
		s.atNode(path).respond(nil)
		s.expect(st, "200", nil)
		if len(c.goAways) > 0 {
			t.Fatalf("got a GOAWAY with %s, want none within 200 ms of the session's start", path)
		}
		s.pass(100 * time.Millisecond)
	}
	s.pass(idleGrace + 2*slotTime)
	if len(c.goAways) == 0 {
		t.Error("no GOAWAY after minSessionAge and idleGrace")
	}
}
