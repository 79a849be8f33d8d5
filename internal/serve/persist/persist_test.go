package persist

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/plan/tables/place"
	"roost/internal/plan/tables/tablecache"
	"roost/internal/store"
	"roost/internal/store/mirror"
)

// faulty is a store whose writes fail with an injected error.
type faulty struct {
	store.Store
	shared bool
	mu     sync.Mutex // guards err
	err    error
}

func (f *faulty) Shared() bool { return f.shared }

func (f *faulty) fail(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
}

func (f *faulty) fault() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

func (f *faulty) Save(ctx context.Context, before, after *core.Edits) error {
	if err := f.fault(); err != nil {
		return err
	}
	return f.Store.Save(ctx, before, after)
}

func (f *faulty) Publish(ctx context.Context, l store.Lease, m *core.Manifest, tables map[core.Digest][]byte) error {
	if err := f.fault(); err != nil {
		return err
	}
	return f.Store.Publish(ctx, l, m, tables)
}

func (f *faulty) RegisterMember(ctx context.Context, m core.Member) ([]core.Member, error) {
	if err := f.fault(); err != nil {
		return nil, err
	}
	return f.Store.RegisterMember(ctx, m)
}

func options() Options {
	return Options{Tables: &tablecache.Cache{}, Log: slog.New(slog.DiscardHandler), Found: func(uint64) {}, Self: core.Incarnation{1},
		MayLead: func() bool { return true }, Handle: func(control.Event) {}}
}

func local(s store.Store) *Local { return New(s, nil, options()).(*Local) }

// leader returns a Shared that holds the lease, and the list of events that it sends to control.
func leader(t *testing.T, s *faulty) (*Shared, *[]control.Event) {
	t.Helper()
	events := new([]control.Event)
	o := options()
	o.Handle = func(e control.Event) { *events = append(*events, e) }
	l := New(s, nil, o).(*Shared)
	lease, err := s.AcquireLease(t.Context(), store.LeaseRequest{By: o.Self, TTL: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	l.setLease(lease, store.Peek{})
	*events = nil
	return l, events
}

// failedProposals counts the ProposalFailed events.
func failedProposals(events []control.Event) (n int) {
	for _, e := range events {
		if _, ok := e.(control.ProposalFailed); ok {
			n++
		}
	}
	return n
}

// run runs s until the returned function is called.
func run(t *testing.T, s Storage) (end func()) {
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	return func() {
		t.Helper()
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run() = %v, want nil", err)
		}
	}
}

// newManifest returns a manifest and a new table for each pool.
func newManifest(t *testing.T, seq uint64, pools ...core.PoolID) (*core.Manifest, []*core.Table) {
	t.Helper()
	m := &core.Manifest{Epoch: core.Epoch{Era: 1, Term: 1, Seq: seq}, Tables: map[core.PoolID]core.Digest{}}
	var tables []*core.Table
	for _, pool := range pools {
		table, err := place.Build(nil, place.Input{Pool: pool, Hash: place.HashFor("test"), Policy: core.Policy{Homes: 3}, Nodes: []core.Node{{ID: "a", Addr: "127.0.0.1:1", Weight: core.WeightOne}}})
		if err != nil {
			t.Fatal(err)
		}
		table.Epoch = m.Epoch
		m.Tables[pool], tables = table.Digest, append(tables, table)
	}
	return m, tables
}

func stored(t *testing.T, s store.Store) (e core.Epoch, tables int) {
	t.Helper()
	m, encoded, err := s.Published(t.Context(), func(core.Digest) bool { return false })
	if err != nil {
		t.Fatal(err)
	}
	if m != nil {
		e = m.Epoch
	}
	return e, len(encoded)
}

// slow is a store whose Publish blocks until unblock is closed.
type slow struct {
	store.Store
	unblock chan struct{}
	began   chan struct{} // has an element after the first Publish began
	saves   atomic.Int64
}

func newSlow() *slow {
	return &slow{Store: store.NewMemory(), unblock: make(chan struct{}), began: make(chan struct{}, 1)}
}

func (s *slow) Publish(ctx context.Context, l store.Lease, m *core.Manifest, tables map[core.Digest][]byte) error {
	s.saves.Add(1)
	select {
	case s.began <- struct{}{}:
	default:
	}
	select {
	case <-s.unblock:
		return s.Store.Publish(ctx, l, m, tables)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestTablesAreStoredAsynchronouslyAndCoalesced(t *testing.T) {
	s := newSlow()
	l := local(s)
	end := run(t, l)
	l.Keep(newManifest(t, 1, "fn"))
	<-s.began // Keep must not block while the store hangs
	for seq := uint64(2); seq <= 50; seq++ {
		l.Keep(newManifest(t, seq, "fn", "other"))
	}
	close(s.unblock)
	l.Settle(t.Context())
	end()
	if e, tables := stored(t, s); e.Seq != 50 || tables != 2 {
		t.Errorf("the store has epoch %v with %d tables, want sequence 50 with 2", e, tables)
	}
	if n := s.saves.Load(); n > 3 {
		t.Errorf("Publish was called %d times for 50 manifests, want at most 3", n)
	}
}

func TestHungStoreIsAFaultAndRetriesAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSlow()
		l := local(s)
		end := run(t, l)
		began := time.Now()
		l.Keep(newManifest(t, 1, "fn"))
		l.Settle(t.Context())
		if waited := time.Since(began); waited > callLimit {
			t.Errorf("Settle blocked for %v, want at most %v", waited, callLimit)
		}
		synctest.Wait()
		if l.Status().Fault == "" {
			t.Error("Status().Fault is empty while the store hangs, want a fault")
		}
		for seq := range uint64(1000) {
			l.Keep(newManifest(t, seq+2, "fn"))
		}
		time.Sleep(time.Minute) // on the fake clock
		if n := s.saves.Load(); n > 2*int64(time.Minute/checkEvery) {
			t.Errorf("Publish was called %d times in a minute, want at most %d", n, 2*int64(time.Minute/checkEvery))
		}
		close(s.unblock)
		time.Sleep(2 * checkEvery)
		if f := l.Status().Fault; f != "" {
			t.Errorf("fault after the store recovered = %q, want none", f)
		}
		end()
		if e, _ := stored(t, s); e.Seq != 1001 {
			t.Errorf("stored epoch = %v, want sequence 1001", e)
		}
	})
}

