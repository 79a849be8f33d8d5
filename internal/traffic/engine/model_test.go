//go:build linux

package engine

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/engine/kernel"
)

var (
	seeds = flag.Int("seeds", 300, "seeds of the model test")
	seed  = flag.Uint64("seed", 0, "run only this seed of the model test, with a full log")
)

// One or two loops run on the fake kernel, between clients and nodes that act at random: they send and read in
// pieces of any size, pipeline, close, reset, stall, respond early or twice, upgrade, or use TCP from the start.
// Meanwhile nodes are added, removed and readdressed, DNS lookups succeed or fail, limits change, and listeners drain.
// The following must always hold.
//
//   - A client gets the responses to its own requests, in order and byte for byte, or a local reply.
//   - A truncated message never looks complete, to either side.
//   - Tunneled data arrives unchanged, and complete if the connection closes cleanly.
//   - A node gets whole requests, or sees that they were truncated.
//   - Every connection ends in bounded time, and leaks no descriptor, buffer, pipe or count.
func TestLoopOnRandomizedFakeKernel(t *testing.T) {
	t.Parallel()
	if *seed != 0 {
		model(t, *seed, true)
		return
	}
	n := *seeds
	if testing.Short() {
		n = 50
	}
	served := 0
	tunneled := 0
	for s := range uint64(n) {
		w := model(t, s+1, false)
		if t.Failed() {
			t.Fatalf("seed %d failed; run with -seed %d for a full log", s+1, s+1)
		}
		served += w.served
		tunneled += w.tunneled
	}
	t.Logf("clients received %d complete responses, and %d tunnel ends received all data", served, tunneled)
	if served < 5*n || tunneled < n {
		t.Errorf("%d responses and %d tunnel ends completed, want at least %d and %d for a meaningful test", served, tunneled, 5*n, n)
	}
}

// world holds the clients and nodes around the loops.
type world struct {
	t            testing.TB
	rnd          *rand.Rand
	kernel       *fakeKernel
	engine       *Engine
	snap         atomic.Pointer[core.Snapshot]
	addrs        []string // of nodes
	lives        []*core.Live
	sockets      [2]*fakeFD // for HTTP and for raw TCP
	listeners    [2]*listener
	clients      []*fakeClient
	nodes        []*fakeNode
	ends         []*fakeEnd // of tunnels
	noMoreFaults bool       // no further faults are injected
	noFaults     bool       // no fault was ever injected, so all data must arrive
	verbose      bool
	mayCut       bool // reloads may cut nodes
	wasCut       bool // a node was cut, so its tunnels may have closed cleanly but early
	served       int  // complete responses that clients got from nodes
	tunneled     int  // tunnel ends that received all data
}

func (w *world) logf(format string, args ...any) {
	if w.verbose {
		w.t.Logf("%v "+format, append([]any{w.kernel.now.Format("05.000")}, args...)...)
	}
}

// oneIn returns true one time in n, and never once noMoreFaults is set.
func (w *world) oneIn(n int) bool { return !w.noMoreFaults && w.rnd.IntN(n) == 0 }

