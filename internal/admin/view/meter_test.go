package view

import (
	"maps"
	"math"
	"runtime"
	"slices"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/testkit/budgettest"
)

func TestViewCoversTheLastTenSeconds(t *testing.T) {
	inWorld(t, 2, 3, func(t *testing.T, w *world) {
		w.serve(1, 0, 7, 0, time.Second)
		if v := w.look(""); v.Pool != "p1" || v.Totals.Rate != 7 || v.Nodes[0].P50 == 0 {
			t.Errorf("view before the first tick = %+v, want pool p1 with rate 7 and a median latency", v)
		}
		w.pool(1).Nodes[0].Live.Requests.Add(math.MaxUint32 - 1500) // wraps within the window
		w.pass(20, func() {
			w.serve(1, 0, 100, 0, 2*time.Millisecond)
			w.serve(1, 1, 50, 10, 100*time.Millisecond)
			w.outcomes["p1"].Refused += 50
			w.outcomes["p1"].Failed += 50
		})
		v := w.look("")
		if got := v.Totals; got.Rate != 200 || got.Errors != 0.3 || math.Abs(got.P50-2) > 0.5 || math.Abs(got.P99-100) > 25 {
			t.Errorf("totals = %+v, want rate 200, errors 0.3, P50 about 2 and P99 about 100", got)
		}
		if n := v.Nodes; n[0].Rate != 100 || n[0].P99 > 2.5 || n[1].Errors != 0.2 || n[2].Figures != (api.Figures{}) {
			t.Errorf("nodes = %+v, want n0 with rate 100 and P99 at most 2.5, n1 with errors 0.2, and n2 idle", n)
		}
		w.pass(10)
		if v := w.look(""); v.Pool != "p1" || v.Totals != (api.Totals{}) || v.Nodes[0].Figures != (api.Figures{}) {
			t.Errorf("view after ten idle seconds = %+v, want pool p1 with zero totals and figures", v)
		}
	})
}

func TestPoolTotalsKeepCountsOfRemovedNodes(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		p := w.pool(0)
		w.pass(12, func() { // long connections, which only nodes count
			p.Nodes[0].Live.Requests.Add(30)
			p.Nodes[1].Live.Requests.Add(5)
		})
		p.Nodes = p.Nodes[1:]
		w.status.Pools[0].Nodes = w.status.Pools[0].Nodes[1:]
		w.keys.report.Nodes = nil
		if v := w.look(""); v.Totals.Rate != 35 || v.Nodes[0].Rate != 5 {
			t.Errorf("view after n0 was removed = %+v, want a total rate of 35, and 5 on the first node", v)
		}
	})
}

func TestDipExpiresFromTotalsAfterTenSecondsAndHistoryAfterAnHour(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		steady := func() { w.serve(0, 0, 9, 0, 1); w.keys.counts.Home += 9; w.keys.counts.First += 5 }
		w.pass(40)
		w.pass(60, steady)
		w.keys.counts.Gone += 10
		w.pass(10, steady)
		if w.Describe(&w.status); *w.status.Pools[0].CameHome != (core.CameHome{Share: 0.9, Gone: 0.1}) {
			t.Errorf("CameHome during the dip = %+v, want share 0.9 and gone 0.1", w.status.Pools[0].CameHome)
		}
		w.pass(1, steady)
		if v := w.look(""); v.Totals.CameHome.Share != 1 || !slices.Equal(v.History.CameHome, []float64{-1, 1, 1, 0.9}) || v.History.Rate[2] != 9 {
			t.Errorf("after the dip: CameHome %+v, history %+v; want share 1, the history [-1 1 1 0.9] and rate 9", v.Totals.CameHome, v.History)
		}
		w.pass(3600, steady)
		if age := time.Since(w.look("").History.Start); age < time.Hour-historyStep || age > time.Hour {
			t.Errorf("the full history began %v ago, want within one step of an hour", age)
		}
		if h := w.look("").History; len(h.CameHome) != historySteps || slices.Min(h.CameHome) != 1 || slices.Max(h.Rate) != 9 {
			t.Errorf("history an hour later = %+v, want %d steps with share 1, and a peak rate of 9", h, historySteps)
		}
		w.pass(1800)
		if h := w.look("").History; h.CameHome[0] != 1 || slices.Max(h.CameHome[62:]) != -1 {
			t.Errorf("history after an idle half hour = %+v, want 1 in the first step and -1 from step 62 on", h)
		}
		w.pass(1900)
		if p := w.pools[w.pool(0).Live]; p.history.steps != nil || p.window.later != nil || p.nodes[0].latencies.later != nil {
			t.Error("a pool that was idle for an hour has not released its ring buffers")
		}
	})
}

func TestKeysReturnsACopy(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		w.keys.sample = map[core.KeyHash]float64{7: 2}
		keys := w.Keys("p0")
		if clear(w.keys.sample); maps.Collect(keys)[7] != 2 {
			t.Error("the result of Keys changed with the tracker's sample, want a copy")
		}
	})
}

func TestMonitorMemoryIsBounded(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // empties sync.Pools
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	for _, c := range []struct{ pools, nodes, active, limitKiB int }{{1, 1000, 1, 1536}, {300, 3, 300, 1536}, {4096, 3, 0, 64}} {
		inWorld(t, c.pools, c.nodes, func(t *testing.T, w *world) {
			traffic := func() {
				for i := range c.active * c.nodes {
					w.serve(i/c.nodes, i%c.nodes, 1, 0, time.Millisecond)
				}
			}
			before := heap()
			defer runtime.KeepAlive(w)
			if w.pass(20, traffic); c.active > 0 {
				next, _ := w.watch("p0")
				w.pass(3, traffic, func() { next() })
				next()
			}
			used := int(heap()-before) >> 10
			if t.Logf("%+v: %d KiB", c, used); used > c.limitKiB {
				t.Errorf("%d pools of %d nodes use %d KiB, want at most %d", c.pools, c.nodes, used, c.limitKiB)
			}
			w.current.Store(&core.Snapshot{})
			if w.pass(1); len(w.pools)+len(w.feeds) > 0 {
				t.Error("the monitor still has state or feeds for removed pools")
			}
		})
	}
}
