package mirror

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"roost/internal/core"
	"roost/internal/store"
	"roost/internal/store/storetest"
)

var quiet = slog.New(slog.DiscardHandler)

func TestMirrorKeepsTheContract(t *testing.T) {
	storetest.Run(t, func(t *testing.T) store.Store {
		s := store.NewMemory()
		m, err := Open(t.Context(), filepath.Join(t.TempDir(), "copy"), "address", func(context.Context, store.Identity) (store.Store, error) { return s, nil }, Options{Log: quiet})
		if err != nil {
			t.Fatal(err)
		}
		return m
	})
}

// unclosable is a store that ignores Close.
type unclosable struct{ store.Store }

func (unclosable) Close() error { return nil }

func TestBalancerStartsWhileStoreIsUnreachable(t *testing.T) {
	file := filepath.Join(t.TempDir(), "copy")
	s := unclosable{store.NewMemory()}
	openErr := error(nil)
	open := func(context.Context, store.Identity) (store.Store, error) {
		if openErr != nil {
			return nil, openErr
		}
		return s, nil
	}
	down := &store.Error{Kind: store.Unavailable, Store: "it", Err: errors.New("down")}

	openErr = down
	if _, err := Open(t.Context(), file, "address", open, Options{Log: quiet}); !errors.Is(err, store.Unavailable) {
		t.Errorf("Open without a store or a copy = %v, want Unavailable", err)
	}
	openErr = nil
	first, err := Open(t.Context(), file, "address", open, Options{Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	edits := &core.Edits{Rev: 3, Pools: map[core.PoolID]core.PoolEdits{"fn": {Homes: 2}}}
	if err := first.Save(t.Context(), nil, edits); err != nil {
		t.Fatal(err)
	}
	m := &core.Manifest{Epoch: core.Epoch{Era: 1, Term: 2, Seq: 3}, Tables: map[core.PoolID]core.Digest{"fn": {1}, "ws": {2}}}
	first.Remember(m, func(has func(core.Digest) bool) map[core.Digest][]byte {
		return map[core.Digest][]byte{{1}: []byte("one"), {2}: []byte("two")}
	})
	later := &core.Manifest{Epoch: core.Epoch{Era: 1, Term: 2, Seq: 4}, Tables: map[core.PoolID]core.Digest{"fn": {3}, "ws": {2}}}
	first.Remember(later, func(has func(core.Digest) bool) map[core.Digest][]byte {
		if !has(core.Digest{2}) {
			t.Error("has = false for a table that is already in the copy, want true")
		}
		return map[core.Digest][]byte{{3}: []byte("three")}
	})
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("Stat of the copy = %v, %v; want mode 0600", info, err)
	}

	openErr = down
	second, err := Open(t.Context(), file, "address", open, Options{Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	if second.ID() != s.ID() || second.Secret() != s.Secret() || second.Kind() != s.Kind() || !second.Shared() {
		t.Error("the copy has another ID, secret or kind than the store, or is not shared")
	}
	if e, err := second.Load(t.Context()); err != nil || !reflect.DeepEqual(e, edits) {
		t.Errorf("Load from the copy = %+v, %v; want %+v", e, err, edits)
	}
	got, tables, err := second.Published(t.Context(), func(d core.Digest) bool { return d == core.Digest{2} })
	if err != nil || !reflect.DeepEqual(got, later) || len(tables) != 1 || string(tables[core.Digest{3}]) != "three" {
		t.Errorf("Published from the copy = %+v, %q, %v; want %+v and only table three", got, tables, err, later)
	}
	if err := second.Save(t.Context(), edits, &core.Edits{Rev: 4}); !errors.Is(err, store.Unavailable) {
		t.Errorf("Save without the store = %v, want Unavailable", err)
	}

	// Once the store is back, it takes precedence over the copy.
	openErr = nil
	if err := s.Save(t.Context(), edits, &core.Edits{Rev: 5}); err != nil {
		t.Fatal(err)
	}
	if e, err := second.Load(t.Context()); err != nil || e.Rev != 5 {
		t.Errorf("Load after the store returned = %+v, %v; want revision 5", e, err)
	}
	if p, err := second.Peek(t.Context()); err != nil || p.Rev != 5 {
		t.Errorf("Peek after the store returned = %+v, %v; want revision 5", p, err)
	}
	second.Close()

	// A different store at the same address is rejected, even by a balancer that started from the copy.
	openErr = down
	third, err := Open(t.Context(), file, "address", open, Options{Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	s = unclosable{store.NewMemory()}
	openErr = nil
	if _, err := third.Peek(t.Context()); store.KindOf(err) != store.Unavailable { // Conflict would imply a working store
		t.Errorf("Peek of a different store = %v, want Unavailable", err)
	}
	if _, err := Open(t.Context(), file, "address", open, Options{Log: quiet}); !errors.Is(err, errOtherStore) {
		t.Errorf("Open of a different store = %v, want %v", err, errOtherStore)
	}
}

func TestUnreadableCopyIsHarmlessWhileStoreIsReachable(t *testing.T) {
	file := filepath.Join(t.TempDir(), "copy")
	if err := os.WriteFile(file, []byte(`{"Version":1,"Encoded":{"epo`), 0o600); err != nil {
		t.Fatal(err)
	}
	m, err := Open(t.Context(), file, "address", func(context.Context, store.Identity) (store.Store, error) { return store.NewMemory(), nil }, Options{Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if e, err := m.Load(t.Context()); err != nil || e.Rev != 0 {
		t.Errorf("Load = %+v, %v; want revision 0", e, err)
	}
}

// created is a new store with a given identity.
type created struct {
	store.Store
	as store.Identity
}

func (c created) ID() core.StoreID { return c.as.ID }
func (c created) Secret() [32]byte { return c.as.Secret }

func TestLostStoreIsRecreatedOnlyAtTheSameAddress(t *testing.T) {
	file := filepath.Join(t.TempDir(), "copy")
	empty := func(_ context.Context, as store.Identity) (store.Store, error) {
		return created{store.NewMemory(), as}, nil
	}
	first, err := Open(t.Context(), file, "address", empty, Options{Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	edits := &core.Edits{Rev: 3, Pools: map[core.PoolID]core.PoolEdits{"fn": {Homes: 2}}}
	if err := first.Save(t.Context(), nil, edits); err != nil {
		t.Fatal(err)
	}
	m := &core.Manifest{Epoch: core.Epoch{Era: 1, Term: 2, Seq: 3}, Tables: map[core.PoolID]core.Digest{"fn": {1}}}
	first.Remember(m, func(func(core.Digest) bool) map[core.Digest][]byte { return map[core.Digest][]byte{{1}: []byte("one")} })

	if _, err := Open(t.Context(), file, "another address", empty, Options{Log: quiet}); !errors.Is(err, errOtherStore) {
		t.Errorf("Open at another address = %v, want %v", err, errOtherStore)
	}
	second, err := Open(t.Context(), file, "address", empty, Options{Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	if second.store.ID() != first.ID() || second.store.Secret() != first.Secret() {
		t.Error("the recreated store has another ID or secret")
	}
	if got, err := second.Load(t.Context()); err != nil || !reflect.DeepEqual(got, edits) {
		t.Errorf("Load from the recreated store = %+v, %v; want %+v", got, err, edits)
	}
	got, tables, err := second.Published(t.Context(), func(core.Digest) bool { return false })
	if err != nil || got == nil || got.Epoch != m.Epoch || string(tables[core.Digest{1}]) != "one" {
		t.Errorf("Published from the recreated store = %+v, %q, %v; want %+v and table one", got, tables, err, m)
	}
}

func TestUpgradeNeedsTheStoreOnlyAtANewAddress(t *testing.T) {
	file := filepath.Join(t.TempDir(), "copy")
	s := unclosable{store.NewMemory()}
	up := func(context.Context, store.Identity) (store.Store, error) { return s, nil }
	down := func(context.Context, store.Identity) (store.Store, error) {
		return nil, &store.Error{Kind: store.Unavailable, Err: errors.New("wrong password")}
	}
	first, err := Open(t.Context(), file, "old", up, Options{Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	first.RememberEdits(&core.Edits{})
	for _, c := range []struct {
		address          string
		open             OpenFunc
		replacing, works bool
	}{{"old", down, true, true}, {"new", down, false, true}, {"new", down, true, false}, {"new", up, true, true}} {
		if _, err := Open(t.Context(), file, c.address, c.open, Options{Log: quiet, Replacing: c.replacing}); (err == nil) != c.works {
			t.Errorf("Open at the %s address with Replacing %v = %v, want success: %v", c.address, c.replacing, err, c.works)
		}
	}
}

func TestTablesOfAnOutageSurviveAStartAfterIt(t *testing.T) {
	file := filepath.Join(t.TempDir(), "copy")
	s := unclosable{store.NewMemory()}
	start := func() *Mirror {
		m, err := Open(t.Context(), file, "address", func(context.Context, store.Identity) (store.Store, error) { return s, nil }, Options{Log: quiet})
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	stored := &core.Manifest{Epoch: core.Epoch{Era: 1, Seq: 1}}
	interim := &core.Manifest{Epoch: core.Epoch{Era: 1, Seq: 2}}
	if err := s.Publish(t.Context(), store.Lease{}, stored, nil); err != nil {
		t.Fatal(err)
	}
	start().Remember(interim, func(func(core.Digest) bool) map[core.Digest][]byte { return nil })
	next := start()
	for _, want := range []*core.Manifest{interim, stored} {
		if got, _, err := next.Published(t.Context(), func(core.Digest) bool { return false }); err != nil || got.Epoch != want.Epoch {
			t.Errorf("Published = %v, %v; want the epoch %v", got, err, want.Epoch)
		}
	}
}
