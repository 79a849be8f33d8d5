package control

import (
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// manyPoolsWorld returns a World with more than manyPools pools of two nodes, a second after its start.
func manyPoolsWorld() (*World, mono.Time) {
	cfg := twoNodes(1)
	for i := range manyPools {
		pool := cfg.Pools[0]
		pool.ID = core.PoolID(fmt.Sprint("fn", i))
		cfg.Pools = append(cfg.Pools, pool)
	}
	w := NewWorld(newOrigin(1))
	w.Step(1, Configured{cfg})
	return w, mono.Time(time.Second)
}

func firstNodeProbed(pool core.PoolID, ok bool) core.ProbeResult {
	return core.ProbeResult{Pool: pool, Node: "a", Addr: "10.0.0.1:80", OK: ok}
}

func TestFirstPassesInManyPoolsShareTheNextTicksSnapshot(t *testing.T) {
	w, now := manyPoolsWorld()
	w.Step(now, Tick{})
	before := w.seq
	for _, p := range w.pools {
		w.Step(now, Probed{firstNodeProbed(p.conf.ID, true)})
	}
	if w.QuietUntil() != 0 {
		t.Error("the World needs no tick, although passes wait for one")
	}
	w.Step(now.Add(tickEvery), Tick{})
	if n := w.seq - before; n != 1 {
		t.Errorf("the passes caused %d snapshots, want 1", n)
	}
	for i := range w.lastSnapshot.Pools {
		if p := &w.lastSnapshot.Pools[i]; p.Nodes[0].Health != core.Healthy {
			t.Fatalf("after the tick, the node of pool %s is %v, want %v", p.ID, p.Nodes[0].Health, core.Healthy)
		}
	}
}

func TestFailureInOneOfManyPoolsIsPublishedAtOnce(t *testing.T) {
	w, now := manyPoolsWorld()
	results := []core.ProbeResult{firstNodeProbed("fn0", true), firstNodeProbed("fn1", false), firstNodeProbed("fn2", false)}
	before := w.seq
	w.Step(now, &ProbedTogether{results})
	if n := w.seq - before; n != 1 {
		t.Errorf("the results caused %d snapshots, want 1", n)
	}
	for _, id := range []core.PoolID{"fn1", "fn2"} {
		if n := &w.lastSnapshot.Pool(id).Nodes[0]; n.EffectiveWeight != 0 {
			t.Errorf("the failed node of pool %s has the weight %d, want 0", id, n.EffectiveWeight)
		}
	}
}
