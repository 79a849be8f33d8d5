//go:build linux

package engine

import (
	"bufio"
	"bytes"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/testkit/waittest"
	"roost/internal/traffic/engine/kernel"
)

// testLoop is one loop on a deterministic fake kernel. The test drives clients and nodes turn by turn. Its cleanup
// checks for leaks.
type testLoop struct {
	t          *testing.T
	kernel     *fakeKernel
	loop       *loop
	listener   *listener
	socket     *fakeFD
	snap       atomic.Pointer[core.Snapshot]
	dialled    []*fakeFD
	dialsHang  bool // connections to nodes stay connecting
	nodeWindow int  // of sockets to nodes
	records    []core.Record
}

func newTestLoop(t *testing.T, change func(*setup), nodes ...string) *testLoop {
	return newTestLoops(t, 1, change, nodes...)
}

// newTestLoops is like newTestLoop, with further loops that get their clients from the first.
func newTestLoops(t *testing.T, loops int, change func(*setup), nodes ...string) *testLoop {
	s := &testLoop{t: t, nodeWindow: 1 << 20}
	set := &setup{key: core.KeyOp{From: core.FromPath}}
	set.listener = core.ListenerSettings{MaxHead: 32 << 10, MaxFields: 100, HeadTimeout: 5 * time.Second, IdleTimeout: 5 * time.Second,
		BodyTimeout: 5 * time.Second, SendTimeout: 5 * time.Second, Upgrades: []string{"websocket"}}
	set.pool = core.PoolSettings{ConnectTimeout: 5 * time.Second, HeadTimeout: 5 * time.Second, BodyTimeout: 5 * time.Second, MaxTries: 3,
		IdleConns: 8, IdleTimeout: 5 * time.Second, ReplayBody: 64 << 10}
	if change != nil {
		change(set)
	}
	first := snapshot(set.listener, set.pool, nodes)
	first.Listeners[0].Routes[0].Keys[0].Ops[0] = set.key
	s.snap.Store(first)
	s.kernel = &fakeKernel{t: t, deterministic: true, rnd: rand.New(rand.NewPCG(1, 1)), now: time.Unix(1_000_000_000, 0)}
	s.kernel.step = func() {}
	s.kernel.onClose = func(*fakeFD) {}
	s.kernel.onDial = func(string) *fakeFD {
		n := &fakeFD{window: s.nodeWindow, connecting: s.dialsHang}
		s.dialled = append(s.dialled, n)
		return n
	}
	e, err := newEngine(Options{Snapshot: &s.snap, Loops: loops, Clock: clockOf(func() time.Time { return s.kernel.now }), Log: slog.New(slog.NewTextHandler(testLog{t}, nil)),
		Record: func(r *core.Record) {
			c := *r
			c.Target = strings.Clone(r.Target)
			c.Cause = strings.Clone(r.Cause)
			c.Reason = strings.Clone(r.Reason)
			s.records = append(s.records, c)
		}}, func() (kernel.Kernel, error) { return &fakeLoop{fakeKernel: s.kernel}, nil })
	if err != nil {
		t.Fatal(err)
	}
	s.loop = e.loops[0]
	s.listener = &listener{engine: e, source: unownedSocket{}, tlsConfig: noTLS, socketsClosed: make(chan struct{}), empty: make(chan struct{})}
	s.listener.refs.Store(1)
	s.listener.openSockets.Store(1)
	e.register(s.listener)
	s.socket = s.kernel.add(&fakeFD{listening: true})
	s.loop.addSocket(s.listener, s.socket.fd)
	t.Cleanup(s.end)
	return s
}

// client connects a client whose socket takes window bytes, and sends first.
func (s *testLoop) client(window int, first string) *fakeFD {
	c := &fakeFD{window: window}
	s.socket.queue = append(s.socket.queue, c)
	c.receive([]byte(first))
	s.turns(4)
	return c
}

func (s *testLoop) turns(n int) {
	for range n {
		s.loop.turn()
	}
}

