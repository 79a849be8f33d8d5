package serve

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"roost/internal/core"
	"roost/internal/store"
	"roost/internal/testkit/budgettest"
	"roost/internal/testkit/waittest"
)

// manyPools returns a configuration of n pools with two nodes and a host route each. No two pools
// have the same nodes. One node of the first pool has the given port. Nothing connects to the nodes.
func manyPools(n, port int) string {
	var b strings.Builder
	b.WriteString("listeners: { web: { address: \"127.0.0.1:0\" } }\nadmin: off\nroutes:\n")
	for i := range n {
		fmt.Fprintf(&b, "  - { match: { host: site%d.example.com }, pool: site%[1]d }\n", i)
	}
	b.WriteString("pools:\n")
	for i := range n {
		fmt.Fprintf(&b, "  site%d: { nodes: [ \"127.1.%d.%d:%d\", \"127.2.%[2]d.%[3]d:80\" ], health: { probe: none } }\n", i, i/256, i%256, port)
		port = 80
	}
	return b.String()
}

// countingStore counts the tables that are published.
type countingStore struct {
	*faultyStore
	tables atomic.Int64
}

func (s *countingStore) Publish(ctx context.Context, l store.Lease, m *core.Manifest, tables map[core.Digest][]byte) error {
	s.tables.Add(int64(len(tables)))
	return s.faultyStore.Publish(ctx, l, m, tables)
}

func (lb *testBalancer) mustReload() {
	lb.t.Helper()
	if r := lb.Reload(lb.t.Context(), BySignal, false); !r.OK {
		lb.t.Fatalf("reload failed: %+v", r.Errors)
	}
}

func TestOnlyChangedTablesAreReplacedAndStored(t *testing.T) {
	const pools = 120 // enough to be decoded on two cores
	s := &countingStore{faultyStore: newFaultyStore()}
	expectStored := func(lb *testBalancer, when string, want int64) {
		t.Helper()
		waittest.For(t, when+" to store its tables", func() bool { return s.tables.Load() >= want }) // Settle gives up on a busy machine
		lb.storage.Settle(t.Context())
		if got := s.tables.Swap(0); got != want {
			t.Errorf("%s stored %d tables, want %d", when, got, want)
		}
	}
	lb := start(t, manyPools(pools, 80), testOptions{store: s})
	expectStored(lb, "the first start", pools)
	if log := lb.log.String(); strings.Count(log, "new table") != 20 || !strings.Contains(log, "tables=100") {
		t.Errorf("the log has %d \"new table\" lines, want 20 and a summary with tables=100", strings.Count(log, "new table"))
	}

	before := lb.snapshot.Load()
	lb.write(manyPools(pools, 81))
	lb.mustReload()
	expectStored(lb, "the reload", 1)
	for i, p := range lb.snapshot.Load().Pools {
		if replaced := p.Table != before.Pools[i].Table; replaced != (i == 0) {
			t.Errorf("pool %s: table replaced by the reload = %v, want %v", p.ID, replaced, i == 0)
		}
	}

	lb.end()
	expectStored(start(t, manyPools(pools, 81), testOptions{store: s}), "the restart", 0)
}

// collectGarbage collects twice, because only the second collection empties each sync.Pool.
func collectGarbage() {
	runtime.GC()
	runtime.GC()
}

// liveBytes returns the size of the live objects that were allocated while runtime.MemProfileRate was 1. It leaves out
// the runtime's records of threads and goroutines, whose number depends on the machine and its load.
func liveBytes() (total int64) {
	collectGarbage()
	var records []runtime.MemProfileRecord
	n, ok := runtime.MemProfile(nil, false)
	for !ok {
		records = make([]runtime.MemProfileRecord, n+100)
		n, ok = runtime.MemProfile(records, false)
	}
	isOutsideRuntime := func(pc uintptr) bool { return !strings.HasPrefix(runtime.FuncForPC(pc).Name(), "runtime.") }
	for _, r := range records[:n] {
		if slices.ContainsFunc(r.Stack(), isOutsideRuntime) {
			total += r.InUseBytes()
		}
	}
	return total
}

func TestMemoryPerPoolIsWithinBudget(t *testing.T) {
	if budgettest.RaceEnabled {
		t.Skip("the race detector changes allocations")
	}
	t.Parallel()
	if budgettest.Delegate(t) {
		return
	}
	const pools, maxLive = 300, 14_800
	runtime.MemProfileRate = 1
	lb := start(t, manyPools(1, 80), testOptions{})
	lb.storage.Settle(t.Context()) // storing a table uses a large compressor
	empty := liveBytes()
	// The second reload shows whether a configuration is released. It changes no table, because a replaced
	// manifest stays in the cache for a while.
	for i := range 2 {
		lb.write(strings.Replace(manyPools(pools, 80), "site0.example.com", fmt.Sprintf("site0.example%d.com", i), 1))
		lb.mustReload()
	}
	lb.storage.Settle(t.Context())
	// The monitor holds the previous snapshot until its next tick.
	waittest.Until(t, func() string {
		live := (liveBytes() - empty) / pools
		if live > maxLive {
			return fmt.Sprintf("the heap holds %d bytes per pool, want at most %d", live, maxLive)
		}
		t.Logf("%d bytes per pool are live", live)
		return ""
	})
}

func TestAllocationsOfAReloadAreWithinBudget(t *testing.T) {
	if budgettest.RaceEnabled {
		t.Skip("the race detector changes allocations")
	}
	t.Parallel()
	if budgettest.Delegate(t) {
		return
	}
	const pools, maxAllocated = 300, 42_000
	lb := start(t, manyPools(pools, 80), testOptions{})
	port := 80
	least := uint64(math.MaxUint64)
	// Periodic tasks allocate too, so reload until none has interfered.
	waittest.Until(t, func() string {
		port++
		lb.write(manyPools(pools, port))
		lb.storage.Settle(t.Context())
		collectGarbage()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		lb.mustReload()
		runtime.ReadMemStats(&after)
		least = min(least, (after.TotalAlloc-before.TotalAlloc)/pools)
		if least > maxAllocated {
			return fmt.Sprintf("a reload allocates %d bytes per pool, want at most %d", least, maxAllocated)
		}
		t.Logf("a reload allocates %d bytes per pool", least)
		return ""
	})
}

// BenchmarkManyPools measures a balancer with a SQLite store. A start includes the shutdown.
func BenchmarkManyPools(b *testing.B) {
	for _, pools := range []int{3000, 10_000} {
		text := func(state string, port int) string {
			return fmt.Sprintf("%sstate: %q\nlog: { level: warn }\n", manyPools(pools, port), state)
		}
		b.Run(fmt.Sprint("start/", pools), func(b *testing.B) {
			for b.Loop() {
				start(b, text(b.TempDir(), 80), testOptions{}).end()
			}
		})
		b.Run(fmt.Sprint("restart/", pools), func(b *testing.B) {
			config := text(b.TempDir(), 80)
			start(b, config, testOptions{}).end()
			for b.Loop() {
				start(b, config, testOptions{}).end()
			}
		})
		b.Run(fmt.Sprint("reload/", pools), func(b *testing.B) {
			state := b.TempDir()
			configs := []string{text(state, 80), text(state, 81)}
			lb := start(b, configs[0], testOptions{})
			lb.storage.Settle(b.Context())
			for i := 1; b.Loop(); i++ {
				lb.write(configs[i%2])
				lb.mustReload()
			}
		})
	}
}
