package engine

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/auth/basicauth"
	"roost/internal/traffic/compress/workers"
	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/observe/hitrate"
	"roost/internal/traffic/rate"
)

// Options configures an Engine.
type Options struct {
	// Snapshot must hold a snapshot before Serve is called.
	Snapshot *atomic.Pointer[core.Snapshot]
	// Record, if not nil, is called after each exchange. Loops call it concurrently. It must not
	// retain the record.
	Record func(*core.Record)
	// NoteGroup, if not nil, receives the key of a group when a client joins or leaves it. secret is the result of
	// route.IsSecretKey. Loops call it concurrently. It must not block, or retain the key.
	NoteGroup func(pool core.PoolID, hash core.KeyHash, key string, secret bool)
	// Challenge returns the response to a pending HTTP-01 challenge, or "". It may be nil.
	Challenge func(token string) string
	// Trace is like Record, but is called for sampled exchanges, and for upgrades when they
	// complete.
	Trace func(*core.Record, *core.Trace)
	// Active, if not nil, is called up to ten times a second by each loop that has many events, long
	// connections, or slow or failed requests. Traffic is called for all other events. Neither may block.
	Active  func()
	Traffic func(events int)
	// Freed, if not nil, is called by a loop that has dropped at least that many bytes of memory. It
	// must not block.
	Freed    func(bytes int)
	Warm     *hitrate.Tracker // records where keys are served; may be nil
	Rates    *rate.Limiter    // enforces rate limits; may be nil
	Recaller Recaller         // may be nil
	Learned  func()           // see proxy.Env
	Resolver Resolver         // nil means the system's resolver
	Log      *slog.Logger     // nil discards the log
	Clock    mono.Clock       // nil means mono.Read
	Loops    int              // number of event loops; at least 1
	// Passwords verifies the credentials for basic auth. It may be nil if no route has that.
	Passwords *basicauth.Checker
	// The capacity of Permits limits how many TLS handshakes may use the CPU at once. Nil means 1.
	Permits chan struct{}
	// ReserveProcs, if not nil, is called once with the number of workers that compress, when they start.
	ReserveProcs func(workers int)
	// Relay, if not nil, connects to a node through a peer balancer. An error that wraps
	// syscall.EAGAIN means that the peer is currently at capacity.
	Relay func(context.Context, *core.RelayPath) (net.Conn, error)
	// DrainTime is the full value of --drain, used for advice in log messages. Part of it may
	// already have elapsed when Drain is called.
	DrainTime time.Duration
	// Descriptors is the process's open file limit (descriptors.go). Zero means no limit.
	Descriptors int
	// Memory is the process's memory limit in bytes. Zero means no limit.
	Memory int64
	// TotalMemory is like Memory, but includes the buffers of sockets (transfer_memory.go).
	TotalMemory int64
	// TotalOmitsSockets is true if the kernel does not charge those buffers to that limit after all.
	TotalOmitsSockets bool
	// MemoryInUse, if not nil, measures the bytes that count against Memory (tls_schedule.go).
	MemoryInUse func() int64
	// StreamMemory limits the bytes that the streams of HTTP/2 clients may hold (h2_memory.go).
	// Zero means no limit.
	StreamMemory int64
	// BodyMemory limits the bytes of request bodies that are held before they have a node,
	// and until they are sent (key_body.go). Zero means no limit.
	BodyMemory int64
}

// Engine serves HTTP and TCP on its loops.
type Engine struct {
	opts    Options
	started mono.Time
	loops   []*loop
	ended   atomic.Bool

	// ctx is for goroutines started by loops. It is canceled when Run ends.
	ctx        context.Context
	cancel     context.CancelFunc
	running    sync.WaitGroup // the loops
	background sync.WaitGroup // goroutines started by the loops

	// mu guards listeners, draining and counts. It is locked per listener, never per connection.
	mu        sync.Mutex
	listeners map[*listener]struct{}
	draining  bool
	counts    map[core.ListenerID]*listenerCounts // includes retired listeners

	descriptors  descriptorBudget
	heldBodies   atomic.Int64 // bytes that count against Options.BodyMemory
	largeBuffers atomic.Int64 // sockets; see http_large_buffer.go
	cancels      atomic.Int64 // requests in progress; see tunnel_postgres_cancel.go

	transfersTight, transfersFull atomic.Bool // see transfer_memory.go

	queues      poolQueues
	idleReclaim warning // limits the rate of reclaimIdle

	compressors workers.Pool
	handshakes  handshakeScheduler

	nodeTLS nodeConfigs
	lookups lookups
	abuses  [abuseKinds]atomic.Uint64

	abuseWarnings     [abuseKinds]warning
	memoryWarning     warning
	transferWarning   warning
	bodyMemoryWarning warning
	proxyWarning      warning
	handshakeLog      handshakeLog

	// Panics counts the connections that were closed because of a recovered panic. Each panic is
	// logged.
	Panics atomic.Uint64
}

