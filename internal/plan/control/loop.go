package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/machine/idle"
	"roost/internal/plan/catchup"
	"roost/internal/plan/loads"
)

const (
	// tickEvery is the interval at which live counters are read. Request outcomes affect a node's
	// health within 100 ms, at a cost of 30 to 70 µs of CPU per tick per 1,000 nodes.
	tickEvery      = loads.TickEvery
	ticksPerCensus = 5

	// minClockStep is the smallest change of the clock's offset that counts as a step. Smaller ones occur
	// when the thread is interrupted while it reads the clock.
	minClockStep = 100 * time.Millisecond

	// inboxLen is the length of the queues of events and of probe results. Most steps take under a microsecond, and
	// publishing 1,000 nodes takes 0.2 ms, so the queue fills only while a large table is built.
	// Senders then wait.
	inboxLen = 1024
)

// ErrStopped is returned by methods that wait for the loop once Run has returned.
var ErrStopped = errors.New("control loop has stopped")

// Options configures a Loop.
type Options struct {
	Snapshot *atomic.Pointer[core.Snapshot] // where snapshots are published
	Log      *slog.Logger                   // nil discards the log
	Clock    mono.Clock                     // nil means mono.Read
	Origin   Origin
	Version  string // reported by Status
	// Activity lets the loop stop ticking. Requests and changes of Condition must be noted in it.
	// With nil, the loop always ticks.
	Activity *idle.Activity

	// The callbacks below run on the goroutine of Run and must not block. Each may be nil.

	// Targets and ProbeNow give work to the prober.
	Targets  func([]core.Target)
	ProbeNow func(pool core.PoolID, node core.NodeID, awaited bool)
	// Keep stores the manifest now in effect and its new tables. The next process starts from them,
	// so that a restart moves no keys. That process must supply edits and listings before its first
	// configuration.
	Keep func(*core.Manifest, []*core.Table)
	// SeatChanged saves the Seat for the next process.
	SeatChanged func(Seat)
	// PublishTopic, ReportLoad, SetMissing and Propose perform the actions of the same names, which communicate
	// with peers and the store.
	PublishTopic func(message any)
	ReportLoad   func(loads.Report)
	SetMissing   func(catchup.Kind, []catchup.Want)
	Propose      func(*core.Manifest, []*core.Table)
	// Listeners receives the listeners of the next snapshot before it is published, if they have
	// changed.
	Listeners func([]core.ListenerView)
	// Announced receives all members' announcements whenever they change. Saved announcements are
	// delivered with the first event.
	Announced func([]core.Announcer)
	// Published is called after each new snapshot.
	Published func()
	// Condition is called on every tick.
	Condition func() Condition
	// Census is called twice a second to produce a Counted event.
	Census func() []core.Census
}

// Loop drives a World. Create it with New and call Run once.
type Loop struct {
	opts    Options
	world   *World // owned by Run
	ticks   uint64
	inbox   chan message
	results chan core.ProbeResult // probe results; apart from inbox, so that they need no allocation
	batch   ProbedTogether        // reused by takeResults
	done    chan struct{}         // closed when Run has returned
	facts   atomic.Pointer[Facts]
}

// message is an event or a read of the World, with an optional channel for the result.
type message struct {
	event  Event
	read   func(*World) // set instead of event; produces no actions
	answer chan<- error
}

// New returns a Loop that has no configuration yet.
func New(o Options) *Loop {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Clock == nil {
		o.Clock = mono.Read
	}
	return &Loop{opts: o, world: NewWorld(o.Origin), inbox: make(chan message, inboxLen), results: make(chan core.ProbeResult, inboxLen),
		done: make(chan struct{})}
}

// Run owns the World and processes events until ctx is done. It always returns nil.
func (l *Loop) Run(ctx context.Context) error {
	defer close(l.done)
	tick := l.opts.Activity.NewTimer(tickEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case r := <-l.results:
			l.batch.Results = append(l.batch.Results, r)
			l.takeResults(tick)
		case m := <-l.inbox:
			l.takeResults(tick) // they may have been submitted before m
			var err error
			if m.read != nil {
				m.read(l.world)
			} else {
				err = l.Step(m.event)
				if l.needsTicks() {
					tick.Wake()
				}
			}
			if m.answer != nil {
				m.answer <- err
			}
		case <-tick.C:
			l.Tick()
			tick.Prompt = l.world.hasGroups // the leader must soon learn that a single request has opened a room
			tick.Next(l.needsTicks())
		}
	}
}

// takeResults processes all probe results that have arrived, in one step.
func (l *Loop) takeResults(tick *idle.Timer) {
	for range len(l.results) {
		l.batch.Results = append(l.batch.Results, <-l.results)
	}
	if len(l.batch.Results) == 0 {
		return
	}
	l.Step(&l.batch)
	clear(l.batch.Results)
	l.batch.Results = l.batch.Results[:0]
	if l.needsTicks() {
		tick.Wake()
	}
}

