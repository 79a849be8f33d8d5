// Package probe runs periodic health checks against nodes.
//
// Two probes of a target never overlap, even across a change of its settings. Results for a removed
// target are not reported, and Run returns only after all its goroutines have exited.
//
// A result is a single observation. Package health applies thresholds to turn results into a
// verdict.
package probe

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

const (
	// maxProbes is the maximum number of concurrent probes. A probe of an unresponsive node holds
	// its slot for the whole timeout, so with a timeout of half the interval, 500 nodes can hang
	// before other probes are delayed. 256 descriptors are also a small part of 1,024, the lowest
	// common limit.
	maxProbes = 256
)

// Options configures a Prober.
type Options struct {
	Report  func(core.ProbeResult) // receives every result; called concurrently, and the target's next probe waits for it
	Log     *slog.Logger           // nil discards the log
	Version string                 // Roost's version, for the User-Agent
	// Dial, if not nil, is called in place of d.DialContext, to resolve host names in its own way.
	Dial func(ctx context.Context, d *net.Dialer, network, addr string) (net.Conn, error)
}

// Prober probes a set of targets, each on its own schedule. Create it with New, set the targets
// with Set, and call Run once.
type Prober struct {
	report      func(core.ProbeResult)
	log         *slog.Logger
	userAgent   string
	dial        func(context.Context, *core.Target) (net.Conn, error)
	running     chan struct{} // semaphore for running probes
	cannotProbe atomic.Bool   // a local resource shortage has been logged
	changed     chan struct{} // signals that targets has changed

	mu         sync.Mutex // guards the fields below
	targets    []core.Target
	schedules  map[nodeKey]*schedule
	tlsConfigs map[core.Digest]*tls.Config // cache by NodeTLS.ID, cleared after each Set
}

type nodeKey struct {
	pool core.PoolID
	node core.NodeID
}

// schedule is the probe schedule of one target. Each runs on its own goroutine.
type schedule struct {
	target   core.Target
	cancel   context.CancelFunc
	probeNow chan struct{}   // capacity 1, so repeated calls of ProbeNow coalesce
	awaited  atomic.Bool     // clients wait for the result of one of those calls
	after    <-chan struct{} // closed when the schedule that this one replaces has ended
	done     chan struct{}
}

// New returns a Prober without targets.
func New(o Options) *Prober {
	p := &Prober{report: o.Report, log: o.Log, userAgent: "roost-probe/" + o.Version, dial: o.dial,
		running: make(chan struct{}, maxProbes), changed: make(chan struct{}, 1), schedules: map[nodeKey]*schedule{}, tlsConfigs: map[core.Digest]*tls.Config{}}
	if p.log == nil {
		p.log = slog.New(slog.DiscardHandler)
	}
	return p
}

// Run probes the targets until ctx is done. It then cancels all probes, waits for them and returns
// nil.
func (p *Prober) Run(ctx context.Context) error {
	var watches sync.WaitGroup
	defer watches.Wait()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-p.changed:
			p.apply(ctx, &watches)
		}
	}
}

// Set replaces the targets. An unchanged target keeps its schedule. The schedule of a target that
// was removed, or whose address or settings changed, is canceled immediately. Targets of kind
// HealthNone are not probed. Set never blocks and may be called before Run.
func (p *Prober) Set(targets []core.Target) {
	p.mu.Lock()
	p.targets = slices.Clone(targets)
	p.mu.Unlock()
	select {
	case p.changed <- struct{}{}:
	default: // a signal is already pending
	}
}

// ProbeNow requests an immediate probe of a node that appears to be failing. It never blocks, and
// ignores unknown nodes. Repeated calls are limited by the node's interval, or by the default
// interval if clients await the result.
func (p *Prober) ProbeNow(pool core.PoolID, node core.NodeID, awaited bool) {
	p.mu.Lock()
	s := p.schedules[nodeKey{pool, node}]
	p.mu.Unlock()
	if s == nil {
		return
	}
	if awaited {
		s.awaited.Store(true)
	}
	select {
	case s.probeNow <- struct{}{}:
	default:
	}
}

