package serve

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
	"roost/internal/serve/persist"
	"roost/internal/store"
	"roost/internal/store/mirror"
	"roost/internal/store/sqlstore"
	"roost/internal/testkit/waittest"
)

// faultyStore is a store with injectable errors. It outlives the balancers that use it.
type faultyStore struct {
	store.Store
	mu  sync.Mutex // guards err
	err error
}

func newFaultyStore() *faultyStore { return &faultyStore{Store: store.NewMemory()} }

func (k *faultyStore) fail(err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.err = err
}

func (k *faultyStore) fault() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.err
}

func (k *faultyStore) Load(ctx context.Context) (*core.Edits, error) {
	if err := k.fault(); errors.Is(err, store.Locked) { // a full store can still be read
		return nil, err
	}
	return k.Store.Load(ctx)
}

func (k *faultyStore) Save(ctx context.Context, before, after *core.Edits) error {
	if err := k.fault(); err != nil {
		return err
	}
	return k.Store.Save(ctx, before, after)
}

func (k *faultyStore) Publish(ctx context.Context, l store.Lease, m *core.Manifest, tables map[core.Digest][]byte) error {
	if err := k.fault(); err != nil {
		return err
	}
	return k.Store.Publish(ctx, l, m, tables)
}

func (k *faultyStore) Peek(ctx context.Context) (store.Peek, error) {
	if err := k.fault(); errors.Is(err, store.Locked) {
		return store.Peek{}, err
	}
	return k.Store.Peek(ctx)
}

func (k *faultyStore) RegisterMember(ctx context.Context, m core.Member) ([]core.Member, error) {
	if err := k.fault(); err != nil {
		return nil, err
	}
	return k.Store.RegisterMember(ctx, m)
}

func (k *faultyStore) Close() error { return nil }

// sharedStore is a faultyStore that reports itself as shared.
type sharedStore struct{ *faultyStore }

func (sharedStore) Shared() bool { return true }

