package reactor

import (
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"roost"
	"roost/internal/traffic/h2"
)

// A loop waits for events and handles them, again and again. One round is a turn:
//
//	turn             wait in the kernel
//	handleEvent      accept connections, run what other goroutines have posted, or
//	onEvent          write unsent output, and see whether there is something to read
//	onReadable       go on by the connection's state
//	runQueued        onReadable for connections that were left with something to read
//	flushSessions    frames of HTTP/2 that streams have written (h2_session.go)
//	sendOutbox       small writes of all connections, by one system call
//	runTimers        timedOut for connections whose time is over (loop_events.go)
//	checkListeners   listeners that pause or close (listener.go)
//	housekeeping     now and then (loop_events.go)
//	throttle.run     new long connections that wait because of the rate (move_throttle.go)
//	releaseSome      when the engine ends: clients that are sent away (move_release.go)
//	strays.run       a part of the search for long connections that have to move (move_strays.go)

// loop is one thread and its connections. Only that thread uses it, except for the inbox and the counters.
//
// All times are nanoseconds of the monotonic clock since the engine started, where nothing else is said.
type loop struct {
	engine *Engine
	id     int
	kernel kernel
	slab   slab // the connections
	wheel  wheel
	events [maxEvents]event

	now       int64 // in Unix nanoseconds, as of the last wait
	mono      int64 // the same moment by the monotonic clock
	lastEvent int64
	wakeAt    int64 // when the next wait must end

	runQueue   []token // connections to look at in the next turn, without an event
	spareQueue []token

	batching   bool // small writes may wait in the outbox
	manyEvents bool // the turn has more than one thing to do, so that batching pays
	outbox     []token
	outboxOps  []ioOp
	bytesRead  int // since the outbox was last sent

	prefetched  []ioOp // what was read for this turn's connections
	prefetchBuf []byte

	// Buffers that are used within one turn.
	readBuf, writeBuf []byte
	freeReadBufs      [][]byte // for readBuf, when an upload has kept that (lendReadBuf)
	lentReadBufs      int
	tlsReadBuf        []byte // records that are read
	tlsPlainBuf       []byte // what goes into one record
	tlsOutput         []byte // records to be sent

	// Of HTTP/2.
	frameBuf      []byte // frames that are read
	blocks        h2.Reader
	wokenStreams  []token
	dirtySessions []*session // that have frames to send, or need another deadline
	freeStreams   []*stream
	memory        streamMemory

	waiters    []pendingDial
	waitersDue bool // one of them may be able to go on

	// Of pools with owners.
	parkedDials   []pendingDial
	parked        int           // those of them that are not over
	parkedTunnels int           // of these, long connections
	ownerDials    []pendingDial // for long connections

	// Through other balancers.
	relayedConns idleByNode
	relayPeers   map[roost.MemberID]*relayPeer
	bridges      map[int32]*bridge // by the index of the connection

	buffers buffers // for bytes that must outlive a turn
	pipes   pipes

	exchanges       []*exchange // under way
	freeExchanges   []*exchange
	freeTCPSessions []*tcpSession
	longConns       map[*roost.Live]*longList       // of each node
	idleConns       idleByNode                      // to each node
	idleCount       int64                           // in all of them
	queues          map[*roost.PoolLive][]*exchange // requests that wait for room in a pool
	sockets         []*listenSocket
	dnsCache        map[string]*dnsEntry
	handshakes      int     // TLS handshakes under way
	handshakeQueue  []token // connections that wait to begin theirs
	refused         refusedConns

	throttle  throttle
	ending    ending
	strays    *straySearch
	redirects redirector

	responsesDue bool // checkResponses has work to do

	lastHousekeeping, lastSweep, lastEviction, lastResponseCheck int64

	lastSnapshot *roost.Snapshot // that was searched for nodes out of reach
	retryUntil   int64           // until then, requests that wait for such nodes are retried
	keepWarm     keepWarm
	spareRecord  roost.Record // for a tunnel that ends, or a stream that is refused
	seed         uint64

	mu    sync.Mutex // guards the two below
	inbox []func(*loop)
	ended bool // nobody reads the inbox any more

	clientCount atomic.Int64 // connections of clients, so that other loops see who has few
	stats       counters
}

// counters are what Engine.Loops reports, with the names of roost.LoopStats.
type counters struct {
	turns, longest, accepted, given atomic.Int64
	resting                         atomic.Int64
	shaken, unshaken, shaking       atomic.Int64
}

const (
	// maxEvents bounds a turn. At 5 µs each they take 5 ms, and meanwhile no timer runs.
	maxEvents = 1024
	// clockEvery is how many events are handled before the clock is read again, and the outbox sent.
	clockEvery = 32
	// readBudget is how often one event may read. A fast connection would otherwise keep the others waiting.
	readBudget = 4
	// maxWait bounds a wait in the kernel.
	maxWait = 100 * time.Millisecond
	// holdFor is how long after its last event a loop keeps its processor while it waits (kernel.wait).
	holdFor = 100 * time.Millisecond
	// readBufSize has room for a body of 64 KiB and its head; writeBufSize also for the head that goes out before them.
	readBufSize  = 128 << 10
	writeBufSize = 192 << 10
	// maxKeptBuf is the largest buffer that is kept for later use.
	maxKeptBuf = 256 << 10
)