func model(t testing.TB, seed uint64, verbose bool) *world {
	rnd := rand.New(rand.NewPCG(seed, 1))
	k := &fakeKernel{t: t, rnd: rnd, now: time.Unix(1_000_000_000, 0)}
	w := &world{t: t, rnd: rnd, kernel: k, verbose: verbose, mayCut: seed%4 == 0, noFaults: seed%3 == 0, addrs: []string{"192.0.2.11:80", "192.0.2.12:80", slowName + ":80"}}
	k.step = w.step
	k.onClose = w.closed
	k.onDial = w.dialled

	ls := core.ListenerSettings{MaxConns: 20, MaxHead: 8 << 10, MaxFields: 100, HeadTimeout: 2 * time.Second, IdleTimeout: 5 * time.Second,
		BodyTimeout: 2 * time.Second, SendTimeout: 2 * time.Second, MinBodyRate: rnd.IntN(2) * 100, Upgrades: []string{"websocket"}}
	ps := core.PoolSettings{ConnectTimeout: time.Second, HeadTimeout: 2 * time.Second, BodyTimeout: 2 * time.Second, MaxTries: 1 + rnd.IntN(4),
		MaxInFlight: rnd.IntN(3) * 4, QueueLen: rnd.IntN(4), QueueTimeout: time.Second, IdleConns: int32(rnd.IntN(4)), IdleTimeout: 5 * time.Second,
		ReplayBody: int32(rnd.IntN(3)) << 13, RetryOn503: core.BusyRetry(rnd.IntN(3))}
	if w.noFaults {
		w.noMoreFaults = true
		k.dialsSucceed = true
		ls.MaxConns = 0
		ls.MinBodyRate = 0
		ps.MaxInFlight = 0
		const long = time.Hour // so that no timeout hides a stuck connection
		ls.HeadTimeout = long
		ls.IdleTimeout = long
		ls.BodyTimeout = long
		ls.SendTimeout = long
		ps.ConnectTimeout = long
		ps.HeadTimeout = long
		ps.BodyTimeout = long
	}
	w.lives = []*core.Live{{}, {}, {}}
	s := snapshot(ls, ps, w.addrs)
	for i := range s.Pools[0].Nodes {
		s.Pools[0].Nodes[i].Live = w.lives[i]
	}
	if seed%5 == 0 && !w.noFaults {
		s.Pools[0].Settings.Moves.LimitsNew = true
		s.Pools[0].Pace.Rate = 1
	}
	raw := s.Listeners[0]
	raw.Settings.Protocol = core.ServesTCP
	raw.Settings.IdleTimeout = 0 // the default for TCP
	raw.Routes = []*core.Route{{Name: "raw", PoolID: "pool", Keys: []core.KeyProgram{{Ops: []core.KeyOp{{From: core.FromClientIP}}, Text: "key"}}}}
	s.Listeners = append(s.Listeners, raw)
	w.snap.Store(s)
	var log io.Writer = io.Discard
	if verbose {
		log = testLog{t}
	}
	var err error
	w.engine, err = newEngine(Options{Snapshot: &w.snap, Loops: 1 + rnd.IntN(2), Clock: clockOf(func() time.Time { return k.now }), Log: slog.New(slog.NewTextHandler(log, nil)),
		Record: func(r *core.Record) {
			w.logf("record %s %d %s %q", r.Target, r.Status, r.Reason, r.Cause)
		}}, func() (kernel.Kernel, error) { return &fakeLoop{fakeKernel: k}, nil })
	if err != nil {
		t.Fatal(err)
	}
	w.engine.opts.Resolver = &fakeResolver{}
	for i := range w.sockets {
		ln := &listener{engine: w.engine, source: unownedSocket{}, id: core.ListenerID(i), tlsConfig: noTLS, socketsClosed: make(chan struct{}), empty: make(chan struct{})}
		ln.refs.Store(1)
		ln.openSockets.Store(1)
		w.engine.register(ln)
		w.listeners[i], w.sockets[i] = ln, k.add(&fakeFD{listening: true})
		w.engine.loops[0].addSocket(ln, w.sockets[i].fd)
	}
	for i := range 2 + rnd.IntN(14) {
		w.clients = append(w.clients, newFakeClient(w, i))
	}

	// Faults stop after 2,000 turns, and then every client must finish.
	for turn := 0; !w.allDone(); turn++ {
		w.noMoreFaults = w.noMoreFaults || turn > 2000
		switch {
		case w.oneIn(200):
			w.reload(s)
		case turn > 50 && w.oneIn(4000):
			w.logf("a listener drains")
			w.listeners[rnd.IntN(2)].drain(time.Second, rnd.IntN(2) == 0)
		}
		if w.turn(); t.Failed() {
			return w
		}
		if turn > 60000 {
			for _, c := range w.clients {
				if !c.done {
					t.Errorf("client %d has not finished: socket %+v, tunnel end %+v", c.id, c.conn, c.end)
				}
			}
			t.Fatalf("clients are still running after %d turns", turn)
		}
	}
	w.noMoreFaults = true
	for _, c := range w.clients {
		if w.noFaults && (c.next < len(c.requests) || (c.end != nil && (c.tunneled && len(c.end.got) < len(c.end.peer.output)))) {
			t.Errorf("client %d is missing responses (has %d of %d) or tunnel data, want all in a run without faults", c.id, c.next, len(c.requests))
		}
	}
	for _, ln := range w.listeners {
		ln.drain(time.Second, false)
	}
	// This outlasts every idle timeout. A node may need longer, to read the data of a client that has since disconnected.
	for i := 0; i < 400*len(w.engine.loops) || (i < 60000 && slices.ContainsFunc(w.engine.loops, func(l *loop) bool { return l.slab.used > 0 })); i++ {
		w.turn()
	}
	for i, l := range w.engine.loops {
		l.pipes.close(l)
		if l.slab.used != 0 || l.buffers.Lent != 0 || l.pipes.open != 0 || l.lentReadBufs != 0 || l.wheel.n != 0 || len(l.queues) != 0 {
			t.Errorf("loop %d leaked %d connections, %d buffers, %d pipes, %d read buffers, %d deadlines, %d queues; want none", i, l.slab.used, l.buffers.Lent,
				l.pipes.open, l.lentReadBufs, l.wheel.n, len(l.queues))
		}
	}
	for fd, f := range k.fds {
		if f != nil {
			t.Errorf("descriptor %d is left open: %+v", fd, f)
		}
	}
	p := &s.Pools[0]
	if p.Live.InFlight.Load() != 0 || p.Live.Waiting.Load() != 0 || p.Live.Throttled.Load() != 0 || w.engine.Panics.Load() != 0 {
		t.Errorf("the pool ends with %d in flight, %d waiting, %d throttled, after %d panics; want all 0",
			p.Live.InFlight.Load(), p.Live.Waiting.Load(), p.Live.Throttled.Load(), w.engine.Panics.Load())
	}
	for i, ln := range w.listeners {
		if ln.connCount.Load() != 0 || ln.refs.Load() != 1 {
			t.Errorf("listener %d ends with %d connections and %d references, want 0 and 1", i, ln.connCount.Load(), ln.refs.Load())
		}
	}
	for i, l := range w.lives {
		if l.InFlight.Load() != 0 || l.Conns.Load() != 0 || l.DoubleEnds.Load() != 0 {
			t.Errorf("node %d ends with %d in flight, %d connections, %d double ends; want all 0", i, l.InFlight.Load(), l.Conns.Load(), l.DoubleEnds.Load())
		}
	}
	return w
}

