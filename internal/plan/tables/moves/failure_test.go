package moves

import (
	"testing"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

func TestGroupsStayWhenSlotsDouble(t *testing.T) {
	f := newFleet(t, 1, 64, times(2000, 1)...)
	if f.join(1); f.Table.Slots() != 8192 || len(f.moves) > 0 {
		t.Errorf("after the 65th node joined: %d groups moved, %d slots; want 0 and 8192", len(f.moves), f.Table.Slots())
	}
}

func TestRecoveryAloneMovesNoGroup(t *testing.T) {
	f := fleetWith(t, layout{{150}, {10, 200}})
	f.moveTo(1, f.added[0])
	f.setDead(1)
	f.oneStep()
	f.setDead()
	f.wantLoads("right after the recovery", 360, 0)
}

func TestJoinWhileAllNodesAreDeadTakesNoGroup(t *testing.T) {
	f := fleetWith(t, layout{append(times(20, 1), 150)})
	f.setDead(0)
	f.join(1)
	f.setDead()
	f.wantLoads("after the recovery", 170, 0)
}

func TestRemovedNodeKeepsNoSlot(t *testing.T) {
	f := fleetWith(t, layout{{10}, {10}})
	f.Nodes[1].Outlier = true
	f.count()
	f.setWeight(0, 0)
	want(t, "slots of the removed node", f.slotsOf(0), 0)
}

func TestStablePoolGetsNoNewTable(t *testing.T) {
	f := fleetWith(t, layout{{150, 10}, {10}})
	f.moveTo(1, f.added[0])
	before := f.Table
	f.oneStep()
	want(t, "the table is unchanged", f.Table == before, true)
}

func TestNewHashFunctionForgetsAllGroups(t *testing.T) {
	f := fleetWith(t, layout{times(20, 1), {}})
	f.disconnect(f.added...)
	f.in.Hash = place.HashFor("other")
	next := place.Move(f.build(), map[uint32]core.NodeRef{f.Table.SlotOf(f.added[0]): 1}, nil)
	want(t, "slots kept", len(f.Keep(next).Slots), 0)
	want(t, "HasGroups of the empty node", f.HasGroups(next, "n0001"), false)
	f.Table = next
	f.count()
	want(t, "HasGroups of the former owner", f.HasGroups(next, "n0000"), false)
}
