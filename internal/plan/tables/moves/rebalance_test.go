package moves

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core/mono"
)

func TestFifthNodeGetsAFifthOfConnections(t *testing.T) {
	for seed := range uint64(10) {
		f := newFleet(t, seed, 4, times(300, 20)...)
		f.join(1)
		if f.run(steadyAfter - StepEvery); len(f.moves) > 0 || f.newGroups(4) < 0.15 {
			t.Fatalf("seed %d: just after the join, %d groups moved and the new node gets %.2f of new groups; want 0 and at least 0.15", seed, len(f.moves), f.newGroups(4))
		}
		if f.run(2 * time.Second); f.loads()[4] > 1100 {
			t.Errorf("seed %d: loads after 2 s: %v, want at most 1100 on the new node", seed, f.loads())
		}
		f.run(3 * time.Second)
		f.movedOnce()
		if loads := f.loads(); len(f.moves) > 66 || slices.Max(loads) > 1260 || slices.Min(loads) < 1140 || f.scope.Even || f.Uneven() {
			t.Errorf("seed %d: %d groups moved, loads %v; want at most 66, loads of 1140 to 1260, and the rebalance finished", seed, len(f.moves), loads)
		}
	}
}

func TestOtherNodesStayEvenBesideAHugeGroup(t *testing.T) {
	f := newFleet(t, 1, 3, append(times(90, 10), 50_000)...)
	f.join(1)
	f.run(10 * time.Second)
	if loads := slices.Sorted(slices.Values(f.loads())); loads[0] < 280 || loads[3] > 50_050 {
		t.Errorf("sorted loads: %v, want at least 280 and at most 50050 on each node", loads)
	}
}

func TestRebalanceWorksRightAfterAReturn(t *testing.T) {
	f := newFleet(t, 1, 1, times(60, 10)...)
	f.Settings.WhenRequired = true // leaves the first node with all groups
	f.run(time.Second)
	f.join(2)
	f.run(10 * time.Second)
	f.setDraining(0, true)
	f.setDraining(0, false)
	if f.run(10 * time.Second); f.loads()[0] != 600 {
		t.Fatalf("loads after the return = %v, want all 600 on the first node", f.loads())
	}
	f.scope.Even = true
	if f.run(10 * time.Second); f.loads()[0] > 210 {
		t.Errorf("loads after the rebalance = %v, want about 200 each", f.loads())
	}
}

func TestRebalanceMovesOnlyGroupsThatHelp(t *testing.T) {
	for name, c := range map[string]struct {
		groups layout
		loads  []int
		moved  int
	}{
		"largest that fits":               {layout{{10, 10, 20, 40}, {}}, []int{40, 40}, 1},
		"overshoots, but narrows the gap": {layout{{30, 30}, {10}}, []int{30, 40}, 1},
		"would only swap the loads":       {layout{{30, 30}, {30}}, []int{60, 30}, 0},
		"within 5 percent":                {layout{{4, 50, 50}, {96}}, []int{104, 96}, 0},
		"only the donor is off":           {layout{{4, 50, 54}, {96}, {96}}, []int{104, 100, 96}, 1},
		"only the receiver is off":        {layout{{4, 50, 50}, {52, 52}, {92}}, []int{100, 104, 96}, 1},
		"busiest donor is first":          {layout{{30, 45, 45}, {30, 40, 40}, {70}}, []int{90, 110, 100}, 1},
		"busiest donor is last":           {layout{{30, 40, 40}, {30, 45, 45}, {70}}, []int{110, 90, 100}, 1},
		"no donor at its share":           {layout{{70, 70}, {10, 90}, {80}, {80}}, []int{140, 100, 80, 80}, 0},
		"no receiver at its share":        {layout{{5, 55, 60}, {50, 50}, {80}}, []int{115, 100, 85}, 1},
	} {
		f := fleetWith(t, c.groups)
		want(t, name+": the rebalance has ended", f.rebalance(), c.moved == 0)
		f.wantLoads(name, c.loads...)
		want(t, name+": groups moved", len(f.moves), c.moved)
	}
}

func TestRebalanceEndsWithoutAnImpairedNodeButWaitsForARecoveredOne(t *testing.T) {
	f := fleetWith(t, layout{times(4, 10), {20}, {}})
	f.Nodes[2].Impaired = true
	want(t, "ended while the node is impaired", f.rebalance(), true)
	f.Nodes[2].Impaired = false
	want(t, "ended before the node is steady", f.rebalance(), false)
	f.wantLoads("before the node is steady", 40, 20, 0)
}

func TestRebalanceSparesGroupsThatHaveJustMoved(t *testing.T) {
	for name, c := range map[string]struct {
		origin   Node
		receiver int
		after    time.Duration
		moves    bool
	}{
		"in the cooldown":          {Node{Outlier: true}, 40, 0, false},
		"after the cooldown":       {Node{Outlier: true}, 40, moveCooldown, true},
		"receiver is nearly empty": {Node{Outlier: true}, 1, 0, true},
		"shed for memory":          {Node{Memory: 0.8}, 1, 0, false},
		"drained":                  {Node{Draining: true}, 40, 0, true},
	} {
		f := fleetWith(t, layout{times(8, 10), {}, {c.receiver}})
		f.Nodes[0] = c.origin
		f.moveTo(1, f.added[:8]...)
		f.wait(c.after)
		f.rebalance()
		want(t, name+": groups move", len(f.moves) > 0, c.moves)
	}
}

func TestOnlyGroupOfANodeMovesOnlyAwayFromPins(t *testing.T) {
	f := fleetWith(t, layout{{100}, {}})
	f.groups[neighbour(f.added[0])] = 90
	f.rebalance()
	f.wantLoads("with other connections in its slot", 190, 0)

	f = fleetWith(t, layout{{50}, {}})
	f.pin("vip", 0, 50)
	f.rebalance()
	f.wantLoads("beside a pin", 50, 50)
}

func TestPeriodicRebalanceNeedsAClearDeviationInACalmPool(t *testing.T) {
	want(t, "Uneven by 50 connections", fleetWith(t, layout{{50, 50}, {}}).Uneven(), false)
	f := fleetWith(t, layout{times(10, 50), {}})
	want(t, "Uneven by 250 connections", f.Uneven(), true)
	f.displaceTo(1, f.added[0])
	want(t, "Uneven just after a drain", f.Uneven(), false)
	f.wait(outageCooldown)
	want(t, "Uneven long after the drain", f.Uneven(), true)
	f.Settings.WhenRequired = true
	f.count()
	want(t, "Uneven with WhenRequired", f.Uneven(), false)

	f = fleetWith(t, layout{{150}, {}, {}})
	f.Nodes[0].Draining = true
	f.count()
	want(t, "Uneven only on a draining node", f.Uneven(), false)
}

func TestYoungProcessRebalancesOnlyForAReason(t *testing.T) {
	f := fleetWith(t, layout{times(10, 50), {}})
	f.Planner = Planner{}
	f.now = mono.Time(time.Second)
	f.wait(steadyAfter)
	want(t, "Arrived", f.Arrived(), false)
	want(t, "Uneven", f.Uneven(), true)
}

func TestDonorGivesNoMoreThanItsExcess(t *testing.T) {
	f := fleetWith(t, layout{times(6, 10), times(6, 10), {}})
	f.rebalance()
	f.wantLoads("after a step", 40, 40, 40)
}