// slowName is the name of a node that takes time to resolve.
const slowName = "slow.test"

func (w *world) turn() { w.engine.loops[w.rnd.IntN(len(w.engine.loops))].turn() }

// reload publishes a snapshot with other nodes, addresses and limits.
func (w *world) reload(s *core.Snapshot) {
	next := *s
	ps := s.Pools[0].Settings
	ps.MaxInFlight, ps.QueueLen, ps.IdleConns = w.rnd.IntN(3)*2, w.rnd.IntN(5), int32(w.rnd.IntN(4))
	order := w.rnd.Perm(len(w.addrs))[:1+w.rnd.IntN(len(w.addrs))]
	var addrs []string
	for _, i := range order {
		addrs = append(addrs, w.addrs[i])
	}
	pool := snapshot(core.ListenerSettings{}, ps, addrs).Pools[0]
	pool.Live = s.Pools[0].Live
	for at, i := range order {
		n := &pool.Nodes[at]
		n.ID = core.NodeID(w.addrs[i])
		n.Live = w.lives[i]
		if w.rnd.IntN(5) == 0 {
			n.Addr = fmt.Sprintf("192.0.2.%d:80", 20+w.rnd.IntN(3))
		}
		if w.rnd.IntN(4) == 0 {
			n.Health = core.Unhealthy // as if other requests had failed
		}
		n.Live.Lost.Store(0)
		if n.Health == core.Unhealthy && w.mayCut && !w.noFaults && w.rnd.IntN(2) == 0 {
			n.Live.Lost.Store(mono.Time(w.kernel.now.UnixNano() + 1))
			w.logf("%s is lost", n.ID)
			w.wasCut = true
		}
		if w.mayCut && w.rnd.IntN(8) == 0 {
			n.Cut = true
			n.EffectiveWeight = 0
			n.AdminState = core.AdminDown
			w.logf("%s is cut", n.ID)
			w.wasCut = true
		}
	}
	pool.Seal()
	next.Pools = []core.PoolView{pool}
	w.snap.Store(&next)
}