// Step processes one event, and returns an error if it was refused. Step, Tick and World are for Run, and
// for a simulation that calls them in its place.
func (l *Loop) Step(e Event) error {
	now, offset := l.opts.Clock()
	if time.Duration(offset-l.world.offset).Abs() >= minClockStep {
		l.perform(l.world.Step(now, ClockSet{offset}))
	}
	return l.perform(l.world.Step(now, e))
}

// Tick does the work that is due every [loads.TickEvery].
func (l *Loop) Tick() {
	l.ticks++
	if l.ticks%ticksPerCensus == 1 && l.opts.Census != nil {
		l.Step(Counted{l.opts.Census()})
	}
	t := Tick{}
	if l.opts.Condition != nil {
		t.Condition = l.opts.Condition()
	}
	l.Step(t)
}

// World returns the state that Step changes.
func (l *Loop) World() *World { return l.world }

// needsTicks reports whether there is work that cannot wait for the next tick of an idle process.
func (l *Loop) needsTicks() bool { return l.world.QuietUntil() < l.opts.Clock.Now().Add(idle.Period) }

// Configure applies cfg and listed together, and returns once the snapshot is published. The caller
// must not modify cfg afterwards. On error nothing has changed, except that cfg may still be
// applied if the error is that ctx is done.
func (l *Loop) Configure(ctx context.Context, cfg *core.Config, listed ...core.Listing) error {
	return l.Handle(ctx, ConfiguredAndListed{Configured{cfg}, listed})
}

// Edit replaces the operator edits and, like Configure, waits for the snapshot. Edits that arrive
// before the first configuration are applied with it.
func (l *Loop) Edit(ctx context.Context, e *core.Edits) error { return l.Handle(ctx, Edited{e}) }

// List replaces a node source's listing for one pool. It otherwise behaves like Edit.
func (l *Loop) List(ctx context.Context, listing core.Listing) error {
	return l.Handle(ctx, Listed{listing})
}

// Handle submits an event and waits until it has been processed.
func (l *Loop) Handle(ctx context.Context, e Event) error { return l.await(ctx, message{event: e}) }

// await submits a message and waits for its result.
func (l *Loop) await(ctx context.Context, m message) error {
	answer := make(chan error, 1)
	m.answer = answer
	select {
	case l.inbox <- m:
	case <-ctx.Done():
		return fmt.Errorf("wait for the control loop: %w", context.Cause(ctx))
	case <-l.done:
		return ErrStopped
	}
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return fmt.Errorf("wait for the control loop: %w", context.Cause(ctx))
	case <-l.done:
	}
	select {
	case err := <-answer: // Run may have replied just before returning
		return err
	default:
		return ErrStopped
	}
}

// Probed submits a probe result. It waits while the queue of results is full.
func (l *Loop) Probed(r core.ProbeResult) {
	select {
	case l.results <- r:
	case <-l.done:
	}
}

// Status returns the current status. It is safe for concurrent use and does not wait for the loop.
// The caller must fill in Started, Ready, Draining and the listeners' bound addresses.
func (l *Loop) Status() core.Status {
	s := core.Status{Listeners: []core.ListenerStatus{}, Pools: []core.PoolStatus{}}
	if f := l.facts.Load(); f != nil {
		s = f.Status(l.opts.Clock.Now())
	}
	s.Version = l.opts.Version
	return s
}

// Yields reports whether this balancer must not lead because another balancer had its name first.
// It is safe for concurrent use.
func (l *Loop) Yields() bool {
	f := l.facts.Load()
	return f != nil && f.yields
}

// OutOfSync reports whether this balancer has lacked its peers' tables or addresses for some
// seconds, while a peer that takes clients has them. It is safe for concurrent use.
func (l *Loop) OutOfSync() bool {
	f := l.facts.Load()
	return f != nil && f.outOfSync
}

// ReachesAllBalancers reports whether every voter that may still be serving is reachable. A partner
// that has been given up does not count. It is safe for concurrent use.
func (l *Loop) ReachesAllBalancers() bool {
	f := l.facts.Load()
	return f != nil && f.reachesAll
}

// perform carries out the actions of one step. It returns an error if the event was refused.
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
		case SeatChanged:
			if l.opts.SeatChanged != nil {
				l.opts.SeatChanged(a.Seat)
			}
		case PublishTopic:
			if l.opts.PublishTopic != nil {
				l.opts.PublishTopic(a.Body)
			}
		case ReportLoad:
			if l.opts.ReportLoad != nil {
				l.opts.ReportLoad(a.Report)
			}
		case SetMissing:
			if l.opts.SetMissing != nil {
				l.opts.SetMissing(a.Kind, a.Wants)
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
		case ProbeNow:
			if l.opts.ProbeNow != nil {
				l.opts.ProbeNow(a.Pool, a.Node, a.Awaited)
			}
		case Refuse:
			err = a.Err
		case Log:
			l.opts.Log.LogAttrs(context.Background(), a.Level, a.Message, a.Attrs...)
		}
	}
	return err
}
