package admit_test

import (
	"testing"

	"roost/internal/core"
	"roost/internal/traffic/pick/admit"
)

func TestQueuedRequestCountsOnlyAtTheNodeThatItAwaits(t *testing.T) {
	p := pool()
	var ticket admit.Ticket
	for _, step := range []struct {
		awaits core.NodeRef
		want   [2]int64
	}{{0, [2]int64{1, 0}}, {0, [2]int64{1, 0}}, {1, [2]int64{0, 1}}, {core.NoNode, [2]int64{}}, {1, [2]int64{0, 1}}} {
		ticket.WaitFor(p, step.awaits)
		for ref, want := range step.want {
			if got := int64(p.Nodes[ref].Live.Waiting.Load()); got != want {
				t.Errorf("after WaitFor(%d), %d requests wait for node %d, want %d", step.awaits, got, ref, want)
			}
		}
	}
	for range 2 {
		ticket.Drop()
		if got := p.Nodes[1].Live.Waiting.Load(); got != 0 {
			t.Errorf("after Drop, %d requests wait, want 0", got)
		}
	}
}
