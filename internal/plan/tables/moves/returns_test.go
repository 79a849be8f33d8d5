package moves

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

func TestReturningNodeGetsExactlyItsOwnGroups(t *testing.T) {
	for seed := range uint64(5) {
		f := newFleet(t, seed, 3, append(times(40, 20), 150, 150, 150, 400)...)
		f.sleep(4)
		began := f.owners()
		f.Dead.Dead[0] = 1
		f.run(time.Minute)
		if seed%2 == 0 {
			f.restart()
		}
		f.Dead.Dead[0] = 0
		if f.run(steadyAfter - time.Second); f.loads()[0] != 0 {
			t.Errorf("seed %d: the returned node has %d connections before steadyAfter has passed, want 0", seed, f.loads()[0])
		}
		f.run(time.Minute)
		f.wantOwners("after the return", began)
	}
}

func TestGroupsReturnAfterADrainThatEndsBeforeItsStepIsObserved(t *testing.T) {
	f := newFleet(t, 1, 3, times(30, 20)...)
	in := f.pool
	in.Nodes = slices.Clone(in.Nodes)
	in.Nodes[0].Memory = 0.9
	in.Nodes[0].Draining = true
	f.Observe(f.Planner.now+1, in)
	moved := map[uint32]core.NodeRef{}
	for _, u := range f.Planner.nodes[0].units {
		moved[u.slot] = 1
	}
	in.Table = place.Move(in.Table, moved, nil)
	in.Nodes[0].Draining = false
	f.Observe(f.Planner.now+1, in)
	if got := f.Awaited()["n0000"]; got == 0 || got != len(moved) {
		t.Errorf("Awaited reports %d groups to return to n0000, want %d and more than 0", got, len(moved))
	}
}

func TestRollingRestartLeavesEveryGroupWhereItBegan(t *testing.T) {
	for _, pause := range []time.Duration{0, time.Minute} {
		f := newFleet(t, 1, 3, append(times(60, 3), 150, 300)...)
		f.sleep(5)
		began := f.owners()
		for node := range 3 {
			f.setDraining(node, true)
			if f.loads()[node] > 0 {
				t.Fatalf("loads after draining node %d: %v, want none on that node", node, f.loads())
			}
			if f.Uneven() {
				t.Errorf("a routine rebalance would start while node %d is drained", node)
			}
			f.setDraining(node, false)
			f.run(pause)
		}
		f.run(time.Minute)
		f.wantOwners("after pauses of "+pause.String(), began)
	}
}

func TestGroupsReturnAtTheRate(t *testing.T) {
	f := fleetWith(t, layout{times(15, 50), {}})
	f.displaceTo(1, f.added...)
	for _, returned := range []int{250, 500, 750} {
		f.oneStep()
		f.wantLoads("after a step", returned, 750-returned)
	}
}

func TestGroupsReturnOnlyToANodeThatCanTakeThem(t *testing.T) {
	for name, c := range map[string]struct {
		home                              Node
		returning, connectedAt, sleeperAt int
	}{
		"healthy":       {Node{}, 2, 0, 0},
		"impaired":      {Node{Impaired: true}, 0, 1, 1},
		"outlier":       {Node{Outlier: true}, 0, 1, 1},
		"little memory": {Node{Memory: 0.7}, 1, 1, 0},
	} {
		f := fleetWith(t, layout{{10, 10}, {}})
		f.displaceTo(1, f.added...)
		f.Nodes = []Node{c.home, {Memory: 0.5}}
		f.disconnect(f.added[1])
		want(t, name+": Returning", f.Loads()[0].Returning, c.returning)
		f.oneStep()
		want(t, name+": owner of the connected group", f.owner(f.added[0]), c.connectedAt)
		want(t, name+": owner of the sleeping group", f.owner(f.added[1]), c.sleeperAt)
	}
}

