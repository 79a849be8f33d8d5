// Package storetest provides conformance tests for implementations of store.Store.
//
// An implementation that passes behaves like the memory store, and meets the guarantees of
// store.Store that are observable within one process. Each implementation must test durability and
// database-specific failures itself.
package storetest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/store"
	"roost/internal/testkit/seedtest"
)

// Run runs the conformance tests. open must return a new store on each call; Run closes the stores.
func Run(t *testing.T, open func(*testing.T) store.Store) {
	for name, test := range map[string]func(*testing.T, store.Store){
		"a new store is empty":                         isEmpty,
		"saved edits are loaded":                       loadsWhatWasSaved,
		"a save from another revision changes nothing": conflicts,
		"edits that cannot be stored change nothing":   refuses,
		"Peek reports changes":                         peeks,
		"published tables are returned":                publishes,
		"many tables are published at once":            publishesMany,
		"the later epoch wins":                         ordersEpochs,
		"only the leader can publish":                  leases,
		"a lease expires":                              leasesExpire,
		"one concurrent lease request wins":            oneLeads,
		"previous leaders are fenced":                  fences,
		"members find each other":                      registersMembers,
		"the later keyring wins":                       mergesKeyrings,
		"a call whose context ended changes nothing":   obeysContexts,
		"one concurrent save wins":                     oneWins,
		"a closed store fails":                         closes,
		"the store matches the model":                  behavesLikeTheModel,
	} {
		t.Run(name, func(t *testing.T) {
			s := open(t)
			defer s.Close()
			test(t, s)
		})
	}
	t.Run("each store has its own identity", func(t *testing.T) {
		a, b := open(t), open(t)
		defer a.Close()
		defer b.Close()
		if a.ID() == b.ID() || a.ID() == (core.StoreID{}) {
			t.Errorf("two stores have the IDs %x and %x, want them distinct and nonzero", a.ID(), b.ID())
		}
		if a.Secret() == b.Secret() || a.Secret() == ([32]byte{}) {
			t.Error("two stores have the same secret or a zero secret")
		}
		if a.Kind() == "" {
			t.Error("Kind() is empty")
		}
	})
}

func isEmpty(t *testing.T, s store.Store) {
	if e := load(t, s); e.Rev != 0 || len(e.Pools) != 0 {
		t.Errorf("Load of a new store = %+v, want revision 0 and no pools", e)
	}
	if err := inForce(s, t, nil, nil); err != nil {
		t.Error(err)
	}
}

func loadsWhatWasSaved(t *testing.T, s store.Store) {
	all := &core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{
		"fn": {
			Nodes: []core.Node{
				{ID: "10.0.0.1:80", Addr: "10.0.0.1:80", Weight: 1000},
				{ID: "b", Addr: "unix:/run/b \"quoted\" é.sock", Zone: "z", Weight: 1, Host: "lb", Sleeps: true},
				{ID: "d", Addr: "d:1883", Weight: 1000, Ports: map[string]uint16{"web": 65535, "mqtt": 1883}, Public: "d.example.com"},
			},
			Weights: map[core.NodeID]uint32{"b": core.MaxWeight, "c": 0},
			Holds: map[core.NodeID]core.Hold{
				"b": {Kind: core.Draining, Cause: "operator", Since: core.Stamp{Wall: 1<<64 - 1, Count: 7, By: "lb"}, Deadline: time.Nanosecond},
				"c": {Kind: core.Down},
			},
			Pins: []core.PinIntent{
				{Key: "", Homes: 1},
				{Key: "/r/a/<b>&\x00\u2028\ufffd\\ufffd" + strings.Repeat("long", 1000), Nodes: []core.NodeID{"c", "b"}},
				{Key: "k", Homes: 255},
			},
			Homes: 4,
		},
		"FN":    {Homes: 1}, // names are case-sensitive
		"other": {Weights: map[core.NodeID]uint32{"b": 5}},
	}}
	save(t, s, nil, all)
	if err := same(load(t, s), all); err != nil {
		t.Fatal(err)
	}
	less := &core.Edits{Rev: 5, Pools: map[core.PoolID]core.PoolEdits{"fn": {Nodes: all.Pools["fn"].Nodes[:1]}}}
	save(t, s, all, less)
	if err := same(load(t, s), less); err != nil {
		t.Fatal(err)
	}
	none := &core.Edits{Rev: 6}
	save(t, s, less, none)
	if err := same(load(t, s), none); err != nil {
		t.Fatal(err)
	}
}

