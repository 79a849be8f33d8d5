package hitrate_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/observe/hitrate"
	"roost/internal/traffic/pick"
)

func many() int {
	if testing.Short() {
		return 60_000
	}
	return 1_000_000
}

func TestCameHomeShareIsAccurateAfterNodeFailure(t *testing.T) {
	for _, keys := range []int{10, 1000, many()} {
		for _, load := range []string{"even", "one key a third", "Zipf"} {
			t.Run(fmt.Sprint(keys, " keys, ", load), func(t *testing.T) {
				w := newWorld(t, 3, keys)
				zipf := rand.NewZipf(w.rnd, 1.01, 1, uint64(keys-1))
				round := func() (tracked, exact float64) {
					for key := range keys {
						if w.request(key); load == "Zipf" {
							w.request(int(zipf.Uint64()))
						} else if load != "even" && key%2 == 0 {
							w.request(0)
						}
					}
					return w.shares()
				}
				round()
				w.kill(int(w.request(0)))
				tracked, exact := round()
				t.Logf("came home: %.2f %% tracked, %.2f %% exact", tracked, exact)
				if !(math.Abs(tracked-exact) <= 1) || exact > 95 {
					t.Errorf("came home: %.2f %% tracked, %.2f %% exact; want them within one point, and the exact share at most 95 %%", tracked, exact)
				}
				if tracked, _ := round(); !(tracked > 99) {
					t.Errorf("%.2f %% came home in the second round after the failure, want more than 99 %%", tracked)
				}
				if got := w.report().Keys; math.Abs(got/float64(keys)-1) > 0.03 {
					t.Errorf("Report.Keys = %.0f, want %d within 3 %%", got, keys)
				}
			})
		}
	}
}

func TestAKeyIsWarmForTenMinutes(t *testing.T) {
	w := newWorld(t, 3, 0)
	w.round(50)
	w.wantCounts(hitrate.Counts{First: 50})
	w.pass(core.WarmFor - 10*time.Second)
	w.round(20)
	w.wantCounts(hitrate.Counts{Home: 20})
	w.pass(30 * time.Second)
	if r := w.report(); r.Keys != 20 || len(r.Busiest) > 0 {
		t.Errorf("Report has %v keys and %d busiest keys, want 20 and 0", r.Keys, len(r.Busiest))
	}
	w.round(50)
	w.wantCounts(hitrate.Counts{Home: 20, First: 30})
}

func TestOverflowingKeyIsWarmOnBothNodes(t *testing.T) {
	w := newWorld(t, 3, 0)
	first := w.request(1)
	w.pool().Nodes[first].Live.InFlight.Store(100)
	second := w.request(1)
	w.pass(time.Minute)
	w.request(1)
	w.pool().Nodes[first].Live.InFlight.Store(0)
	w.request(1)
	w.wantCounts(hitrate.Counts{First: 1, Busy: 1, Home: 2})
	if r, one := w.report(), (hitrate.NodeKeys{Warm: 1}); r.Keys != 1 || r.Nodes[first] != one || r.Nodes[second] != one || len(r.Moves) > 0 {
		t.Errorf("Report = %+v, want one key, warm on the nodes %d and %d, and no moves", r, first, second)
	}
}

func TestRequestsToAnyHomeOfAHotKeyCountAsHome(t *testing.T) {
	w := newWorld(t, 3, 0)
	first := w.request(1)
	for range core.DefaultWalkFloor {
		pick.Begin(w.pool(), &core.Key{Hash: w.input.Hash.Sum([]byte("1"))}, new(pick.Request), 0, w.now)
	}
	if w.request(1) == first {
		t.Fatalf("the request went to the first home %d, want another home because the key is hot", first)
	}
	w.wantCounts(hitrate.Counts{First: 1, Home: 1})
}

func TestUnservedRequestsAreNotCounted(t *testing.T) {
	w := newWorld(t, 3, 0)
	a, r := w.attempt(1)
	r.Reason = "node_unreachable"
	w.tracker.Observe(&a, &r, 0, w.now)
	w.tracker.Observe(&core.Attempt{}, &core.Record{}, 0, w.now)
	w.wantCounts(hitrate.Counts{})
}