func TestPendingTablesAreStoredOnceDiskHasSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &faulty{Store: store.NewMemory()}
		l := local(s)
		end := run(t, l)
		s.fail(&store.Error{Kind: store.Full, Store: "it", Err: errors.New("the disk is full")})
		l.Keep(newManifest(t, 1, "fn"))
		synctest.Wait()
		if l.Status().Fault == "" {
			t.Error("Status().Fault is empty while the disk is full, want a fault")
		}
		s.fail(nil)
		began := time.Now()
		if err := l.Save(&core.Edits{}, &core.Edits{Rev: 1}); err != nil { // a successful write must trigger the pending table's retry
			t.Errorf("Save after the disk has space again: %v", err)
		}
		l.Settle(t.Context())
		if e, _ := stored(t, s); time.Since(began) > 0 || e.Seq != 1 {
			t.Errorf("Settle took %v and the stored epoch is %v, want no wait and sequence 1", time.Since(began), e)
		}
		end()
	})
}

// Restoring a backup replaces the database file, so tables that were already stored must be written again.
func TestFileWithUnexpectedTablesGetsAllTables(t *testing.T) {
	s := &faulty{Store: store.NewMemory()}
	l := local(s)
	l.Keep(newManifest(t, 1, "fn", "other"))
	l.write()
	s.Store = store.NewMemory()
	l.Keep(newManifest(t, 2, "fn", "other"))
	for range 2 {
		l.write()
	}
	if e, _ := stored(t, s); e.Seq != 2 {
		t.Errorf("stored epoch = %v, want sequence 2", e)
	}
}

func TestLeaderDetectsStoreRollback(t *testing.T) {
	s, events := leader(t, &faulty{Store: store.NewMemory(), shared: true})
	at := func(seq uint64) store.Peek { return store.Peek{Epoch: core.Epoch{Era: 1, Term: 1, Seq: seq}} }
	s.Keep(newManifest(t, 5, "fn"))
	s.handleCheck(at(5))
	s.Keep(newManifest(t, 6, "fn"))
	s.handleCheck(at(5)) // this poll began before the store had sequence 6
	if len(*events) != 0 {
		t.Fatalf("events after one stale poll = %+v, want none", *events)
	}
	s.handleCheck(at(5))
	if want := (control.LeaseChanged{Term: 1, Epoch: at(5).Epoch}); len(*events) != 1 || (*events)[0] != want {
		t.Errorf("events after the second stale poll = %+v, want only %+v", *events, want)
	}
}

func TestFailedWriteIsAFaultUntilItsTablesAreStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &faulty{Store: store.NewMemory(), shared: true}
		s, events := leader(t, f)
		defer run(t, s)()
		m, tables := newManifest(t, 1, "fn")
		f.fail(errors.New("full"))
		s.Propose(m, tables)
		synctest.Wait()
		if len(*events) != 1 || (*events)[0] != (control.ProposalUnconfirmed{Epoch: m.Epoch}) {
			t.Fatalf("events after a failed write = %v, want one ProposalUnconfirmed", *events)
		}
		interim, tables := newManifest(t, 2, "fn", "ws")
		s.Keep(interim, tables)
		poll := func() (fault string) {
			s.notePoll(time.Now(), nil)
			fault = s.Status().Fault
			s.handleCheck(store.Peek{})
			synctest.Wait()
			return fault
		}
		for range 3 {
			if fault := poll(); fault != "full" {
				t.Errorf("fault after a successful read = %q, want that of the write", fault)
			}
		}
		f.fail(nil)
		poll()
		if e, n := stored(t, f); e != interim.Epoch || n != 2 || s.Status().Fault != "" {
			t.Errorf("the store has %d tables of epoch %v, and the fault is %q; want 2 of %v, and none", n, e, s.Status().Fault, interim.Epoch)
		}
	})
}

