package moves

import (
	"encoding/json"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/place"
)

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

// setDraining starts or ends a drain. Like control, it closes the node once the planner allows that.
func (f *fleet) setDraining(node int, draining bool) {
	f.Nodes[node].Draining, f.in.Nodes[node].Holds = draining, nil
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
	rnd, n := rand.New(rand.NewPCG(5, 5)), 0
	for range 6000 {
		if f.Table.Owner(f.Dead, core.KeyHash(rnd.Uint64())) == node {
			n++
		}
	}
	return float64(n) / 6000
}

func TestReturningNodeGetsExactlyItsOwnGroups(t *testing.T) {
	for seed := range uint64(5) {
		f := newFleet(t, seed, 3, append(times(40, 20), 150, 150, 150, 400)...)
		f.sleep(4)
		began := f.owners()
		f.Dead.Dead[0] = 1
		f.run(time.Minute)
		if seed%2 == 0 {
			f.restart()
		}
		f.Dead.Dead[0] = 0
		if f.run(steadyAfter - time.Second); f.loads()[0] != 0 {
			t.Errorf("seed %d: the returned node has %d connections before steadyAfter has passed, want 0", seed, f.loads()[0])
		}
		f.run(time.Minute)
		f.wantOwners("after the return", began)
	}
}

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

