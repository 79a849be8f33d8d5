package persist

import (
	"context"
	"fmt"
	"time"

	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/store"
	"roost/internal/store/lease"
	"roost/internal/store/mirror"
)

// Shared is the Storage for a store that several balancers use. The holder of the store's lease is
// the leader.
type Shared struct {
	writer
	watch *lease.Watch

	// Guarded by mu.
	toCopy     *core.Manifest // not yet written to the local copy
	lease      store.Lease    // zero unless this balancer is the leader
	minEpoch   core.Epoch     // minimum epoch of the store as of the last check
	mayRetry   bool           // a check has succeeded since the last write failed
	unreadable string         // why the store's current tables are unreadable; empty if readable
}

func newShared(db store.Store, o Options) *Shared {
	s := &Shared{writer: newWriter(db, o)}
	s.watch = lease.New(lease.Options{Store: db, Self: o.Self, Log: o.Log, MayLead: s.mayLead, Peeked: s.handleCheck, LeaseChanged: s.setLease, Failed: s.notePoll})
	return s
}

// notePoll records the result of a read, or of a request for the lease. A full etcd still grants both.
func (s *Shared) notePoll(began time.Time, err error) {
	s.mu.Lock()
	provesNothing := err == nil && s.writeFailed
	s.mu.Unlock()
	if !provesNothing {
		s.note(began, err)
	}
}

// mayLead reports whether this balancer may become the leader, and returns the latest known term. A
// balancer that cannot read the store's current tables must not lead.
func (s *Shared) mayLead() (term uint64, ok bool) {
	s.mu.Lock()
	unreadable := s.unreadable != ""
	s.mu.Unlock()
	if unreadable || !s.o.MayLead() {
		return 0, false
	}
	if m := s.o.Tables.InForce(); m != nil {
		term = m.Epoch.Term
	}
	return term, true
}

// Keep only updates the local copy, which allows startup while the store is unreachable. If the store
// lacks the tables, the next holder of the lease proposes them.
func (s *Shared) Keep(m *core.Manifest, tables []*core.Table) {
	s.o.Tables.Put(m, tables)
	s.mu.Lock()
	s.toCopy = m
	s.mu.Unlock()
	s.wakeRun()
}

func (s *Shared) Propose(m *core.Manifest, tables []*core.Table) {
	s.o.Tables.Propose(m, tables)
	s.enqueue(m)
}

func (s *Shared) Run(ctx context.Context) error {
	for {
		select {
		case <-s.wake:
			s.copy()
			if s.Status().Fault == "" {
				s.write()
			} else {
				s.retry()
			}
		case <-ctx.Done():
			s.write()
			s.copy()
			return nil
		}
	}
}

// Follow watches the store until ctx is done, and takes the lease whenever no other balancer holds
// it.
func (s *Shared) Follow(ctx context.Context) error { return s.watch.Run(ctx) }

// Release does nothing, because other balancers can always use a shared store.
func (s *Shared) Release() {}

func (s *Shared) copy() {
	s.mu.Lock()
	m := s.toCopy
	if s.paused { // the other process also owns the copy, and has newer edits
		m = nil
	} else {
		s.toCopy = nil
	}
	s.mu.Unlock()
	if c, ok := s.store.(*mirror.Mirror); ok && m != nil {
		c.Remember(m, func(has func(core.Digest) bool) map[core.Digest][]byte { return s.o.Tables.Missing(m, has) })
	}
}

// retry finds out whether writes work again, at most once for each check. A leader tries the tables that the store
// lacks, because a smaller write may succeed where they do not fit.
func (s *Shared) retry() {
	s.mu.Lock()
	due := s.mayRetry && !s.paused
	hasTables := s.waiting != nil
	s.mayRetry = false
	s.mu.Unlock()
	switch {
	case due && hasTables:
		s.write()
	case due:
		s.do(func(ctx context.Context) error { return store.CheckWrite(ctx, s.store) }) // the status reports a failure
	}
}

