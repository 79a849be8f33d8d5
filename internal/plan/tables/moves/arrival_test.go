package moves

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"roost/internal/core/mono"
)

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

func TestReturnAfterAMissedDrainIsNoJoin(t *testing.T) {
	leader := newFleet(t, 1, 3, times(60, 1)...)
	follower := newFleet(t, 1, 3, times(60, 1)...)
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

// arrives reports whether a rebalance starts once all nodes are steady.
func (f *fleet) arrives() bool {
	f.wait(steadyAfter)
	return f.Arrived()
}

func TestJoinStartsOneRebalanceOnceTheNodeIsReady(t *testing.T) {
	f := fleetWith(t, layout{times(6, 10)})
	f.join(1)
	want(t, "Arrived at once", f.Arrived(), false)
	f.Nodes[1].Outlier = true
	want(t, "Arrived as an outlier", f.arrives(), false)
	f.Nodes[1].Outlier = false
	f.add(1, 1)
	want(t, "Arrived when ready", f.arrives(), true)
	want(t, "Arrived again", f.arrives(), false)
}

func TestJoinStartsARebalanceIfAnyNewNodeLacksItsShare(t *testing.T) {
	for nodes, starts := range map[int]bool{1: false, 2: true} {
		f := fleetWith(t, layout{times(3*nodes, 10)})
		f.join(nodes)
		f.add(nodes, 30)
		want(t, fmt.Sprint("Arrived with ", nodes, " new nodes"), f.arrives(), starts)
	}
}

func TestReturningNodeStartsARebalanceOnlyIfItHasNoGroups(t *testing.T) {
	for name, leaveAndReturn := range map[string]func(*fleet){
		"failure": func(f *fleet) {
			f.setDead(1)
			f.oneStep()
			f.setDead()
		},
		"drain": func(f *fleet) {
			f.setDraining(1, true)
			f.setDraining(1, false)
		},
		"removal": func(f *fleet) {
			f.setWeight(1, 0)
			f.setWeight(1, 1)
		},
	} {
		for groups := range 2 {
			f := fleetWith(t, layout{times(6, 10), times(groups, 10)})
			leaveAndReturn(f)
			want(t, fmt.Sprintf("%s with %d groups: Arrived", name, groups), f.arrives(), groups == 0)
			f.oneStep()
			want(t, name+": Arrived after the return", f.arrives(), false)
		}
	}
}

func TestNewWeightStartsARebalanceEvenBeforeGroupsReturn(t *testing.T) {
	f := fleetWith(t, layout{{10}, times(6, 10)})
	f.displaceTo(1, f.added[0])
	f.setWeight(0, 2)
	want(t, "Arrived", f.arrives(), true)
	want(t, "Arrived again before the return", f.arrives(), false)
	f.oneStep()
	want(t, "Arrived after the return", f.arrives(), true)
}

func TestNewNodeThatLosesItsGroupsGetsAnotherRebalance(t *testing.T) {
	for after, starts := range map[time.Duration]bool{time.Minute: true, outageCooldown: false} {
		f := fleetWith(t, layout{times(6, 10)})
		f.join(1)
		f.arrives()
		f.moveTo(1, f.added[0])
		f.wait(after)
		want(t, "Arrived with a group", f.Arrived(), false)
		f.moveTo(0, f.added[0])
		want(t, "Arrived when emptied after "+after.String(), f.arrives(), starts)
		want(t, "Arrived again", f.arrives(), false)
		f.Nodes[1].Impaired = true
		f.count()
		f.Nodes[1].Impaired = false
		want(t, "Arrived after an impairment", f.arrives(), starts)
	}
}

func TestRolloutKeepsANewNodeEmptyForTheNodeThatItReplaces(t *testing.T) {
	drain := func(f *fleet) { f.Nodes[0].Draining = true }
	for name, c := range map[string]struct {
		leave      func(*fleet)
		gap, pause time.Duration
		conns      int
		held       bool
	}{
		"drain":             {leave: drain, gap: 20 * time.Second, held: true},
		"removal":           {leave: func(f *fleet) { f.setWeight(0, 0) }, gap: 20 * time.Second, held: true},
		"failure":           {leave: func(f *fleet) { f.setDead(0) }, gap: 20 * time.Second},
		"unrelated drain":   {leave: drain, gap: 2 * time.Minute},
		"rollout is over":   {leave: drain, gap: 20 * time.Second, pause: outageCooldown},
		"node is not empty": {leave: drain, gap: 20 * time.Second, conns: 1},
	} {
		f := fleetWith(t, layout{{}, times(9, 10)})
		f.join(1)
		f.wait(c.gap)
		f.Arrived()
		c.leave(f)
		f.wait(c.pause)
		f.join(1)
		f.add(3, c.conns)
		want(t, name+": Arrived after 5 s", f.arrives(), !c.held)
		f.wait(25 * time.Second)
		want(t, name+": Arrived after 30 s", f.Arrived(), c.held)
	}
}

func TestDrainSoonAfterStartupIsNoRollout(t *testing.T) {
	f := fleetWith(t, layout{{}, times(9, 10)})
	f.Planner = Planner{}
	f.now = mono.Time(time.Second)
	f.wait(20 * time.Second)
	f.Nodes[0].Draining = true
	f.count()
	f.join(1)
	want(t, "Arrived", f.arrives(), true)
}

func TestJoinIsForgottenWithTheLastGroup(t *testing.T) {
	f := fleetWith(t, layout{{10}})
	f.join(1)
	f.disconnect(f.added...)
	f.wait(f.Settings.Remember)
	f.count()
	f.add(0, 10)
	f.add(0, 10)
	want(t, "Arrived among later groups", f.arrives(), false)
}

func TestReturnStartsNoRebalanceForANodeThatJoinedBeforeTheOutage(t *testing.T) {
	f := fleetWith(t, layout{times(6, 10)})
	f.join(1)
	f.add(1, 1)
	f.arrives()
	f.displaceTo(1, f.added[0])
	f.oneStep()
	want(t, "Arrived after the return", f.arrives(), false)
}