func TestKeyMovesRecordOldAndNewNode(t *testing.T) {
	const keys = 400
	for cause, c := range map[hitrate.Cause]struct {
		node core.NodeID
		do   func(*world)
	}{
		hitrate.Failed:  {"n003", func(w *world) { w.kill(3) }},
		hitrate.Drained: {"n003", func(w *world) { w.input.Nodes[3].Holds = []core.Hold{{Kind: core.Draining}}; w.build() }},
		hitrate.Removed: {"n003", func(w *world) { w.input.Nodes = w.input.Nodes[:3]; w.build() }},
		hitrate.Placed:  {"", func(w *world) { w.listNode(); w.build() }},
		hitrate.Pinned: {"", func(w *world) {
			a, _ := w.attempt(7)
			w.input.Pins = []core.PinIntent{{Key: "7", Nodes: []core.NodeID{w.input.Nodes[(a.Node+1)%4].ID}}}
			w.build()
		}},
	} {
		t.Run(string(cause), func(t *testing.T) {
			w := newWorld(t, 4, 0)
			var was [keys]core.NodeRef
			for key := range was {
				was[key] = w.request(key)
			}
			w.counts()
			c.do(w)
			want := make([]hitrate.NodeKeys, len(w.pool().Nodes))
			moved := 0.0
			w.gap = time.Second // keys that arrive later still belong to the same move
			for key := range was {
				is := w.request(key)
				want[is].Warm++
				if is != was[key] {
					want[is].MovedHere++
					want[was[key]].Left++
					moved++
				}
			}
			if c.node == "" {
				w.wantCounts(hitrate.Counts{Home: keys - moved, Moved: moved})
			} else {
				w.wantCounts(hitrate.Counts{Home: keys - moved, Gone: moved})
			}
			r := w.report()
			if fmt.Sprint(r.Nodes) != fmt.Sprint(want) {
				t.Errorf("Report.Nodes = %v, want %v", r.Nodes, want)
			}
			if len(r.Moves) != 1 || r.Moves[0].Cause != cause || r.Moves[0].Node != c.node || r.Moves[0].Keys != moved {
				t.Errorf("Report.Moves = %+v, want one move of %v keys with the cause %s and node %q", r.Moves, moved, cause, c.node)
			}
			for range 10 {
				w.round(keys)
			}
			r = w.report()
			for i, n := range r.Nodes {
				if n != (hitrate.NodeKeys{Warm: want[i].Warm}) || len(r.Moves) > 0 {
					t.Errorf("after an hour, node %d has %+v and the moves are %+v; want only Warm = %v, and no moves", i, n, r.Moves, want[i].Warm)
				}
			}
		})
	}
}

func TestKeysReturnWithTheirNode(t *testing.T) {
	for _, away := range []time.Duration{2 * time.Second, time.Minute} {
		w := newWorld(t, 4, 0)
		had := w.round(200)
		w.kill(1)
		if n := w.report().Nodes[1]; n != (hitrate.NodeKeys{Left: had[1]}) {
			t.Errorf("before its keys are requested again, the failed node has %+v, want only Left = %v", n, had[1])
		}
		w.round(200)
		w.pass(away)
		w.build()
		for range 10 {
			w.round(200)
			w.pass(time.Second)
		}
		r := w.report()
		for i, n := range r.Nodes {
			if n != (hitrate.NodeKeys{Warm: had[i]}) {
				t.Errorf("after the return, node %d has %+v, want only Warm = %v as before the failure", i, n, had[i])
			}
		}
		if len(r.Moves) != 2 || r.Moves[0].Cause != hitrate.Returned || r.Moves[0].Node != "n001" || r.Moves[0].Keys != had[1] {
			t.Errorf("Report.Moves = %+v, want two, of which the first returns %v keys to n001", r.Moves, had[1])
		}
	}
}