// apply starts schedules for new targets and cancels those of removed targets.
func (p *Prober) apply(ctx context.Context, watches *sync.WaitGroup) {
	p.mu.Lock()
	defer p.mu.Unlock()
	old := p.schedules
	p.schedules = make(map[nodeKey]*schedule, len(p.targets))
	clear(p.tlsConfigs)
	for _, t := range p.targets {
		key := nodeKey{t.Pool, t.Node}
		if t.Settings.Kind == core.HealthNone || p.schedules[key] != nil {
			continue
		}
		if s := old[key]; s != nil && reflect.DeepEqual(s.target, t) {
			p.schedules[key] = s
			delete(old, key)
			continue
		}
		s := &schedule{target: t, probeNow: make(chan struct{}, 1), done: make(chan struct{})}
		if before := old[key]; before != nil {
			s.after = before.done
		}
		var scheduleCtx context.Context
		scheduleCtx, s.cancel = context.WithCancel(ctx)
		p.schedules[key] = s
		watches.Go(func() { s.run(scheduleCtx, p) })
	}
	for _, s := range old {
		s.cancel()
	}
}

// run probes one target until ctx is done.
func (s *schedule) run(ctx context.Context, p *Prober) {
	defer close(s.done)
	defer s.cancel()
	if s.after != nil {
		<-s.after
	}
	var timing Timing
	var last Dialect
	var began time.Time // of the last probe
	timer := time.NewTimer(timing.First(&s.target, rand.Float64()))
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-s.probeNow:
			awaited := s.awaited.Swap(false)
			if !timing.Hurry(time.Now()) {
				if wait, ok := timing.Advance(time.Since(began)); ok && awaited {
					timer.Reset(wait)
				}
				continue
			}
		}
		if ctx.Err() != nil {
			return // select chose another ready case over ctx.Done
		}
		began = time.Now()
		p.probe(ctx, &s.target, &last)
		timer.Reset(timing.Next(time.Since(began), rand.Float64()))
	}
}

// Check probes t once, for callers that have their own schedule, and returns the reason for a
// failure or "". It does not require Run. ok is false if the probe was canceled or failed for a
// local reason, and so is no evidence about the node. Pass the same last for all checks of a node.
func (p *Prober) Check(ctx context.Context, t *core.Target, last *Dialect) (reason string, ok bool) {
	_, err := p.check(ctx, t, last)
	if err == nil {
		return "", true
	}
	return sanitize(err.Error()), ctx.Err() == nil && !isLocal(err)
}

// probe probes t once and reports the result, unless ctx is done or the probe failed for a local
// reason.
func (p *Prober) probe(ctx context.Context, t *core.Target, last *Dialect) {
	select {
	case p.running <- struct{}{}:
	case <-ctx.Done():
		return
	}
	memory, err := p.check(ctx, t, last)
	otherPortOpen := errors.Is(err, syscall.ECONNREFUSED) && p.mayListenElsewhere(ctx, t)
	<-p.running
	if ctx.Err() != nil {
		return
	}
	if isLocal(err) {
		if !p.cannotProbe.Swap(true) {
			p.log.Error("cannot run health checks: this machine lacks the resources to connect", "error", err)
		}
		return
	}
	if p.cannotProbe.Swap(false) {
		p.log.Info("health checks resumed")
	}
	r := core.ProbeResult{Pool: t.Pool, Node: t.Node, Addr: t.Addr, OK: err == nil, At: mono.Now(), Memory: memory}
	if err != nil {
		r.Reason = sanitize(err.Error())
		r.Refused = machineAnswered(err)
		_, broken := errors.AsType[connectionError](err)
		r.Connected = !broken
		r.NotListening = errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ENOENT)
		r.OtherPortOpen = otherPortOpen
	}
	if e, ok := errors.AsType[classifiedError](err); ok {
		r.Failure = e.failure
	}
	p.report(r)
}

// mayListenElsewhere reports whether any of t.OtherAddrs does not refuse a connection.
func (p *Prober) mayListenElsewhere(ctx context.Context, t *core.Target) bool {
	ctx, cancel := context.WithTimeout(ctx, t.Settings.Timeout)
	defer cancel()
	return slices.ContainsFunc(t.OtherAddrs, func(addr string) bool {
		other := *t
		other.Addr = addr
		c, err := p.dial(ctx, &other)
		if err == nil {
			c.Close()
		}
		return !errors.Is(err, syscall.ECONNREFUSED)
	})
}
