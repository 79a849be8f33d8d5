package moves

import (
	"testing"
	"time"

	"roost/internal/core"
)

func stayingFleet(t *testing.T, groups layout) *fleet {
	f := fleetWith(t, groups)
	f.Settings.WhenRequired = true
	f.count()
	return f
}

func TestSurplusIsReportedOnlyIfARebalanceIsWorthIt(t *testing.T) {
	for name, c := range map[string]struct {
		groups  layout
		surplus int
	}{
		"after a rollout":         {layout{times(120, 1), nil, nil}, 80},
		"one empty node":          {layout{times(26, 1), times(50, 1), times(44, 1), nil}, 34},
		"a few large groups":      {layout{times(5, 200), times(1, 200)}, 400},
		"slightly uneven":         {layout{times(140, 1), times(100, 1), times(60, 1)}, 0},
		"a small pool":            {layout{times(7, 4), times(4, 4), times(1, 4)}, 0},
		"groups that cannot move": {layout{times(2, 1000), {1000}, {1000}, {1000}}, 0},
	} {
		want(t, name+": surplus", stayingFleet(t, c.groups).Surplus(), c.surplus)
	}
}

func TestSurplusIsNotReportedIfThePoolRebalancesByItself(t *testing.T) {
	want(t, "surplus", fleetWith(t, layout{times(120, 1), nil}).Surplus(), 0)
}

func TestSurplusIsNotReportedWhileClientsReconnectAfterAFailure(t *testing.T) {
	f := stayingFleet(t, layout{times(120, 1), nil})
	f.Nodes[1] = Node{Impaired: true, Unhealthy: core.UnhealthyInGrace}
	f.count()
	f.Nodes[1] = Node{}
	f.wait(recoveryTime / 2)
	want(t, "surplus soon after the failure", f.Surplus(), 0)
	f.wait(recoveryTime)
	want(t, "surplus later", f.Surplus(), 60)
}

func TestNodeShedsForMemoryOnlyInARebalanceIfGroupsMoveWhenRequired(t *testing.T) {
	f := newFleet(t, 1, 2, times(6000, 1)...)
	f.Settings.WhenRequired = true
	f.Settings.Rate = 100 // so that the shedding needs many steps
	before := f.loads()[0]
	f.memory = func(node, conns int) float64 { return []float64{0.97, 0.2}[node] * float64(conns) / float64(before) }
	f.run(time.Minute)
	want(t, "groups moved unasked", len(f.moves), 0)

	f.scope.Even = true
	f.run(time.Minute)
	if used := f.Nodes[0].Memory; used > relieveTo+0.01 || f.scope.Even {
		t.Errorf("after the rebalance, the node uses %.2f of its memory, and the rebalance runs: %v; want %.2f and false", used, f.scope.Even, relieveTo)
	}
}
