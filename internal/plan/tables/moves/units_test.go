package moves

import (
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

func TestLargeGroupMovesAlone(t *testing.T) {
	f := newFleet(t, 1, 1)
	const a, b, small = 1<<60 + 1<<48, 1<<60 + 2<<48, 1<<60 + 3<<48 // all in the same slot
	f.groups = map[core.KeyHash]int{a: 900, b: 1000, small: 5}
	f.count()
	f.join(1)
	f.run(10 * time.Second)
	if ex := f.Table.Exception(a); len(f.moves) != 1 || ex == nil || ex.Cause != core.MovedGroup {
		t.Fatalf("moves %v, exception %v; want one group moved by a MovedGroup exception", f.moves, ex)
	}
	delete(f.groups, a)
	f.run(time.Minute)
	f.now = f.now.Add(f.Settings.Remember - 2*time.Minute)
	if f.run(time.Second); f.Table.Exception(a) == nil {
		t.Error("a sleeping group lost its exception before Remember had passed")
	}
	f.now = f.now.Add(2 * time.Minute)
	if f.run(time.Second); f.Table.Exception(a) != nil {
		t.Error("a group without connections still has its exception after Remember has passed")
	}
}

func TestNodeHasTheGroupsOfATableThatIsNotYetObserved(t *testing.T) {
	f := newFleet(t, 1, 3, 20)
	slot := f.used[0]
	to := (f.Table.SlotOwner(f.Dead, slot) + 1) % 3
	id := f.Table.Roster[to].ID
	if f.HasGroups(f.Table, id) {
		t.Fatalf("HasGroups(%s) = true before the move, want false", id)
	}
	next := place.Move(f.Table, map[uint32]core.NodeRef{slot: to}, nil)
	if !f.HasGroups(next, id) {
		t.Errorf("HasGroups(%s) = false after the move, want true", id)
	}
}

func TestConnectionsCountWhileTheirClientsMayReconnect(t *testing.T) {
	for _, size := range []int{10, 150} {
		f := fleetWith(t, layout{{size}})
		f.wait(time.Minute)
		f.groups[f.added[0]] = 0
		f.wait(reconnectTime - time.Second)
		want(t, "connections just after the clients left", f.Loads()[0].Connections, size)
		f.wait(time.Second)
		want(t, "Loads later", f.Loads(), []core.NodeLoad{{ID: "n0000", Groups: 1}})

		f = fleetWith(t, layout{{size}})
		f.Settings.WhenIdle = true
		f.groups[f.added[0]] = 0
		f.count()
		want(t, "connections with WhenIdle", f.Loads()[0].Connections, 0)
	}
}

func TestHalfMovedGroupCountsInFull(t *testing.T) {
	f := fleetWith(t, layout{{150}, {}})
	f.moveTo(1, f.added[0])
	f.groups[f.added[0]] = 5
	f.wait(reconnectTime)
	want(t, "connections during the move", f.Loads()[1].Connections, 150)
	f.wait(time.Second)
	want(t, "connections afterwards", f.Loads()[1].Connections, 5)
}

func TestGroupThatCrossesTheLargeSizeCountsOnce(t *testing.T) {
	f := fleetWith(t, layout{{10}, {}})
	for _, size := range []int{150, 20} {
		f.groups[f.added[0]] = size
		f.count()
		want(t, "load", f.Loads()[0], core.NodeLoad{ID: "n0000", Connections: size, Share: size, Groups: 1})
	}
	f.moveTo(1, f.added[0])
	want(t, "TakeLargeMoves once it is small", f.TakeLargeMoves(), nil)
}

func TestSmallGroupMovesIfItsLargeNeighbourHasLeft(t *testing.T) {
	f := fleetWith(t, layout{{150}, {}})
	large := f.added[0]
	f.groups[neighbour(large)] = 5
	f.moveTo(1, large)
	f.wait(time.Minute)
	f.groups[large] = 0
	f.count()
	want(t, "connections of the large group while it may reconnect", f.Loads()[1].Connections, 150)
	f.Nodes[0].Draining = true
	f.oneStep()
	f.wantLoads("after the drain", 0, 5)
}

func TestGroupWithAnExceptionCountsOnlyAtItsNode(t *testing.T) {
	f := fleetWith(t, layout{{150}, {}})
	f.moveTo(1, f.added[0])
	f.disconnect(f.added[0], f.pin("vip", 1, 5))
	f.restart()
	want(t, "Loads", f.Loads(), []core.NodeLoad{{ID: "n0000"}, {ID: "n0001", Groups: 2}})
}

func TestUnusedMoveExpiresButAPinDoesNot(t *testing.T) {
	f := fleetWith(t, layout{{150}, {}})
	moved, pinned := f.added[0], f.pin("vip", 1, 5)
	f.moveTo(1, moved)
	clear(f.groups)
	f.Planner = Planner{}
	f.wait(keepException - time.Second)
	want(t, "HasGroups", f.HasGroups(f.Table, "n0001"), false)
	want(t, "RestsUntil", f.RestsUntil(), f.now.Add(time.Second))
	f.oneStep()
	want(t, "owner just before the expiry", f.owner(moved), 1)
	f.oneStep()
	want(t, "owner afterwards", f.owner(moved), 0)
	want(t, "the pin exists", f.Table.Exception(pinned) != nil, true)
}

func TestLoadsSurviveAChangeOfTheTableSize(t *testing.T) {
	f := fleetWith(t, layout{{150, 10, 7}, {20, 200}})
	f.groups[f.added[1]+1<<47] = 10 // in the same coarse range
	f.displaceTo(1, f.added[2])
	small := f.Table
	for _, bits := range []uint8{13, 17, 12} {
		f.Table = place.Divide(small, bits)
		f.count()
		loads := f.Loads()
		want(t, fmt.Sprint("connections with ", bits, " slot bits"), []int{loads[0].Connections, loads[1].Connections}, []int{170, 227})
		want(t, "the displaced group will return", loads[0].Returning > 0, true)
	}
}

func TestOnlyTheReceiverHasALargeGroupOfANewerTable(t *testing.T) {
	f := fleetWith(t, layout{{150, 150}, {}, {}})
	next := place.Move(f.Table, nil, map[core.KeyHash]core.NodeRef{f.added[0]: 1})
	for id, has := range map[core.NodeID]bool{"n0001": true, "n0002": false, "unknown": false} {
		want(t, "HasGroups of "+string(id), f.HasGroups(next, id), has)
	}
}

func TestMovedGroupsOfALargePoolOccupyNoSlots(t *testing.T) {
	f := busyFleet(t)
	moved := []core.KeyHash{f.add(2, 150), f.add(2, 150)}
	f.moveTo(1, moved...)
	f.disconnect(moved...)
	f.restart()
	loads := f.Loads()
	want(t, "groups of their new and their old node", []int{loads[1].Groups, loads[2].Groups}, []int{4, 0})
}

func TestReconnectingGroupStaysDespiteAShortRemember(t *testing.T) {
	for _, size := range []int{10, 150} {
		f := fleetWith(t, layout{{size}, {}})
		f.Settings.Remember = time.Second
		f.groups[f.added[0]] = 0
		f.wait(2 * time.Second)
		f.Nodes[0].Outlier = true
		f.oneStep()
		want(t, "owner", f.owner(f.added[0]), 0)
		want(t, "slots of the full node", f.slotsOf(0), 1)
	}
}

func TestSlotOfAForgottenGroupPassesOnNoHome(t *testing.T) {
	f := fleetWith(t, layout{{10}, {}})
	f.displaceTo(1, f.added...)
	f.disconnect(f.added...)
	f.wait(f.Settings.Remember)
	f.groups[neighbour(f.added[0])] = 20
	f.oneStep()
	want(t, "connections counted at the node", f.Loads()[1].Connections, 20)
	f.wantLoads("after a step", 0, 20)
}

func TestGroupsOfOneSlotCountOnce(t *testing.T) {
	f := fleetWith(t, layout{{0}})
	f.groups[f.added[0]], f.groups[neighbour(f.added[0])] = 10, 20
	f.count()
	want(t, "connections", f.Loads()[0].Connections, 30)
}

func TestGroupsCountOnceAfterAllNodesWereDead(t *testing.T) {
	f := fleetWith(t, layout{{}})
	f.add(0, 10)
	f.add(0, 20)
	f.setDead(0)
	f.count()
	f.setDead()
	want(t, "connections", f.Loads()[0].Connections, 30)
}

func TestClosedNodesHaveNoGroupsInANewerTable(t *testing.T) {
	f := fleetWith(t, layout{{10}, {}})
	for i := range f.in.Nodes {
		f.in.Nodes[i].Holds = []core.Hold{{Kind: core.Draining}}
	}
	want(t, "HasGroups", f.HasGroups(f.build(), "n0001"), false)
}
