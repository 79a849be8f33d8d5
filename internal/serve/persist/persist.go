// Package persist brings what a balancer decides into its store, and what others decided out of it.
//
// A store is of one of two kinds. [Local] belongs to one balancer, which serves by what it decided at once and stores it afterwards.
// [Shared] belongs to several and has the last word: what the leader proposes is in force once it is stored under its lease.
//
// Guarantee: no call of a store is unbounded, control waits for none, and a store that fails is noticed even when nobody changes
// anything.
//
// Trap: a call that failed may have been carried out. To publish again what is in force is no error, so it is simply repeated.
package persist

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"roost"
	"roost/internal/plan/control"
	"roost/internal/plan/place"
	"roost/internal/plan/tablecache"
	"roost/internal/store"
	"roost/internal/store/sqlstore"
)

// callLimit bounds one call of the store: SQLite waits 2 s for a lock, and one that needs longer than this for a few pages is not one
// to wait for.
const callLimit = 5 * time.Second

// Storage is what a balancer needs of either kind of store.
type Storage interface {
	Keep(*roost.Manifest, []*roost.Table)                // what is in force from now on. It does not wait
	Propose(*roost.Manifest, []*roost.Table)             // what is to be in force once the store has it. It does not wait
	Published() (*roost.Manifest, []*roost.Table, error) // what any process stored last; nil: nothing yet
	Load() (*roost.Edits, error)
	Save(before, after *roost.Edits) error
	Settle(context.Context) // waits until all is stored, or the store fails: then, too, the balancer goes on

	Run(context.Context) error    // stores what waits until ctx ends, and then once more
	Follow(context.Context) error // watches what other balancers do until ctx ends
	Look()                        // at what others changed, now

	Pause()   // another process writes from now on
	Resume()  // that process failed
	Release() // lets another balancer have the store's file while this one still ends
	Status() roost.StoreStatus
	Close() error
}

// Options are what a Storage is given. Its functions are not called before Run.
type Options struct {
	Tables *tablecache.Cache
	Log    *slog.Logger
	Found  func(rev uint64) // is told the revision of the edits that each look at the store finds

	// Only a shared store uses these.
	Self    roost.Incarnation
	MayLead func() bool
	Handle  func(control.Event) // ManifestReceived, ProposalFailed and LeaseChanged
}

// New returns a [Local] or a [Shared]. claim keeps other balancers from the store's file; nil: there is none.
func New(s store.Store, claim *sqlstore.Claim, o Options) Storage {
	if s.Shared() {
		return newShared(s, o)
	}
	return &Local{writer: newWriter(s, o), claim: claim, CheckEvery: checkEvery}
}

// writer is what both kinds have in common.
type writer struct {
	o     Options
	store store.Store
	wake  chan struct{} // has an element when something waits

	mu      sync.Mutex            // guards all below
	waiting *roost.Manifest       // not stored yet: only the latest, so this cannot grow
	stored  map[roost.Digest]bool // tables that the store has
	paused  bool                  // another process writes
	fault   string                // why the store cannot be used now; "": it can
	tried   chan struct{}         // closed, and made anew, when waiting was tried to be stored, or dropped
}

func newWriter(s store.Store, o Options) writer {
	return writer{o: o, store: s, wake: make(chan struct{}, 1), stored: map[roost.Digest]bool{}, tried: make(chan struct{})}
}

func (w *writer) wakeRun() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

func (w *writer) enqueue(m *roost.Manifest) {
	w.mu.Lock()
	w.waiting = m
	w.mu.Unlock()
	w.wakeRun()
}

// publish stores what waits. lease says by which right, and keep whether it still waits after an error. It returns what was sent, or
// nil when nothing was, or it is sent again at once.
func (w *writer) publish(lease func(*roost.Manifest) store.Lease, keep func(error) bool) (m *roost.Manifest, sent map[roost.Digest][]byte, err error) {
	w.mu.Lock()
	m, stored := w.waiting, w.stored
	if w.paused {
		m = nil
	}
	w.mu.Unlock()
	if m == nil {
		return nil, nil, nil
	}
	by := lease(m)
	sent = w.o.Tables.Missing(m, func(d roost.Digest) bool { return stored[d] })
	err = w.do(func(ctx context.Context) error { return w.store.Publish(ctx, by, m, sent) })
	again := store.KindOf(err) == store.Conflict && len(stored) > 0 // it may have other tables than was thought: it is given all, once
	w.mu.Lock()
	if !again && (err == nil || !keep(err)) && w.waiting == m {
		w.waiting = nil
	}
	if err == nil || declined(err) {
		w.stored = map[roost.Digest]bool{}
	}
	if err == nil {
		for _, d := range m.Tables {
			w.stored[d] = true
		}
	}
	w.wakeSettle()
	w.mu.Unlock()
	if again {
		w.wakeRun()
		return nil, nil, nil
	}
	return m, sent, err
}

