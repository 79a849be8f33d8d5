package persist

import (
	"context"
	"fmt"

	"roost"
	"roost/internal/plan/control"
	"roost/internal/store"
	"roost/internal/store/lease"
	"roost/internal/store/mirror"
)

// Shared is a store that several balancers use. The one that has its lease leads.
type Shared struct {
	writer
	watch *lease.Watch

	// Guarded by mu.
	toCopy     *roost.Manifest // not in the copy on this balancer's disk yet
	lease      store.Lease     // zero: another balancer leads, or none
	had        roost.Epoch     // the store had this, or a later one, when it was last looked at
	unreadable string          // why what the store has in force cannot be read; "": it can
}

func newShared(db store.Store, o Options) *Shared {
	s := &Shared{writer: newWriter(db, o)}
	s.watch = lease.New(lease.Options{Store: db, Self: o.Self, Log: o.Log, MayLead: s.mayLead, Peeked: s.looked, LeaseChanged: s.setLease, Failed: s.note})
	return s
}

// mayLead also returns the latest term that is known here. A balancer that cannot read what is in force must not lead.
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

// Keep only writes the copy on this balancer's disk, for a start while the store is away: what is in force came from the store.
func (s *Shared) Keep(m *roost.Manifest, tables []*roost.Table) {
	s.o.Tables.Put(m, tables)
	s.mu.Lock()
	s.toCopy = m
	s.mu.Unlock()
	s.wakeRun()
}

func (s *Shared) Propose(m *roost.Manifest, tables []*roost.Table) {
	s.o.Tables.Propose(m, tables)
	s.enqueue(m)
}

func (s *Shared) Run(ctx context.Context) error {
	for {
		select {
		case <-s.wake:
			if s.Status().Fault == "" { // else it is tried after the next look
				s.write()
			}
			s.copy()
		case <-ctx.Done():
			s.write()
			s.copy()
			return nil
		}
	}
}

// Follow watches the store, and holds its lease when no other balancer does, until ctx ends.
func (s *Shared) Follow(ctx context.Context) error { return s.watch.Run(ctx) }

func (s *Shared) Look() { s.watch.Poke() }

// Release has nothing to do: others may always use the store.
func (s *Shared) Release() {}

func (s *Shared) copy() {
	s.mu.Lock()
	m := s.toCopy
	if s.paused { // the copy, too, is the other process's, which knows later edits
		m = nil
	} else {
		s.toCopy = nil
	}
	s.mu.Unlock()
	if c, ok := s.store.(*mirror.Mirror); ok && m != nil {
		c.Remember(m, func(has func(roost.Digest) bool) map[roost.Digest][]byte { return s.o.Tables.Missing(m, has) })
	}
}

// write stores what is proposed. What the store does not take is proposed again by control, if it is still wished.
func (s *Shared) write() {
	m, sent, err := s.publish(func(m *roost.Manifest) store.Lease {
		s.mu.Lock()
		defer s.mu.Unlock()
		return store.Lease{Holder: s.lease.Holder, Term: m.Epoch.Term} // by which it was decided: a later term is no right to write it
	}, func(error) bool { return false })
	switch {
	case m == nil:
	case err != nil:
		s.o.Log.Debug("the store did not take what was proposed; it is proposed again", "error", err)
		s.o.Handle(control.ProposalFailed{Epoch: m.Epoch})
	default:
		var tables []*roost.Table
		for d := range sent {
			if t := s.o.Tables.Get(d); t != nil {
				tables = append(tables, t.Table)
			}
		}
		s.o.Handle(control.ManifestReceived{Manifest: m, Tables: tables})
	}
}

// looked reads what others changed, by what the store says of itself.
func (s *Shared) looked(now store.Peek) {
	inForce := s.o.Tables.InForce()
	s.mu.Lock()
	waits, lease, had := s.waiting != nil, s.lease, s.had
	if inForce != nil { // it came from the store, so the next look, which has not begun, must find it there
		s.had = inForce.Epoch
	}
	s.mu.Unlock()
	if lease != (store.Lease{}) && now.Epoch.Compare(had) < 0 {
		s.setLease(lease, now) // a backup was restored, with this very lease in it
		return
	}
	s.o.Found(now.Rev)
	var err error
	if inForce == nil && now.Epoch != (roost.Epoch{}) || inForce != nil && now.Epoch.Compare(inForce.Epoch) > 0 {
		var m *roost.Manifest
		var tables []*roost.Table
		if m, tables, err = s.Published(); err == nil && m != nil {
			s.o.Handle(control.ManifestReceived{Manifest: m, Tables: tables})
		}
	}
	s.noteUnreadable(err)
	if waits {
		s.wakeRun() // only Run writes: two that publish would mistake what the store has
	}
}

func (s *Shared) noteUnreadable(err error) {
	unreadable := ""
	if kind := store.KindOf(err); kind == store.Corrupt || kind == store.Newer { // else the store is away, which is told elsewhere
		unreadable = err.Error()
	}
	s.mu.Lock()
	before := s.unreadable
	s.unreadable = unreadable
	s.mu.Unlock()
	if unreadable != "" && unreadable != before {
		s.o.Log.Error("what the store has in force cannot be read; this balancer goes on with what it has, and does not lead", "error", err)
	}
}

// setLease begins to write by l, or with the zero lease ends that. now is what the store has then.
func (s *Shared) setLease(l store.Lease, now store.Peek) {
	s.mu.Lock()
	s.lease, s.waiting = l, nil
	s.wakeSettle()
	s.mu.Unlock()
	if l != (store.Lease{}) {
		s.Published() // to know which tables it has. If it fails, the store is given all
	}
	s.o.Handle(control.LeaseChanged{Term: l.Term, Epoch: now.Epoch})
}

// Published fails when a table cannot be read: a later version wrote it.
func (s *Shared) Published() (*roost.Manifest, []*roost.Table, error) {
	return s.published(func(pool roost.PoolID, err error) error {
		return &store.Error{Kind: store.Corrupt, Store: name(s.store), Err: fmt.Errorf("read the table of pool %q: %w", pool, err)}
	})
}
