package engine

import (
	"math/rand/v2"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/buffer"
	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/protocol/h2"
	"roost/internal/traffic/proxy"
)

// A loop repeatedly waits for events and handles them. One iteration is called a turn:
//
//	turn               wait in the kernel (loop_wait.go)
//	handleEvent        accept connections, run functions posted by other goroutines, or
//	  onEvent          flush unsent output and check for input
//	  onReadable       dispatch on the connection's state
//	runQueued          call onReadable for connections that still have input
//	flushSessions      send the HTTP/2 frames written by streams (h2_session.go)
//	sendOutbox         send the small writes of all connections in one system call
//	runTimers          call timedOut for expired deadlines (loop_events.go, loop_horizon.go)
//	flushOverdue       compress the bytes that have waited for more (compress.go)
//	checkTransfers     measure the memory of large transfers (transfer_memory.go)
//	checkListeners     resume or close listening sockets (listener.go)
//	housekeeping       run periodic tasks (loop_events.go)
//	throttle.run       admit rate-limited new long connections (move_throttle.go)
//	releaseSome        during shutdown, disconnect some clients (move_release.go)
//	strays.run         continue the scan for long connections to move (move_strays.go)

// loop is an event loop: one goroutine and its connections. Except for the inbox and the counters,
// its fields are accessed only by that goroutine.
//
// Unless noted otherwise, times are monotonic nanoseconds since the engine started.
type loop struct {
	engine *Engine
	id     int
	kernel kernel.Kernel
	slab   slab // the connections
	wheel  wheel
	events [maxEvents]kernel.Event

	horizon horizon

	now        mono.Time // as of the last readClock
	offset     mono.Offset
	rates      proxy.Rates
	wakeAt     mono.Time // deadline of the next wait
	heat       heat
	workSince  mono.Time // start of the last turn that began without periodic work
	nextActive mono.Time // earliest time for the next call to Options.Active

	runQueue   []kernel.Token // connections to process in the next turn even without an event
	spareQueue []kernel.Token

	batching   bool // the current write may be deferred to the outbox
	manyEvents bool // this turn has several events, so batching is worthwhile
	outbox     []kernel.Token
	outboxOps  []kernel.Op
	bytesRead  int // bytes read since the outbox was last sent

	prefetched  []kernel.Op // batched reads for this turn's connections
	prefetchBuf []byte

	// Buffers that are used within one turn.
	readBuf, writeBuf []byte
	// freeReadBufs are replacements for readBuf, used when an upload keeps it (lendReadBuf).
	freeReadBufs buffer.FreeList[[]byte]
	lentReadBufs int
	tlsReadBuf   []byte // incoming TLS records
	tlsPlainBuf  []byte // plaintext of one outgoing TLS record
	tlsOutput    []byte // outgoing TLS records

	// HTTP/2 state.
	frameBuf      []byte // incoming frames
	blocks        h2.Reader
	lateHead      h1.Head // scratch space of readLate
	wokenStreams  []kernel.Token
	dirtySessions []*session // sessions that have frames to send or need a new deadline
	freeStreams   buffer.FreeList[*stream]
	memory        streamMemory

	waiters    []pendingDial
	waitersDue bool // a waiter may be able to proceed

	// State for pools with owners.
	parkedDials   []pendingDial
	parked        int           // entries of parkedDials that are still waiting
	parkedTunnels int           // parked dials that are for long connections, apart from the following
	parkedHeld    int           // parked dials of held tenants
	ownerDials    []pendingDial // dials for long connections

	tenantsDue       bool                              // closeMisplaced has connections left to examine
	leavingResponses map[*exchange]mono.Time           // see cutTenantResponses
	awaitedTransfers map[*core.PoolLive]*core.Transfer // those for which requests are parked

	// State for connections relayed through peers.
	relayedConns idleByNode
	relayPeers   map[core.MemberID]*relayPeer
	bridges      map[int32]*bridge // keyed by connection index

	buffers   buffer.Pool // for bytes that must outlive a turn
	pipes     pipes
	transfers transferMemory

	freedTLS int // bytes of TLS state dropped since the last trimFreeLists

	exchanges        []*exchange // exchanges in progress
	freeExchanges    buffer.FreeList[*exchange]
	env              proxy.Env
	freeTCPSessions  buffer.FreeList[*tcpSession]
	longConns        map[*core.Live]*longList     // long connections by node
	longLists        []*longList                  // the same, in an order that a simulation can repeat
	idleConns        idleByNode                   // idle connections by node
	idleCount        int64                        // total number of idle node connections
	queues           map[*core.PoolLive][]*queued // this loop's entries of Engine.queues
	offers           []*queued                    // made but not yet sent
	sockets          []*listenSocket
	nextSilenceCheck mono.Time
	hostLookups      map[string][]pendingDial // lookups in progress, with the dials that wait for them
	refused          refusedConns

	throttle  throttle
	ending    ending
	strays    *straySearch
	redirects redirector

	duePieces        []duePiece // pieces that wait for more bytes, oldest first
	freeCompressions buffer.FreeList[*compression]
	nextIdleEncode   mono.Time // see idleEncodeGap

	responsesDue bool // checkResponses has work to do

	lastHousekeeping, lastSweep, lastEviction, lastResponseCheck mono.Time

	lastSnapshot *core.Snapshot // last snapshot scanned for unreachable nodes
	// Until retryUntil, requests that are waiting on unreachable nodes are retried.
	retryUntil  mono.Time
	keepWarm    keepWarm
	spareRecord core.Record // scratch record for a closing tunnel or a refused stream
	seed        uint64

	mu    sync.Mutex // guards inbox and ended
	inbox []func(*loop)
	ended bool // the inbox is no longer read

	nextSpread  mono.Time    // limits the rate of handoffs for small imbalances; see assignLoop
	clientCount atomic.Int64 // client connections; read by other loops for balancing
	stats       counters
}