// copied returns a copy of the store, as a crash at this moment would leave it.
func (k *faultyStore) copied(t *testing.T) *faultyStore {
	t.Helper()
	c := newFaultyStore()
	e, err := k.Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if e.Rev > 0 {
		if err := c.Save(t.Context(), &core.Edits{}, e); err != nil {
			t.Fatal(err)
		}
	}
	m, tables, err := k.Published(t.Context(), func(core.Digest) bool { return false })
	if err != nil {
		t.Fatal(err)
	}
	if m != nil {
		if err := c.Publish(t.Context(), store.Lease{}, m, tables); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

// stored returns a pool's published table from s.
func stored(t *testing.T, s store.Store, pool core.PoolID) *core.Table {
	t.Helper()
	m, tables, err := s.Published(t.Context(), func(core.Digest) bool { return false })
	if err != nil || m == nil {
		t.Fatalf("Published() = %v, %v; want a manifest", m, err)
	}
	table, err := place.Decode(tables[m.Tables[pool]])
	if err != nil {
		t.Fatal(err)
	}
	return table
}

func (lb *testBalancer) change(c core.Change) uint64 {
	lb.t.Helper()
	a, err := lb.Change(lb.t.Context(), c, nil)
	if err != nil {
		lb.t.Fatalf("Change(%T%+v): %v", c, c, err)
	}
	return a.Revision
}

func code(err error) string {
	if c, ok := errors.AsType[*core.ChangeError](err); ok {
		return c.Code
	}
	return fmt.Sprint(err)
}

func nodeAt(id, addr string) core.Node {
	return core.Node{ID: core.NodeID(id), Addr: addr, Weight: core.WeightOne}
}

const onePool = "listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ %s ] } }\n"

func TestChangeIsAppliedAndStoredBeforeItReturns(t *testing.T) {
	t.Parallel()
	a, _ := echo(t, "a")
	b, _ := echo(t, "b")
	s := newFaultyStore()
	lb := start(t, fmt.Sprintf(onePool, "a="+a), testOptions{store: s})
	got, err := lb.Change(t.Context(), core.AddNode{Pool: "fn", Node: nodeAt("b", b)}, nil)
	if err != nil || got.Revision != 1 || got.Pool != "fn" || got.Epoch != lb.Status().Pools[0].Epoch {
		t.Fatalf("Change(AddNode) = %+v, %v; want revision 1, pool fn and the pool's current epoch", got, err)
	}
	if e, err := s.Load(t.Context()); err != nil || e.Rev != 1 || len(e.Pools["fn"].Nodes) != 1 {
		t.Errorf("stored edits = %+v, %v; want revision 1 with one added node", e, err)
	}
	if table := stored(t, s, "fn"); table.Epoch.String() != got.Epoch {
		t.Errorf("epoch of the stored table = %v, want %s", table.Epoch, got.Epoch)
	}
	lb.change(core.SetHold{Pool: "fn", Node: "a", Hold: core.Hold{Kind: core.Draining, Cause: "operator"}})
	if body, _ := dial(t, lb.addr("web")).get("/x"); body != "b /x" {
		t.Errorf("body after draining node a = %q, want \"b /x\"", body)
	}
	if s := lb.Status(); s.Revision != 2 || s.Pools[0].Nodes[0].Held == nil || time.Since(s.Pools[0].Nodes[0].Held.Since) > time.Hour {
		t.Errorf("status has revision %d and nodes %+v, want revision 2 and a recent hold on node a", s.Revision, s.Pools[0].Nodes)
	}
	lb.log.await(0, `what="add node b at `+b)

	// Repeating a change has no effect, so the revision stays the same.
	if rev := lb.change(core.SetHold{Pool: "fn", Node: "a", Hold: core.Hold{Kind: core.Draining, Cause: "operator"}}); rev != 2 {
		t.Errorf("revision after repeating the change = %d, want 2", rev)
	}
}

func TestAChangeMadeOnAnOldRevisionIsRefused(t *testing.T) {
	t.Parallel()
	a, _ := echo(t, "a")
	lb := start(t, fmt.Sprintf(onePool, a), testOptions{})
	rev := lb.change(core.SetHomes{Pool: "fn", Homes: 2})
	old := rev - 1
	if _, err := lb.Change(t.Context(), core.SetHomes{Pool: "fn", Homes: 1}, &old); code(err) != core.CodeRevisionChanged {
		t.Errorf("Change with a stale revision = %v, want code %s", err, core.CodeRevisionChanged)
	}
	if _, err := lb.Change(t.Context(), core.SetHomes{Pool: "fn", Homes: 1}, &rev); err != nil {
		t.Errorf("Change with the current revision = %v, want nil", err)
	}
	if _, err := lb.Change(t.Context(), core.SetHomes{Pool: "nope", Homes: 1}, nil); code(err) != core.CodeNoPool {
		t.Errorf("Change of an unknown pool = %v, want code %s", err, core.CodeNoPool)
	}
}

func TestConflictingStoredEditsAreAppliedAndChangeIsRefused(t *testing.T) {
	t.Parallel()
	a, _ := echo(t, "a")
	s := newFaultyStore()
	lb := start(t, fmt.Sprintf(onePool, a), testOptions{store: s})
	theirs := &core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": {Homes: 2}}}
	if err := s.Save(t.Context(), &core.Edits{}, theirs); err != nil {
		t.Fatal(err)
	}
	if _, err := lb.Change(t.Context(), core.SetHomes{Pool: "fn", Homes: 1}, nil); code(err) != core.CodeRevisionChanged {
		t.Fatalf("Change after a conflicting write to the store = %v, want code %s", err, core.CodeRevisionChanged)
	}
	if s := lb.Status(); s.Revision != 1 || s.Pools[0].Homes != 2 || s.Store.Fault != "" {
		t.Errorf("status = %+v, want revision 1, 2 homes and no store fault", s)
	}
	if rev := lb.change(core.SetHomes{Pool: "fn", Homes: 1}); rev != 2 {
		t.Errorf("revision after retrying the change = %d, want 2", rev)
	}
}

// lostReplyStore is a store whose first Save takes effect but returns an error, as if the reply was lost.
type lostReplyStore struct {
	*faultyStore
	replyLost atomic.Bool
}

func (m *lostReplyStore) Save(ctx context.Context, before, after *core.Edits) error {
	if err := m.faultyStore.Save(ctx, before, after); err != nil || m.replyLost.Swap(true) {
		return err
	}
	return &store.Error{Kind: store.Unavailable, Store: "/x/roost.db", Err: errors.New("no answer")}
}

func TestChangeWithLostReplyIsAppliedWithoutRestart(t *testing.T) {
	t.Parallel()
	a, _ := echo(t, "a")
	lb := start(t, fmt.Sprintf(onePool, a), testOptions{store: &lostReplyStore{faultyStore: newFaultyStore()},
		before: checksOften})
	if _, err := lb.Change(t.Context(), core.SetHomes{Pool: "fn", Homes: 2}, nil); code(err) != core.CodeStoreUnavailable {
		t.Fatalf("Change with a lost reply = %v, want code %s", err, core.CodeStoreUnavailable)
	}
	lb.await("the stored change is in effect", func(s core.Status) bool { return s.Revision == 1 && s.Pools[0].Homes == 2 })
	lb.log.await(0, "stored edits differed from those in effect")
	if rev := lb.change(core.SetHomes{Pool: "fn", Homes: 2}); rev != 1 {
		t.Errorf("revision after repeating the change = %d, want 1", rev)
	}
	if n := strings.Count(lb.log.String(), "stored edits differ"); n != 1 {
		t.Errorf("\"stored edits differ\" was logged %d times, want 1", n)
	}
}

// checksOften makes the balancer poll its store every 10 ms.
func checksOften(b *Balancer) { b.storage.(*persist.Local).CheckEvery = 10 * time.Millisecond }

func TestStoreFailureBlocksOnlyChangesAndRecovers(t *testing.T) {
	t.Parallel()
	a, _ := echo(t, "a")
	for _, kind := range []store.Kind{store.Full, store.Locked} {
		t.Run(string(kind), func(t *testing.T) {
			s := newFaultyStore()
			lb := start(t, fmt.Sprintf(onePool, a), testOptions{store: s, before: checksOften})
			lb.storage.Settle(t.Context()) // stores the first table
			conn := dial(t, lb.addr("web"))
			s.fail(&store.Error{Kind: kind, Store: "/x/roost.db", Err: errors.New("disk says so")})
			_, err := lb.Change(t.Context(), core.SetHomes{Pool: "fn", Homes: 2}, nil)
			if code(err) != core.CodeStoreUnavailable || !strings.Contains(err.Error(), "disk says so") {
				t.Fatalf("Change with a failing store = %v, want code %s with the store's error", err, core.CodeStoreUnavailable)
			}
			if s := lb.Status(); !strings.Contains(s.Store.Fault, "disk says so") || s.Pools[0].Homes != 3 || !s.Ready {
				t.Errorf("status = %+v, want the store's error as the fault, 3 homes and ready", s)
			}
			lb.write(fmt.Sprintf(onePool, a+"*2")) // a new table, which cannot be stored
			lb.reloaded()
			if body, _ := conn.get("/x"); !strings.HasSuffix(body, " /x") {
				t.Errorf("body while the store fails = %q, want the node's response for /x", body)
			}
			s.fail(nil)
			lb.log.await(0, "the store works again")
			lb.await("the store's fault is cleared", func(s core.Status) bool { return s.Store.Fault == "" })
			lb.change(core.SetHomes{Pool: "fn", Homes: 2})
			if table := stored(t, s, "fn"); table.Epoch.String() != lb.Status().Pools[0].Epoch {
				t.Errorf("epoch of the stored table = %v, want the current %s", table.Epoch, lb.Status().Pools[0].Epoch)
			}
			if n := strings.Count(lb.log.String(), "the store is failing"); n != 1 {
				t.Errorf("\"the store is failing\" was logged %d times, want 1", n)
			}
		})
	}
}

func TestUnreadableStoreFailsStartup(t *testing.T) {
	t.Parallel()
	lb := &testBalancer{t: t, file: t.TempDir() + "/roost.yaml"}
	lb.write(fmt.Sprintf(onePool, "127.0.0.1:1"))
	s := newFaultyStore()
	s.fail(&store.Error{Kind: store.Locked, Store: "/x/roost.db", Err: errors.New("by process 7")})
	_, err := openWith(lb.load(), Options{}, func(*core.Config, mirror.Options) (store.Store, *sqlstore.Claim, error) { return s, nil, nil })
	if err == nil || !strings.Contains(err.Error(), "by process 7") || !strings.Contains(err.Error(), store.Locked.Error()) {
		t.Errorf("openWith a locked store = %v, want an error with %q and \"by process 7\"", err, store.Locked.Error())
	}
}

// homes returns the homes and fallback nodes of 2,000 keys in a pool.
func (lb *testBalancer) homes(pool core.PoolID) map[string]string {
	lb.t.Helper()
	m := map[string]string{}
	for i := range 2000 {
		key := fmt.Sprint("key", i)
		k, err := lb.Key(pool, key)
		if err != nil {
			lb.t.Fatal(err)
		}
		m[key] = fmt.Sprint(k.Homes, k.Next)
	}
	return m
}

func TestRestartKeepsKeysAndEdits(t *testing.T) {
	t.Parallel()
	s := newFaultyStore()
	conf := "listeners: { web: { address: \"127.0.0.1:0\" } }\n" + // no probes, because dead nodes would be left out of the homes
		"pools: { fn: { nodes: [ n0=127.0.0.1:1, n1=127.0.0.1:2, n2=127.0.0.1:3 ], health: { probe: none } } }\n"
	lb := start(t, conf, testOptions{store: s})
	rnd := rand.New(rand.NewPCG(1, 2))
	listed := []string{}
	for i := range 40 {
		switch {
		case i%3 == 2:
			n := core.NodeID(fmt.Sprint("n", rnd.IntN(3)))
			lb.change(core.SetWeight{Pool: "fn", Node: n, Weight: uint32(500 + rnd.IntN(3000))})
		case len(listed) > 3 && rnd.IntN(2) == 0:
			lb.change(core.RemoveNode{Pool: "fn", Node: core.NodeID(listed[0])})
			listed = listed[1:]
		default:
			id := fmt.Sprint("api", i)
			lb.change(core.AddNode{Pool: "fn", Node: nodeAt(id, fmt.Sprint("127.0.1.1:", 1000+i))})
			listed = append(listed, id)
		}
	}
	lb.change(core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: "key7", Nodes: []core.NodeID{"n2"}}})
	crashed := s.copied(t) // as after kill -9 directly after the response
	before := lb.Status()
	want := lb.homes("fn")

	again := start(t, conf, testOptions{store: crashed})
	after := again.Status()
	if after.Revision != before.Revision || after.Pools[0].Digest != before.Pools[0].Digest || len(after.Pools[0].Nodes) != len(before.Pools[0].Nodes) {
		t.Errorf("after the restart: revision %d, pool %+v; want revision %d and the digest and node count of %+v",
			after.Revision, after.Pools[0], before.Revision, before.Pools[0])
	}
	moved := 0
	for key, homes := range again.homes("fn") {
		if homes != want[key] {
			moved++
		}
	}
	if moved > 0 {
		t.Errorf("the restart moved %d of %d keys, want none", moved, len(want))
	}
	if after.Pools[0].Epoch != before.Pools[0].Epoch {
		t.Errorf("epoch after the restart = %s, want it unchanged at %s", after.Pools[0].Epoch, before.Pools[0].Epoch)
	}

	// Check that this test can fail: without the stored tables, some keys would be placed differently.
	fresh := newFaultyStore()
	e, _ := crashed.Load(t.Context())
	if err := fresh.Save(t.Context(), &core.Edits{}, e); err != nil {
		t.Fatal(err)
	}
	if start(t, conf, testOptions{store: fresh}).Status().Pools[0].Digest == before.Pools[0].Digest {
		t.Error("a table built without history has the same digest, so this test cannot detect a lost table")
	}
}