func TestSamplingAppliesOnlyWhilePoolHasManyKeys(t *testing.T) {
	w := newWorld(t, 3, 0)
	w.addPools(1)
	w.route.Pool = 1
	w.round(100)
	w.route.Pool = 0
	if w.round(60_000); !w.counts().Sampled || w.tracker.Counts("pool-0") != (hitrate.Counts{First: 100, FirstHome: 100}) {
		t.Errorf("want the large pool sampled, and the small pool exact with First = 100; the small pool has %+v", w.tracker.Counts("pool-0"))
	}
	w.pass(core.WarmFor + time.Minute)
	w.round(100)
	w.wantCounts(hitrate.Counts{First: 100})
}

func TestTableOfAnotherClusterResetsTracking(t *testing.T) {
	w := newWorld(t, 5, 0)
	w.round(100)
	w.kill(4)
	w.round(100)
	other := newWorld(t, 2, 0).pool()
	w.change(func(p *core.PoolView) {
		p.Table = other.Table
		p.Nodes = other.Nodes
	})
	w.input.Hash = place.HashFor("other")
	w.round(30)
	if r := w.report(); r.Keys != 30 || len(r.Moves) > 0 {
		t.Errorf("Report after the table changed has %v keys and the moves %+v, want 30 and none", r.Keys, r.Moves)
	}
	w.snapshot = &core.Snapshot{}
	if w.collect(); w.tracker.Counts("web") != (hitrate.Counts{}) {
		t.Errorf("Counts of a removed pool = %+v, want zero", w.tracker.Counts("web"))
	}
}

func TestReusedNodeRefKeepsTheKeysOfOtherNodes(t *testing.T) {
	w := newWorld(t, 4, 0)
	w.round(100)
	w.input.Nodes = w.input.Nodes[:3]
	w.build()
	w.round(100)
	w.collect()
	w.change(func(p *core.PoolView) {
		p.Table = new(*p.Table)
		p.Table.Roster = append(p.Table.Roster[:3:3], core.RosterNode{ID: "new"})
	})
	w.collect()
	if r := w.report(); r.Keys != 100 || len(r.Moves) > 0 || r.Nodes[3] != (hitrate.NodeKeys{}) {
		t.Errorf("Report = %+v, want 100 keys, and no moves or keys of the new node", r)
	}
}

func TestBusiestKeysAreRankedByTime(t *testing.T) {
	w := newWorld(t, 3, 0)
	for i := range 200_000 { // 20,000 a second
		key := 10 + i
		w.takes = time.Millisecond
		if i%4 == 0 {
			key = 1
		} else if i%50 == 1 {
			key = 2
			w.takes = 50 * time.Millisecond
		}
		w.request(key)
	}
	got := w.report().Busiest
	near := func(got, want float64) bool { return math.Abs(got/want-1) < 0.15 }
	if len(got) != 2 || got[0].Name != "2" || !near(got[0].Rate, 400) || !near(got[0].Busy, 0.5) || got[1].Name != "1" || !near(got[1].Rate, 5000) || !got[1].Sampled {
		t.Errorf("Report.Busiest = %+v, want key 2 (rate about 400, busy about 0.5), then key 1 (rate about 5000, sampled)", got)
	}
}

func TestKeysThatMayBeSecretsAreMarked(t *testing.T) {
	for op, secret := range map[core.KeyOp]bool{
		{From: core.FromPath}:                          false,
		{From: core.FromField, Field: "x-org"}:         false,
		{From: core.FromField, Field: "authorization"}: true,
		{From: core.FromField, Field: "x-api-key"}:     true,
		{From: core.FromCookie, Name: "s"}:             true,
		{From: core.FromJWT, Name: "sub"}:              true,
		{From: core.FromQuery, Name: "PHPSESSID"}:      true,
	} {
		w := newWorld(t, 1, 0)
		w.route.Keys = []core.KeyProgram{{Ops: []core.KeyOp{{From: core.FromHost}, op}}}
		w.name = make([]byte, 200)
		w.request(1)
		if k := w.report().Busiest[0]; k.Secret != secret || !k.Cut || k.Sampled {
			t.Errorf("key from %+v is reported as %+v, want Secret = %t, Cut, and not Sampled", op, k, secret)
		}
	}
}