// counters holds the statistics that Engine.Loops reports. The names match core.LoopStats.
type counters struct {
	turns, longest, accepted, handedOff                 atomic.Int64
	idleNodeConns                                       atomic.Int64
	handshakesDone, handshakesFailed, handshakesPending atomic.Int64
}

const (
	// maxEvents is the maximum number of events per turn. At 5 µs each they take 5 ms, during which
	// no timer fires.
	maxEvents = 1024
	// clockEvery is the number of events after which the clock is read again and the outbox is
	// sent.
	clockEvery = 32
	// readBudget is the maximum number of reads per event. It keeps a fast connection from starving
	// the others.
	readBudget = 4
	// readBufSize fits a 64 KiB body and its head. writeBufSize also fits the outgoing head that
	// precedes them.
	readBufSize  = 128 << 10
	writeBufSize = 192 << 10
	// maxKeptBuf is the maximum size of a buffer that is kept for reuse.
	maxKeptBuf = 256 << 10
)

// never is later than any time.
const never = mono.Never

func newLoop(e *Engine, id int, k kernel.Kernel) *loop {
	l := &loop{engine: e, id: id, kernel: k, readBuf: make([]byte, readBufSize), writeBuf: make([]byte, 0, writeBufSize), tlsReadBuf: make([]byte, readBufSize),
		prefetchBuf: make([]byte, maxPrefetched*prefetchSize), idleConns: idleByNode{}, queues: map[*core.PoolLive][]*queued{},
		awaitedTransfers: map[*core.PoolLive]*core.Transfer{},
		longConns:        map[*core.Live]*longList{}, hostLookups: map[string][]pendingDial{}, seed: uint64(id)*0x9e3779b97f4a7c15 + uint64(e.started)}
	l.env = proxy.Env{Random: rand.Uint64, Challenge: e.opts.Challenge} // unlike l.random, rand is unpredictable
	l.env.AdmitCompression = e.compressors.Admit
	l.buffers.Divisor = freeListDivisor(e.opts.Loops, e.opts.Memory)
	l.env.Now = &l.now
	l.env.Keyless = e.opts.Warm.ObserveKeyless
	l.env.Learned = e.opts.Learned
	l.env.Scratch.Text = unsafeString
	l.relayedConns = idleByNode{}
	l.relayPeers = map[core.MemberID]*relayPeer{}
	l.bridges = map[int32]*bridge{}
	l.rates = proxy.Rates{Limiter: e.opts.Rates, Now: &l.now}
	l.throttle = newThrottle(l)
	l.strays = newStraySearch(l, &l.slab, l.longConns)
	l.redirects = newRedirector(l, e)
	l.ending = ending{until: never, admitUntil: never, nodes: map[*core.Live]*departures{}}
	l.readClock()
	l.horizon.reach(l.now)
	l.wheel.start = e.started
	l.wheel.at = l.wheel.slotOf(l.now)
	return l
}