func TestUnreadableTableOnlyWarnsAtStartup(t *testing.T) {
	t.Parallel()
	s := newFaultyStore()
	m := &core.Manifest{Epoch: core.Epoch{Era: 1, Term: 1, Seq: 1}, Tables: map[core.PoolID]core.Digest{"fn": {1}}}
	if err := s.Publish(t.Context(), store.Lease{}, m, map[core.Digest][]byte{{1}: []byte("nonsense")}); err != nil {
		t.Fatal(err)
	}
	lb := start(t, fmt.Sprintf(onePool, "127.0.0.1:1"), testOptions{store: s})
	lb.log.await(0, "a stored table cannot be used")
	if !lb.Status().Ready {
		t.Error("the balancer is not ready after starting with an unreadable stored table")
	}
}

func TestNodeDrainClosesTunnelsAtItsDeadline(t *testing.T) {
	t.Parallel()
	a, _ := echo(t, "a")
	b, _ := echo(t, "b")
	lb := start(t, fmt.Sprintf(onePool, "a="+a+", b="+b), testOptions{})
	lb.change(core.SetHold{Pool: "fn", Node: "b", Hold: core.Hold{Kind: core.Draining, Cause: "operator"}})
	tunnel := dial(t, lb.addr("web"))
	tunnel.upgrade("/ws")
	lb.change(core.LiftHold{Pool: "fn", Node: "b"})
	const deadline = 300 * time.Millisecond
	began := time.Now()
	lb.change(core.SetHold{Pool: "fn", Node: "a", Hold: core.Hold{Kind: core.Draining, Cause: "operator", Deadline: deadline}})
	if err := tunnel.ended(); err != nil {
		t.Errorf("the tunnel was not closed at the drain deadline: %v", err)
	}
	if after := time.Since(began); after < deadline {
		t.Errorf("the tunnel was closed after %v, want at least the deadline of %v", after, deadline)
	}
	if n := lb.Status().Pools[0].Nodes[0]; n.AdminState != "down" {
		t.Errorf("duty of node a after the deadline = %q, want \"down\"", n.AdminState)
	}
}