// never is later than any time.
const never = 1<<63 - 1

func newLoop(e *Engine, id int, k kernel) *loop {
	l := &loop{engine: e, id: id, kernel: k, readBuf: make([]byte, readBufSize), writeBuf: make([]byte, 0, writeBufSize), tlsReadBuf: make([]byte, readBufSize),
		prefetchBuf: make([]byte, maxPrefetched*prefetchSize), idleConns: idleByNode{}, queues: map[*roost.PoolLive][]*exchange{},
		longConns: map[*roost.Live]*longList{}, dnsCache: map[string]*dnsEntry{}, seed: uint64(id)*0x9e3779b97f4a7c15 + uint64(e.opts.Now().UnixNano())}
	l.relayedConns, l.relayPeers, l.bridges = idleByNode{}, map[roost.MemberID]*relayPeer{}, map[int32]*bridge{}
	l.throttle = newThrottle(l)
	l.strays = newStraySearch(l, &l.slab, l.longConns)
	l.redirects = newRedirector(l, e)
	l.ending = ending{until: never, admitUntil: never, nodes: map[*roost.Live]*departures{}}
	l.readClock()
	l.wheel.at = l.mono >> slotBits
	return l
}

// run turns the loop until the engine ends. It has a thread of its own, which stays near its processor's caches, and
// does not delay other goroutines.
func (l *loop) run() {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	for !l.engine.ended.Load() {
		l.turn()
	}
	l.closeAll()
}

// turn waits once, and handles all that came.
func (l *loop) turn() {
	l.wakeBy(l.throttle.nextRun())
	if len(l.waiters)+l.parked > 0 {
		l.wakeBy(l.lastHousekeeping + int64(queueCheckEvery))
	}
	wait := min(maxWait, max(0, time.Duration(l.wakeAt-l.mono)))
	if len(l.runQueue) > 0 || l.waitersDue {
		wait = 0
	}
	l.wakeAt = never
	n, errno := l.kernel.wait(l.events[:], wait, l.mono-l.lastEvent < int64(holdFor))
	if errno != 0 && errno != syscall.EINTR {
		l.engine.opts.Log.Error("waiting for events failed", "error", errno)
	}
	l.readClock()
	l.manyEvents = n+len(l.runQueue) > 1
	began := l.mono
	if n > 0 {
		l.lastEvent = l.mono
	}
	l.readIdleFirst(l.events[:n])
	for i := range n {
		if i%clockEvery == 0 {
			if i > 0 {
				l.checkPrefetched()
				l.readClock()
				l.flushSessions()
				l.sendOutbox()
			}
			l.prefetch(l.events[i:min(n, i+clockEvery)])
		}
		l.handleEvent(&l.events[i])
		if l.bytesRead > maxOutboxDelay {
			l.sendOutbox()
		}
	}
	l.checkPrefetched()
	l.runQueued()
	if l.waitersDue {
		l.runWaiters(false)
	}
	l.flushSessions()
	l.manyEvents = false
	l.sendOutbox()
	l.runTimers()
	l.checkListeners()
	l.housekeeping()
	l.throttle.run(l.mono, l.ending.admitUntil)
	l.releaseSome()
	l.strays.run(l.engine.opts.Snapshot.Load(), l.mono)
	l.keepTunnelsWarm()
	for len(l.dirtySessions)+len(l.wokenStreams)+len(l.outbox) > 0 {
		l.flushSessions()
		l.manyEvents = false
		l.sendOutbox()
	}
	l.slab.recycle()
	l.readClock()
	l.stats.turns.Add(1)
	if took := l.mono - began; took > l.stats.longest.Load() {
		l.stats.longest.Store(took)
	}
}

func (l *loop) readClock() {
	t := l.engine.opts.Now()
	l.now, l.mono = t.UnixNano(), int64(t.Sub(l.engine.started))
}

// clock returns the monotonic time as of the last readClock.
func (l *loop) clock() int64 { return l.mono }

// wakeBy makes the next wait end at t or before.
func (l *loop) wakeBy(t int64) { l.wakeAt = min(l.wakeAt, t) }

func (l *loop) handleEvent(ev *event) {
	t := token{ev.Fd, ev.Pad}
	switch {
	case t.index == tokenWake:
		l.kernel.clearWake()
		l.runInbox()
	case t.index <= tokenListen:
		l.accept(int(tokenListen - t.index))
	default:
		if c := l.slab.find(t); c != nil {
			l.onEvent(c, ev.Events)
		}
	}
}

