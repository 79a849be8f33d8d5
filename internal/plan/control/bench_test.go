package control

import (
	"fmt"
	"testing"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/tablecache"
)

// thousandNodes returns a settled world with one pool of a thousand nodes.
func thousandNodes(b *testing.B) (*World, mono.Time) {
	cfg := twoNodes(1)
	p := &cfg.Pools[0]
	p.Intent.Nodes = nil
	for i := range 1000 {
		p.Intent.Nodes = append(p.Intent.Nodes, core.Node{ID: core.NodeID(fmt.Sprintf("n%d", i)), Addr: fmt.Sprintf("10.0.%d.%d:80", i>>8, i&255), Weight: core.WeightOne})
	}
	w := NewWorld(newOrigin(1))
	w.Step(0, Configured{cfg})
	return w, mono.Time(routineGap)
}

func BenchmarkTickOf1000Nodes(b *testing.B) {
	w, now := thousandNodes(b)
	for b.Loop() {
		now = now.Add(tickEvery)
		w.Step(now, Tick{})
	}
}

func BenchmarkProbeThatChangesNothing(b *testing.B) {
	w, now := thousandNodes(b)
	e := Probed{core.ProbeResult{Pool: "fn", Node: "n7", Addr: "10.0.0.7:80", OK: true}}
	w.Step(now, e)
	for b.Loop() {
		w.Step(now, e)
	}
}

func BenchmarkDeathAndReturnOf1000Nodes(b *testing.B) {
	w, now := thousandNodes(b)
	e := Probed{core.ProbeResult{Pool: "fn", Node: "n7", Addr: "10.0.0.7:80", Reason: "connect: connection refused"}}
	for b.Loop() {
		now = now.Add(routineGap)
		e.OK = !e.OK
		w.Step(now, e)
	}
}

// BenchmarkEditAmong1000Nodes drains and undrains a node, so each step rebuilds the table.
func BenchmarkEditAmong1000Nodes(b *testing.B) {
	w, now := thousandNodes(b)
	for i := 0; b.Loop(); i++ {
		w.Step(now, Edited{toggledHold(i, core.Draining)})
	}
}

// BenchmarkDeadlineAmong1000Nodes switches a node between draining and down, which changes no table.
func BenchmarkDeadlineAmong1000Nodes(b *testing.B) {
	w, now := thousandNodes(b)
	w.Step(now, Edited{toggledHold(0, core.Draining)})
	for i := 0; b.Loop(); i++ {
		w.Step(now, Edited{toggledHold(0, core.Draining+core.HoldKind(i%2))})
	}
}

// toggledHold returns edits that put a hold on a node if i is even, and empty edits otherwise.
func toggledHold(i int, kind core.HoldKind) *core.Edits {
	e := &core.Edits{Rev: uint64(i), Pools: map[core.PoolID]core.PoolEdits{}}
	if i%2 == 0 {
		e.Pools["fn"] = core.PoolEdits{Holds: map[core.NodeID]core.Hold{"n7": {Kind: kind, Cause: "operator"}}}
	}
	return e
}

func BenchmarkTickOf3000PoolsOfWhichOneHasRequests(b *testing.B) {
	cfg := twoNodes(1)
	for i := 1; i < 3000; i++ {
		p := cfg.Pools[0]
		p.ID = core.PoolID(fmt.Sprint("fn", i))
		cfg.Pools = append(cfg.Pools, p)
	}
	w := NewWorld(newOrigin(1))
	now := mono.Time(routineGap)
	w.Step(0, Configured{cfg})
	for b.Loop() {
		now = now.Add(tickEvery)
		w.pools[7].nodes[0].live.Requests.Add(1)
		w.Step(now, Tick{})
	}
}

// BenchmarkReplaceOneOf1000Nodes includes the encoding of each table for the store.
func BenchmarkReplaceOneOf1000Nodes(b *testing.B) {
	w, now := thousandNodes(b)
	var cache tablecache.Cache
	var encoded []byte
	replace := func(i int) {
		cfg := twoNodes(byte(i))
		cfg.Pools[0].Intent.Nodes = append([]core.Node(nil), w.cfg.Pools[0].Intent.Nodes...)
		cfg.Pools[0].Intent.Nodes[i%1000].ID = core.NodeID(fmt.Sprint("new", i))
		now = now.Add(routineGap)
		for _, a := range w.Step(now, Configured{cfg}) {
			if keep, ok := a.(Keep); ok {
				cache.Put(keep.Manifest, keep.Tables)
				encoded = cache.Get(keep.Tables[0].Digest).Encode()
			}
		}
	}
	replace(0)
	for i := 1; b.Loop(); i++ {
		replace(i)
	}
	b.ReportMetric(float64(len(encoded)), "bytes/table")
}
