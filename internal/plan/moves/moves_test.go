package moves

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/place"
)

// fleet is a pool whose groups follow each step at once. Its nodes are numbered as in the roster.
type fleet struct {
	Planner
	Pool
	t      testing.TB
	now    mono.Time
	in     place.Input
	groups map[core.KeyHash]int // their sizes
	moves  map[core.KeyHash]int
	memory func(node, conns int) float64
	scope  Scope
}

func newFleet(t testing.TB, seed uint64, nodes int, sizes ...int) *fleet {
	f := &fleet{t: t, now: mono.Time(time.Hour), groups: map[core.KeyHash]int{}, moves: map[core.KeyHash]int{}, scope: Scope{Relieve: true},
		in: place.Input{Pool: "fleet", Hash: place.HashFor("test"), Policy: core.Policy{Homes: 1, Owner: core.Available}}}
	f.Settings, f.Dead = core.MoveSettings{Rate: 500, PerMinute: 25, Remember: time.Hour}, &core.Liveness{Dead: []uint64{0}}
	rnd := rand.New(rand.NewPCG(seed, 17))
	for _, size := range sizes {
		f.groups[core.KeyHash(rnd.Uint64())] = size
	}
	f.join(nodes)
	f.now = f.now.Add(steadyAfter)
	return f
}

func times(n, size int) []int { return slices.Repeat([]int{size}, n) }

func (f *fleet) join(nodes int) {
	for range nodes {
		f.in.Nodes = append(f.in.Nodes, core.Node{ID: core.NodeID(fmt.Sprintf("n%04d", len(f.in.Nodes))), Weight: core.WeightOne})
		f.Nodes = append(f.Nodes, Node{})
	}
	built, err := place.Build(f.Table, f.in)
	if err != nil {
		f.t.Fatal(err)
	}
	if f.Table == nil {
		f.Table = built
	} else {
		f.apply(built, f.Keep(built))
	}
	f.count()
}

func (f *fleet) apply(t *core.Table, s Step) {
	t = place.Divide(place.Move(t, s.Slots, s.Keys), s.SlotBits)
	for k := range f.groups {
		if t.Owner(f.Dead, k) != f.Table.Owner(f.Dead, k) {
			f.moves[k]++
		}
	}
	f.Table = t
}

func (f *fleet) count() {
	f.Census.Slots, f.Census.Keys = make([]uint32, min(f.Table.Slots(), core.MaxCensusSlots)), map[core.KeyHash]uint32{}
	var ranges core.KeyRangeSet
	for k, size := range f.groups {
		if size == 0 {
			continue // it is asleep
		}
		ranges.Add(core.FineRange(k))
		f.Census.Slots[k>>(64-min(f.Table.SlotBits, core.CoarseRangeBits))] += uint32(size)
		if size >= largeGroup || f.Table.Exception(k) != nil {
			f.Census.Keys[k] = uint32(size)
		}
	}
	f.Census.Ranges = f.Reduce(ranges.Take())
	for i, conns := range f.loads() {
		if f.memory != nil {
			f.Nodes[i].Memory = f.memory(i, conns)
		}
	}
	f.Observe(f.now, f.Pool)
}

func (f *fleet) loads() []int {
	loads := make([]int, len(f.Nodes))
	for k, size := range f.groups {
		loads[f.Table.Owner(f.Dead, k)] += size
	}
	return loads
}

func (f *fleet) run(d time.Duration) {
	for range d / StepEvery {
		f.now = f.now.Add(StepEvery)
		f.count()
		f.scope.Even = f.Arrived() || f.scope.Even
		step, even := f.Next(f.scope)
		f.scope.Even = f.scope.Even && !even
		f.apply(f.Table, step)
	}
}

// newGroups returns the fraction of new keys that a node would get.
func (f *fleet) newGroups(node core.NodeRef) float64 {
	n := 0
	for slot, conns := range f.Census.Spread(f.Table.Slots()) {
		if conns == 0 && f.Table.SlotOwner(f.Dead, uint32(slot)) == node {
			n++
		}
	}
	return float64(n) / float64(f.Table.Slots())
}

func (f *fleet) movedOnce() {
	f.t.Helper()
	if len(f.moves) == 0 || slices.Max(slices.Collect(maps.Values(f.moves))) > 1 {
		f.t.Errorf("move counts by group: %v; want some groups moved, each only once", slices.Collect(maps.Values(f.moves)))
	}
}

func TestFifthNodeGetsAFifthOfConnections(t *testing.T) {
	for seed := range uint64(10) {
		f := newFleet(t, seed, 4, times(300, 20)...)
		f.join(1)
		if f.run(steadyAfter - StepEvery); len(f.moves) > 0 || f.newGroups(4) < 0.15 {
			t.Fatalf("seed %d: just after the join, %d groups moved and the new node gets %.2f of new groups; want 0 and at least 0.15", seed, len(f.moves), f.newGroups(4))
		}
		if f.run(2 * time.Second); f.loads()[4] > 1100 {
			t.Errorf("seed %d: loads after 2 s: %v, want at most 1100 on the new node", seed, f.loads())
		}
		f.run(3 * time.Second)
		f.movedOnce()
		if loads := f.loads(); len(f.moves) > 66 || slices.Max(loads) > 1260 || slices.Min(loads) < 1140 || f.scope.Even || f.Uneven() {
			t.Errorf("seed %d: %d groups moved, loads %v; want at most 66, loads of 1140 to 1260, and the rebalance finished", seed, len(f.moves), loads)
		}
	}
}