// run runs turns until the engine stops.
func (l *loop) run() {
	for !l.engine.ended.Load() {
		l.turn()
	}
	l.closeAll()
}

// turn waits for events once and handles all of them.
func (l *loop) turn() {
	wait := l.waitTime()
	l.wakeAt = never
	n, errno := l.kernel.Wait(l.events[:], wait, l.heat.hot)
	if errno != 0 && errno != syscall.EINTR {
		l.engine.opts.Log.Error("waiting for events failed", "error", errno)
	}
	l.readClock()
	l.moveHorizon(n, errno != 0)
	l.manyEvents = n+len(l.runQueue) > 1
	began := l.now
	l.heat.add(n, l.now)
	l.noteActivity(n)
	l.readIdleFirst(l.events[:n])
	for i := range n {
		if i%clockEvery == 0 {
			if i > 0 {
				l.checkPrefetched()
				l.readClock()
				l.checkTransfers()
				l.flushSessions()
				l.sendOutbox()
			}
			if n > 1 {
				l.prefetch(l.events[i:min(n, i+clockEvery)])
			}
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
	if len(l.duePieces) > 0 {
		l.flushOverdue()
	}
	l.checkTransfers()
	l.checkListeners()
	l.housekeeping()
	l.throttle.run(l.now, l.ending.admitUntil)
	l.releaseSome()
	l.strays.run(l.engine.opts.Snapshot.Load(), l.now)
	l.keepKeysWarm()
	for len(l.dirtySessions)+len(l.wokenStreams)+len(l.outbox) > 0 {
		l.flushSessions()
		l.manyEvents = false
		l.sendOutbox()
	}
	l.slab.recycle()
	l.readClock()
	l.stats.turns.Add(1)
	if l.stats.idleNodeConns.Load() != l.idleCount {
		l.stats.idleNodeConns.Store(l.idleCount)
	}
	if took := l.now.Sub(began); took > time.Duration(l.stats.longest.Load()) {
		l.stats.longest.Store(int64(took))
	}
}

func (l *loop) readClock() { l.now, l.offset = l.engine.opts.Clock() }

// report passes the record of a finished request or connection to Options.Record.
func (l *loop) report(r *core.Record) {
	r.Offset = l.offset
	l.engine.opts.Record(r)
}

// clock returns the monotonic time as of the last readClock.
func (l *loop) clock() mono.Time { return l.now }

// wakeBy makes the next wait end no later than t.
func (l *loop) wakeBy(t mono.Time) { l.wakeAt = min(l.wakeAt, t) }

func (l *loop) handleEvent(ev *kernel.Event) {
	t := kernel.Token{Index: ev.Fd, Gen: ev.Pad}
	switch {
	case t.Index == kernel.TokenWake:
		l.kernel.ClearWake()
		l.runInbox()
	case t.Index <= kernel.TokenListen:
		l.accept(int(kernel.TokenListen - t.Index))
	default:
		if c := l.slab.find(t); c != nil {
			l.onEvent(c, ev.Events)
		}
	}
}

// onEvent handles readiness events on a connection's socket.
func (l *loop) onEvent(c *conn, events uint32) {
	defer l.recoverPanic(c)
	if events&(kernel.EvIn|kernel.EvHup|kernel.EvErr|kernel.EvRdHup) != 0 {
		c.canRead = true
		c.hup = c.hup || events&(kernel.EvHup|kernel.EvErr|kernel.EvRdHup) != 0
		if c.tls != nil {
			c.tls.socket.drained = false
		}
	}
	if c.state == connecting {
		l.connectDone(c, events)
		return
	}
	if c.inOutbox && c.state == responding && c.hup { // the node closed before the request was sent
		l.writeFailed(c, syscall.EPIPE)
		return
	}
	if c.writeBlocked() && !c.inOutbox && events&(kernel.EvOut|kernel.EvHup|kernel.EvErr) != 0 {
		before := c.unsent()
		if c.isStream() { // data sent on the client's other streams counts as progress
			before += int(c.stream.session.dataSent - c.stream.lastTurn)
		}
		if errno := l.flush(c); errno != 0 {
			l.writeFailed(c, errno)
			return
		}
		if ex := c.exchange; ex != nil && !c.toNode && ex.downloadPace.Moved(int64(before-c.unsent()), l.now) {
			l.clientTooSlow(ex, proxy.ErrTooSlow)
			return
		}
		if c.writeBlocked() {
			// A peer that sends but does not read is not making progress.
			if c.unsent() < before || c.state != multiplexing {
				l.partialWrite(c)
			}
		} else if !l.flushed(c) {
			return
		}
	}
	if c.canRead || events&(kernel.EvHup|kernel.EvErr) != 0 {
		l.onReadable(c, events&(kernel.EvHup|kernel.EvErr) != 0)
	}
}

// onReadable processes a connection that may have input. gone is true if the connection is broken
// or closed in both directions.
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
	case respondingLate:
		l.readLate(c)
	}
	if c.state == exchanging && !c.closed {
		l.probeClient(c)
	}
}