func TestSleepingGroupAndRebalanceWaitForASteadyHome(t *testing.T) {
	f := fleetWith(t, layout{{10, 10}, times(8, 10), {}})
	f.displaceTo(1, f.added[:2]...)
	f.Nodes[0].Impaired = true
	f.disconnect(f.added[0])
	f.Nodes[0].Impaired = false
	want(t, "the rebalance has ended", f.rebalance(), false)
	want(t, "groups moved", len(f.moves), 0)
}

func TestDisplacedGroupKeepsOrLosesItsHome(t *testing.T) {
	for name, c := range map[string]struct {
		event   func(*fleet, core.KeyHash)
		awaited int
	}{
		"second drain":        {func(f *fleet, k core.KeyHash) { f.displaceTo(2, k) }, 1},
		"table grows":         {func(f *fleet, _ core.KeyHash) { f.divide(13) }, 1},
		"group grows large":   {func(f *fleet, k core.KeyHash) { f.groups[k] = largeGroup }, 1},
		"23 hours":            {func(f *fleet, _ core.KeyHash) { f.wait(23 * time.Hour) }, 1},
		"24 hours":            {func(f *fleet, _ core.KeyHash) { f.wait(24 * time.Hour) }, 0},
		"rebalance":           {func(f *fleet, k core.KeyHash) { f.moveTo(2, k) }, 0},
		"when idle":           {func(f *fleet, _ core.KeyHash) { f.Settings.WhenIdle = true }, 0},
		"drained to its home": {func(f *fleet, k core.KeyHash) { f.displaceTo(0, k) }, 0},
		"old table observed again": {func(f *fleet, k core.KeyHash) {
			f.Nodes[1].Draining = true
			f.moveTo(2, k)
			f.moveTo(1, k)
		}, 1},
		"forgotten, then new": {func(f *fleet, k core.KeyHash) {
			f.disconnect(k)
			f.wait(f.Settings.Remember)
			f.groups[k] = 10
		}, 0},
	} {
		f := fleetWith(t, layout{{10}, {}, {}})
		f.displaceTo(1, f.added[0])
		c.event(f, f.added[0])
		f.count()
		want(t, name+": Awaited", f.Awaited(), map[core.NodeID]int{"n0000": c.awaited, "n0001": 0, "n0002": 0})
	}
}

func TestFailedNodeDoesNotAwaitItsPinnedGroup(t *testing.T) {
	f := fleetWith(t, layout{{}, {}})
	f.pin("vip", 0, 10)
	f.setDead(0)
	f.oneStep()
	want(t, "groups awaited", f.Awaited()["n0000"], 0)
	f.setDead()
	f.wantLoads("right after the recovery", 10, 0)
}

func TestNodeOfADiscardedTableGetsNothingBack(t *testing.T) {
	for _, nodes := range []int{2, 3} {
		f := fleetWith(t, layout{{}, {}, append(times(10, 1), 150)})
		f.displaceTo(0, f.added[:10]...)
		f.Nodes[2].Outlier = true
		f.oneStep() // lends its empty slots
		f.Nodes[2].Outlier = false
		f.count()

		// The table of the other side of a partition lacks the node, or has another in its place.
		f.in.Nodes[2].ID = "other"
		f.Table = nil
		f.in.Nodes = f.in.Nodes[:nodes]
		f.Nodes = f.Nodes[:nodes]
		f.join(0)
		adopted := f.Table
		f.oneStep()
		want(t, "the table is unchanged", f.Table == adopted, true)
		want(t, "TakeLargeMoves", f.TakeLargeMoves(), nil)
	}
}

func TestSleepingGroupReturnsAfterTheTableHasGrown(t *testing.T) {
	f := fleetWith(t, layout{{10}, {}})
	f.displaceTo(1, f.added...)
	f.disconnect(f.added...)
	f.divide(13)
	f.oneStep()
	want(t, "owner", f.owner(f.added[0]), 0)
}