// resolve completes lookups of slowName after a random delay, in place of the resolver. At times, the name has moved.
func (w *world) resolve() {
	resolver := w.engine.opts.Resolver.(*fakeResolver)
	if w.rnd.IntN(20) == 0 {
		resolver.cached = nil
	}
	for _, l := range w.engine.loops {
		switch _, running := l.hostLookups[slowName]; {
		case !running, !w.noMoreFaults && w.rnd.IntN(10) != 0:
		case w.oneIn(5):
			l.post(func(l *loop) { l.lookupDone(slowName, nil, errors.New("no such host")) })
		default:
			addrs := parseAddrs("192.0.2.31", "192.0.2.32")
			if w.oneIn(4) {
				addrs = addrs[1:]
				resolver.generation++
			}
			resolver.cached = addrs
			l.post(func(l *loop) { l.lookupDone(slowName, addrs, nil) })
		}
	}
}

// unownedSocket is a listener whose socket belongs to the fakeKernel.
type unownedSocket struct{ net.Listener }

func (unownedSocket) Close() error { return nil }

func (unownedSocket) Addr() net.Addr { return &net.TCPAddr{} }

func (w *world) allDone() bool {
	for _, c := range w.clients {
		if !c.done {
			return false
		}
	}
	return true
}

// step lets some of the clients and nodes act.
func (w *world) step() {
	w.resolve()
	for range w.rnd.IntN(6) {
		if n := len(w.clients); n > 0 {
			w.clients[w.rnd.IntN(n)].act()
		}
		if n := len(w.nodes); n > 0 {
			w.nodes[w.rnd.IntN(n)].act()
		}
	}
	for _, f := range w.kernel.fds {
		if f != nil && f.connecting && (w.noMoreFaults || w.rnd.IntN(3) == 0) {
			f.connecting = false
			f.changed = true
		}
	}
}

// closed is called for each connection that a loop has closed.
func (w *world) closed(f *fakeFD) {
	if n, ok := f.owner.(*fakeNode); ok {
		if n.end != nil {
			n.end.read()
		} else {
			n.readRequests()
		}
		n.done = true
	}
}

// pattern returns a body of n bytes that is specific to id.
func pattern(id string, n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = id[i%len(id)] + byte(i/len(id)%17)
	}
	return b
}

// piece returns the first part of b, as the network may deliver it.
func (w *world) piece(b []byte) []byte {
	n := len(b)
	switch w.rnd.IntN(4) {
	case 0:
		n = min(n, 1+w.rnd.IntN(8))
	case 1:
		n = min(n, 1+w.rnd.IntN(2000))
	case 2:
		n = min(n, 1+w.rnd.IntN(200_000))
	}
	return b[:n]
}

// size returns a random body length.
func (w *world) size() int {
	switch w.rnd.IntN(8) {
	case 0, 1, 2:
		return 0
	case 3, 4:
		return 1 + w.rnd.IntN(100)
	case 5, 6:
		return w.rnd.IntN(30_000)
	}
	return w.rnd.IntN(500_000)
}

// window returns a random initial capacity for a socket.
func (w *world) window() int {
	least := 1
	if w.noFaults {
		least = 2000
	}
	return least + w.rnd.IntN(100_000)
}

// body returns b, in chunks of random sizes if chunked is set.
func (w *world) body(b []byte, chunked bool) []byte {
	if !chunked {
		return b
	}
	var out []byte
	for len(b) > 0 {
		p := w.piece(b)
		out = append(fmt.Appendf(out, "%x\r\n", len(p)), p...)
		out = append(out, "\r\n"...)
		b = b[len(p):]
	}
	return append(out, "0\r\n\r\n"...)
}

