package moves

import (
	"maps"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

func TestNewNodeTakesSleepersOnlyIfNoSlotIsFree(t *testing.T) {
	f := newFleet(t, 1, 3, times(100_000, 1)...)
	f.sleepAtOnce(1)
	f.rememberCoarsely()
	f.join(1)
	f.now = f.now.Add(steadyAfter)
	if f.run(time.Second); f.shareOfNewKeys(3) < 0.22 || len(f.moves) > 26_000 || f.scope.Even {
		t.Errorf("the new node has %.2f of the keys, and %d groups moved; want at least 0.22, at most 26000, and the rebalance finished", f.shareOfNewKeys(3), len(f.moves))
	}
}

// rememberCoarsely marks the whole coarse range of each group as used, as in a pool with more than MaxFineRanges.
func (f *fleet) rememberCoarsely() {
	var ranges core.KeyRangeSet
	for k := range f.groups {
		ranges.Add(core.FineRange(k).Coarse())
	}
	f.Restore(History{Hash: f.Table.Hash.Sum(nil), SlotBits: f.Table.SlotBits, Idle: []IdleRanges{{For: time.Second, Ranges: ranges.Take()}}})
}

func TestFullNodeGetsFewNewGroupsAmongThousands(t *testing.T) {
	for name, fill := range map[string]Node{"memory": {Memory: 0.8}, "suspect": {Outlier: true}, "connections": {Unhealthy: core.UnhealthyServing, Impaired: true}} {
		f := newFleet(t, 1, 3, times(5000, 2)...)
		f.Nodes[0] = fill
		f.run(2 * time.Second)
		if got := f.shareOfNewKeys(0); got > 0.03 || len(f.moves) > 0 {
			t.Errorf("%s: the full node gets %.2f of new keys, and %d groups moved; want at most 0.03 and 0", name, got, len(f.moves))
		}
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

func TestDividedTableKeepsHomesAndCanBeSent(t *testing.T) {
	f := newFleet(t, 1, 3, times(500, 1)...)
	key := slices.Min(slices.Collect(maps.Keys(f.groups)))
	small := place.Move(f.Table, nil, map[core.KeyHash]core.NodeRef{key: (f.Table.Owner(nil, key) + 1) % 3})
	large := place.Divide(small, 16)
	for k := range f.groups {
		if small.Owner(nil, k) != large.Owner(nil, k) {
			t.Fatalf("Divide changed the owner of key %x", k)
		}
	}
	if got, err := place.Decode(place.Encode(large)); err != nil || got.Digest != large.Digest {
		t.Errorf("round trip of the divided table: error %v, want no error and the same digest", err)
	}
}

func TestTableGrowsOnlyIfNewGroupsCannotBeSteered(t *testing.T) {
	crowded := layout{times(300, 1), times(300, 1), times(300, 1)}
	lopsided := layout{{}, times(300, 1), times(300, 1)}
	sleep := func(f *fleet) { f.disconnect(f.added...) }
	for name, c := range map[string]struct {
		groups layout
		first  Node
		change func(*fleet)
		bits   uint8
	}{
		"full node":                     {crowded, Node{Outlier: true}, nil, 14},
		"full node, few groups":         {layout{times(400, 1), {}}, Node{Outlier: true}, nil, 0},
		"full and dead node":            {crowded, Node{Outlier: true}, func(f *fleet) { f.setDead(0) }, 0},
		"drain":                         {crowded, Node{Draining: true}, nil, 0},
		"drain when idle":               {crowded, Node{Draining: true}, func(f *fleet) { f.Settings.WhenIdle = true }, 14},
		"even when idle":                {crowded, Node{}, func(f *fleet) { f.Settings.WhenIdle = true }, 0},
		"empty node when idle":          {lopsided, Node{}, func(f *fleet) { f.Settings.WhenIdle = true }, 14},
		"rebalance of connected groups": {lopsided, Node{}, func(f *fleet) { f.scope.Even = true }, 0},
		"empty node among sleepers":     {lopsided, Node{}, sleep, 14},
		"drained node among sleepers":   {lopsided, Node{Draining: true}, sleep, 0},
		"node that awaits its sleepers": {crowded, Node{}, func(f *fleet) {
			f.displaceTo(1, f.added[:300]...)
			sleep(f)
		}, 0},
	} {
		f := fleetWith(t, c.groups)
		f.Nodes[0] = c.first
		if c.change != nil {
			c.change(f)
		}
		f.count()
		step, _ := f.Next(f.scope)
		want(t, name+": SlotBits", step.SlotBits, c.bits)
	}
}

// addSleepers gives each of the groups a sleeping neighbour at an offset in the hash space.
func (f *fleet) addSleepers(offset core.KeyHash, beside []core.KeyHash) (sleepers []core.KeyHash) {
	for _, k := range beside {
		f.groups[k+offset] = 1
		sleepers = append(sleepers, k+offset)
	}
	f.disconnect(sleepers...)
	return sleepers
}

func TestRebalanceFirstSeparatesConnectedGroupsFromSleepers(t *testing.T) {
	for name, wake := range map[string]bool{"asleep": false, "awake again": true} {
		f := fleetWith(t, layout{times(smallPool+1, 1), {}})
		for _, k := range f.addSleepers(1<<51, f.added) {
			if wake {
				f.groups[k] = 1
			}
		}
		step, _ := f.Next(Scope{})
		want(t, "SlotBits without a rebalance", step.SlotBits, 0)
		f.wait(StepEvery)
		step, _ = f.Next(Scope{Even: true})
		want(t, name+": the table grows", step.SlotBits != 0, !wake)
		want(t, name+": groups move", len(step.Slots) > 0, wake)
	}
}

// saturatedFleet returns a fleet of five nodes whose table would gain nothing by growing, with sleeping groups in most slots of its nodes.
// Those in the upper half of the hash space have been idle for longer. The third node has none.
func saturatedFleet(t *testing.T) *fleet {
	f := fleetWith(t, make(layout, 5))
	f.count()
	idle := []IdleRanges{{For: time.Minute}, {For: 30 * time.Minute}}
	for i := range core.KeyHash(1 << core.CoarseRangeBits) {
		if k := i << (64 - core.CoarseRangeBits); f.owner(k) != 2 {
			idle[k>>63].Ranges = append(idle[k>>63].Ranges, core.FineRange(k).Coarse())
		}
	}
	f.Restore(History{Hash: f.Table.Hash.Sum(nil), SlotBits: f.Table.SlotBits, Idle: idle})
	return f
}

func TestSaturatedPoolGivesItsOldestSleepersToASteadyNode(t *testing.T) {
	f := saturatedFleet(t)
	before := f.firstHomes()
	taken := func() (older, newer int) {
		for slot, home := range f.firstHomes() {
			switch {
			case home != 2 || before[slot] == 2:
			case slot >= len(before)/2:
				older++
			default:
				newer++
			}
		}
		return older, newer
	}
	f.Nodes[2].Impaired = true
	want(t, "ended while the node is impaired", f.rebalance(), true)
	f.Nodes[2].Impaired = false
	want(t, "ended before the node is steady", f.rebalance(), false)
	older, newer := taken()
	want(t, "slots taken before the node is steady", older+newer, 0)
	f.wait(steadyAfter)
	f.rebalance()
	if older, newer := taken(); older < 620 || newer > 0 {
		t.Errorf("the node took %d older and %d newer slots, want about a fifth of the 3,277 sleepers, and none of the newer", older, newer)
	}
}

func TestNodeInItsGraceKeepsItsSleepersInASaturatedPool(t *testing.T) {
	f := saturatedFleet(t)
	f.Nodes[1].Unhealthy = core.UnhealthyInGrace
	before := f.Table.HomeSlots()
	f.wait(steadyAfter)
	f.rebalance()
	after := f.Table.HomeSlots()
	want(t, "the node without groups gains slots", after[2] > before[2], true)
	want(t, "slots of the node in its grace", after[1], before[1])
}

func TestSleepersStayWhileConnectedGroupsCanFillANewNode(t *testing.T) {
	f := newFleet(t, 1, 3, times(90_000, 1)...)
	f.divide(core.CoarseRangeBits)
	f.sleepAtOnce(2)
	f.rememberCoarsely()
	f.join(1)
	f.count()
	want(t, "Saturated", f.Saturated(), true)
	want(t, "the new node needs sleepers", f.needsSleepers() != nil, false)
}

func TestSleepersStayWhileTheTableCanGrow(t *testing.T) {
	f := fleetWith(t, layout{times(1100, 1), times(1100, 1), {}})
	f.disconnect(f.added...)
	f.rebalance()
	want(t, "groups moved", len(f.moves), 0)
}

func TestGrowingTableDelaysNoDrain(t *testing.T) {
	f := fleetWith(t, layout{times(600, 1), {10}, {}})
	f.Nodes[0].Outlier = true
	f.Nodes[1].Draining = true
	f.oneStep()
	f.wantLoads("after a step", 600, 0, 10)
}

func TestGroupsThatCannotBeSeparatedFromSleepersAreStillShed(t *testing.T) {
	f := fleetWith(t, layout{times(600, 1), {}})
	f.addSleepers(1<<42, f.added)
	f.Nodes[0].Memory = 0.9
	f.run(time.Second)
	f.wantLoads("after the table has grown", 533, 67)
}
