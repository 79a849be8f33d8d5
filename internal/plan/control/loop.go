package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"roost"
	"roost/internal/plan/loads"
)

const (
	// tickEvery is how often live counters are read. What requests meet becomes a verdict within 100 ms, for 30 to 70 µs of CPU
	// per tick and 1,000 nodes.
	tickEvery      = loads.TickEvery
	ticksPerCensus = 5

	// inboxLen is how many events may wait. Most steps take less than a microsecond, and those that publish 1,000 nodes 0.2 ms,
	// so the inbox fills only while a large table is built. There is room for two seconds at 500 probes per second. Further
	// results are dropped and counted: the next probe says the same again.
	inboxLen = 1024
)

// ErrEnded is returned by methods that wait for the loop, once Run has ended.
var ErrEnded = errors.New("control has ended")

// Options are what a Loop is given.
type Options struct {
	Snapshot *atomic.Pointer[roost.Snapshot] // where snapshots are published
	Log      *slog.Logger                    // nil: discarded
	Now      func() time.Time                // nil: time.Now
	Origin   Origin
	Version  string // for Status

	// The functions below are called by the goroutine of Run, and must not block. Each may be nil.

	// Targets and Urge give work to the prober.
	Targets func([]roost.Target)
	Urge    func(roost.PoolID, roost.NodeID)
	// Keep stores a manifest that is in force now, and its new tables. The next process begins with them, so that a restart moves
	// no key. Edits and listings must then come before the first configuration.
	Keep func(*roost.Manifest, []*roost.Table)
	// Tell, ReportLoad, Fetch and Propose reach other balancers and the store, as the actions of these names say.
	Tell       func(say any)
	ReportLoad func(loads.Report)
	Fetch      func(from roost.MemberID)
	Propose    func(*roost.Manifest, []*roost.Table)
	// Listeners gets the listeners of the next snapshot before it is published, if they changed.
	Listeners func([]roost.ListenerView)
	// Announced gets all that members announce, when it changes. What was saved comes with the first event.
	Announced func([]roost.Announcer)
	// Published is called after each new snapshot.
	Published func()
	// Condition is called with every tick.
	Condition func() Condition
	// Census is called twice a second, for the event Counted.
	Census func() []roost.Census
}

// Loop drives a World. Make one with New and run it once.
type Loop struct {
	opts    Options
	start   time.Time
	inbox   chan message
	done    chan struct{} // closed when Run has returned
	facts   atomic.Pointer[Facts]
	dropped atomic.Uint64 // probe results that found the inbox full
}

// message is an event, or a look at the world, and where to send the outcome if someone waits for it.
type message struct {
	event  Event
	read   func(*World) // instead of an event; it causes no action
	answer chan<- error
}

// New makes a Loop without configuration.
func New(o Options) *Loop {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	return &Loop{opts: o, start: o.Now(), inbox: make(chan message, inboxLen), done: make(chan struct{})}
}

// Run owns the world until ctx ends; then it returns nil.
func (l *Loop) Run(ctx context.Context) error {
	defer close(l.done)
	w := NewWorld(l.opts.Origin)
	tick := time.NewTicker(tickEvery)
	defer tick.Stop()
	var dropped, ticks uint64
	for {
		select {
		case <-ctx.Done():
			return nil
		case m := <-l.inbox:
			var err error
			if m.read != nil {
				m.read(w)
			} else {
				err = l.perform(w.Step(l.now(), m.event))
			}
			if m.answer != nil {
				m.answer <- err
			}
		case <-tick.C:
			if ticks++; ticks%ticksPerCensus == 1 && l.opts.Census != nil {
				l.perform(w.Step(l.now(), Counted{l.opts.Census()}))
			}
			t := Tick{}
			if l.opts.Condition != nil {
				t.Condition = l.opts.Condition()
			}
			l.perform(w.Step(l.now(), t))
			if d := l.dropped.Load(); d != dropped {
				l.opts.Log.Warn("control was too busy for some health check results", "dropped", d-dropped)
				dropped = d
			}
		}
	}
}

// Configure applies cfg, which must not change afterwards, and returns once the snapshot was published. On an error
// everything stands as before; but if ctx ended first, cfg may still be applied. What is listed comes into force with it, as by List.
func (l *Loop) Configure(ctx context.Context, cfg *roost.Config, listed ...roost.Listing) error {
	return l.Handle(ctx, ConfiguredAndListed{Configured{cfg}, listed})
}

// Edit takes e in place of the edits before, as Configure does. Before the first configuration they are kept for it.
func (l *Loop) Edit(ctx context.Context, e *roost.Edits) error { return l.Handle(ctx, Edited{e}) }

// List takes what a source lists in a pool in place of what it listed there before, as Edit does.
func (l *Loop) List(ctx context.Context, listing roost.Listing) error {
	return l.Handle(ctx, Listed{listing})
}

// Handle hands over an event and waits for the end of its step.
func (l *Loop) Handle(ctx context.Context, e Event) error { return l.await(ctx, message{event: e}) }