func TestANodeThatIsTakenDownLosesItsTunnelsAndFinishesItsRequests(t *testing.T) {
	t.Parallel()
	a, release := echo(t, "a")
	lb := start(t, fmt.Sprintf(onePool, "a="+a), testOptions{})
	tunnel := dial(t, lb.addr("web"))
	busy := dial(t, lb.addr("web"))
	busy.send("/slow")
	lb.await("the request is in flight", func(s core.Status) bool { return s.Pools[0].Nodes[0].InFlight == 1 })
	tunnel.upgrade("/ws")
	down := core.SetHold{Pool: "fn", Node: "a", Hold: core.Hold{Kind: core.Down, Cause: "operator"}}
	if _, err := lb.Change(t.Context(), down, nil); code(err) != core.CodeLastNode {
		t.Fatalf("taking the last node down without force = %v, want code %s", err, core.CodeLastNode)
	}
	down.Force = true
	lb.change(down)
	if err := tunnel.ended(); err != nil {
		t.Errorf("the tunnel was not closed when its node was taken down: %v", err)
	}
	release()
	if body, _ := busy.receive(); body != "a /slow" {
		t.Errorf("body of the request in flight = %q, want \"a /slow\"", body)
	}
}

func TestConcurrentChangesReloadsAndRequests(t *testing.T) {
	t.Parallel()
	a, _ := echo(t, "a")
	lb := start(t, fmt.Sprintf(onePool, "a="+a), testOptions{})
	addr := lb.addr("web")
	var wg sync.WaitGroup
	for i := range 4 {
		wg.Go(func() {
			conn := dial(t, addr)
			for range 50 {
				if body, _ := conn.get("/x"); body != "a /x" {
					t.Errorf("body during changes and reloads = %q, want \"a /x\"", body)
				}
			}
		})
		wg.Go(func() {
			for n := range 10 {
				if _, err := lb.Change(t.Context(), core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: fmt.Sprint(i, n), Nodes: []core.NodeID{"a"}}}, nil); err != nil {
					t.Errorf("concurrent Change(SetPin): %v", err)
				}
			}
		})
	}
	wg.Go(func() {
		for range 20 {
			if r := lb.Reload(t.Context(), BySignal, false); !r.OK {
				t.Errorf("concurrent reload failed: %+v", r.Errors)
			}
		}
	})
	wg.Wait()
	if s := lb.Status(); s.Revision != 40 || s.Pools[0].Pins != 40 {
		t.Errorf("status has revision %d and %d pins, want 40 of each", s.Revision, s.Pools[0].Pins)
	}
}

