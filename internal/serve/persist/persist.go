// Package persist writes a balancer's tables and edits to its store, and reads those written by
// other balancers.
//
// There are two kinds of store. A [Local] store belongs to one balancer, which uses new tables
// immediately and stores them afterwards. A [Shared] store is used by several balancers and is
// authoritative: the leader's proposal takes effect only once it is stored under the leader's
// lease, unless the store fails.
//
// Every call to the store has a timeout, and the control loop never waits for one. A failing store
// is detected even when nothing changes.
//
// A call that returned an error may still have taken effect. Publishing the current manifest again
// is not an error, so a failed publish is simply retried.
package persist

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"runtime"
	"slices"
	"sync"
	"time"

	"roost/internal/core"
	"roost/internal/machine/idle"
	"roost/internal/plan/control"
	"roost/internal/plan/edits/ledger"
	"roost/internal/plan/tables/tablecache"
	"roost/internal/store"
	"roost/internal/store/mirror"
	"roost/internal/store/sqlstore"
)

// callLimit is the timeout for one call to the store. SQLite waits up to 2 s for a lock, and a
// store that needs longer than callLimit for a few pages is not worth waiting for.
const callLimit = 5 * time.Second

// Storage is the balancer's interface to either kind of store.
type Storage interface {
	// Keep records tables that are now in effect. It does not block.
	Keep(*core.Manifest, []*core.Table)
	// Propose submits tables that take effect once they are stored. It does not block.
	Propose(*core.Manifest, []*core.Table)
	// Published returns the tables that any process stored last, or nil if there are none yet.
	Published() (*core.Manifest, []*core.Table, error)
	ledger.Store
	// Settle waits until all pending tables are stored or the store fails. The balancer continues
	// in either case.
	Settle(context.Context)

	// Run writes pending tables until ctx is done, and then one last time.
	Run(context.Context) error
	// Follow watches for other balancers' changes until ctx is done.
	Follow(context.Context) error

	// Pause stops writing, because another process takes over.
	Pause()
	// Resume undoes Pause after that process has failed.
	Resume()
	// Release lets another balancer claim the store's file while this one is still shutting down.
	Release()
	Status() core.StoreStatus
	Close() error
}

// Options configures a Storage. The callbacks are not called before Run.
type Options struct {
	Tables *tablecache.Cache
	Log    *slog.Logger
	Found  func(rev uint64) // called with the revision of the stored edits at each check
	Freed  func(bytes int)  // called when cached tables have expired; may be nil
	// Activity slows the checks of a local store down, and is noted when a store fails. It may be nil.
	Activity *idle.Activity

	// Only a shared store uses these.
	Self    core.Incarnation
	MayLead func() bool
	Handle  func(control.Event) // receives ManifestReceived, LeaseChanged and the failures of proposals
}

// New returns a [Local] or a [Shared]. claim, which may be nil, keeps other balancers from using
// the store's file.
func New(s store.Store, claim *sqlstore.Claim, o Options) Storage {
	if s.Shared() {
		return newShared(s, o)
	}
	return &Local{writer: newWriter(s, o), claim: claim, CheckEvery: checkEvery}
}

// writer implements the parts common to Local and Shared.
type writer struct {
	o     Options
	store store.Store
	wake  chan struct{} // signals that there is work for Run

	mu          sync.Mutex           // guards the fields below
	waiting     *core.Manifest       // latest manifest not yet stored; earlier ones are dropped
	stored      map[core.Digest]bool // tables that are in the store
	paused      bool                 // another process has taken over writing
	fault       string               // why the store is unusable; empty if it works
	writeFailed bool                 // the last write has failed, so no successful read ends the fault
	faultAt     time.Time            // when a call last failed
	tried       chan struct{}        // closed and replaced when waiting is attempted or dropped
}

func newWriter(s store.Store, o Options) writer {
	return writer{o: o, store: s, wake: make(chan struct{}, 1), stored: map[core.Digest]bool{}, tried: make(chan struct{})}
}

func (w *writer) wakeRun() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// expireTables frees the tables that peers no longer need. It is part of each check.
func (w *writer) expireTables() {
	if n := w.o.Tables.Expire(time.Now()); n > 0 && w.o.Freed != nil {
		w.o.Freed(n)
	}
}

func (w *writer) enqueue(m *core.Manifest) {
	w.mu.Lock()
	w.waiting = m
	w.mu.Unlock()
	w.wakeRun()
}