func conflicts(t *testing.T, s store.Store) {
	one := edits(1, "a")
	save(t, s, nil, one)
	for _, prev := range []*core.Edits{nil, edits(0), edits(2, "a")} {
		err := s.Save(t.Context(), prev, edits(3, "b"))
		if !errors.Is(err, store.Conflict) || store.KindOf(err) != store.Conflict {
			t.Errorf("Save from %+v = %v, want Conflict", prev, err)
		}
	}
	if err := same(load(t, s), one); err != nil {
		t.Error(err)
	}
}

func refuses(t *testing.T, s store.Store) {
	one := edits(1, "a")
	save(t, s, nil, one)
	node := func(n core.Node) core.PoolEdits { return core.PoolEdits{Nodes: []core.Node{{ID: "ok"}, n}} }
	for name, p := range map[string]core.PoolEdits{
		"an address not UTF-8":  node(core.Node{ID: "b", Addr: "\xff"}),
		"a port not UTF-8":      node(core.Node{ID: "b", Ports: map[string]uint16{"\xff": 1}}),
		"a host not UTF-8":      node(core.Node{ID: "b", Public: "\xff"}),
		"an id not UTF-8":       node(core.Node{ID: "\xff"}),
		"an id with a NUL":      node(core.Node{ID: "b\x00"}),
		"an id too long":        node(core.Node{ID: core.NodeID(strings.Repeat("n", store.MaxName+1))}),
		"a node twice":          node(core.Node{ID: "ok"}),
		"a node with sources":   node(core.Node{ID: "b", Sources: []core.Source{{Kind: "api"}}}),
		"a node with holds":     node(core.Node{ID: "b", Holds: []core.Hold{{}}}),
		"a hold of no kind":     {Holds: map[core.NodeID]core.Hold{"b": {}}},
		"a cause not UTF-8":     {Holds: map[core.NodeID]core.Hold{"b": {Kind: core.Down, Cause: "\xff"}}},
		"a key not UTF-8":       {Pins: []core.PinIntent{{Key: "\xff", Homes: 1}}},
		"a pin too long":        {Pins: []core.PinIntent{{Key: strings.Repeat("k", store.MaxValue), Homes: 1}}},
		"a pinned id not UTF-8": {Pins: []core.PinIntent{{Key: "k", Nodes: []core.NodeID{"\xff"}}}},
	} {
		next := edits(2, "b")
		next.Pools["q"] = p
		if err := s.Save(t.Context(), one, next); err == nil || errors.Is(err, store.Conflict) {
			t.Errorf("Save with %s = %v, want an error other than Conflict", name, err)
		}
	}
	for _, rev := range []uint64{0, 1, 1 << 63} {
		if err := s.Save(t.Context(), one, edits(rev, "b")); err == nil || errors.Is(err, store.Conflict) {
			t.Errorf("Save of revision %d after 1 = %v, want an error other than Conflict", rev, err)
		}
	}
	if err := same(load(t, s), one); err != nil {
		t.Error(err)
	}
}

// calls returns a valid call of each Store method that takes a context. Where possible, the call
// modifies the store.
func calls(s store.Store, prev, next *core.Edits) map[string]func(context.Context) error {
	one := []byte("one")
	return map[string]func(context.Context) error{
		"Load":      func(ctx context.Context) error { _, err := s.Load(ctx); return err },
		"Save":      func(ctx context.Context) error { return s.Save(ctx, prev, next) },
		"Peek":      func(ctx context.Context) error { _, err := s.Peek(ctx); return err },
		"Published": func(ctx context.Context) error { _, _, err := s.Published(ctx, none); return err },
		"Publish": func(ctx context.Context) error {
			return s.Publish(ctx, store.Lease{}, manifest(core.Epoch{Term: 1}, one), tablesOf(one))
		},
		"AcquireLease": func(ctx context.Context) error {
			_, err := s.AcquireLease(ctx, store.LeaseRequest{By: incarnation(1), TTL: long})
			return err
		},
		"Resign":         func(ctx context.Context) error { return s.Resign(ctx, store.Lease{}) },
		"RegisterMember": func(ctx context.Context) error { _, err := s.RegisterMember(ctx, core.Member{ID: "late"}); return err },
	}
}