// fakeClient sends requests on one connection, and checks the responses.
type fakeClient struct {
	world      *world
	id         int
	conn       *fakeFD // nil until it connects
	requests   []fakeRequest
	send       []byte // still to be sent
	sent       int    // how many requests were moved to send
	got        []byte
	next       int // the request whose response comes next
	neverReads bool
	end        *fakeEnd // its side of a tunnel, if there is or will be one
	tunneled   bool
	done       bool
}

type fakeRequest struct {
	id, method string
	bytes      []byte
	wantBody   int // bytes
}

func newFakeClient(w *world, id int) *fakeClient {
	c := &fakeClient{world: w, id: id, neverReads: w.oneIn(15)}
	switch w.rnd.IntN(6) {
	case 0:
		head := fmt.Sprintf(streamHead, id)
		c.end = w.newEnd(head, head)
		c.tunneled = true
		return c
	case 1:
		name := fmt.Sprintf("c%dup", id)
		c.end = w.newEnd(name, "")
		a := fakeRequest{id: name, method: "GET", wantBody: 7}
		n := 0
		framing := ""
		chunked := w.rnd.IntN(2) == 0
		if w.rnd.IntN(2) == 0 {
			a.method, n = "PUT", w.size()
			if framing = fmt.Sprintf("Content-Length: %d\r\n", n); chunked {
				framing = "Transfer-Encoding: chunked\r\n"
			}
		}
		a.bytes = fmt.Appendf(nil, "%s /7/%s HTTP/1.1\r\nHost: h\r\nX-Id: %s\r\n%sConnection: upgrade\r\nUpgrade: websocket\r\n\r\n", a.method, name, name, framing)
		if framing != "" {
			a.bytes = append(a.bytes, w.body(pattern(name, n), chunked)...)
		}
		c.requests = []fakeRequest{a}
		return c
	}
	if w.rnd.IntN(6) == 0 { // HTTP/1.0
		a := fakeRequest{id: fmt.Sprintf("c%dr0", id), method: "GET", wantBody: w.size()}
		a.bytes = fmt.Appendf(nil, "GET /%d/%s HTTP/1.0\r\nX-Id: %s\r\n\r\n", a.wantBody, a.id, a.id)
		c.requests = []fakeRequest{a}
		return c
	}
	for i := range 1 + w.rnd.IntN(4) {
		a := fakeRequest{id: fmt.Sprintf("c%dr%d", id, i), method: []string{"GET", "PUT", "POST", "HEAD"}[w.rnd.IntN(4)], wantBody: w.size()}
		n := w.size()
		chunked := w.rnd.IntN(2) == 0
		head := fmt.Sprintf("%s /%d/%s HTTP/1.1\r\nHost: h\r\nX-Id: %s\r\n", a.method, a.wantBody, a.id, a.id)
		switch {
		case a.method == "GET" || a.method == "HEAD":
			n = 0
			chunked = false
		case chunked:
			head += "Transfer-Encoding: chunked\r\n"
		default:
			head += fmt.Sprintf("Content-Length: %d\r\n", n)
		}
		if w.oneIn(8) {
			head += "Connection: close\r\n"
		}
		a.bytes = append([]byte(head+"\r\n"), w.body(pattern(a.id, n), chunked)...)
		c.requests = append(c.requests, a)
	}
	return c
}

func (c *fakeClient) act() {
	w := c.world
	switch {
	case c.done:
		return
	case c.conn == nil:
		c.conn = &fakeFD{window: w.window(), owner: c}
		socket := w.sockets[0]
		if c.end != nil {
			c.end.conn = c.conn
			if c.tunneled {
				socket = w.sockets[1]
			}
		}
		if socket.closed {
			c.done = true
			return
		}
		socket.queue = append(socket.queue, c.conn)
		return
	}
	if w.oneIn(300) {
		w.logf("client %d resets", c.id)
		c.conn.receiveReset()
		c.done = true
		return
	}
	if c.tunneled {
		c.end.act()
		c.done = c.conn.reset != 0
		if c.conn.closed {
			c.end.read()
			c.done = true
		}
		return
	}
	c.read()
	if c.done || c.tunneled {
		return
	}
	if len(c.send) == 0 && c.sent < len(c.requests) && (c.sent == c.next || w.rnd.IntN(10) == 0) {
		c.send = append(c.send, c.requests[c.sent].bytes...)
		c.sent++
	}
	switch {
	case c.conn.eof:
	case len(c.send) > 0:
		if w.oneIn(400) {
			w.logf("client %d ends inside a request", c.id)
			c.send = nil
			c.sent = len(c.requests)
			c.conn.receiveEOF()
			return
		}
		if len(c.conn.in) < 64<<10 { // the window
			p := w.piece(c.send)
			c.send = c.send[len(p):]
			c.conn.receive(p)
		}
	case c.next == len(c.requests), c.sent == len(c.requests) && w.oneIn(20):
		c.conn.receiveEOF() // it still reads
		if c.end != nil {
			c.end.output = nil
			c.end.ended = true
		}
	}
}

