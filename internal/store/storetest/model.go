package storetest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"

	"roost/internal/core"
	"roost/internal/store"
)

// model is a minimal reference model of a store's tables and leases.
type model struct {
	manifest *core.Manifest
	tables   map[core.Digest][]byte
	last     store.Lease // leases never expire in the model
}

// lead acquires or resigns the lease as one of three balancers.
func (w *model) lead(ctx context.Context, s store.Store, rnd *rand.Rand) error {
	by := incarnation(byte(1 + rnd.IntN(3)))
	if rnd.IntN(3) == 0 {
		l := store.Lease{Holder: by, Term: w.last.Term - rnd.Uint64N(2)}
		err := s.Resign(ctx, l)
		if l == w.last {
			w.last.Holder = core.Incarnation{}
		}
		return err
	}
	b := store.LeaseRequest{By: by, SeenTerm: w.last.Term + 2 - min(w.last.Term+2, rnd.Uint64N(5)), TTL: long}
	l, err := s.AcquireLease(ctx, b)
	held := w.last.Holder != by && w.last.Holder != (core.Incarnation{})
	renewed := w.last.Holder == by && b.SeenTerm <= w.last.Term
	switch {
	case held && !errors.Is(err, store.Held), !held && err != nil,
		renewed && l != w.last,
		!held && !renewed && (l.Holder != by || l.Term <= max(w.last.Term, b.SeenTerm)):
		return fmt.Errorf("AcquireLease(%+v) after %+v = %+v, %v; the model has held = %v, renewed = %v", b, w.last, l, err, held, renewed)
	case err == nil:
		w.last = l
	}
	return nil
}

// publish publishes a manifest with a mix of stored and new tables. The lease, epoch or tables may
// be deliberately invalid.
func (w *model) publish(ctx context.Context, s store.Store, rnd *rand.Rand) error {
	l := w.last
	if rnd.IntN(5) == 0 {
		l.Term += 1 - rnd.Uint64N(3)
	}
	m := &core.Manifest{Epoch: core.Epoch{Term: 5, Seq: 1000, Leader: incarnation(1)}, Tables: map[core.PoolID]core.Digest{}}
	if w.manifest != nil {
		m.Epoch = w.manifest.Epoch
	}
	m.Epoch.Seq += 3 - rnd.Uint64N(5)*uint64(rnd.IntN(2)) // usually a later epoch
	given := map[core.Digest][]byte{}
	all := map[core.Digest][]byte{}
	whole := true
	for i := range rnd.IntN(4) {
		b := make([]byte, rnd.IntN(3000))
		for i := range b {
			b[i] = byte(rnd.Uint32())
		}
		d := digest(b)
		for had, t := range w.tables {
			if rnd.IntN(2) == 0 {
				d, b = had, t
				break
			}
		}
		if _, there := w.tables[d]; !there || rnd.IntN(3) == 0 {
			if rnd.IntN(9) > 0 {
				given[d] = b
			} else if !there {
				whole = false
			}
		}
		all[d] = b
		m.Tables[core.PoolID(fmt.Sprint("pool", i))] = d
	}
	err := s.Publish(ctx, l, m, given)
	var want error
	switch {
	case l != w.last || (l.Holder == (core.Incarnation{}) && l.Term > 0):
		want = store.Fenced
	// Publishing the same manifest again succeeds.
	case w.manifest != nil && m.Epoch == w.manifest.Epoch && maps.Equal(m.Tables, w.manifest.Tables):
	case (w.manifest != nil && m.Epoch.Compare(w.manifest.Epoch) <= 0) || !whole:
		want = store.Conflict
	}
	if !errors.Is(err, want) {
		return fmt.Errorf("publishing epoch %s with lease %+v (latest lease %+v) = %v, want %v", m.Epoch, l, w.last, err, want)
	}
	if want == nil {
		w.manifest = m
		w.tables = all
	}
	return nil
}
