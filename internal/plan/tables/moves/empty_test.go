package moves

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

func TestFullNodeOfAnEmptyTCPPoolGetsNoGroups(t *testing.T) {
	for raw, want := range map[bool]bool{true: false, false: true} {
		f := newFleet(t, 1, 3)
		f.Raw = raw
		f.Nodes[0].Memory = 0.8
		if f.run(time.Second); f.shareOfNewKeys(0) > 0 != want {
			t.Errorf("raw %v: the full node gets %.2f of new keys, want a share above 0 = %t", raw, f.shareOfNewKeys(0), want)
		}
	}
}

func TestEmptySlotsReturnAfterAShortFailure(t *testing.T) {
	f := newFleet(t, 1, 3, times(30, 2)...)
	before := f.Table
	f.Nodes[0] = Node{Unhealthy: core.UnhealthyInGrace, Impaired: true}
	if f.run(3 * time.Second); f.shareOfNewKeys(0) > 0.01 || len(f.moves) > 0 {
		t.Errorf("the failed node gets %.2f of new keys, and %d groups moved; want at most 0.01 and 0", f.shareOfNewKeys(0), len(f.moves))
	}
	f.Nodes[0] = Node{}
	f.run(10 * time.Second)
	for slot := range uint32(before.Slots()) {
		if was, is := before.Row(slot)[0], f.Table.Row(slot)[0]; was != is {
			t.Fatalf("after the recovery, slot %d is on node %d, want %d as before", slot, is, was)
		}
	}
}

func TestFullNodeKeepsGroupsThatTheCensusReportsLate(t *testing.T) {
	counted := newFleet(t, 1, 2, times(20, 1)...)
	f := newFleet(t, 1, 2)
	late, began := counted.groups, counted.owners()
	f.Raw = true
	f.Nodes[0] = Node{Unhealthy: core.UnhealthyInGrace, Impaired: true}
	f.run(time.Second)
	f.groups = late
	f.Nodes[0].Unhealthy = core.UnhealthyServing
	f.run(2 * time.Second)
	f.wantOwners("after the census", began)
	if got := f.shareOfNewKeys(0); got > 0.01 {
		t.Errorf("the full node gets %.2f of new keys, want at most 0.01", got)
	}
}

// firstHomes returns the first home of each slot.
func (f *fleet) firstHomes() (homes []core.NodeRef) {
	for slot := range uint32(f.Table.Slots()) {
		homes = append(homes, f.Table.Row(slot)[0])
	}
	return homes
}

func (f *fleet) slotsOf(node core.NodeRef) int {
	return len(slices.DeleteFunc(f.firstHomes(), func(home core.NodeRef) bool { return home != node }))
}

func TestNewGroupsOfAFullNodeSpreadOverTheHealthyOnes(t *testing.T) {
	f := newFleet(t, 1, 4)
	f.Settings.WhenIdle = true
	impaired := f.slotsOf(1)
	f.Nodes[0].Outlier = true
	f.Nodes[1].Impaired = true
	f.oneStep()
	want(t, "slots of the impaired node", f.slotsOf(1), impaired)
	if a, b := f.slotsOf(2), f.slotsOf(3); min(a, b) < 1400 {
		t.Errorf("the healthy nodes have %d and %d slots, want at least 1400 each", a, b)
	}
}

func TestOnlyOpenNodeOfALargePoolGetsAllNewGroups(t *testing.T) {
	f := newFleet(t, 1, 2*core.RowLen)
	f.Raw = true
	for i := 1; i < len(f.Nodes); i++ {
		f.Nodes[i].Outlier = true
	}
	f.oneStep()
	want(t, "share of new groups", f.newGroups(0), 1)
}

func TestDeadNodeKeepsItsEmptySlots(t *testing.T) {
	f := fleetWith(t, layout{{10}, {}})
	before := f.Table
	f.setDead(1)
	f.oneStep()
	want(t, "the table is unchanged", f.Table == before, true)
}