func TestGroupsStayWhenSlotsDouble(t *testing.T) {
	f := newFleet(t, 1, 64, times(2000, 1)...)
	if f.join(1); f.Table.Slots() != 8192 || len(f.moves) > 0 {
		t.Errorf("after the 65th node joined: %d groups moved, %d slots; want 0 and 8192", len(f.moves), f.Table.Slots())
	}
}

func TestADrainKeepsTheRateAndLeavesPins(t *testing.T) {
	f := newFleet(t, 1, 2, times(400, 20)...)
	f.in.Pins = []core.PinIntent{{Key: "vip", Nodes: []core.NodeID{"n0000"}}}
	f.join(0)
	f.groups[f.in.Hash.Sum([]byte("vip"))] = 7
	before := f.loads()[1]
	f.Nodes[0].Draining = true
	f.run(4 * time.Second)
	if got := f.loads()[1] - before; got < 1900 || got > 2100 || !f.DelaysDrain("n0000") || f.newGroups(0) > 0 {
		t.Errorf("%d connections moved in 4 s, and the draining node gets %.2f of new groups; want about 2000, 0, and the drain unfinished", got, f.newGroups(0))
	}
	f.run(6 * time.Second)
	if f.movedOnce(); f.loads()[0] != 7 || f.DelaysDrain("n0000") {
		t.Errorf("loads after 10 s: %v; want only the 7 pinned connections on node 0, and the drain finished", f.loads())
	}
}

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

func TestOtherNodesStayEvenBesideAHugeGroup(t *testing.T) {
	f := newFleet(t, 1, 3, append(times(90, 10), 50_000)...)
	f.join(1)
	f.run(10 * time.Second)
	if loads := slices.Sorted(slices.Values(f.loads())); loads[0] < 280 || loads[3] > 50_050 {
		t.Errorf("sorted loads: %v, want at least 280 and at most 50050 on each node", loads)
	}
}

func TestMovesPerMinuteAreLimited(t *testing.T) {
	f := newFleet(t, 1, 1, times(400, 20)...)
	f.join(1)
	if f.run(time.Minute); f.loads()[1] > 2060 || !f.scope.Even {
		t.Errorf("loads after a minute: %v; want at most 2060 on the new node, and the rebalance running", f.loads())
	}
	if f.run(20 * time.Second); f.loads()[1] < 3800 || f.scope.Even {
		t.Errorf("loads after 80 s: %v; want at least 3800 on the new node, and the rebalance finished", f.loads())
	}
}

func TestStepsWaitForEarlierOnes(t *testing.T) {
	f := newFleet(t, 1, 2, times(400, 20)...)
	f.Nodes[0].Draining = true
	f.run(StepEvery)
	first := len(f.moves)
	f.Census.Waiting = 501
	if f.run(maxStepDelay - StepEvery); len(f.moves) != first {
		t.Errorf("%d groups moved while an earlier step's connections were waiting, want 0", len(f.moves)-first)
	}
	if f.run(StepEvery); len(f.moves) == first {
		t.Error("the drain did not continue after maxStepDelay")
	}
}

func TestMemoryPressureMovesGroupsAndDivertsNewOnes(t *testing.T) {
	for _, c := range []struct {
		name         string
		own, others  float64 // memory in use; half of it depends on connections
		below        float64 // limit after a minute; 0 means that nothing may move
		getsNewGroup bool
	}{
		{"room", 0.74, 0.4, 0, true},
		{"full", 0.84, 0.4, 0, false},
		{"short", 0.90, 0.4, 0.85, false},
		{"urgent", 0.98, 0.4, 0.85, false},
		{"short beside full ones", 0.90, 0.76, 0, true},
		{"urgent beside full ones", 0.98, 0.76, 0.951, true},
		{"all are short", 0.98, 0.9, 0, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFleet(t, 1, 4, append(times(600, 5), times(40, 50)...)...)
			at := f.loads()
			f.memory = func(node, conns int) float64 {
				return []float64{c.own, c.others}[min(node, 1)] * (0.5 + 0.5*float64(conns)/float64(at[node]))
			}
			f.run(time.Minute)
			if got := f.Nodes[0].Memory; c.below == 0 && len(f.moves) > 0 || c.below > 0 && (got > c.below || got < 0.79) || f.newGroups(0) > 0 != c.getsNewGroup {
				t.Errorf("%d groups moved, node 0 uses %.3f of its memory and gets %.2f of new groups; want 0.79 to %v (no moves if that is 0), and new groups = %t",
					len(f.moves), got, f.newGroups(0), c.below, c.getsNewGroup)
			}
			for k, n := range f.moves {
				if n > 1 || f.groups[k] > 5 {
					t.Errorf("a group of %d moved %d times, want only groups of 5 to move, and only once", f.groups[k], n)
				}
			}
			f.memory = func(int, int) float64 { return 0.3 }
			if f.run(2 * time.Second); f.newGroups(0) < 0.18 {
				t.Errorf("with free memory again, node 0 gets %.2f of new groups, want at least 0.18", f.newGroups(0))
			}
		})
	}
}

func BenchmarkStepAmong1000Nodes(b *testing.B) {
	f := newFleet(b, 1, 1000, times(1_000_000, 10)...)
	f.Nodes[0].Draining = true
	for b.Loop() {
		f.now = f.now.Add(StepEvery)
		f.Observe(f.now, f.Pool)
		f.Next(Scope{Relieve: true, Even: true})
	}
}
