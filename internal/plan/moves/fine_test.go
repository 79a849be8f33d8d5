package moves

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

// sleepAtOnce is like sleep, but skips the steps in between.
func (f *fleet) sleepAtOnce(n core.KeyHash) {
	for k := range f.groups {
		if k%n == 0 {
			f.groups[k] = 0
		}
	}
	f.now = f.now.Add(reconnectTime)
	f.count()
}

func TestSleepersBeyondTheCoarseRangesStayAfterARestart(t *testing.T) {
	f := newFleet(t, 1, 3, times(80_000, 1)...)
	f.sleepAtOnce(1)
	f.restart()
	f.join(1)
	f.run(StepEvery)
	f.OlderPeers = true // too late to matter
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

func TestConnectedGroupsMoveWithoutSleepers(t *testing.T) {
	for name, change := range map[string]func(*fleet){
		"join":   func(f *fleet) { f.join(1) },
		"memory": func(f *fleet) { f.Nodes[0].Memory = 0.9 },
	} {
		f := newFleet(t, 1, 3, times(10_000, 1)...)
		f.sleepAtOnce(2)
		change(f)
		f.run(10 * time.Second)
		var bySize [2]int
		for k := range f.moves {
			bySize[f.groups[k]]++
		}
		if bySize[0] > 2 || bySize[1] < 150 {
			t.Errorf("%s: %d sleeping and %d connected groups moved, want at most 2 and at least 150", name, bySize[0], bySize[1])
		}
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

func TestSkipEndsWithAChangeOrATimeout(t *testing.T) {
	f := newFleet(t, 1, 3, times(2000, 1)...)
	check := func(when string, after time.Duration, want bool) {
		t.Helper()
		f.now = f.now.Add(after)
		if got := f.Skip(f.now, f.Pool); got != want {
			t.Fatalf("%s: Skip = %t, want %t", when, got, want)
		}
	}
	check("before the nodes are steady", 0, false)
	f.count()
	check("unchanged", 2*reconnectTime, true)
	check("much later", maxSkip, false)
	f.count()
	clear(f.groups)
	f.Census = core.Census{}
	check("after the clients left", StepEvery, false)
	f.count()
	check("while clients may reconnect", reconnectTime, false)
	f.count()
	check("asleep", StepEvery, true)
	check("when the groups expire", f.Settings.Remember, false)
	f.count()
	f.Nodes = []Node{{Draining: true}, {}, {}}
	check("after a drain began", StepEvery, false)
}

func TestGrownTableHasUnitsOnlyForOccupiedSlots(t *testing.T) {
	f := newFleet(t, 1, 3, times(5000, 1)...)
	f.sleepAtOnce(1)
	f.join(1)
	f.run(time.Second)
	units := slices.DeleteFunc(slices.Clone(f.slots), func(u *unit) bool { return u == nil })
	if len(f.slots) != 1<<16 || len(units) > 5000 {
		t.Errorf("%d slots have %d units, want 65536 and at most 5000", len(f.slots), len(units))
	}
}