// run turns the loop for d of fake time, and calls meanwhile about once a second.
func (s *testLoop) run(d time.Duration, meanwhile func()) {
	next := s.kernel.now
	for until := s.kernel.now.Add(d); s.kernel.now.Before(until); {
		if meanwhile != nil && !s.kernel.now.Before(next) {
			meanwhile()
			next = next.Add(time.Second)
		}
		s.kernel.now = s.kernel.now.Add(time.Millisecond)
		s.loop.turn()
	}
}

// node returns the nth connection to a node.
func (s *testLoop) node(n int) *fakeFD {
	s.t.Helper()
	if len(s.dialled) <= n {
		s.t.Fatalf("the loop dialed nodes %d times, want at least %d", len(s.dialled), n+1)
	}
	return s.dialled[n]
}

// conn returns the loop's connection for a socket.
func (s *testLoop) conn(f *fakeFD) *conn { return s.loop.slab.find(f.token) }

func (s *testLoop) end() {
	if s.t.Failed() {
		return
	}
	l := s.loop
	for _, o := range l.engine.loops[1:] {
		o.closeAll()
	}
	s.listener.drain(time.Millisecond, true)
	s.turns(2)
	l.slab.all(func(c *conn) { l.forceAbort(c) })
	l.slab.recycle()
	if n := l.engine.Panics.Load(); n > 0 {
		s.t.Errorf("the engine recovered from %d panics, want 0", n)
	}
	l.pipes.close(l)
	if l.slab.used != 0 || l.buffers.Lent != 0 || l.pipes.open != 0 || l.lentReadBufs != 0 || l.wheel.n != 0 || len(l.queues) != 0 {
		s.t.Errorf("the loop leaked %d connections, %d buffers, %d pipes, %d read buffers, %d deadlines, %d queues; want none", l.slab.used, l.buffers.Lent, l.pipes.open,
			l.lentReadBufs, l.wheel.n, len(l.queues))
	}
	for fd, f := range s.kernel.fds {
		if f != nil {
			s.t.Errorf("descriptor %d is left open: %+v", fd, f)
		}
	}
	if ln := s.listener; ln.connCount.Load() != 0 || ln.refs.Load() != 1 {
		s.t.Errorf("the listener ends with %d connections and %d references, want 0 and 1", ln.connCount.Load(), ln.refs.Load())
	}
	for _, p := range s.snap.Load().Pools {
		if p.Live.InFlight.Load() != 0 || p.Live.Waiting.Load() != 0 {
			s.t.Errorf("the pool ends with %d requests in flight and %d waiting, want 0 and 0", p.Live.InFlight.Load(), p.Live.Waiting.Load())
		}
		for _, n := range p.Nodes {
			if l := n.Live; l.InFlight.Load() != 0 || l.Conns.Load() != 0 || l.DoubleEnds.Load() != 0 {
				s.t.Errorf("node %s ends with %d in flight, %d connections, %d double ends; want all 0", n.ID, l.InFlight.Load(), l.Conns.Load(), l.DoubleEnds.Load())
			}
		}
	}
}

// last returns the last record.
func (s *testLoop) last() core.Record {
	s.t.Helper()
	if len(s.records) == 0 {
		s.t.Fatal("the loop has written no access record, want at least one")
	}
	return s.records[len(s.records)-1]
}

const (
	getRequest = "GET /k HTTP/1.1\r\nHost: h\r\n\r\n"
	oneNode    = "192.0.2.11:80"
)