// publish stores the pending manifest. lease returns the lease to write it under, and keep reports
// whether the manifest stays pending after an error. publish returns the manifest and tables that
// it sent, or nil if it sent nothing or has scheduled an immediate retry.
func (w *writer) publish(lease func(*core.Manifest) store.Lease, keep func(error) bool) (m *core.Manifest, sent map[core.Digest][]byte, err error) {
	w.mu.Lock()
	m = w.waiting
	stored := w.stored
	if w.paused {
		m = nil
	}
	w.mu.Unlock()
	if m == nil {
		return nil, nil, nil
	}
	by := lease(m)
	sent = w.o.Tables.Missing(m, func(d core.Digest) bool { return stored[d] })
	err = w.do(func(ctx context.Context) error { return w.store.Publish(ctx, by, m, sent) })
	// After a conflict, w.stored may be wrong, so retry once with all tables.
	again := store.KindOf(err) == store.Conflict && len(stored) > 0
	w.mu.Lock()
	if !again && (err == nil || !keep(err)) && w.waiting == m {
		w.waiting = nil
	}
	if err == nil || declined(err) {
		w.stored = map[core.Digest]bool{}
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

// wakeSettle wakes the callers of Settle. The caller holds mu.
func (w *writer) wakeSettle() {
	close(w.tried)
	w.tried = make(chan struct{})
}

func (w *writer) Settle(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	for {
		w.mu.Lock()
		done := w.waiting == nil || w.fault != "" || w.paused
		tried := w.tried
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

func (w *writer) Save(before, after *core.Edits) error {
	return w.do(func(ctx context.Context) error { return w.store.Save(ctx, before, after) })
}

func (w *writer) Load() (e *core.Edits, err error) {
	err = w.call(func(ctx context.Context) error { e, err = w.store.Load(ctx); return err })
	return e, err
}

func (w *writer) Revision() (uint64, error) {
	var now store.Peek
	err := w.call(func(ctx context.Context) (err error) {
		now, err = w.store.Peek(ctx)
		return err
	})
	return now.Rev, err
}

func (w *writer) Copy(e *core.Edits) {
	if m, ok := w.store.(*mirror.Mirror); ok {
		m.RememberEdits(e)
	}
}

// published implements Published. It calls unreadable for each table that cannot be decoded, and
// omits the table if unreadable returns nil.
func (w *writer) published(unreadable func(core.PoolID, error) error) (m *core.Manifest, tables []*core.Table, err error) {
	var encoded map[core.Digest][]byte
	err = w.call(func(ctx context.Context) error { m, encoded, err = w.store.Published(ctx, w.o.Tables.Has); return err })
	if err != nil {
		return nil, nil, err
	}
	stored := map[core.Digest]bool{}
	if m != nil {
		readable := &core.Manifest{Epoch: m.Epoch, Voters: m.Voters, Unreachable: m.Unreachable, Tables: map[core.PoolID]core.Digest{}}
		for _, r := range w.readAll(m, encoded) {
			if r.err != nil {
				if err := unreadable(r.pool, r.err); err != nil {
					return nil, nil, err
				}
				continue
			}
			tables = append(tables, r.table)
			readable.Tables[r.pool] = r.table.Digest
			stored[r.table.Digest] = true
		}
		m = readable
	}
	w.mu.Lock()
	w.stored = stored
	w.mu.Unlock()
	return m, tables, nil
}

// tableResult is the result of reading the table of a pool.
type tableResult struct {
	pool  core.PoolID
	table *core.Table
	err   error
}

// tablesPerCore is the number of tables to decode that justifies another core. Only a start
// usually has that many.
const tablesPerCore = 100

// readAll reads the tables of m, and returns the results sorted by pool.
func (w *writer) readAll(m *core.Manifest, encoded map[core.Digest][]byte) []tableResult {
	results := make([]tableResult, len(m.Tables))
	for i, id := range slices.Sorted(maps.Keys(m.Tables)) {
		results[i].pool = id
	}
	cores := min(runtime.GOMAXPROCS(0), len(encoded)/tablesPerCore+1)
	var workers sync.WaitGroup
	for share := range slices.Chunk(results, len(results)/cores+1) {
		workers.Go(func() {
			for i := range share {
				r := &share[i]
				d := m.Tables[share[i].pool]
				r.table, r.err = w.read(r.pool, d, encoded[d])
			}
		})
	}
	workers.Wait()
	return results
}

func (w *writer) read(pool core.PoolID, d core.Digest, encoded []byte) (*core.Table, error) {
	if t := w.o.Tables.Get(d); t != nil {
		return t.Table, nil
	}
	t, err := w.o.Tables.Decode(pool, encoded)
	if err == nil && (t.Pool != pool || t.Digest != d) {
		err = fmt.Errorf("found table %v of pool %q instead", t.Digest, t.Pool)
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

// declined reports whether err is a rejection by a working store, rather than a store failure.
func declined(err error) bool {
	e, ok := errors.AsType[*store.Error](err)
	return ok && (e.Kind == store.Conflict || e.Kind == store.Fenced || e.Kind == store.Held)
}

// do performs a write and records whether the store works.
func (w *writer) do(f func(context.Context) error) error {
	began := time.Now()
	err := w.call(f)
	w.mu.Lock()
	w.writeFailed = (err != nil && !declined(err)) || (w.writeFailed && began.Before(w.faultAt))
	w.mu.Unlock()
	w.note(began, err)
	return err
}

// note updates the store's fault state from the result of a call. Calls overlap and can return in
// any order, so a success clears the fault only if its call began after the last failure.
func (w *writer) note(began time.Time, err error) {
	fault := ""
	if err != nil && !declined(err) {
		fault = err.Error()
	}
	w.mu.Lock()
	before := w.fault
	if fault != "" {
		w.faultAt = time.Now()
	} else if began.Before(w.faultAt) {
		fault = before
	}
	w.fault = fault
	w.mu.Unlock()
	switch {
	case fault != "" && fault != before:
		w.o.Activity.Note()
		w.o.Log.Error("the store is failing; changes are refused, but traffic is unaffected", "error", err)
	case fault == "" && before != "":
		w.o.Activity.Note()
		w.o.Log.Info("the store works again", "store", name(w.store))
		w.wakeRun() // write pending tables without waiting for the next check
	}
}

// call runs f with a timeout. It ignores cancellation of the request that caused it, because the
// outcome of an aborted call would be unknown.
func (w *writer) call(f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), callLimit)
	defer cancel()
	err := f(ctx)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("store %s did not answer within %v", name(w.store), callLimit)
	}
	return err
}

// Status returns the store's status. Fault is set while changes cannot be stored.
func (w *writer) Status() core.StoreStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	return core.StoreStatus{Kind: w.store.Kind(), Path: w.store.Path(), Fault: w.fault}
}

func (w *writer) Close() error { return w.store.Close() }

func name(s store.Store) string {
	if s.Path() != "" {
		return s.Path()
	}
	return s.Kind()
}
