package moves

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

// reassign gives the slots of keys to a node, as a leader does with empty slots, and notes that change.
func (f *fleet) reassign(node core.NodeRef, isOwn bool, keys ...core.KeyHash) {
	slots := map[uint32]core.NodeRef{}
	for _, k := range keys {
		slots[f.Table.SlotOf(k)] = node
	}
	before := f.Table
	f.Table = place.Move(before, slots, nil)
	change := Change{Before: before, After: f.Table, Dead: f.Dead}
	if isOwn {
		change.PlannedAt = f.now
	}
	f.NoteChange(f.now, change)
}

// stepAndNote takes a step, and notes its change as control does.
func (f *fleet) stepAndNote() {
	before := f.Table
	f.oneStep()
	f.NoteChange(f.now, Change{Before: before, After: f.Table, Dead: f.Dead, PlannedAt: f.now})
}

func (f *fleet) isTentative(k core.KeyHash) bool {
	view := core.PoolView{Table: f.Table, Tentative: f.Tentative(f.now)}
	return view.IsTentative(k)
}

// twoBrokers returns a fleet with one old group on node 0, and the key of a group that has yet to connect there.
func twoBrokers(t *testing.T) (f *fleet, old, coming core.KeyHash) {
	f = fleetWith(t, layout{{1}, {1}})
	f.Settings.WhenRequired = true
	f.Settings.OnDisk = true
	f.wait(time.Minute)
	coming = f.add(0, 0)
	return f, f.added[0], coming
}

func TestLeaderTakesBackASlotThatWasNotEmpty(t *testing.T) {
	f, _, coming := twoBrokers(t)
	empty := f.add(0, 0)
	f.reassign(1, true, coming, empty)
	f.stepAndNote()
	f.groups[coming] = 1 // the census lags
	for range tentativeFor/StepEvery - 1 {
		want(t, "the slot is tentative", f.isTentative(coming), true)
		f.stepAndNote()
		want(t, "owner of the new group", f.owner(coming), 0)
	}
	want(t, "tentative slots in the end", f.Tentative(f.now), nil)
	want(t, "owner of the empty slot", f.owner(empty), 1)
}

func TestSlotIsNotTakenBackOnceClientsMayUseItsNewOwner(t *testing.T) {
	f, _, coming := twoBrokers(t)
	f.reassign(1, true, coming)
	f.run(takeBackWithin)
	f.groups[coming] = 1
	f.run(tentativeFor)
	want(t, "owner", f.owner(coming), 1)
}

func TestSlotIsNotTakenBackAfterTheChangeOfAnotherLeader(t *testing.T) {
	f, _, coming := twoBrokers(t)
	f.reassign(1, false, coming)
	want(t, "the slot is tentative", f.isTentative(coming), true)
	f.groups[coming] = 1
	f.run(tentativeFor)
	want(t, "owner", f.owner(coming), 1)
}

func TestSlotIsNotTakenBackForADeadBroker(t *testing.T) {
	f, _, coming := twoBrokers(t)
	f.reassign(1, true, coming)
	f.groups[coming] = 1
	f.setDead(0)
	f.oneStep()
	want(t, "first home", f.Table.FirstHome(coming), 1)
}

func TestOnlySlotsThatMayLookEmptyToTheLeaderAreTentative(t *testing.T) {
	f, old, coming := twoBrokers(t)
	unchanged := f.add(0, 0)
	f.groups[coming] = 1
	f.oneStep()
	f.reassign(1, false, old, coming)
	want(t, "an old group's slot is tentative", f.isTentative(old), false)
	want(t, "a new group's slot is tentative", f.isTentative(coming), true)
	want(t, "an unchanged slot is tentative", f.isTentative(unchanged), false)
}

func TestPlannedMoveOfANewGroupIsNotTakenBack(t *testing.T) {
	f, _, coming := twoBrokers(t)
	f.groups[coming] = 1
	f.Nodes[0].Draining = true
	for range tentativeFor / StepEvery {
		f.stepAndNote()
		want(t, "owner", f.owner(coming), 1)
	}
}

func TestNoSlotIsTentativeInOtherPools(t *testing.T) {
	f, _, coming := twoBrokers(t)
	f.Settings.OnDisk = false
	f.count()
	f.reassign(1, true, coming)
	want(t, "tentative slots", f.Tentative(f.now), nil)
}

func TestSlotIsTakenBackAfterASlowCommit(t *testing.T) {
	f, _, coming := twoBrokers(t)
	change := Change{Before: f.Table, Dead: f.Dead, PlannedAt: f.now}
	change.After = place.Move(f.Table, map[uint32]core.NodeRef{f.Table.SlotOf(coming): 1}, nil)
	f.groups[coming] = 1
	f.wait(2 * tentativeFor)
	f.Table = change.After
	f.NoteChange(f.now, change)
	f.oneStep()
	want(t, "owner", f.owner(coming), 0)
}

func TestEmptySlotsOfADeadBrokerReturnTentatively(t *testing.T) {
	f, _, coming := twoBrokers(t)
	f.setDead(0)
	f.run(tentativeFor)
	f.setDead()
	want(t, "owner before the next table", f.owner(coming), 1)
	f.stepAndNote()
	want(t, "owner in the next table", f.owner(coming), 0)
	want(t, "the slot is tentative", f.isTentative(coming), true)
}

func TestSlotThatChangesTwiceReturnsToItsFirstOwnerForGood(t *testing.T) {
	f, _, coming := twoBrokers(t)
	f.join(1)
	f.reassign(1, true, coming)
	f.run(takeBackWithin / 2)
	f.reassign(2, true, coming)
	f.groups[coming] = 1
	for range 2 * tentativeFor / StepEvery {
		f.stepAndNote()
		want(t, "owner", f.owner(coming), 0)
	}
}

func TestSlotThatChangesAgainAtTheEndOfItsTimeStaysTentative(t *testing.T) {
	f, _, coming := twoBrokers(t)
	f.reassign(1, false, coming)
	f.run(tentativeFor - StepEvery)
	f.reassign(0, false, coming)
	f.run(takeBackWithin)
	want(t, "the slot is tentative", f.isTentative(coming), true)
}