// warning rate-limits a log message that clients can trigger.
type warning struct{ next mono.Atomic }

// due reports whether the message should be logged now. It returns true at most once every ten
// seconds across all loops.
func (w *warning) due(now mono.Time) bool { return w.dueEvery(now, 10*time.Second) }

func (w *warning) dueEvery(now mono.Time, every time.Duration) bool {
	next := w.next.Load()
	return now >= next && w.next.CompareAndSwap(next, now.Add(every))
}

// New returns an engine, which is inactive until Run is called.
func New(opts Options) (*Engine, error) {
	quiet := slog.New(slog.DiscardHandler)
	log := cmp.Or(opts.Log, quiet)
	return newEngine(opts, func() (kernel.Kernel, error) {
		defer func() { log = quiet }() // every loop would log the same message
		return kernel.Open(log)
	})
}

func newEngine(opts Options, open func() (kernel.Kernel, error)) (*Engine, error) {
	if opts.Clock == nil {
		opts.Clock = mono.Read
	}
	if opts.Log == nil {
		opts.Log = slog.New(slog.DiscardHandler)
	}
	if opts.Trace == nil {
		opts.Trace = func(*core.Record, *core.Trace) {}
	}
	if opts.Freed == nil {
		opts.Freed = func(int) {}
	}
	if opts.Traffic == nil {
		opts.Traffic = func(int) {}
	}
	if opts.Active == nil {
		opts.Active = func() {}
	}
	if opts.Record == nil {
		opts.Record = func(*core.Record) {}
	}
	e := &Engine{opts: opts, started: opts.Clock.Now(), listeners: map[*listener]struct{}{}, counts: map[core.ListenerID]*listenerCounts{}}
	e.descriptors.setLimit(opts.Descriptors, opts.Loops)
	e.nodeTLS.of = map[core.Digest]*tls.Config{}
	e.initHandshakes()
	e.ctx, e.cancel = context.WithCancel(context.Background())
	e.queues.of = map[*core.PoolLive]*poolQueue{}
	e.initCompressors()
	for i := range max(opts.Loops, 1) {
		k, err := open()
		if err != nil {
			for _, l := range e.loops {
				l.kernel.Release()
			}
			return nil, fmt.Errorf("open an event loop: %w", err)
		}
		e.loops = append(e.loops, newLoop(e, i, k))
	}
	return e, nil
}

// Run runs the loops until ctx is done. All calls to Serve must have returned by then.
func (e *Engine) Run(ctx context.Context) error {
	for _, l := range e.loops {
		e.running.Go(l.run)
	}
	<-ctx.Done()
	e.cancel()
	e.ended.Store(true)
	for _, l := range e.loops {
		l.post(func(*loop) {}) // wake the loop
	}
	e.running.Wait()
	e.background.Wait()
	return nil
}