// onEvent handles what happened to a connection's socket.
func (l *loop) onEvent(c *conn, events uint32) {
	defer l.recoverPanic(c)
	if events&(evIn|evHup|evErr|evRdHup) != 0 {
		c.canRead = true
		c.hup = c.hup || events&(evHup|evErr|evRdHup) != 0
		if c.tls != nil {
			c.tls.socket.drained = false
		}
	}
	if c.state == connecting {
		l.connectDone(c, events)
		return
	}
	if c.inOutbox && c.state == responding && c.hup { // it closed before the request was sent
		l.writeFailed(c, syscall.EPIPE)
		return
	}
	if c.writeBlocked() && !c.inOutbox && events&(evOut|evHup|evErr) != 0 {
		before := c.unsent()
		if c.isStream() { // a client is not slow while it takes other streams
			before += int(c.stream.session.dataSent - c.stream.lastTurn)
		}
		if errno := l.flush(c); errno != 0 {
			l.writeFailed(c, errno)
			return
		}
		if ex := c.exchange; ex != nil && !c.toNode && ex.downloadPace.Moved(int64(before-c.unsent()), l.mono) {
			l.clientTooSlow(ex)
			return
		}
		if c.writeBlocked() {
			if c.unsent() < before || c.state != multiplexing { // a peer that only sends makes no progress
				l.partialWrite(c)
			}
		} else if !l.flushed(c) {
			return
		}
	}
	if c.canRead || events&(evHup|evErr) != 0 {
		l.onReadable(c, events&(evHup|evErr) != 0)
	}
}

// onReadable goes on with a connection that may have something to read. gone: it broke, or both sides have closed it.
func (l *loop) onReadable(c *conn, gone bool) {
	if c.hup && l.dropIfClosed(c, gone) {
		return
	}
	switch c.state {
	case awaitingRequest, readingHead:
		l.readHead(c)
	case exchanging:
		l.upload(c, gone)
	case lingering:
		l.discardInput(c)
	case handshaking:
		l.handshake(c)
	case handshakeQueued:
		if gone {
			l.close(c)
		}
	case peeking:
		l.readFirstBytes(c)
	case tunneling:
		l.readTunnel(c, gone)
	case idle:
		l.readIdle(c)
	case multiplexing:
		l.readSession(c)
	case responding:
		l.readResponse(c)
	}
	if c.hup && c.state == exchanging && !c.closed {
		l.probeClient(c)
	}
}

// requeue has onReadable called in the next turn. Whoever leaves something in a socket must call it: epoll reports it
// only once.
func (l *loop) requeue(c *conn) {
	if !c.requeued {
		c.requeued = true
		l.runQueue = append(l.runQueue, c.token())
	}
}

// runQueued looks at the connections in the run queue. What they requeue waits for the next turn, so that events come
// in between.
func (l *loop) runQueued() {
	run := l.runQueue
	l.runQueue = l.spareQueue[:0]
	for i, t := range run {
		if c := l.slab.find(t); c != nil {
			c.requeued = false
			l.runOne(c)
		}
		if i%clockEvery == clockEvery-1 || l.bytesRead > maxOutboxDelay {
			l.sendOutbox()
		}
	}
	l.spareQueue = run[:0]
}

func (l *loop) runOne(c *conn) {
	defer l.recoverPanic(c)
	l.onReadable(c, false)
}

// recoverPanic is deferred wherever a connection is handled. After a panic it ends that connection, and not the
// process.
func (l *loop) recoverPanic(c *conn) {
	p := recover()
	if p == nil {
		return
	}
	l.batching = false
	l.engine.Panics.Add(1)
	l.engine.opts.Log.Error("a bug ended a connection", "panic", p, "stack", string(debug.Stack()))
	switch {
	case c.toNode && c.exchange != nil:
		c = c.exchange.client
	case c.toNode && c.tunnel != nil:
		c = c.tunnel.client
	}
	l.cut(c)
}

// post has f called on the loop, in one of the next turns. Any goroutine may call it. It reports false when the loop
// has ended.
func (l *loop) post(f func(*loop)) bool {
	l.mu.Lock()
	defer l.mu.Unlock() // only after wake: a loop that has ended closes what that writes to
	if l.ended {
		return false
	}
	l.inbox = append(l.inbox, f)
	if len(l.inbox) == 1 {
		l.kernel.wake()
	}
	return true
}

// deliver is post for a result that belongs to a connection. open reports whether the connection still exists; if so, a panic in f
// ends only that connection.
func (l *loop) deliver(to token, f func(open bool)) {
	l.post(func(l *loop) {
		c := l.slab.find(to)
		if c != nil {
			defer l.recoverPanic(c)
		}
		f(c != nil)
	})
}

func (l *loop) runInbox() {
	l.mu.Lock()
	inbox := l.inbox
	l.inbox = nil
	l.mu.Unlock()
	for _, f := range inbox {
		f(l)
	}
}

// closeAll ends the loop and its connections.
func (l *loop) closeAll() {
	l.mu.Lock()
	l.ended = true
	l.mu.Unlock()
	l.runInbox() // somebody may wait for what was posted
	l.slab.all(func(c *conn) { l.cut(c) })
	l.pipes.close(l)
	for _, s := range l.sockets {
		if s != nil {
			l.kernel.close(s.fd)
		}
	}
	l.stats.resting.Store(l.idleCount)
	l.kernel.release()
}

// random returns a number for the choice of a node (splitmix64). It is no secret.
func (l *loop) random() uint64 {
	l.seed += 0x9e3779b97f4a7c15
	z := l.seed
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}