// A client may finish its upload while it does not read the response. The send timeout must keep running.
func TestUploaderThatDoesNotReadResponseTimesOut(t *testing.T) {
	for _, whole := range []bool{false, true} {
		s := newTestLoop(t, nil, oneNode)
		c := s.client(1000, "POST /k HTTP/1.1\r\nHost: h\r\nContent-Length: 100000\r\n\r\nx")
		n := s.node(0)
		n.receive([]byte("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n800\r\n" + strings.Repeat("a", 0x800) + "\r\n"))
		s.turns(2)
		if !s.conn(c).writeBlocked() {
			t.Fatal("setup failed: writes to the client are not blocked")
		}
		if whole {
			c.receive(bytes.Repeat([]byte("x"), 99999))
		}
		s.run(20*time.Second, func() {
			if !whole && !c.closed {
				c.receive([]byte("x"))
			}
		})
		if !c.closed || s.last().Fault != core.FaultClientSlow {
			t.Errorf("whole upload %v: after 20 s closed %v, records %+v; want a close with fault %v", whole, c.closed, s.records, core.FaultClientSlow)
		}
		s.end()
	}
}

// The response is close-delimited, so a clean close would make it look complete.
func TestUnreadUnframedResponseEndsInReset(t *testing.T) {
	s := newTestLoop(t, nil, oneNode)
	c := s.client(300, "GET /k HTTP/1.0\r\n\r\n")
	s.node(0).receive([]byte("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n800\r\n" + strings.Repeat("a", 0x800) + "\r\n0\r\n\r\n"))
	s.run(10*time.Second, nil)
	if !c.closed || !c.aborted {
		t.Errorf("after %d bytes of the response: closed %v, reset %v; want a reset", len(c.out), c.closed, c.aborted)
	}
}

// If a client does not read an interim response, the timeout is the client's fault.
func TestUnreadInterimResponseIsNotANodeFault(t *testing.T) {
	s := newTestLoop(t, func(set *setup) { set.listener.SendTimeout = 8 * time.Second }, oneNode)
	c := s.client(1, getRequest)
	s.node(0).receive([]byte("HTTP/1.1 103 Early Hints\r\n\r\n"))
	s.run(20*time.Second, nil)
	if r := s.last(); !c.closed || r.Fault != core.FaultClientSlow || len(s.dialled) != 1 || s.live().Broken.Load() != 0 {
		t.Errorf("closed %v, %d dials, record %+v; want true, 1, and fault %v without a failure of the node", c.closed, len(s.dialled), r, core.FaultClientSlow)
	}
}

func (s *testLoop) live() *core.Live { return s.snap.Load().Pools[0].Nodes[0].Live }

// Exchanges are reused, so a late DNS result could otherwise affect the next request.
func TestLateDNSResultDoesNotReachReusedExchange(t *testing.T) {
	s := newTestLoop(t, nil, oneNode)
	warm := s.client(1<<20, getRequest) // leaves an idle connection to the node
	s.node(0).receive([]byte("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"))
	s.turns(3)

	named := *s.snap.Load()
	named.Pools = append([]core.PoolView(nil), named.Pools...)
	named.Pools[0].Nodes = append([]core.NodeView(nil), named.Pools[0].Nodes...)
	named.Pools[0].Nodes[0].Addr = "slow.test:80"
	named.Pools[0].Nodes[0].Live = &core.Live{}
	numeric := s.snap.Swap(&named)
	s.loop.hostLookups["slow.test"] = nil // being looked up
	gone := s.client(1<<20, getRequest)
	gone.receiveReset()
	s.turns(3)
	s.snap.Store(numeric)

	warm.takeOutput(1 << 20)
	warm.receive([]byte("POST /k HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\nab"))
	s.run(10*time.Second, nil)
	if out := string(warm.out); len(s.dialled) != 1 || !strings.HasPrefix(out, "HTTP/1.1 408 ") {
		t.Errorf("%d dials, client received %.60q; want 1 dial and status 408", len(s.dialled), out)
	}
}

// Sending data must not extend the send timeout of a side that never reads.
func TestTunnelEndsWhenASideSendsButNeverReads(t *testing.T) {
	s := newTestLoop(t, serveTCP, oneNode)
	c := s.client(100, "hello")
	n := s.node(0)
	n.receive(bytes.Repeat([]byte("a"), 5000))
	s.run(20*time.Second, func() {
		if !c.closed {
			c.receive([]byte("x"))
			n.takeOutput(100)
		}
	})
	if !c.closed || !n.closed {
		t.Errorf("after 20 s: client closed %v, node closed %v; want both closed", c.closed, n.closed)
	}
}

