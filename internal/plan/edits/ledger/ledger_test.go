package ledger_test

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/edits/intent"
	"roost/internal/plan/edits/ledger"
	"roost/internal/store"
)

// balancer is a Ledger with a real store that can fail.
type balancer struct {
	*ledger.Ledger
	t       *testing.T
	db      store.Store
	down    error       // fails all calls to the store
	full    error       // fails writes
	rejects error       // fails the next Apply
	applied *core.Edits // in effect
	copied  *core.Edits
}

func (b *balancer) Load() (*core.Edits, error) {
	if b.down != nil {
		return nil, b.down
	}
	return b.db.Load(b.t.Context())
}

func (b *balancer) Save(before, after *core.Edits) error {
	if err := errors.Join(b.down, b.full); err != nil {
		return err
	}
	return b.db.Save(b.t.Context(), before, after)
}

func (b *balancer) Revision() (uint64, error) {
	e, err := b.Load()
	if err != nil {
		return 0, err
	}
	return e.Rev, nil
}

func (b *balancer) Copy(e *core.Edits) { b.copied = e }

// pair returns two balancers with a common clock.
func pair(t *testing.T, shared bool) (a, b *balancer) {
	now := time.Unix(1_800_000_000, 0)
	open := func(id core.MemberID, db store.Store) *balancer {
		b := &balancer{t: t, db: db}
		var err error
		b.Ledger, err = ledger.Open(ledger.Options{Store: b, Shared: shared, Self: id, Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
			Writable: func() bool { return true },
			Now: func() time.Time {
				now = now.Add(time.Millisecond)
				return now
			},
			Apply: func(e *core.Edits) (err error) {
				err = b.rejects
				b.rejects = nil
				if err == nil {
					b.applied = e
				}
				return err
			}})
		if err == nil {
			err = b.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	a = open("a", store.NewMemory())
	if shared {
		return a, open("b", a.db)
	}
	return a, open("b", store.NewMemory())
}

func node(id core.NodeID) core.Node {
	return core.Node{ID: id, Addr: string(id) + ":80", Weight: core.WeightOne}
}

func (b *balancer) try(c core.Change) error {
	cfg := &core.Config{Pools: []core.Pool{{ID: "p", Intent: core.Intent{Nodes: []core.Node{node("n1"), node("n2")}}}}}
	_, _, err := b.Change(c, func(e *core.Edits) (*core.Edits, error) { return intent.Apply(cfg, e, nil, c) })
	return err
}

func (b *balancer) change(c core.Change) {
	b.t.Helper()
	if err := b.try(c); err != nil {
		b.t.Fatalf("Change(%+v) = %v, want nil", c, err)
	}
}

func (b *balancer) fetch(from *balancer) {
	b.t.Helper()
	if err := b.Merge(from.Edits()); err != nil {
		b.t.Fatal(err)
	}
}

func (b *balancer) stored() *core.Edits {
	b.t.Helper()
	e, err := b.db.Load(b.t.Context())
	if err != nil {
		b.t.Fatal(err)
	}
	return e
}

func code(err error) string {
	if e, ok := errors.AsType[*core.ChangeError](err); ok {
		return e.Code
	}
	return ""
}

func TestChangeThatEqualsAStaleCopyTakesEffect(t *testing.T) {
	drain := core.SetHold{Pool: "p", Node: "n1", Hold: core.Hold{Kind: core.Draining}}
	undrain := core.LiftHold{Pool: "p", Node: "n1"}
	for _, c := range []struct {
		last, missed core.Change
		holds        func(core.PoolEdits) bool
	}{
		{drain, undrain, func(e core.PoolEdits) bool { return len(e.Holds) == 1 }},
		{undrain, drain, func(e core.PoolEdits) bool { return len(e.Holds) == 0 }},
		{core.AddNode{Pool: "p", Node: node("x")}, core.RemoveNode{Pool: "p", Node: "x"}, func(e core.PoolEdits) bool { return len(e.Nodes) == 1 }},
		{core.SetWeight{Pool: "p", Node: "n1"}, core.SetWeight{Pool: "p", Node: "n1", Weight: 500}, func(e core.PoolEdits) bool { return len(e.Weights) == 0 }},
		{core.SetPin{Pool: "p", Pin: core.PinIntent{Key: "k", Homes: 2}}, core.RemovePin{Pool: "p", Key: "k"}, func(e core.PoolEdits) bool { return len(e.Pins) == 1 }},
		{core.SetHomes{Pool: "p", Homes: 2}, core.SetHomes{Pool: "p", Homes: 1}, func(e core.PoolEdits) bool { return e.Homes == 2 }},
	} {
		for _, shared := range []bool{false, true} {
			a, b := pair(t, shared)
			a.change(c.last)
			b.fetch(a)
			a.change(c.missed)
			b.change(c.last)
			a.fetch(b)
			b.fetch(a)
			if !c.holds(a.applied.Pools["p"]) || !c.holds(b.applied.Pools["p"]) {
				t.Errorf("shared store %t: %T was lost: the balancers have %+v and %+v", shared, c.last, a.applied.Pools, b.applied.Pools)
			}
		}
	}
}

func TestChangeWithoutEffectFailsIfTheSharedStoreIsUnreachable(t *testing.T) {
	a, _ := pair(t, true)
	a.down = errors.New("timeout")
	if err := a.try(core.LiftHold{Pool: "p", Node: "n1"}); code(err) != core.CodeStoreUnavailable {
		t.Errorf("Change with the store unreachable = %v, want code %s", err, core.CodeStoreUnavailable)
	}
}

func TestChangeIsNotRefusedBecauseOfAStaleCopyOfASharedStore(t *testing.T) {
	a, b := pair(t, true)
	a.change(core.AddNode{Pool: "p", Node: node("x")})
	b.change(core.SetWeight{Pool: "p", Node: "x", Weight: 500})
}

func TestPeersEditsApplyWithAFullDiskAndAreSavedLater(t *testing.T) {
	a, b := pair(t, false)
	b.full = store.Full
	a.change(core.SetHomes{Pool: "p", Homes: 2})
	b.fetch(a)
	if err := b.try(core.SetHomes{Pool: "p", Homes: 1}); code(err) != core.CodeStoreUnavailable || b.applied.Pools["p"].Homes != 2 {
		t.Fatalf("a change with a full disk gave %v, and left %+v; want an error, and the peer's 2 homes", err, b.applied.Pools)
	}
	b.full = nil
	b.Check(b.stored().Rev)
	if e := b.stored(); e.Rev != b.applied.Rev || e.Pools["p"].Homes != 2 {
		t.Errorf("the store has %+v, want the peer's edits", e)
	}
}

func TestPeersEditsApplyWithoutTheSharedStore(t *testing.T) {
	a, b := pair(t, true)
	old := a.Edits()
	b.down = errors.New("timeout")
	a.change(core.SetHomes{Pool: "p", Homes: 2})
	b.fetch(a)
	if err := b.Merge(old); err != nil || b.applied.Pools["p"].Homes != 2 || b.copied != b.applied {
		t.Fatalf("in effect %+v, in the copy %+v, error %v; want the later revision in both", b.applied, b.copied, err)
	}
	b.down = nil
	b.change(core.SetHomes{Pool: "p", Homes: 1})
}

func TestChangeThatControlRejectsIsRevertedInTheStore(t *testing.T) {
	for _, shared := range []bool{false, true} {
		a, _ := pair(t, shared)
		a.change(core.SetHomes{Pool: "p", Homes: 2})
		a.rejects = errors.New("too many nodes")
		if err := a.try(core.SetHomes{Pool: "p", Homes: 1}); code(err) != core.CodeBadChange || err.Error() != "too many nodes" {
			t.Errorf("rejected Change = %v, want code %s with the text \"too many nodes\"", err, core.CodeBadChange)
		}
		if e := a.stored(); e.Rev != 3 || e.Pools["p"].Homes != 2 {
			t.Errorf("the store has %+v, want 2 homes at revision 3", e)
		}
		a.change(core.SetHomes{Pool: "p", Homes: 1})
	}
}

// With a later revision, two balancers could each store different edits under the same number, and
// each would mistake the other's edits for its own.
func TestRestoredStoreIsGivenItsLastRevisionAgain(t *testing.T) {
	a, _ := pair(t, true)
	a.change(core.SetHomes{Pool: "p", Homes: 2})
	a.change(core.SetHomes{Pool: "p", Homes: 1})
	a.db = store.NewMemory()
	a.Check(0)
	if e := a.stored(); e.Rev != 2 || e.Pools["p"].Homes != 1 {
		t.Errorf("the store has %+v, want 1 home at revision 2", e)
	}
}