// scheduleRetry follows a successful check while the last write has failed. The caller holds mu.
func (s *Shared) scheduleRetry(inForce *core.Manifest, stored core.Epoch) {
	s.mayRetry = true
	if inForce != nil && inForce.Epoch.Term == s.lease.Term && inForce.Epoch.Compare(stored) > 0 {
		s.waiting = inForce
	}
	s.wakeRun()
}

// write stores the pending proposal. If the store rejects it, control proposes the tables again if it still
// needs them.
func (s *Shared) write() {
	m, sent, err := s.publish(func(m *core.Manifest) store.Lease {
		s.mu.Lock()
		defer s.mu.Unlock()
		// Use the manifest's term rather than the current one, so that a stale proposal is fenced.
		return store.Lease{Holder: s.lease.Holder, Term: m.Epoch.Term}
	}, func(error) bool { return false })
	switch {
	case m == nil:
	case err != nil && !declined(err):
		s.o.Handle(control.ProposalUnconfirmed{Epoch: m.Epoch})
	case err != nil:
		s.o.Log.Debug("failed to store the proposed tables; retrying", "error", err)
		s.o.Handle(control.ProposalFailed{Epoch: m.Epoch})
	default:
		var tables []*core.Table
		for d := range sent {
			if t := s.o.Tables.Get(d); t != nil {
				tables = append(tables, t.Table)
			}
		}
		s.o.Handle(control.ManifestReceived{Manifest: m, Tables: tables})
	}
}

// handleCheck handles the result of a check of the store, and loads other balancers' changes.
func (s *Shared) handleCheck(now store.Peek) {
	s.expireTables()
	inForce := s.o.Tables.InForce()
	s.mu.Lock()
	waits := s.waiting != nil
	lease := s.lease
	minEpoch := s.minEpoch
	switch {
	case s.writeFailed:
		minEpoch = core.Epoch{}
		s.scheduleRetry(inForce, now.Epoch)
	case inForce != nil: // the next check must find at least this epoch
		s.minEpoch = inForce.Epoch
	}
	s.mu.Unlock()
	if lease != (store.Lease{}) && now.Epoch.Compare(minEpoch) < 0 {
		s.setLease(lease, now) // a backup that contains our current lease was restored
		return
	}
	s.o.Found(now.Rev)
	var err error
	if (inForce == nil && now.Epoch != (core.Epoch{})) || (inForce != nil && now.Epoch.Compare(inForce.Epoch) > 0) {
		var m *core.Manifest
		var tables []*core.Table
		if m, tables, err = s.Published(); err == nil && m != nil {
			s.o.Handle(control.ManifestReceived{Manifest: m, Tables: tables})
		}
	}
	s.noteUnreadable(err)
	if waits {
		s.wakeRun() // only Run writes; concurrent publishes would corrupt s.stored
	}
}

func (s *Shared) noteUnreadable(err error) {
	unreadable := ""
	// Other errors mean that the store is unreachable, which is logged elsewhere.
	if kind := store.KindOf(err); kind == store.Corrupt || kind == store.Newer {
		unreadable = err.Error()
	}
	s.mu.Lock()
	before := s.unreadable
	s.unreadable = unreadable
	s.mu.Unlock()
	if unreadable != "" && unreadable != before {
		s.o.Log.Error("cannot read the store's current tables; this balancer keeps its own and will not lead", "error", err)
	}
}

// setLease starts writing under l, or stops writing if l is zero. now is the store's state at that
// time.
func (s *Shared) setLease(l store.Lease, now store.Peek) {
	s.mu.Lock()
	s.lease = l
	s.waiting = nil
	s.wakeSettle()
	s.mu.Unlock()
	if l != (store.Lease{}) {
		s.Published() // refresh s.stored; on failure, the next publish sends all tables
	}
	s.o.Handle(control.LeaseChanged{Term: l.Term, Epoch: now.Epoch})
}

// Published returns the stored manifest and tables. It fails if a table is unreadable, which means
// that a newer version wrote it.
func (s *Shared) Published() (*core.Manifest, []*core.Table, error) {
	return s.published(func(pool core.PoolID, err error) error {
		return &store.Error{Kind: store.Corrupt, Store: name(s.store), Err: fmt.Errorf("read the table of pool %q: %w", pool, err)}
	})
}
