package moves

import (
	"maps"
	"slices"
	"testing"
	"time"
)

func TestSleepingGroupsStayThroughJoinsAndLackOfMemory(t *testing.T) {
	for _, groups := range []int{100, 5000} {
		f := newFleet(t, 1, 3, times(groups, 1)...)
		f.sleep(1)
		began := f.owners()
		f.Nodes[0].Memory = 0.76
		f.run(5 * time.Second)
		f.Nodes[0].Memory = 0.5
		f.run(10 * time.Second)
		f.wantOwners("after lack of memory", began)
		f.restart()
		f.join(1)
		f.run(time.Minute)
		f.wantOwners("after a restart and a join", began)
		if got := f.shareOfNewKeys(3); got < 0.2 {
			t.Errorf("with %d sleeping groups, the new node gets %.2f of new keys, want at least 0.2", groups, got)
		}
	}
}

func TestWhenIdleMovesOnlyIdleKeys(t *testing.T) {
	f := newFleet(t, 1, 3, times(300, 4)...)
	f.Settings.WhenIdle = true
	f.Settings.Remember = 30 * time.Second
	began := f.owners()
	f.Nodes[0].Draining = true
	f.Nodes[1].Memory = 0.97
	f.join(1)
	f.run(time.Minute)
	f.wantOwners("in use", began)
	if !f.DelaysDrain("n0000") || f.shareOfNewKeys(0) > 0.03 || f.shareOfNewKeys(3) < 0.3 {
		t.Errorf("share of new keys: %.2f on the draining node, %.2f on the new one; want at most 0.03, at least 0.3, and the drain unfinished",
			f.shareOfNewKeys(0), f.shareOfNewKeys(3))
	}
	f.sleep(1)
	f.wantOwners("used a moment ago", began)
	if f.run(30 * time.Second); f.DelaysDrain("n0000") || slices.Contains(slices.Collect(maps.Values(f.owners())), 0) {
		t.Error("the draining node still has keys after they were idle for 30 s")
	}
}