func TestGroupsReturnAfterADrainThatEndsBeforeItsStepIsObserved(t *testing.T) {
	f := newFleet(t, 1, 3, times(30, 20)...)
	in := f.pool
	in.Nodes = slices.Clone(in.Nodes)
	in.Nodes[0].Memory = 0.9
	in.Nodes[0].Draining = true
	f.Observe(f.Planner.now+1, in)
	moved := map[uint32]core.NodeRef{}
	for _, u := range f.Planner.nodes[0].units {
		moved[u.slot] = 1
	}
	in.Table = place.Move(in.Table, moved, nil)
	in.Nodes[0].Draining = false
	f.Observe(f.Planner.now+1, in)
	if got := f.Awaited()["n0000"]; got == 0 || got != len(moved) {
		t.Errorf("Awaited reports %d groups to return to n0000, want %d and more than 0", got, len(moved))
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

func TestRollingRestartLeavesEveryGroupWhereItBegan(t *testing.T) {
	for _, pause := range []time.Duration{0, time.Minute} {
		f := newFleet(t, 1, 3, append(times(60, 3), 150, 300)...)
		f.sleep(5)
		began := f.owners()
		for node := range 3 {
			f.setDraining(node, true)
			if f.loads()[node] > 0 {
				t.Fatalf("loads after draining node %d: %v, want none on that node", node, f.loads())
			}
			if f.Uneven() {
				t.Errorf("a routine rebalance would start while node %d is drained", node)
			}
			f.setDraining(node, false)
			f.run(pause)
		}
		f.run(time.Minute)
		f.wantOwners("after pauses of "+pause.String(), began)
	}
}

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

func TestNewNodeTakesSleepersOnlyIfNoSlotIsFree(t *testing.T) {
	f := newFleet(t, 1, 3, times(100_000, 1)...)
	f.OlderPeers = true
	f.count()
	for k := range f.groups {
		f.groups[k] = 0
	}
	f.now = f.now.Add(reconnectTime)
	f.count()
	f.join(1)
	f.now = f.now.Add(steadyAfter)
	if f.run(time.Second); f.shareOfNewKeys(3) < 0.22 || len(f.moves) > 26_000 || f.scope.Even {
		t.Errorf("the new node has %.2f of the keys, and %d groups moved; want at least 0.22, at most 26000, and the rebalance finished", f.shareOfNewKeys(3), len(f.moves))
	}
}

func TestFullNodeGetsFewNewGroupsAmongThousands(t *testing.T) {
	for name, fill := range map[string]Node{"memory": {Memory: 0.8}, "suspect": {Outlier: true}, "connections": {Unhealthy: core.UnhealthyServing, Doubted: true}} {
		f := newFleet(t, 1, 3, times(5000, 2)...)
		f.Nodes[0] = fill
		f.run(2 * time.Second)
		if got := f.shareOfNewKeys(0); got > 0.03 || len(f.moves) > 0 {
			t.Errorf("%s: the full node gets %.2f of new keys, and %d groups moved; want at most 0.03 and 0", name, got, len(f.moves))
		}
	}
}

func TestFullNodeOfAnEmptyTCPPoolGetsNoGroups(t *testing.T) {
	for raw, want := range map[bool]bool{true: false, false: true} {
		f := newFleet(t, 1, 3)
		f.Raw, f.Nodes[0].Memory = raw, 0.8
		if f.run(time.Second); f.shareOfNewKeys(0) > 0 != want {
			t.Errorf("raw %v: the full node gets %.2f of new keys, want a share above 0 = %t", raw, f.shareOfNewKeys(0), want)
		}
	}
}

func TestEmptySlotsReturnAfterAShortFailure(t *testing.T) {
	f := newFleet(t, 1, 3, times(30, 2)...)
	before := f.Table
	f.Nodes[0] = Node{Unhealthy: core.UnhealthyInGrace, Doubted: true}
	if f.run(3 * time.Second); f.shareOfNewKeys(0) > 0.01 || len(f.moves) > 0 {
		t.Errorf("the failed node gets %.2f of new keys, and %d groups moved; want at most 0.01 and 0", f.shareOfNewKeys(0), len(f.moves))
	}
	f.Nodes[0] = Node{}
	f.run(10 * time.Second)
	for slot := range uint32(before.Slots()) {
		if was, is := before.Row(slot)[0], f.Table.Row(slot)[0]; was != is {
			t.Fatalf("after the recovery, slot %d is on node %d, want %d as before", slot, is, was)
		}
	}
}

func TestWhenIdleMovesOnlyIdleKeys(t *testing.T) {
	f := newFleet(t, 1, 3, times(300, 4)...)
	f.Settings.WhenIdle, f.Settings.Remember = true, 30*time.Second
	began := f.owners()
	f.Nodes[0].Draining, f.Nodes[1].Memory = true, 0.97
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

func TestLargeMovesAreReportedWithTheirCause(t *testing.T) {
	f := newFleet(t, 1, 2, 150)
	key := slices.Collect(maps.Keys(f.groups))[0]
	f.Census.Names = map[core.KeyHash]string{key: "acme"}
	home := f.Table.Owner(nil, key)
	from, to := f.in.Nodes[home].ID, f.in.Nodes[1-home].ID
	want := func(from, to core.NodeID, cause Cause) {
		t.Helper()
		if got := f.TakeLargeMoves(); !slices.Equal(got, []LargeMove{{key, "acme", 150, from, to, cause}}) {
			t.Errorf("TakeLargeMoves = %v, want one move of acme's 150 connections from %s to %s with cause %s", got, from, to, cause)
		}
	}
	f.sleep(1) // as in the grace time of a crashed node
	f.Dead.Dead[0] = 1 << home
	f.run(time.Second)
	want(from, to, Failure)
	f.groups[key], f.Dead.Dead[0] = 150, 0
	f.run(10 * time.Second)
	want(to, from, Return)
	f.setDraining(int(home), true)
	want(from, to, Drain)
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

func TestNodeThatJoinsDuringAnOutageKeepsAShareAfterIt(t *testing.T) {
	f := newFleet(t, 1, 3, times(90, 10)...)
	f.Dead.Dead[0] = 1
	f.run(time.Second)
	f.join(1)
	f.run(2 * time.Minute)
	f.Dead.Dead[0] = 0
	if f.run(2 * time.Minute); slices.Min(f.loads()) < 200 {
		t.Errorf("loads after the outage: %v, want at least 200 on each node", f.loads())
	}
}

func TestFullNodeKeepsGroupsThatTheCensusReportsLate(t *testing.T) {
	counted, f := newFleet(t, 1, 2, times(20, 1)...), newFleet(t, 1, 2)
	late, began := counted.groups, counted.owners()
	f.Raw = true
	f.Nodes[0] = Node{Unhealthy: core.UnhealthyInGrace, Doubted: true}
	f.run(time.Second)
	f.groups, f.Nodes[0].Unhealthy = late, core.UnhealthyServing
	f.run(2 * time.Second)
	f.wantOwners("after the census", began)
	if got := f.shareOfNewKeys(0); got > 0.01 {
		t.Errorf("the full node gets %.2f of new keys, want at most 0.01", got)
	}
}

func TestRebalanceWorksRightAfterAReturn(t *testing.T) {
	f := newFleet(t, 1, 1, times(60, 10)...)
	f.Settings.WhenRequired = true // leaves the first node with all groups
	f.run(time.Second)
	f.join(2)
	f.run(10 * time.Second)
	f.setDraining(0, true)
	f.setDraining(0, false)
	if f.run(10 * time.Second); f.loads()[0] != 600 {
		t.Fatalf("loads after the return = %v, want all 600 on the first node", f.loads())
	}
	f.scope.Even = true
	if f.run(10 * time.Second); f.loads()[0] > 210 {
		t.Errorf("loads after the rebalance = %v, want about 200 each", f.loads())
	}
}

func TestReturnAfterAMissedDrainIsNoJoin(t *testing.T) {
	leader, follower := newFleet(t, 1, 3, times(60, 1)...), newFleet(t, 1, 3, times(60, 1)...)
	follow := func() {
		follower.now = follower.now.Add(steadyAfter)
		follower.Table = leader.Table
		follower.count()
	}
	leader.Nodes[0].Draining = true
	leader.run(2 * time.Second)
	follow() // the groups have left, and the table does not show why
	leader.setDraining(0, true)
	follow()
	leader.setDraining(0, false)
	follow()
	if load, arrived := follower.loads()[0], follower.Arrived(); load != 0 || arrived {
		t.Errorf("the node has %d connections, and Arrived() = %t; want 0 and false", load, arrived)
	}
}
