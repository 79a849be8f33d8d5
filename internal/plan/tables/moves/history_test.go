package moves

import (
	"testing"
	"time"

	"roost/internal/core"
)

func TestNodeThatFailsDuringARestartGetsItsGroupsBack(t *testing.T) {
	f := newFleet(t, 1, 3, append(times(40, 20), 150, 150, 150, 400)...)
	f.sleep(4)
	began := f.owners()
	f.Dead.Dead[0] = 1
	f.restart()
	f.run(time.Minute)
	f.Dead.Dead[0] = 0
	f.run(time.Minute)
	f.wantOwners("after the return", began)
}

func TestGroupsAreForgottenAfterRemember(t *testing.T) {
	f := newFleet(t, 1, 1, times(10, 1)...)
	f.sleep(1)
	for range 8 {
		if !f.HasGroups(f.Table, "n0000") {
			t.Fatal("HasGroups = false before Remember has passed, want true")
		}
		f.now = f.now.Add(f.Settings.Remember / 8)
		f.run(StepEvery)
		f.restart()
	}
	f.now = f.now.Add(f.Settings.Remember / 8)
	if f.run(StepEvery); f.HasGroups(f.Table, "n0000") {
		t.Error("HasGroups = true after Remember has passed, want false")
	}
}

func TestHistoryRestoresOnlyHomesThatStillApply(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*fleet, *History)
		awaited int
	}{
		"unchanged":           {func(*fleet, *History) {}, 2},
		"table has grown":     {func(f *fleet, _ *History) { f.divide(13) }, 2},
		"both nodes are dead": {func(f *fleet, _ *History) { f.setDead(0, 1) }, 2},
		"group has moved":     {func(f *fleet, _ *History) { f.moveTo(2, f.added[0]) }, 1},
		"other hash":          {func(_ *fleet, h *History) { h.Hash++ }, 0},
		"too few slots":       {func(_ *fleet, h *History) { h.SlotBits = core.MinSlotBits - 1 }, 0},
		"too many slots":      {func(_ *fleet, h *History) { h.SlotBits = core.MaxSlotBits + 1 }, 0},
		"unknown home":        {func(_ *fleet, h *History) { h.Displaced[0].Home = "other" }, 0},
		"unknown owner":       {func(_ *fleet, h *History) { h.Displaced[0].At = "other" }, 0},
	} {
		f := fleetWith(t, layout{{10, 150}, {}, {}})
		f.displaceTo(1, f.added...)
		h, _ := f.History(f.now)
		c.change(f, &h)
		f.Planner = Planner{}
		f.count()
		f.Restore(h)
		want(t, name+": groups awaited", f.Awaited()["n0000"], c.awaited)
	}
}

func TestRestartKeepsTheHomesOfSeveralNodesApart(t *testing.T) {
	f := fleetWith(t, layout{{10}, {20, 20}, {}})
	f.displaceTo(2, f.added[0])
	f.displaceTo(2, f.added[1:]...)
	f.restart()
	h, _ := f.History(f.now)
	h.Displaced[0].Home = "n0001" // a peer's record does not replace our own
	f.Restore(h)
	f.wait(steadyAfter)
	f.oneStep()
	f.wantLoads("after the return", 10, 40, 0)
}

func TestRestartWithoutAnOutageDelaysNoRebalance(t *testing.T) {
	f := fleetWith(t, layout{times(10, 50), {}})
	f.restart()
	want(t, "Uneven", f.Uneven(), true)
}

func TestGroupIsRememberedFromItsLastUse(t *testing.T) {
	f := fleetWith(t, layout{{0}, {10}})
	f.groups[f.added[0]] = 150
	f.wait(50 * time.Minute)
	f.disconnect(f.added...)
	f.wait(50 * time.Minute)
	h, _ := f.History(f.now)
	want(t, "idle ranges", h.Idle, []IdleRanges{{f.Settings.Remember * 13 / 16, core.KeyRanges{core.FineRange(f.added[0]).Coarse(), core.FineRange(f.added[1]).Coarse()}}})
}