// requeue schedules a call to onReadable in the next turn. Code that leaves data in a socket must
// call it, because epoll reports the data only once.
func (l *loop) requeue(c *conn) {
	if !c.requeued {
		c.requeued = true
		l.runQueue = append(l.runQueue, c.token())
	}
}

// runQueued processes the connections in the run queue. Connections that are requeued meanwhile
// wait for the next turn, so that new events are not starved.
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

// recoverPanic is deferred wherever a connection is handled, so that a panic closes only that
// connection instead of crashing the process.
func (l *loop) recoverPanic(c *conn) {
	p := recover()
	if p == nil {
		return
	}
	l.batching = false
	l.engine.Panics.Add(1)
	l.engine.opts.Log.Error("recovered from a panic; connection aborted", "panic", p, "stack", string(debug.Stack()))
	l.forceAbort(c.client())
}

// post schedules f to run on the loop. It is safe to call from any goroutine. It returns false if
// the loop has stopped.
func (l *loop) post(f func(*loop)) bool {
	l.mu.Lock()
	// Hold the lock during wake, because a stopping loop closes the descriptor that wake writes to.
	defer l.mu.Unlock()
	if l.ended {
		return false
	}
	l.inbox = append(l.inbox, f)
	if len(l.inbox) == 1 {
		l.kernel.Wake()
	}
	return true
}

// deliver is like post, for a result that belongs to a connection. The argument open is true if the
// connection still exists, in which case a panic in f closes only that connection.
func (l *loop) deliver(to kernel.Token, f func(open bool)) {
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

// closeAll stops the loop and closes its connections.
func (l *loop) closeAll() {
	l.mu.Lock()
	l.ended = true
	l.mu.Unlock()
	l.runInbox() // callers may be waiting for their posted functions to run
	l.slab.all(func(c *conn) { l.forceAbort(c) })
	l.pipes.close(l)
	for _, s := range l.sockets {
		if s != nil {
			l.kernel.Close(s.fd)
		}
	}
	l.stats.idleNodeConns.Store(l.idleCount)
	l.kernel.Release()
}

// random returns a pseudo-random number for node selection (splitmix64). It is not
// cryptographically secure.
func (l *loop) random() uint64 {
	l.seed += 0x9e3779b97f4a7c15
	z := l.seed
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}