// wakeSettle is called with mu held.
func (w *writer) wakeSettle() {
	close(w.tried)
	w.tried = make(chan struct{})
}

func (w *writer) Settle(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	for {
		w.mu.Lock()
		done, tried := w.waiting == nil || w.fault != "" || w.paused, w.tried
		w.mu.Unlock()
		if done {
			return
		}
		select {
		case <-tried:
		case <-ctx.Done():
			return
		}
	}
}

func (w *writer) Save(before, after *roost.Edits) error {
	return w.do(func(ctx context.Context) error { return w.store.Save(ctx, before, after) })
}

func (w *writer) Load() (e *roost.Edits, err error) {
	err = w.call(func(ctx context.Context) error { e, err = w.store.Load(ctx); return err })
	return e, err
}

// published does the work of Published. unreadable is asked about a table that cannot be read; when it returns nil, that is left out.
func (w *writer) published(unreadable func(roost.PoolID, error) error) (m *roost.Manifest, tables []*roost.Table, err error) {
	var encoded map[roost.Digest][]byte
	err = w.call(func(ctx context.Context) error { m, encoded, err = w.store.Published(ctx, w.o.Tables.Has); return err })
	if err != nil {
		return nil, nil, err
	}
	stored := map[roost.Digest]bool{}
	if m != nil {
		readable := &roost.Manifest{Epoch: m.Epoch, Voters: m.Voters, Silent: m.Silent, Tables: map[roost.PoolID]roost.Digest{}}
		for _, id := range slices.Sorted(maps.Keys(m.Tables)) {
			d := m.Tables[id]
			t, err := w.read(id, d, encoded[d])
			if err != nil {
				if err = unreadable(id, err); err != nil {
					return nil, nil, err
				}
				continue
			}
			tables, readable.Tables[id], stored[d] = append(tables, t), d, true
		}
		m = readable
	}
	w.mu.Lock()
	w.stored = stored
	w.mu.Unlock()
	return m, tables, nil
}

func (w *writer) read(pool roost.PoolID, d roost.Digest, encoded []byte) (*roost.Table, error) {
	if t := w.o.Tables.Get(d); t != nil {
		return t.Table, nil
	}
	t, err := place.Decode(encoded)
	if err == nil && (t.Pool != pool || t.Digest != d) {
		err = fmt.Errorf("it is %v of pool %q", t.Digest, t.Pool)
	}
	return t, err
}

func (w *writer) Pause() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.paused = true
}

func (w *writer) Resume() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.paused = false
	w.wakeRun()
}

// declined reports whether an error is that of a store that works.
func declined(err error) bool {
	e, ok := errors.AsType[*store.Error](err)
	return ok && (e.Kind == store.Conflict || e.Kind == store.Fenced || e.Kind == store.Held)
}

// do makes a call that changes something, and notes whether the store works.
func (w *writer) do(f func(context.Context) error) error {
	err := w.call(f)
	w.note(err)
	return err
}

// note takes the outcome of a call, which says whether the store works.
func (w *writer) note(err error) {
	fault := ""
	if err != nil && !declined(err) {
		fault = err.Error()
	}
	w.mu.Lock()
	before := w.fault
	w.fault = fault
	w.mu.Unlock()
	switch {
	case fault != "" && fault != before:
		w.o.Log.Error("changes cannot be kept now, and are refused; traffic goes on", "error", err)
	case fault == "" && before != "":
		w.o.Log.Info("the store works again", "store", name(w.store))
		w.wakeRun() // what waits need not wait for the next check
	}
}

// call bounds a call. It goes on when the request that needs it is cancelled: of a call that was broken off nobody knows whether it was
// carried out.
func (w *writer) call(f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), callLimit)
	defer cancel()
	err := f(ctx)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("store %s did not answer within %v", name(w.store), callLimit)
	}
	return err
}

// Status has a Fault while changes cannot be kept.
func (w *writer) Status() roost.StoreStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	return roost.StoreStatus{Kind: w.store.Kind(), Path: w.store.Path(), Fault: w.fault}
}

func (w *writer) Close() error { return w.store.Close() }

func name(s store.Store) string {
	if s.Path() != "" {
		return s.Path()
	}
	return s.Kind()
}