func TestListingIsAppliedAndVisibleToLaterChanges(t *testing.T) {
	t.Parallel()
	a, _ := echo(t, "a")
	first := core.Listing{Source: core.Source{Kind: "lb_nodes"}, Pool: "fn", Nodes: []core.Node{nodeAt(a, a)}}
	lb := start(t, "listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [] } }\n", testOptions{Options: Options{Listed: []core.Listing{first}}})
	if n := lb.Status().Pools[0].Nodes; len(n) != 1 || n[0].Sources[0] != "lb_nodes" {
		t.Fatalf("nodes at startup = %+v, want one from the source lb_nodes", n)
	}
	b, _ := echo(t, "b")
	first.Nodes = []core.Node{nodeAt(a, a), nodeAt(b, b)}
	if err := lb.List(t.Context(), first); err != nil {
		t.Fatal(err)
	}
	waittest.For(t, "node b to pass its first check", func() bool { return len(lb.snapshot.Load().Pool("fn").Starting()) == 0 })
	lb.change(core.SetHold{Pool: "fn", Node: core.NodeID(a), Hold: core.Hold{Kind: core.Draining, Cause: "operator"}})
	if body, _ := dial(t, lb.addr("web")).get("/x"); body != "b /x" {
		t.Errorf("body after draining node a = %q, want \"b /x\"", body)
	}
	if _, err := lb.Change(t.Context(), core.RemoveNode{Pool: "fn", Node: core.NodeID(b)}, nil); code(err) != core.CodeListedElsewhere {
		t.Errorf("removing a node that a source lists = %v, want code %s", err, core.CodeListedElsewhere)
	}
}