// Serve accepts connections from source until Retire, Drain or HandOver is called or ctx is done.
// id identifies the listener in snapshots. If source has a method Sockets() []net.Listener, each of
// those sockets is assigned to a loop. tlsConfig, if not nil, is called for each connection and
// returns nil for cleartext. An id may be served again while its retired listener still has
// connections.
//
// Serve returns when the last connection has closed. Connections are aborted when ctx is done, and
// are otherwise allowed to finish. Serve returns an error only if the listener itself fails.
func (e *Engine) Serve(ctx context.Context, source net.Listener, id core.ListenerID, tlsConfig func() *tls.Config) error {
	if tlsConfig == nil {
		tlsConfig = func() *tls.Config { return nil }
	}
	settings := e.opts.Snapshot.Load().Listener(id).Settings
	ln := &listener{engine: e, source: source, id: id, tlsConfig: tlsConfig, protocol: settings.Protocol, proxyProtocol: settings.ProxyProtocol,
		socketsClosed: make(chan struct{}), empty: make(chan struct{})}
	ln.refs.Store(1)
	if !e.register(ln) {
		return source.Close()
	}
	fds := descriptorsOf(source)
	e.descriptors.open.Add(fds)
	err := ln.assignSockets()
	if err != nil {
		ln.drain(0, true)
	}
	select {
	case <-ln.socketsClosed:
	case <-ctx.Done():
		ln.drain(1, true)
		<-ln.socketsClosed
		ln.abortConns()
	}
	e.descriptors.open.Add(-fds)
	ln.release()
	select {
	case <-ln.empty:
	case <-ctx.Done():
		ln.abortConns()
		<-ln.empty
	}
	e.mu.Lock()
	delete(e.listeners, ln)
	e.mu.Unlock()
	return err
}

// register adds ln to the engine. It returns false if the engine is draining.
func (e *Engine) register(ln *listener) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.draining {
		return false
	}
	e.listeners[ln] = struct{}{}
	if e.counts[ln.id] == nil {
		e.counts[ln.id] = &listenerCounts{}
	}
	ln.listenerCounts = e.counts[ln.id]
	return true
}

// Retire shuts down one listener gracefully. The listener stops accepting, answers in-flight
// requests with Connection: close, and closes idle connections. Tunnels stay open until they end on
// their own. Serve returns after the last connection has closed. Retire does not block and may be
// called repeatedly.
func (e *Engine) Retire(id core.ListenerID) {
	for _, ln := range e.allListeners() {
		if ln.id == id {
			ln.drain(idleGrace, false)
		}
	}
}

// Drain shuts down all listeners as Retire does. When ctx is done, it aborts the remaining
// connections, mostly tunnels, and returns an error with their count. Clients that follow their
// key's owner are disconnected gracefully before ctx's deadline.
func (e *Engine) Drain(ctx context.Context) error { return e.shutdown(ctx, idleGrace, false) }

// HandOver is like Drain, for listeners whose sockets are shared with another process. The sockets
// are closed immediately, which leaves the connections in the accept queue to the other process.
// Clients are disconnected as late as their pool's rate allows.
func (e *Engine) HandOver(ctx context.Context) error { return e.shutdown(ctx, handOverGrace, true) }

func (e *Engine) shutdown(ctx context.Context, grace time.Duration, handOver bool) error {
	e.mu.Lock()
	e.draining = true
	e.mu.Unlock()
	listeners := e.allListeners()
	for _, ln := range listeners {
		ln.drain(grace, handOver)
	}
	limit := noDeadline
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline))
	}
	e.planRelease(limit, !handOver)
	aborted := 0
	for _, ln := range listeners {
		select {
		case <-ln.empty:
			continue
		case <-ctx.Done():
		}
		aborted += ln.abortConns()
	}
	if aborted > 0 {
		return fmt.Errorf("%d connections aborted", aborted)
	}
	return nil
}

func (e *Engine) allListeners() (all []*listener) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for ln := range e.listeners {
		all = append(all, ln)
	}
	return all
}

// Connections returns the number of open client connections of a listener, including those of
// retired listeners with the same id.
func (e *Engine) Connections(id core.ListenerID) int64 { return e.countsOf(id).connCount.Load() }

func (e *Engine) countsOf(id core.ListenerID) *listenerCounts {
	e.mu.Lock()
	defer e.mu.Unlock()
	return cmp.Or(e.counts[id], &listenerCounts{})
}

// Loops returns the statistics of each loop.
func (e *Engine) Loops() []core.LoopStats {
	all := make([]core.LoopStats, len(e.loops))
	for i, l := range e.loops {
		s := &l.stats
		all[i] = core.LoopStats{Turns: s.turns.Load(), LongestTurn: time.Duration(s.longest.Swap(0)), Connections: l.clientCount.Load(),
			Accepted: s.accepted.Load(), HandedOff: s.handedOff.Load(), IdleNodeConns: s.idleNodeConns.Load(),
			Handshakes: s.handshakesDone.Load(), FailedHandshakes: s.handshakesFailed.Load(), PendingHandshakes: s.handshakesPending.Load()}
	}
	return all
}

var errNotSocket = errors.New("not a socket")
