package moves

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/place"
)

// fleet is a pool whose groups follow each step at once. Its nodes are numbered as in the roster.
type fleet struct {
	Planner
	Pool
	t      testing.TB
	now    mono.Time
	in     place.Input
	groups map[core.KeyHash]int // their sizes
	added  []core.KeyHash       // see add
	moves  map[core.KeyHash]int
	memory func(node, conns int) float64
	scope  Scope
}

func newFleet(t testing.TB, seed uint64, nodes int, sizes ...int) *fleet {
	f := &fleet{t: t, now: mono.Time(time.Hour), groups: map[core.KeyHash]int{}, moves: map[core.KeyHash]int{}, scope: Scope{Relieve: true},
		in: place.Input{Pool: "fleet", Hash: place.HashFor("test"), Policy: core.Policy{Homes: 1, Owner: core.Available}}}
	f.Settings = core.MoveSettings{Rate: 500, PerMinute: 25, Remember: time.Hour}
	f.Dead = &core.Liveness{Dead: []uint64{0}}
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
	built := f.build()
	if f.Table == nil {
		f.Table = built
	} else {
		f.apply(built, f.Keep(built))
	}
	f.count()
}

// build returns the next table for the nodes that have a weight.
func (f *fleet) build() *core.Table {
	in := f.in
	in.Nodes = slices.DeleteFunc(slices.Clone(in.Nodes), func(n core.Node) bool { return n.Weight == 0 })
	built, err := place.Build(f.Table, in)
	if err != nil {
		f.t.Fatal(err)
	}
	return built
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
	f.Census.Slots = make([]uint32, min(f.Table.Slots(), core.MaxCensusSlots))
	f.Census.Keys = map[core.KeyHash]uint32{}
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
	if f.memory != nil {
		for i, conns := range f.loads() {
			f.Nodes[i].Memory = f.memory(i, conns)
		}
	}
	pool := f.Pool // the planner keeps it, and tests change f.Pool in place
	pool.Nodes, pool.Dead = slices.Clone(f.Nodes), &core.Liveness{Dead: slices.Clone(f.Dead.Dead)}
	f.Observe(f.now, pool)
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

func (f *fleet) owners() map[core.KeyHash]core.NodeRef {
	owners := map[core.KeyHash]core.NodeRef{}
	for k := range f.groups {
		owners[k] = f.Table.Owner(f.Dead, k)
	}
	return owners
}

func (f *fleet) wantOwners(when string, want map[core.KeyHash]core.NodeRef) {
	f.t.Helper()
	moved := 0
	for k, owner := range f.owners() {
		if owner != want[k] {
			moved++
		}
	}
	if moved > 0 {
		f.t.Errorf("%s: %d of %d groups changed their owner, want 0", when, moved, len(want))
	}
}

// sleep disconnects every nth group, and waits until the planner no longer expects a reconnect.
func (f *fleet) sleep(n int) {
	f.run(StepEvery)
	for i, k := range slices.Sorted(maps.Keys(f.groups)) {
		if i%n == 0 {
			f.groups[k] = 0
		}
	}
	f.run(reconnectTime + time.Second)
}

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

// setDraining starts or ends a drain. Like control, it closes the node once the planner allows that.
func (f *fleet) setDraining(node int, draining bool) {
	f.Nodes[node].Draining = draining
	f.in.Nodes[node].Holds = nil
	if draining {
		f.count()
		for range 100 {
			if f.DelaysDrain(f.in.Nodes[node].ID) {
				f.run(StepEvery)
			}
		}
		f.in.Nodes[node].Holds = []core.Hold{{Kind: core.Draining}}
	}
	f.join(0)
	f.run(StepEvery)
}

// restart replaces the planner with one that has only the saved history.
func (f *fleet) restart() {
	h, _ := f.History(f.now)
	text, err := json.Marshal(h)
	if err != nil {
		f.t.Fatal(err)
	}
	var saved History
	if err := json.Unmarshal(text, &saved); err != nil {
		f.t.Fatal(err)
	}
	f.Planner = Planner{}
	f.count()
	f.Restore(saved)
}

// shareOfNewKeys returns the fraction of random keys that go to a node.
func (f *fleet) shareOfNewKeys(node core.NodeRef) float64 {
	rnd := rand.New(rand.NewPCG(5, 5))
	n := 0
	for range 6000 {
		if f.Table.Owner(f.Dead, core.KeyHash(rnd.Uint64())) == node {
			n++
		}
	}
	return float64(n) / 6000
}

// layout lists the sizes of each node's groups.
type layout [][]int

// fleetWith returns a fleet of steady nodes in which each group has a slot of its own.
func fleetWith(t testing.TB, groups layout) *fleet {
	f := newFleet(t, 1, len(groups))
	for node, sizes := range groups {
		for _, size := range sizes {
			f.add(node, size)
		}
	}
	f.count()
	return f
}

// add connects a group in an unused slot of a node, and appends its key to f.added.
func (f *fleet) add(node, size int) core.KeyHash {
	k := core.KeyHash(1 << 41)
	if len(f.added) > 0 {
		k = f.added[len(f.added)-1]
	}
	for range 1 << core.MinSlotBits {
		k += 1 << (64 - core.MinSlotBits)
		if _, used := f.groups[k]; !used && f.owner(k) == node {
			f.groups[k] = size
			f.added = append(f.added, k)
			return k
		}
	}
	f.t.Fatalf("node %d has no unused slot", node)
	return 0
}

// neighbour returns a key in another coarse range that shares the slot of an added key until the table grows.
func neighbour(k core.KeyHash) core.KeyHash { return k + 1<<51 }

func (f *fleet) owner(k core.KeyHash) int { return int(f.Table.Owner(f.Dead, k)) }

// pin connects a group that is pinned to a node.
func (f *fleet) pin(name string, node, size int) core.KeyHash {
	f.in.Pins = append(f.in.Pins, core.PinIntent{Key: name, Nodes: []core.NodeID{f.in.Nodes[node].ID}})
	k := f.in.Hash.Sum([]byte(name))
	f.groups[k] = size
	f.join(0)
	return k
}

// setWeight changes a node's weight. A weight of 0 removes the node.
func (f *fleet) setWeight(node int, weight uint32) {
	f.in.Nodes[node].Weight = weight * core.WeightOne
	f.join(0)
}

// setDead marks exactly the given nodes as dead.
func (f *fleet) setDead(nodes ...int) {
	f.Dead.Dead[0] = 0
	for _, node := range nodes {
		f.Dead.Dead[0] |= 1 << node
	}
	f.count()
}

func (f *fleet) oneStep() { f.run(StepEvery) }

// wait lets time pass without a step.
func (f *fleet) wait(d time.Duration) {
	f.count()
	f.now = f.now.Add(d)
	f.count()
}

// disconnect puts groups to sleep, even if they have just moved.
func (f *fleet) disconnect(keys ...core.KeyHash) {
	f.count()
	for _, k := range keys {
		f.groups[k] = 0
	}
	f.wait(2 * reconnectTime)
}

// moveTo observes a step in which another leader has moved groups.
func (f *fleet) moveTo(node int, keys ...core.KeyHash) {
	f.count()
	slots := map[uint32]core.NodeRef{}
	large := map[core.KeyHash]core.NodeRef{}
	for _, k := range keys {
		if f.groups[k] >= largeGroup {
			large[k] = core.NodeRef(node)
		} else {
			slots[f.Table.SlotOf(k)] = core.NodeRef(node)
		}
	}
	f.Table = place.Move(f.Table, slots, large)
	f.count()
}

// displaceTo moves groups of one node in a drain, and waits until that node is steady again.
func (f *fleet) displaceTo(node int, keys ...core.KeyHash) {
	home := &f.Nodes[f.owner(keys[0])]
	home.Draining = true
	f.moveTo(node, keys...)
	home.Draining = false
	f.wait(steadyAfter)
}

// divide grows the table to 1<<bits slots.
func (f *fleet) divide(bits uint8) {
	f.Table = place.Divide(f.Table, bits)
	f.count()
}

// rebalance takes one step of a rebalance, and reports whether the rebalance has ended.
func (f *fleet) rebalance() bool {
	f.scope.Even = true
	f.oneStep()
	return !f.scope.Even
}

func (f *fleet) wantLoads(when string, loads ...int) {
	f.t.Helper()
	want(f.t, when+": connections by node", f.loads(), loads)
}

func want[T any](t testing.TB, subject string, got, expected T) {
	t.Helper()
	if !reflect.DeepEqual(got, expected) {
		t.Errorf("%s = %+v, want %+v", subject, got, expected)
	}
}
