package moves

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

func TestSleepersBeyondTheCoarseRangesStayAfterARestart(t *testing.T) {
	f := newFleet(t, 1, 3, times(80_000, 1)...)
	f.sleepAtOnce(1)
	f.restart()
	f.join(1)
	f.run(StepEvery)
	f.now = f.now.Add(steadyAfter)
	if f.run(time.Second); f.shareOfNewKeys(3) < 0.16 || len(f.moves) > 0 || f.Saturated() {
		t.Errorf("the new node gets %.2f of new keys, %d groups moved, Saturated = %t; want at least 0.16, 0 and false", f.shareOfNewKeys(3), len(f.moves), f.Saturated())
	}
	f.now = f.now.Add(-time.Duration(f.now) % time.Second).Add(time.Second)
	f.count()
	if soon, later := f.Pauses(f.now, f.now.Add(StepEvery), f.Table), f.Pauses(f.now, f.now.Add(time.Second), f.Table); !soon || later {
		t.Errorf("with %d slots, Rests = %t after 0.5 s and %t after 1 s; want true and false", f.Table.Slots(), soon, later)
	}
}

func TestRangesAreFineOnlyBetweenTheLimits(t *testing.T) {
	for _, c := range []struct {
		groups          int
		fine, saturated bool
	}{{1000, false, false}, {2000, true, false}, {600_000, true, false}, {800_000, false, true}} {
		f := newFleet(t, 1, 3)
		rnd := rand.New(rand.NewPCG(1, 2))
		var set core.KeyRangeSet
		for range c.groups {
			set.Add(core.FineRange(core.KeyHash(rnd.Uint64())))
		}
		f.Census.Ranges = f.Reduce(set.Take())
		f.Observe(f.now, f.Pool)
		if fine := f.Census.Ranges.HasFine(); fine != c.fine || f.Saturated() != c.saturated {
			t.Errorf("%d groups: fine = %t, Saturated = %t; want %t and %t", c.groups, fine, f.Saturated(), c.fine, c.saturated)
		}
	}
}

func TestSortsMatchAStableSort(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	var units []*unit
	for range 2000 {
		units = append(units, &unit{size: rnd.IntN(300)})
	}
	want := slices.SortedStableFunc(slices.Values(units), func(a, b *unit) int { return a.size - b.size })
	if sortBySize(units); !slices.Equal(units, want) {
		t.Error("sortBySize differs from a stable sort")
	}
	numbers := []int{2, 4, 6, 7, 1, 4}
	if sortTail(numbers, 3, cmp.Compare); !slices.Equal(numbers, []int{1, 2, 4, 4, 6, 7}) {
		t.Errorf("sortTail = %v, want [1 2 4 4 6 7]", numbers)
	}
}

func TestOnlyAnUnchangedLargeTablePausesObservations(t *testing.T) {
	f := fleetWith(t, layout{{}})
	small := f.Table
	want(t, "Pauses with a small table", f.Pauses(f.now, f.now, small), false)
	f.divide(18)
	want(t, "Pauses with a large table", f.Pauses(f.now, f.now, f.Table), true)
	want(t, "Pauses with another table", f.Pauses(f.now, f.now, small), false)
}

func TestFewGroupsInALargeTableAreLocatedExactly(t *testing.T) {
	f := fleetWith(t, layout{{}})
	f.divide(17)
	f.add(0, 10)
	f.count()
	want(t, "groups", f.Loads()[0].Groups, 1)
}

func TestGroupsThatShareFewSlotsDoNotSaturateThePool(t *testing.T) {
	f := fleetWith(t, layout{{}})
	for r := range core.KeyRange(40_000) {
		f.Census.Ranges = append(f.Census.Ranges, r)
	}
	f.Observe(f.now, f.Pool)
	want(t, "Saturated", f.Saturated(), false)
}
