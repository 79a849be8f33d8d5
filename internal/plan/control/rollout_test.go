package control

import (
	"math/rand/v2"
	"testing"
	"time"

	"roost/internal/core"
)

func TestPreviewsDuringARolloutMatchTheResult(t *testing.T) {
	c := newTestCluster(t, "lb1", "lb2")
	c.gossip()
	cfg := twoNodes(1)
	cfg.Pools[0].Health.SlowStart = time.Second
	c.all(Configured{cfg})
	c.run(110)
	w := c.balancers["lb2"].w
	add := func(i int) (previewed *core.Table) {
		n := numberedNode(i)
		trial, err := w.fork(c.now, core.AddNode{Pool: "fn", Node: n}).try()
		if err != nil {
			t.Fatal(err)
		}
		c.all(Edited{trial.Next})
		c.all(Probed{core.ProbeResult{Pool: "fn", Node: n.ID, Addr: n.Addr, OK: true}})
		c.run(5)
		return trial.After.Table
	}

	c.preview("lb2", core.AddNode{Pool: "fn", Node: numberedNode(1)}, "The keys move after a short wait.")
	before := w.pools[0].table
	previewed := add(1)
	if n := moved(before, w.pools[0].table); n != 0 {
		t.Errorf("%d slots moved to a reserved node, want 0", n)
	}
	c.run(60)
	if n := moved(previewed, w.pools[0].table); n != 0 {
		t.Errorf("after the reservation, %d slots differ from the preview, want 0", n)
	}

	add(2)
	r := rand.New(rand.NewPCG(0, 0))
	c.preview("lb2", drainOf("n1"), "They go to n2.")
	c.checkPreview(r, drainOf("n1"))
	c.checkPreview(r, core.RemoveNode{Pool: "fn", Node: "n1"})
}