func TestListenerResumesAfterResourceShortage(t *testing.T) {
	s := newTestLoop(t, nil, oneNode)
	s.kernel.failNext = 4 // fails accept, and then the attempts to listen again
	c := s.client(1<<20, getRequest)
	s.run(10*time.Second, nil)
	if len(s.dialled) != 1 || c.closed {
		t.Error("the connection was never accepted")
	}
}

// Clients in the accept queue have completed their TCP handshake. All must be accepted, even if the loop runs late.
func TestDrainingListenerAcceptsAllQueuedConnections(t *testing.T) {
	s := newTestLoop(t, nil, oneNode)
	for range 20 * acceptBatch {
		s.socket.queue = append(s.socket.queue, &fakeFD{window: 1 << 20, in: []byte(getRequest)})
	}
	s.listener.drain(time.Second, false)
	s.turns(1)
	s.kernel.now = s.kernel.now.Add(10 * acceptGrace)
	s.turns(40)
	if n := len(s.socket.queue); n > 0 || !s.socket.closed {
		t.Errorf("after draining: %d connections in the accept queue, socket closed %v; want 0 and true", n, s.socket.closed)
	}
}

// While a request is queued, a reload may change its nodes to TLS or HTTP/2. It must not go to them in clear text.
func TestQueuedRequestUsesReloadedNodeProtocol(t *testing.T) {
	second := make(chan string, core.MaxTries)
	busy := make(chan bool)
	free := make(chan bool)
	addr := node(t, func(c *net.TCPConn, n int) {
		br := bufio.NewReader(c)
		for {
			req, err := http.ReadRequest(br)
			if err != nil {
				return
			}
			if req.URL.Path != "/first" {
				second <- req.Method
				return
			}
			close(busy)
			<-free
			io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
		}
	})
	r := startProxy(t, func(s *setup) {
		s.pool.MaxInFlight = 1
		s.pool.QueueLen = 10
		s.pool.QueueTimeout = 10 * time.Second
	}, addr)
	r.dial("GET /first HTTP/1.1\r\nHost: h\r\n\r\n")
	<-busy
	r.dial("POST /second HTTP/1.1\r\nHost: h\r\nContent-Length: 4\r\n\r\nbody")
	waittest.For(t, "the second request is queued", func() bool { return r.snap.Load().Pools[0].Live.Waiting.Load() > 0 })
	next := *r.snap.Load()
	next.Pools = slices.Clone(next.Pools)
	next.Pools[0].Settings.Protocol = core.ProtocolH2C
	r.snap.Store(&next)
	close(free)
	if method := <-second; method != "PRI" {
		t.Errorf("after the reload to h2c, the node received the method %s, want the HTTP/2 preface (PRI)", method)
	}
}