func TestObserveRunsConcurrentlyWithCollect(t *testing.T) {
	const loops, keys, rounds = 4, 100, 20 // fewer than the queue holds
	w := newWorld(t, 3, 0)
	var attempts [keys]core.Attempt
	for key := range attempts {
		attempts[key], _ = w.attempt(key)
	}
	var all sync.WaitGroup
	for range loops {
		all.Go(func() {
			for i := range keys * rounds {
				w.tracker.Observe(&attempts[i%keys], &core.Record{Route: &w.route}, 0, w.now.Add(time.Duration(int64(i)*1e8)))
			}
		})
	}
	for range 1000 {
		w.collect()
	}
	all.Wait()
	w.wantCounts(hitrate.Counts{First: keys, Home: loops*keys*rounds - keys})
}

func TestObserveNeitherAllocatesNorBlocks(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	w := newWorld(t, 3, 0)
	w.round(10)
	w.collect()
	a, r := w.attempt(1)
	if n := testing.AllocsPerRun(4, func() {
		for range 4000 {
			a.Key = core.KeyHash(w.rnd.Uint64())
			w.tracker.Observe(&a, &r, 0, w.now)
			w.tracker.Observe(&a, &r, 0, w.now)
		}
	}); n > 0 {
		t.Errorf("Observe: %v allocations, want 0", n)
	}
	if w.tracker.Keep(0, a.Pool, a.Key, a.Node, w.now) {
		t.Error("Keep = true, want false because the queue should be full")
	}
}

func TestTrackerMemoryIsBounded(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	if budgettest.Delegate(t) {
		return
	}
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	for _, c := range []struct{ pools, nodes, keys int }{{1, 1000, 1_000_000}, {1, 1000, 100}, {3, 10, 100_000}, {300, 10, 1000}} {
		w := newWorld(t, c.nodes, 0)
		w.addPools(c.pools - 1)
		w.name = []byte(strings.Repeat("k", 100))
		for i := range 600_000 {
			w.route.Pool = core.PoolRef(i % c.pools)
			a, r := w.attempt(w.rnd.IntN(c.keys))
			if i%4 == 0 {
				a.Node = core.NodeRef(w.rnd.IntN(c.nodes))
				a.Why = core.WhySpill
			}
			w.tracker.Observe(&a, &r, w.rnd.Uint64(), w.now)
			w.pass(w.gap)
		}
		used := heap()
		w.tracker = nil
		used -= heap()
		runtime.KeepAlive(w)
		if t.Logf("%+v: %d KiB", c, used>>10); used > 2560<<10 {
			t.Errorf("%+v: the tracker uses %d KiB, want at most 2560", c, used>>10)
		}
	}
}

// BenchmarkObserve measures the whole cost of a request, including its share of Collect, at 50,000 requests a second.
// The budget is 50 ns.
func BenchmarkObserve(b *testing.B) {
	for _, keys := range []int{100, 10_000, 1_000_000} {
		b.Run(fmt.Sprint(keys, " keys"), func(b *testing.B) {
			w := newWorld(b, 10, 0)
			w.round(keys)
			hashes := make([]core.KeyHash, keys)
			nodes := make([]core.NodeRef, keys)
			for key := range keys {
				a, _ := w.attempt(key)
				hashes[key] = a.Key
				nodes[key] = a.Node
			}
			a, r := w.attempt(0)
			for i, rnd := 0, uint64(1); b.Loop(); i++ {
				if i == keys {
					i = 0
				}
				a.Key = hashes[i]
				a.Node = nodes[i]
				rnd = rnd*6364136223846793005 + 1
				w.tracker.Observe(&a, &r, rnd>>32, w.now)
				w.pass(20 * time.Microsecond)
			}
		})
	}
}