// read consumes the loop's output, and checks complete responses.
func (c *fakeClient) read() {
	w := c.world
	if c.neverReads && !c.conn.closed {
		return
	}
	c.got = append(c.got, c.conn.takeOutput(1+w.rnd.IntN(200_000))...)
	if c.end != nil && c.upgraded() {
		return
	}
	ended := (c.conn.closed && len(c.conn.out) == 0) || (c.conn.writeClosed && len(c.conn.out) == 0)
	for c.next < len(c.requests) {
		a := &c.requests[c.next]
		if !bytes.Contains(c.got, []byte("\r\n\r\n")) {
			break
		}
		src := bytes.NewReader(c.got)
		r := bufio.NewReaderSize(src, 16)
		res, err := http.ReadResponse(r, &http.Request{Method: a.method})
		if err != nil {
			w.t.Errorf("client %d received the invalid response %q: %v", c.id, c.got[:min(len(c.got), 300)], err)
			break
		}
		if res.StatusCode < 200 {
			c.got = c.got[len(c.got)-src.Len()-r.Buffered():]
			continue
		}
		body, err := io.ReadAll(res.Body)
		if err != nil {
			break // the body is not complete yet, or is truncated
		}
		if res.ContentLength < 0 && len(res.TransferEncoding) == 0 && a.method != "HEAD" && !ended {
			break
		}
		if res.ContentLength < 0 && len(res.TransferEncoding) == 0 && c.conn.aborted {
			break // the reset marks the body as truncated
		}
		id := res.Header.Get("X-Id")
		switch {
		case id == "" && res.StatusCode < 400:
			w.t.Errorf("client %d received a local reply with status %d, want 400 or above", c.id, res.StatusCode)
		case id == "" && w.noFaults:
			w.t.Errorf("client %d: request %s got the local reply %d %.100s, want the node's response in a run without faults", c.id, a.id, res.StatusCode, body)
		case id == "":
			w.logf("client %d: %s: %d %.100s", c.id, a.id, res.StatusCode, body)
		case id != a.id:
			w.t.Errorf("client %d received the response to %s, want the response to %s", c.id, id, a.id)
		case a.method != "HEAD" && res.StatusCode == 200 && !bytes.Equal(body, pattern(a.id, a.wantBody)):
			w.t.Errorf("client %d: the response to %s has %d bytes (ended %v, reset %v), want the node's %d bytes unchanged", c.id, a.id, len(body), ended, c.conn.aborted, a.wantBody)
		default:
			w.served++
			w.logf("client %d: %s: received all %d bytes", c.id, a.id, len(body))
		}
		c.got = c.got[len(c.got)-src.Len()-r.Buffered():]
		if a.method == "HEAD" && id == "" && bytes.HasPrefix(c.got, []byte(`{"error"`)) {
			c.got = c.got[res.ContentLength:] // a reply to an incomplete head has a body, because the method is unknown
		}
		c.next++
	}
	if c.next == len(c.requests) && len(c.got) > 0 {
		w.t.Errorf("client %d received %q after its last response, want nothing", c.id, c.got[:min(len(c.got), 100)])
	}
	if c.conn.closed && len(c.conn.out) == 0 {
		w.logf("client %d: closed at response %d of %d", c.id, c.next, len(c.requests))
		c.done = true
	}
}

func noTLS() *tls.Config { return nil }
