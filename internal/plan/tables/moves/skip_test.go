package moves

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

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

func TestNoChangeOfARestingPoolIsSkipped(t *testing.T) {
	f := fleetWith(t, layout{{}, {}})
	want(t, "Skip without a change", f.Skip(f.now, f.Pool), true)
	for name, change := range map[string]func(*Pool){
		"table":      func(p *Pool) { p.Table = place.Divide(p.Table, 13) },
		"settings":   func(p *Pool) { p.Settings.Rate++ },
		"listeners":  func(p *Pool) { p.Raw = true },
		"nodes":      func(p *Pool) { p.Nodes = []Node{{Draining: true}, {}} },
		"dead nodes": func(p *Pool) { p.Dead = &core.Liveness{Dead: []uint64{1}} },
		"census":     func(p *Pool) { p.Census.Waiting++ },
		"names":      func(p *Pool) { p.Census.Names = map[core.KeyHash]string{1: "acme"} },
	} {
		pool := f.Pool
		change(&pool)
		want(t, "Skip after a change of the "+name, f.Skip(f.now, pool), false)
	}
}

// busyFleet returns a fleet with just enough groups for Skip and for fine ranges. Its last node is empty.
func busyFleet(t *testing.T) *fleet { return fleetWith(t, layout{times(smallPool, 1), {10, 150}, {}}) }

func TestPoolIsObservedWhileTimeAloneMayCauseAMove(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*fleet)
		skips  bool
	}{
		"unchanged":       {func(*fleet) {}, true},
		"impaired":        {func(f *fleet) { f.Nodes[0].Impaired = true }, true},
		"drained":         {func(f *fleet) { f.Nodes[2].Draining = true }, true},
		"draining":        {func(f *fleet) { f.Nodes[0].Draining = true }, false},
		"short of memory": {func(f *fleet) { f.Nodes[0].Memory = 0.9 }, false},
		"just failed":     {func(f *fleet) { f.Nodes[0].Unhealthy = core.UnhealthyServing }, false},
		"reconnecting":    {func(f *fleet) { f.groups[f.added[0]] = 0 }, false},
		"returning":       {func(f *fleet) { f.displaceTo(1, f.added[0]) }, false},
		"arrived":         {func(f *fleet) { f.setWeight(2, 2) }, false},
		"arrived, but full": {func(f *fleet) {
			f.Nodes[2].Outlier = true
			f.setWeight(2, 2)
		}, true},
		"just recovered": {func(f *fleet) {
			f.Nodes[0].Unhealthy = core.UnhealthyInGrace
			f.wait(censusLag)
			f.Nodes[0].Unhealthy = ""
		}, false},
		"memory reserved": {func(f *fleet) {
			f.Nodes[0].Memory = 0.5
			f.Nodes[2].Memory = 0.1
			f.rebalance()
		}, false},
	} {
		f := busyFleet(t)
		c.change(f)
		f.wait(StepEvery)
		want(t, name+": MaySkip", f.MaySkip(f.now), c.skips)
	}
}

func TestSkippedTimeDoesNotShortenTheWaitForReconnects(t *testing.T) {
	f := busyFleet(t)
	f.now = f.now.Add(2 * reconnectTime)
	want(t, "Skip", f.Skip(f.now, f.Pool), true)
	clear(f.groups)
	f.count()
	want(t, "connections just after the clients left", f.Loads()[0].Connections, smallPool)
}

func TestNodeThatRecoversInARestingPoolMustStillBecomeSteady(t *testing.T) {
	f := fleetWith(t, layout{{10}, {}})
	f.setDead(0)
	f.oneStep()
	f.disconnect(f.added...)
	f.now = f.now.Add(time.Minute)
	f.setDead()
	want(t, "RestsUntil", f.RestsUntil(), 0)
	f.oneStep()
	want(t, "owner just after the recovery", f.owner(f.added[0]), 1)
}

func TestUnusedPoolRestsUntilItsFirstGroupExpires(t *testing.T) {
	f := fleetWith(t, layout{{150}})
	want(t, "MaySkip in a small pool in use", f.MaySkip(f.now), false)
	expiry := f.now.Add(f.Settings.Remember)
	f.disconnect(f.added...)
	want(t, "RestsUntil", f.RestsUntil(), expiry)
}

// The empty step during the pause would otherwise be taken for the last one.
func TestLargeTableIsObservedBetweenItsSteps(t *testing.T) {
	f := busyFleet(t)
	f.divide(18)
	f.Nodes[0].Outlier = true
	f.oneStep()
	f.count()
	want(t, "MaySkip just after a step", f.MaySkip(f.now), false)
	f.wait(f.stepEvery())
	want(t, "MaySkip after the pause", f.MaySkip(f.now), true)
}