// ClusterConfig returns the configuration with the pools that only other balancers have, and what sources list on all of them.
func (l *Loop) ClusterConfig(ctx context.Context) (*roost.Config, []roost.Listing, error) {
	type found struct {
		cfg      *roost.Config
		listings []roost.Listing
	}
	f, err := read(ctx, l, func(w *World) (f found) {
		f.cfg, f.listings = w.cluster.addPeerLists(w.cfg, w.listings)
		return f
	})
	return f.cfg, f.listings, err
}

// SavedPeers returns what other members list now, for the next process.
func (l *Loop) SavedPeers(ctx context.Context) ([]SavedPeer, error) {
	return read(ctx, l, (*World).peersToSave)
}

// CheckPeers returns a *roost.ChangeError if another balancer could not read a change.
func (l *Loop) CheckPeers(ctx context.Context, c roost.Change) error {
	refusal, _ := read(ctx, l, func(w *World) error { return w.checkPeers(c) }) // an end shows when the change is made
	return refusal
}

// InForce reports whether the table in force has what a change asked for. Where another balancer leads, that takes a moment.
func (l *Loop) InForce(ctx context.Context, c roost.Change) (bool, error) {
	return read(ctx, l, func(w *World) bool { return w.inForce(c) })
}

// read returns what f finds in the world. When ctx ends first, f may still run, and nobody gets its result.
func read[T any](ctx context.Context, l *Loop, f func(*World) T) (found T, err error) {
	result := make(chan T, 1)
	if err := l.await(ctx, message{read: func(w *World) { result <- f(w) }}); err != nil {
		return found, err
	}
	return <-result, nil
}

// await hands over a message and waits for its outcome.
func (l *Loop) await(ctx context.Context, m message) error {
	answer := make(chan error, 1)
	m.answer = answer
	select {
	case l.inbox <- m:
	case <-ctx.Done():
		return fmt.Errorf("wait for control: %w", context.Cause(ctx))
	case <-l.done:
		return ErrEnded
	}
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return fmt.Errorf("wait for control: %w", context.Cause(ctx))
	case <-l.done:
	}
	select {
	case err := <-answer: // the last thing that Run did
		return err
	default:
		return ErrEnded
	}
}

// Probed takes a probe's result. It never blocks; with the inbox full the result is dropped and counted.
func (l *Loop) Probed(r roost.ProbeResult) {
	select {
	case l.inbox <- message{event: Probed{r}}:
	default:
		l.dropped.Add(1)
	}
}

// Status returns the state of this moment, from any goroutine and without waiting for the loop. Started, Ready, Draining, and the
// addresses that listeners really have, are the caller's to fill in.
func (l *Loop) Status() roost.Status {
	s := roost.Status{Listeners: []roost.ListenerStatus{}, Pools: []roost.PoolStatus{}}
	if f := l.facts.Load(); f != nil {
		s = f.Status(l.opts.Now().UnixNano())
	}
	s.Version = l.opts.Version
	return s
}

// Yields reports whether another balancer had this one's name first, so that this one must not lead. It may be called from any
// goroutine.
func (l *Loop) Yields() bool {
	f := l.facts.Load()
	return f != nil && f.yields
}

// now is the Unix time at the start plus what the monotonic clock measured since: it never goes back.
func (l *Loop) now() int64 {
	return l.start.UnixNano() + l.opts.Now().Sub(l.start).Nanoseconds()
}

// perform does what the world decided. The error is that of a refused event.
func (l *Loop) perform(actions []Action) (err error) {
	for _, a := range actions {
		switch a := a.(type) {
		case Listeners:
			if l.opts.Listeners != nil {
				l.opts.Listeners(a.Views)
			}
		case Publish:
			l.opts.Snapshot.Store(a.Snapshot)
			if l.opts.Published != nil {
				l.opts.Published()
			}
		case Show:
			l.facts.Store(a.Facts)
		case Keep:
			if l.opts.Keep != nil {
				l.opts.Keep(a.Manifest, a.Tables)
			}
		case Tell:
			if l.opts.Tell != nil {
				l.opts.Tell(a.Body)
			}
		case ReportLoad:
			if l.opts.ReportLoad != nil {
				l.opts.ReportLoad(a.Report)
			}
		case Fetch:
			if l.opts.Fetch != nil {
				l.opts.Fetch(a.From)
			}
		case Propose:
			if l.opts.Propose != nil {
				l.opts.Propose(a.Manifest, a.Tables)
			}
		case Announced:
			if l.opts.Announced != nil {
				l.opts.Announced(a.By)
			}
		case Targets:
			if l.opts.Targets != nil {
				l.opts.Targets(a.Nodes)
			}
		case Urge:
			if l.opts.Urge != nil {
				l.opts.Urge(a.Pool, a.Node)
			}
		case Refuse:
			err = a.Err
		case Log:
			l.opts.Log.LogAttrs(context.Background(), a.Level, a.Message, a.Attrs...)
		}
	}
	return err
}
