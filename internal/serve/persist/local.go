package persist

import (
	"context"
	"time"

	"roost/internal/core"
	"roost/internal/store"
	"roost/internal/store/sqlstore"
)

// checkEvery is how often a local store is checked, and how soon a failed write is retried.
const checkEvery = 5 * time.Second

// Local is the Storage for a store that belongs to a single balancer. While its disk is full,
// changes are rejected but traffic continues.
type Local struct {
	writer
	claim      *sqlstore.Claim
	CheckEvery time.Duration        // must not be changed after Run starts
	checked    sqlstore.Fingerprint // of the file at the last successful check
}

func (l *Local) Keep(m *core.Manifest, tables []*core.Table) {
	l.o.Tables.Put(m, tables)
	l.enqueue(m)
}

// Propose is never called, because tables take effect without waiting for a local store.
func (l *Local) Propose(*core.Manifest, []*core.Table) {}

func (l *Local) Run(ctx context.Context) error {
	tick := l.o.Activity.NewTimer(l.CheckEvery)
	defer tick.Stop()
	for {
		select {
		case <-l.wake:
			if l.Status().Fault == "" { // otherwise the next check retries, to avoid hammering a broken store
				l.write()
			}
		case <-tick.C:
			l.check()
			tick.Next(l.Status().Fault != "")
		case <-ctx.Done():
			l.write()
			return nil
		}
	}
}

func (l *Local) write() {
	_, _, err := l.publish(func(*core.Manifest) store.Lease { return store.Lease{} }, func(err error) bool { return !declined(err) })
	if declined(err) {
		l.o.Log.Error("the store has newer tables than those in effect: another process is writing to it, or a backup was restored", "error", err)
	}
}

// check tests whether the store is readable and, after a fault, whether it is writable again.
func (l *Local) check() {
	l.expireTables()
	l.mu.Lock()
	failing := l.fault != ""
	paused := l.paused
	waits := l.waiting != nil
	l.mu.Unlock()
	file := l.claim.Fingerprint()
	atRest := !failing && !waits && !l.o.Activity.NotedWithin(l.CheckEvery)
	if paused || (atRest && file.Equal(l.checked)) {
		return
	}
	var now store.Peek
	began := time.Now()
	err := l.call(func(ctx context.Context) (err error) {
		now, err = l.store.Peek(ctx)
		if err == nil && failing && !waits {
			err = store.CheckWrite(ctx, l.store)
		}
		return err
	})
	// Only a write proves that a fault has ended.
	if err != nil || (failing && !waits) {
		l.note(began, err)
	}
	if err != nil {
		return
	}
	l.checked = file
	l.o.Found(now.Rev)
	if waits {
		l.write()
	}
}

// Published returns the stored manifest and tables. It omits unreadable tables: keys of their pools
// may move, but serving traffic matters more.
func (l *Local) Published() (*core.Manifest, []*core.Table, error) {
	return l.published(func(pool core.PoolID, err error) error {
		l.o.Log.Warn("a stored table cannot be used; keys of its pool may move", "pool", string(pool), "error", err)
		return nil
	})
}

func (l *Local) Pause() {
	l.Release()
	l.writer.Pause()
}

func (l *Local) Resume() {
	if l.claim != nil {
		if err := l.claim.Take(); err != nil {
			l.o.Log.Error("another balancer claimed the database in the meantime; stop one of the two balancers", "error", err)
		}
	}
	l.writer.Resume()
}

func (l *Local) Release() {
	if l.claim != nil {
		l.claim.Release()
	}
}

// Follow does nothing, because no other balancer uses the store.
func (l *Local) Follow(context.Context) error { return nil }