// crypto/tls replies to a client's key updates at any time, so there may be unsent output at any time.
func TestAClientMayBeBlockedBeforeItHasANode(t *testing.T) {
	for name, end := range map[string]func(*fakeFD){
		"then reads all":    func(c *fakeFD) { c.takeOutput(1 << 20); c.window = 1 << 20; c.changed = true },
		"then reads a part": func(c *fakeFD) { c.window = 10; c.changed = true },
		"then resets":       (*fakeFD).receiveReset,
		"then sends more":   func(c *fakeFD) { c.receive([]byte("more")) },
	} {
		for _, kind := range []string{"raw connection", "partial request", "request", "queued request"} {
			t.Run(kind+" "+name, func(t *testing.T) {
				s := newTestLoop(t, func(set *setup) {
					set.listener.MinBodyRate = 1 << 20
					set.listener.BodyTimeout = time.Second
					set.listener.SendTimeout = time.Second
					set.pool.MaxInFlight = 1
					set.pool.QueueLen = 5
					set.pool.QueueTimeout = 10 * time.Second
					if kind == "raw connection" {
						serveTCP(set)
					}
				}, oneNode)
				s.dialsHang = true
				first := map[string]string{"raw connection": "hello", "partial request": getRequest[:20]}[kind]
				if first == "" {
					first = getRequest
				}
				if kind == "queued request" {
					s.client(1<<20, getRequest)
				}
				c := s.client(50, first)
				if errno := s.loop.write(s.conn(c), make([]byte, 100), nil); errno != 0 || !s.conn(c).writeBlocked() {
					t.Fatalf("setup write: errno %d, want 0 and a blocked client", errno)
				}
				s.turns(2)
				end(c)
				s.run(2*time.Second, nil)
				if !c.closed {
					end(c)
				}
				s.turns(3)
				for _, n := range s.dialled {
					n.connecting = false
					n.changed = true
				}
				s.run(20*time.Second, nil)
				s.end()
			})
		}
	}
}

// A node is not read while its client is blocked, so its timeout must not run.
func TestNodeDoesNotTimeOutWhileHalfClosedClientIsSlow(t *testing.T) {
	s := newTestLoop(t, func(set *setup) {
		serveTCP(set)
		set.pool.BodyTimeout = 2 * time.Second
	}, oneNode)
	c := s.client(100, "hello")
	c.receiveEOF()
	n := s.node(0)
	n.receive(bytes.Repeat([]byte("a"), 5000))
	s.run(10*time.Second, func() { c.takeOutput(100) })
	if c.closed || n.closed {
		t.Fatalf("the tunnel ended while the client was reading slowly, want it open; record %+v", s.last())
	}
	c.takeOutput(1 << 20)
	c.window = 1 << 20
	s.run(time.Second, nil)
	n.receive([]byte("b"))
	n.receiveEOF()
	s.turns(3)
	if r := s.last(); r.Aborted || r.BytesOut != 5001 {
		t.Errorf("record = %+v, want BytesOut 5001 and no abort", r)
	}

	c = s.client(100, "hello") // once the client has caught up, the node can time out
	c.receiveEOF()
	n = s.node(1)
	n.receive(bytes.Repeat([]byte("a"), 150))
	s.run(4*time.Second, nil)
	c.takeOutput(1 << 20)
	s.run(4*time.Second, nil)
	if r := s.last(); !r.Aborted || r.Cause != causeHalfClosedTimeout {
		t.Errorf("record of a silent node = %+v, want Aborted with cause %q", r, causeHalfClosedTimeout)
	}
}

// A node may respond 102 before it reads any of the body. Its socket is full by then, and the body timeout applies.
func TestNodeMayReadBodyLateAfterInterimResponse(t *testing.T) {
	const size = 50_000
	s := newTestLoop(t, nil, oneNode)
	s.nodeWindow = 1000
	c := s.client(1<<20, "PUT /k HTTP/1.1\r\nHost: h\r\nContent-Length: 50000\r\n\r\n"+strings.Repeat("b", size))
	n := s.node(0)
	n.receive([]byte("HTTP/1.1 102 Processing\r\n\r\n"))
	s.run(3*time.Second, nil) // longer than firstAckCheck
	var got []byte
	for len(n.out) > 0 {
		got = append(got, n.takeOutput(1000)...)
		s.turns(1)
	}
	n.receive([]byte("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"))
	s.turns(4)
	if body := bytes.Count(got, []byte("b")); body != size || !bytes.Contains(c.out, []byte("200 OK")) {
		t.Errorf("the node received %d bytes of body, the client %q; want %d and a 200", body, c.out, size)
	}
}

// clockOf returns a clock whose time of day is never set.
func clockOf(now func() time.Time) mono.Clock {
	return func() (mono.Time, mono.Offset) { return mono.Of(now()), 0 }
}