func obeysContexts(t *testing.T, s store.Store) {
	one := edits(1, "a")
	save(t, s, nil, one)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for name, call := range calls(s, one, edits(2, "b")) {
		if err := call(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("%s with a canceled context = %v, want Canceled", name, err)
		}
	}
	if err := errors.Join(same(load(t, s), one), inForce(s, t, nil, nil)); err != nil {
		t.Error(err)
	}
	if p, err := s.Peek(t.Context()); err != nil || p != (store.Peek{Rev: 1}) {
		t.Errorf("Peek after the canceled calls = %+v, %v; want only revision 1", p, err)
	}
	self := core.Member{ID: "self"}
	if all, err := s.RegisterMember(t.Context(), self); err != nil || !slices.Equal(all, []core.Member{self}) {
		t.Errorf("RegisterMember after the canceled calls = %+v, %v; want only self", all, err)
	}
}

func oneWins(t *testing.T, s store.Store) {
	const writers = 8
	var wg sync.WaitGroup
	errs := make([]error, writers)
	for i := range writers {
		wg.Go(func() { errs[i] = s.Save(t.Context(), nil, edits(1, fmt.Sprint(i))) })
		wg.Go(func() {
			if _, err := s.Load(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	won := slices.Index(errs, nil)
	for i, err := range errs {
		if i != won && !errors.Is(err, store.Conflict) {
			t.Errorf("Save by losing writer %d = %v, want Conflict", i, err)
		}
	}
	if won < 0 {
		t.Fatal("all concurrent saves failed, want one success")
	}
	if err := same(load(t, s), edits(1, fmt.Sprint(won))); err != nil {
		t.Error(err)
	}
}

func closes(t *testing.T, s store.Store) {
	save(t, s, nil, edits(1, "a"))
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	for name, call := range calls(s, edits(1, "a"), edits(2)) {
		if err := call(t.Context()); store.KindOf(err) != store.Unavailable || err == nil || !strings.Contains(err.Error(), "closed") {
			t.Errorf("%s after Close = %v, want an Unavailable error that the store is closed", name, err)
		}
	}
	if err := s.Close(); err != nil {
		t.Errorf("second Close = %v, want nil", err)
	}
}

// behavesLikeTheModel applies random valid and invalid changes to the store and to a simple model,
// and compares the two.
func behavesLikeTheModel(t *testing.T, s store.Store) {
	rnd := seedtest.Rand(t)
	now := &core.Edits{}
	var model model
	for step := range 150 {
		pool := core.PoolID(fmt.Sprint("pool", rnd.IntN(3)))
		switch rnd.IntN(9) {
		case 0, 1, 2:
			if err := model.publish(t.Context(), s, rnd); err != nil {
				t.Fatalf("step %d: %v", step, err)
			}
		case 3, 4:
			if err := model.lead(t.Context(), s, rnd); err != nil {
				t.Fatalf("step %d: %v", step, err)
			}
		case 5:
			stale := *now
			stale.Rev += 1 + rnd.Uint64N(3)
			next := *now
			next.Rev = stale.Rev + 1
			if err := s.Save(t.Context(), &stale, &next); !errors.Is(err, store.Conflict) {
				t.Fatalf("step %d: Save from a wrong revision = %v, want Conflict", step, err)
			}
		default:
			next := &core.Edits{Rev: now.Rev + 1 + rnd.Uint64N(3), Pools: maps.Clone(now.Pools)}
			if next.Pools == nil {
				next.Pools = map[core.PoolID]core.PoolEdits{}
			}
			next.Pools[pool] = random(rnd, next.Pools[pool])
			save(t, s, now, next)
			now = next
		}
		if err := errors.Join(same(load(t, s), now), inForce(s, t, model.manifest, model.tables)); err != nil {
			t.Fatalf("step %d: %v", step, err)
		}
		want := store.Peek{Rev: now.Rev, Leader: model.last.Holder, Term: model.last.Term}
		if model.manifest != nil {
			want.Epoch = model.manifest.Epoch
		}
		if p, err := s.Peek(t.Context()); err != nil || p != want {
			t.Fatalf("step %d: Peek = %+v, %v; want %+v", step, p, err, want)
		}
	}
}

// random returns p with a random change.
func random(rnd *rand.Rand, p core.PoolEdits) core.PoolEdits {
	if rnd.IntN(12) == 0 {
		return core.PoolEdits{}
	}
	id := core.NodeID(fmt.Sprint("n", rnd.IntN(9)))
	p.Weights = maps.Clone(p.Weights)
	p.Holds = maps.Clone(p.Holds)
	switch rnd.IntN(5) {
	case 0:
		p.Nodes = slices.DeleteFunc(slices.Clone(p.Nodes), func(n core.Node) bool { return n.ID == id })
		if rnd.IntN(3) > 0 {
			p.Nodes = append(p.Nodes, core.Node{ID: id, Addr: fmt.Sprint(rnd.IntN(99)), Zone: "z", Weight: rnd.Uint32(), Sleeps: rnd.IntN(2) == 0})
		}
		slices.SortFunc(p.Nodes, func(a, b core.Node) int { return strings.Compare(string(a.ID), string(b.ID)) })
	case 1:
		if p.Weights == nil {
			p.Weights = map[core.NodeID]uint32{}
		}
		p.Weights[id] = rnd.Uint32()
		delete(p.Weights, "n1")
	case 2:
		if p.Holds == nil {
			p.Holds = map[core.NodeID]core.Hold{}
		}
		p.Holds[id] = core.Hold{Kind: core.HoldKind(1 + rnd.IntN(2)), Cause: "c", Since: core.Stamp{Wall: rnd.Uint64()}, Deadline: time.Duration(rnd.Int64())}
		delete(p.Holds, "n1")
	case 3:
		key := fmt.Sprint("k", rnd.IntN(9))
		p.Pins = slices.DeleteFunc(slices.Clone(p.Pins), func(p core.PinIntent) bool { return p.Key == key })
		if rnd.IntN(3) > 0 {
			p.Pins = append(p.Pins, core.PinIntent{Key: key, Nodes: []core.NodeID{id}})
		}
		slices.SortFunc(p.Pins, func(a, b core.PinIntent) int { return strings.Compare(a.Key, b.Key) })
	case 4:
		p.Homes = uint8(rnd.IntN(5))
	}
	return p
}

// edits returns edits that give each pool one node and set its Homes to 1.
func edits(rev uint64, pools ...string) *core.Edits {
	e := &core.Edits{Rev: rev, Pools: map[core.PoolID]core.PoolEdits{}}
	for _, p := range pools {
		e.Pools[core.PoolID(p)] = core.PoolEdits{Homes: 1, Nodes: []core.Node{{ID: "n", Addr: "n:1"}}}
	}
	return e
}

func load(t *testing.T, s store.Store) *core.Edits {
	t.Helper()
	e, err := s.Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func save(t *testing.T, s store.Store, prev, next *core.Edits) {
	t.Helper()
	if err := s.Save(t.Context(), prev, next); err != nil {
		t.Fatal(err)
	}
}

// same returns an error if the edits differ. It treats empty and missing values as equal.
func same(got, want *core.Edits) error {
	if got.Rev != want.Rev {
		return fmt.Errorf("loaded revision %d, want %d", got.Rev, want.Rev)
	}
	for pool := range want.Pools {
		if a, b := withoutEmpty(got.Pools[pool]), withoutEmpty(want.Pools[pool]); !reflect.DeepEqual(a, b) {
			return fmt.Errorf("loaded pool %q is\n%+v\nwant\n%+v", pool, a, b)
		}
	}
	for pool := range got.Pools {
		if _, ok := want.Pools[pool]; !ok {
			return fmt.Errorf("pool %q was loaded but never saved", pool)
		}
	}
	return nil
}

func withoutEmpty(p core.PoolEdits) core.PoolEdits {
	if len(p.Nodes) == 0 {
		p.Nodes = nil
	}
	if len(p.Weights) == 0 {
		p.Weights = nil
	}
	if len(p.Holds) == 0 {
		p.Holds = nil
	}
	if len(p.Pins) == 0 {
		p.Pins = nil
	}
	return p
}