func TestMendedEditsAreDescribed(t *testing.T) {
	t.Parallel()
	old := core.Stamp{Wall: 1}
	now := core.Stamp{Wall: 2}
	before := &core.Edits{Stamps: map[core.EditKey]core.Stamp{}, LastMerge: 2}
	after := &core.Edits{Stamps: map[core.EditKey]core.Stamp{}, LastMerge: 1}
	for _, k := range []core.EditKey{{Kind: "node", Pool: "fn", Name: "a"}, {Kind: "weight", Pool: "fn", Name: "a"}, {Kind: "hold", Pool: "fn", Name: "a"},
		{Kind: "homes", Pool: "fn"}, {Kind: "pin", Pool: "fn", Name: "0a"}, {Kind: "pin", Pool: "fn", Name: "0b"}} {
		before.Stamps[k] = old
		after.Stamps[k] = now
	}
	same := core.EditKey{Kind: "node", Pool: "fn", Name: "same"}
	before.Stamps[same] = old
	after.Stamps[same] = old
	want := []string{"date of the last contact with another balancer",
		"pool fn: hold of node a", "pool fn: homes", "pool fn: node a", "pool fn: pins", "pool fn: weight of node a"}
	if got := describeMendedEdits(before, after); !slices.Equal(got, want) {
		t.Errorf("describeMendedEdits() = %q, want %q", got, want)
	}
}