func TestSlotsLentTwiceReturnToTheirFirstNode(t *testing.T) {
	f := fleetWith(t, layout{{10}, {}, {}})
	before := f.slotsOf(0)
	for node := range 2 {
		f.Nodes[node].Outlier = true
		f.oneStep()
	}
	f.divide(13)
	clear(f.Nodes)
	f.oneStep()
	want(t, "slots after the table has doubled", f.slotsOf(0), 2*before)

	f.oneStep()
	f.join(1)
	given := f.slotsOf(3)
	f.oneStep()
	want(t, "slots of a later node", f.slotsOf(3), given)
}

func TestNewTableGivesNoSlotsToAFullNode(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*fleet)
		gains  bool
	}{
		"open": {func(*fleet) {}, true},
		"dead": {func(f *fleet) { f.setDead(1) }, true},
		"full": {func(f *fleet) { f.Nodes[1].Outlier = true }, false},
	} {
		f := fleetWith(t, layout{{10}, {}})
		c.change(f)
		f.count()
		before := f.slotsOf(1)
		f.setWeight(1, 2)
		want(t, name+": the node gains slots with its weight", f.slotsOf(1) > before, c.gains)
	}
}

func TestDrainedNodeGetsItsShareOfEmptySlotsOnceItIsSteady(t *testing.T) {
	for _, nodes := range []int{4, 16} {
		f := newFleet(t, 1, nodes)
		f.Raw = true
		before := f.firstHomes()
		f.Nodes[0].Draining = true
		f.oneStep()
		for range 64 {
			f.add(1, 1)
		}
		f.Nodes[0].Draining = false
		f.Settings.WhenRequired = true
		f.oneStep()
		want(t, "slots before the node is steady", f.slotsOf(0), 0)
		f.wait(steadyAfter)
		f.oneStep()
		share := (4096 - 64) / nodes
		want(t, "slots afterwards", f.slotsOf(0), share)
		want(t, "groups moved", len(f.moves), 0)
		for node := range core.NodeRef(nodes) {
			if got := f.slotsOf(node); got < share {
				t.Errorf("node %d of %d has %d slots, want at least %d", node, nodes, got, share)
			}
		}
		own := 0
		for slot, home := range f.firstHomes() {
			if home == 0 && before[slot] == 0 {
				own++
			}
		}
		if own < share*2/5 {
			t.Errorf("%d of the node's %d slots were its own before, want at least 40 %%", own, share)
		}
	}
}

func TestLentSlotThatAGroupHasUsedStaysWithItsNode(t *testing.T) {
	f := fleetWith(t, layout{{0}, {10}})
	k := f.added[0]
	f.Nodes[0].Outlier = true
	f.oneStep()
	f.groups[k] = 10
	f.Nodes[0].Outlier = false
	f.oneStep()
	f.disconnect(k)
	f.wait(f.Settings.Remember)
	f.oneStep()
	want(t, "owner", f.owner(k), 1)
}

func TestNodeThatIsInNoRowStillGetsEmptySlots(t *testing.T) {
	f := fleetWith(t, make(layout, 2*core.RowLen))
	for node := range core.NodeRef(core.RowLen) {
		all := map[uint32]core.NodeRef{}
		for slot := range uint32(f.Table.Slots()) {
			all[slot] = node + 1
		}
		f.Table = place.Move(f.Table, all, nil)
	}
	f.oneStep()
	want(t, "slots", f.slotsOf(0), f.Table.Slots()/len(f.Nodes))
}

func TestPoolWithoutGroupsTakesNoKeysFromAFullNodeForARefill(t *testing.T) {
	f := fleetWith(t, layout{{}, {}, {}})
	f.Raw = true
	f.Nodes[0].Draining = true
	f.oneStep()
	f.Raw = false
	f.Nodes[0].Draining = false
	f.Nodes[1].Outlier = true
	before := f.slotsOf(1)
	f.wait(steadyAfter)
	f.oneStep()
	want(t, "slots of the full node", f.slotsOf(1), before)
}