// A leader may make a proposal before it learns that it has lost the lease. That proposal must not overwrite the work of a later term,
// even if the same balancer leads in that term.
func TestProposalFromEarlierLeaseIsFenced(t *testing.T) {
	for _, next := range []core.Incarnation{{1}, {9}} {
		f := &faulty{Store: store.NewMemory(), shared: true}
		s, events := leader(t, f)
		if err := f.Resign(t.Context(), s.lease); err != nil {
			t.Fatal(err)
		}
		lease, err := f.AcquireLease(t.Context(), store.LeaseRequest{By: next, SeenTerm: 1, TTL: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		if next == s.o.Self {
			s.setLease(lease, store.Peek{})
		}
		s.Propose(newManifest(t, 1, "fn"))
		s.write()
		if e, _ := stored(t, f); e != (core.Epoch{}) || failedProposals(*events) != 1 || s.Status().Fault != "" {
			t.Errorf("with %v as the next leader: stored epoch %v, events %v, fault %q; want nothing stored, one ProposalFailed and no fault", next, e, *events, s.Status().Fault)
		}
	}
}

func TestStoreWithUnexpectedTablesGetsAllTables(t *testing.T) {
	f := &faulty{Store: store.NewMemory(), shared: true}
	s, events := leader(t, f)
	m, tables := newManifest(t, 1, "fn")
	s.stored[m.Tables["fn"]] = true
	s.Propose(m, tables)
	for range len(s.wake) + 1 { // as Run does
		s.write()
	}
	if e, _ := stored(t, f); e != m.Epoch || failedProposals(*events) != 0 {
		t.Errorf("stored epoch = %v and events = %v, want %v and no ProposalFailed", e, *events, m.Epoch)
	}
}

// Control may propose a new manifest and only then call Keep with the previous one, if two changes follow each other closely.
func TestProposalIsNotReplacedByOlderManifest(t *testing.T) {
	f := &faulty{Store: store.NewMemory(), shared: true}
	s, events := leader(t, f)
	next, tables := newManifest(t, 2, "later")
	s.Propose(next, tables)
	s.Keep(newManifest(t, 1, "fn"))
	s.write()
	if e, _ := stored(t, f); e != next.Epoch || failedProposals(*events) > 0 {
		t.Errorf("stored epoch = %v and events = %v, want %v and no ProposalFailed", e, *events, next.Epoch)
	}
}

func TestProposalOfLostLeaseDoesNotBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := leader(t, &faulty{Store: store.NewMemory(), shared: true})
		s.Propose(&core.Manifest{}, nil)
		settled := make(chan struct{})
		go func() { defer close(settled); s.Settle(t.Context()) }()
		synctest.Wait()
		began := time.Now()
		s.setLease(store.Lease{}, store.Peek{})
		if <-settled; time.Since(began) > 0 {
			t.Errorf("Settle blocked for %v after the lease was lost, want no wait", time.Since(began))
		}
	})
}

// A later version has written a table that this version cannot decode.
func TestBalancerThatCannotReadTablesDoesNotLead(t *testing.T) {
	f := &faulty{Store: store.NewMemory(), shared: true}
	l, err := f.AcquireLease(t.Context(), store.LeaseRequest{By: core.Incarnation{9}, TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	d := core.Digest{1}
	m := &core.Manifest{Epoch: core.Epoch{Era: 1, Term: 1, Seq: 1, Leader: l.Holder}, Tables: map[core.PoolID]core.Digest{"fn": d}}
	if err := f.Publish(t.Context(), l, m, map[core.Digest][]byte{d: []byte("of a later version")}); err != nil {
		t.Fatal(err)
	}
	o := options()
	o.Handle = func(e control.Event) { t.Errorf("control received %+v, want no event for an unreadable table", e) }
	s := New(f, nil, o).(*Shared)
	s.handleCheck(store.Peek{Epoch: m.Epoch})
	if _, ok := s.mayLead(); ok {
		t.Error("mayLead() = true with an unreadable stored table, want false")
	}
	s.o.Tables.Put(m, nil) // as if a peer had supplied the table
	s.handleCheck(store.Peek{Epoch: m.Epoch})
	if _, ok := s.mayLead(); !ok {
		t.Error("mayLead() = false after the manifest was cached, want true")
	}
}

func TestPausedProcessDoesNotWriteTheLocalCopy(t *testing.T) {
	file := filepath.Join(t.TempDir(), copyName)
	m, err := mirror.Open(t.Context(), file, "address", func(context.Context, store.Identity) (store.Store, error) { return store.NewMemory(), nil }, mirror.Options{Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	s := New(m, nil, options()).(*Shared)
	s.Pause()
	s.Keep(newManifest(t, 1, "fn"))
	s.copy()
	if _, err := os.Stat(file); err == nil {
		t.Error("the local copy was written while paused for an upgrade")
	}
	s.Resume() // the upgrade failed
	s.copy()
	if _, err := os.Stat(file); err != nil {
		t.Errorf("the local copy was not written after Resume: %v", err)
	}
}
