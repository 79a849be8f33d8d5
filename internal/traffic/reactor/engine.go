package reactor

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

	"roost"
	"roost/internal/traffic/warm"
)

// Options are what an engine is given.
type Options struct {
	Snapshot *atomic.Pointer[roost.Snapshot]   // set before Serve
	Record   func(*roost.Record)               // called after each exchange, by several loops at a time. It must not keep the record. Nil: none
	Trace    func(*roost.Record, *roost.Trace) // likewise for sampled exchanges, and for upgrades when they are done
	Warm     *warm.Tracker                     // is told where keys are served; nil: nobody is
	Log      *slog.Logger                      // nil: discarded
	Now      func() time.Time                  // nil: time.Now
	Loops    int                               // at least 1
	Permits  chan struct{}                     // its capacity is how many TLS handshakes may compute at a time; nil: one
	// Relay connects to a node through another balancer. An error that wraps syscall.EAGAIN says that it has no room now. Nil: there is none.
	Relay func(context.Context, *roost.Way) (net.Conn, error)
	// DrainTime is all of --drain, for advice in the log. A part may have passed when Drain is called.
	DrainTime time.Duration
	// Descriptors is the process's limit of open files (descriptors.go); 0: none.
	Descriptors int
	// Memory is the process's limit in bytes; 0: none.
	Memory int64
	// StreamMemory is how many bytes the streams of HTTP/2 clients may hold (h2_memory.go); 0: any number.
	StreamMemory int64
}

// Engine serves HTTP and TCP on its loops.
type Engine struct {
	opts    Options
	started time.Time
	loops   []*loop
	ended   atomic.Bool

	ctx            context.Context // ends with Run, for goroutines that loops start
	cancel         context.CancelFunc
	running        sync.WaitGroup // the loops
	background     sync.WaitGroup // goroutines that they started
	handshakeSlots chan struct{}  // holds an element for each TLS handshake that computes

	mu        sync.Mutex // guards the three below; taken for each listener, never for a connection
	listeners map[*listener]struct{}
	draining  bool
	counts    map[roost.ListenerID]*listenerCounts // also of retired listeners

	descriptors descriptorBudget

	nodeTLS nodeConfigs
	lookups lookups
	abuses  [abuseKinds]atomic.Uint64

	abuseWarnings [abuseKinds]warning
	memoryWarning warning
	handshakeLog  handshakeLog

	// Panics counts connections that ended because of a bug. Each is logged.
	Panics atomic.Uint64
}

// warning limits the rate of a log message that clients can cause.
type warning struct{ next atomic.Int64 }

// due reports whether the message should be logged now: at most once in ten seconds, over all loops.
func (w *warning) due(mono int64) bool { return w.dueEvery(mono, 10*time.Second) }

func (w *warning) dueEvery(mono int64, every time.Duration) bool {
	next := w.next.Load()
	return mono >= next && w.next.CompareAndSwap(next, mono+int64(every))
}

// New makes an engine. It does nothing until Run.
func New(opts Options) (*Engine, error) {
	quiet := slog.New(slog.DiscardHandler)
	log := cmp.Or(opts.Log, quiet)
	return newEngine(opts, func() (kernel, error) {
		defer func() { log = quiet }() // all loops would say the same
		return openKernel(log)
	})
}

func newEngine(opts Options, open func() (kernel, error)) (*Engine, error) {
	if opts.Now == nil {
		opts.Now = time.Now
	}
	if opts.Log == nil {
		opts.Log = slog.New(slog.DiscardHandler)
	}
	if opts.Trace == nil {
		opts.Trace = func(*roost.Record, *roost.Trace) {}
	}
	if opts.Record == nil {
		opts.Record = func(*roost.Record) {}
	}
	e := &Engine{opts: opts, started: opts.Now(), listeners: map[*listener]struct{}{}, counts: map[roost.ListenerID]*listenerCounts{},
		handshakeSlots: make(chan struct{}, max(cap(opts.Permits), 1))}
	e.descriptors.setLimit(opts.Descriptors, opts.Loops)
	e.nodeTLS.of = map[roost.Digest]*tls.Config{}
	e.nodeTLS.slots = make(chan struct{}, cap(e.handshakeSlots))
	e.ctx, e.cancel = context.WithCancel(context.Background())
	for i := range max(opts.Loops, 1) {
		k, err := open()
		if err != nil {
			for _, l := range e.loops {
				l.kernel.release()
			}
			return nil, fmt.Errorf("open an event loop: %w", err)
		}
		e.loops = append(e.loops, newLoop(e, i, k))
	}
	return e, nil
}

// Run runs the loops until ctx ends. Every Serve must have returned before that.
func (e *Engine) Run(ctx context.Context) error {
	for _, l := range e.loops {
		e.running.Go(l.run)
	}
	<-ctx.Done()
	e.cancel()
	e.ended.Store(true)
	for _, l := range e.loops {
		l.post(func(*loop) {}) // wakes it
	}
	e.running.Wait()
	e.background.Wait()
	return nil
}

// Serve accepts connections from source until Retire, Drain, HandOver or the end of ctx. id is the listener's in the
// snapshots. If source has a method Sockets() []net.Listener, each of them gets a loop. tlsConfig is asked for each
// connection and returns nil for clear text; it may be nil itself. An id may be served again while connections of its
// retired listener live on.
//
// Serve returns when the last connection has ended. The end of ctx cuts them off; otherwise they
// finish. The error is the listener's, and nil after any of these ends.
func (e *Engine) Serve(ctx context.Context, source net.Listener, id roost.ListenerID, tlsConfig func() *tls.Config) error {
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
	err := ln.assignSockets()
	if err != nil {
		ln.drain(0, true)
	}
	select {
	case <-ln.socketsClosed:
	case <-ctx.Done():
		ln.drain(1, true)
		<-ln.socketsClosed
		ln.cut()
	}
	ln.release()
	select {
	case <-ln.empty:
	case <-ctx.Done():
		ln.cut()
		<-ln.empty
	}
	e.mu.Lock()
	delete(e.listeners, ln)
	e.mu.Unlock()
	return err
}

// register reports false when the engine drains.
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

// Retire ends one listener: it stops accepting, answers current requests with Connection: close, and closes idle
// connections. Tunnels live on until they end by themselves. Serve returns after the last connection. Retire does not
// wait, and may be repeated.
func (e *Engine) Retire(id roost.ListenerID) {
	for _, ln := range e.allListeners() {
		if ln.id == id {
			ln.drain(idleGrace, false)
		}
	}
}

// Drain ends all listeners as Retire does. When ctx ends it cuts off the connections that are left, mostly tunnels, and
// the error says how many. Clients that follow their owners are sent away before its deadline.
func (e *Engine) Drain(ctx context.Context) error { return e.shutdown(ctx, idleGrace, false) }

// HandOver is Drain for listeners whose sockets another process serves, too. They are closed at once, and the other
// process gets the connections that the kernel has queued. Clients are sent away as late as their pool's rate allows.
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
	cut := 0
	for _, ln := range listeners {
		select {
		case <-ln.empty:
			continue
		case <-ctx.Done():
		}
		cut += ln.cut()
	}
	if cut > 0 {
		return fmt.Errorf("%d connections cut off", cut)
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

// Connections returns how many client connections a listener has open. It counts those from before it was retired.
func (e *Engine) Connections(id roost.ListenerID) int64 { return e.countsOf(id).connCount.Load() }

func (e *Engine) countsOf(id roost.ListenerID) *listenerCounts {
	e.mu.Lock()
	defer e.mu.Unlock()
	return cmp.Or(e.counts[id], &listenerCounts{})
}

// Loops returns the figures of each loop.
func (e *Engine) Loops() []roost.LoopStats {
	all := make([]roost.LoopStats, len(e.loops))
	for i, l := range e.loops {
		s := &l.stats
		all[i] = roost.LoopStats{Turns: s.turns.Load(), LongestTurn: time.Duration(s.longest.Swap(0)), Connections: l.clientCount.Load(),
			Accepted: s.accepted.Load(), Given: s.given.Load(), Resting: s.resting.Load(),
			Shaken: s.shaken.Load(), Unshaken: s.unshaken.Load(), Shaking: s.shaking.Load()}
	}
	return all
}

var errNotSocket = errors.New("not a socket")
