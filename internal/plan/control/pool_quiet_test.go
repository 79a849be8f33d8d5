package control

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/machine/idle"
)

// idleRig runs a loop that can stop ticking, and waits until it has.
func idleRig(t *testing.T) (r *rig, activity *idle.Activity, ticks *atomic.Int64) {
	r, activity, ticks = newRig(newOrigin(1)), idle.New(), new(atomic.Int64)
	r.opts.Activity = activity
	r.opts.Condition = func() Condition {
		ticks.Add(1)
		return Condition{}
	}
	r.run(context.Background())
	t.Cleanup(func() { r.end(t) })
	if err := r.Configure(t.Context(), twoNodes(1)); err != nil {
		t.Fatal(err)
	}
	pass(time.Minute + time.Second)
	return r, activity, ticks
}

// pass advances virtual time.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (r *rig) firstNode() *core.NodeView { return &r.snapshot.Load().Pools[0].Nodes[0] }

func (r *rig) probeFirstNode(ok bool) {
	r.Probed(core.ProbeResult{Pool: "fn", Node: "a", Addr: "10.0.0.1:80", OK: ok})
}

func TestPassingHealthChecksDoNotKeepTheLoopTicking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _, ticks := idleRig(t)
		for second := range 120 {
			if second == 60 {
				ticks.Store(0)
			}
			r.probeFirstNode(true)
			pass(time.Second)
		}
		if n, want := ticks.Load(), int64(time.Minute/idle.Period); n != want {
			t.Errorf("the idle loop ticked %d times in a minute, want %d", n, want)
		}
	})
}

func TestIdleLoopReactsToFailuresWithinATick(t *testing.T) {
	for name, fail := range map[string]func(*rig, *idle.Activity){
		"health check": func(r *rig, _ *idle.Activity) { r.probeFirstNode(false) },
		"request": func(r *rig, a *idle.Activity) {
			a.Note()
			r.firstNode().Live.Requests.Add(1)
			r.firstNode().Live.ConnectFail.Add(1)
		},
		"unacknowledged request that is still waiting": func(r *rig, a *idle.Activity) {
			a.Note()
			r.firstNode().Live.ConnectFail.Add(1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, activity, _ := idleRig(t)
				fail(r, activity)
				pass(tickEvery)
				if v := r.firstNode().Health; v != core.Unhealthy {
					t.Errorf("one tick after the failure, the node is %v, want %v", v, core.Unhealthy)
				}
			})
		})
	}
}

func TestWorldIsNotQuietBeyondADrainDeadline(t *testing.T) {
	w := NewWorld(newOrigin(1))
	w.Step(0, Configured{twoNodes(1)})
	deadline := mono.Time(time.Hour)
	drain := map[core.NodeID]core.Hold{"a": {Kind: core.Draining, Cause: "operator", Deadline: time.Hour}}
	w.Step(0, Edited{&core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": {Holds: drain}}}})
	for now := mono.Time(0); now < mono.Time(time.Minute); now = now.Add(tickEvery) {
		w.Step(now, Tick{})
	}
	if got := w.QuietUntil(); got != deadline {
		t.Errorf("QuietUntil = %v, want the drain deadline %v", time.Duration(got), time.Duration(deadline))
	}
}

func TestPoolOfRoomsRestsUntilItIsUsedOrAGroupExpires(t *testing.T) {
	cfg := fleetConfig(core.Available, "ab")
	cfg.Pools[0].Settings.Moves.Remember = time.Hour
	c := newTestCluster(t, "lb1", "lb2")
	c.gossip()
	c.all(Configured{cfg})
	check := func(when string, histories int) {
		t.Helper()
		c.run(200)
		for id, b := range c.balancers {
			if got := len(b.w.Histories(c.now)); got != histories {
				t.Errorf("%s: %s has %d pools with groups, want %d", when, id, got, histories)
			}
			if b.w.QuietUntil() < c.now.Add(time.Minute) {
				t.Errorf("%s: %s is not quiet", when, id)
			}
		}
	}
	check("before any client", 0)
	c.balancers["lb2"].w.pools[0].live.Used.Load().Add(core.FineRange(1 << 60))
	check("after one request", 1)
	c.now = c.now.Add(58 * time.Minute)
	check("before the group expires", 1)
	c.now = c.now.Add(2 * time.Minute)
	check("after the group has expired", 0)
}

func TestBalancerTicksOnlyWhileItHasWork(t *testing.T) {
	s := ledBy(t, "me", roomsConfig("abc"))
	want := func(when string, idle bool) {
		t.Helper()
		s.run(settledAfter)
		s.want("idle "+when, s.isIdle(), idle)
	}
	s.deliverCheck("a", checkPasses)
	s.want("idle just after a passed check", s.isIdle(), true)
	s.check("c", checkIsRefused)
	want("with a failed node", false)
	s.do(Configured{roomsConfig("ab")})
	want("after its removal", true)
	s.do(editsWithDrain("a", int64(s.now), time.Second))
	want("after a drain", true)
	s.do(editsWithDrain("b", int64(s.now), time.Minute), Edited{})
	s.passChecks()
	s.run(settledAfter)
	s.want("a lifted drain sets no timer", s.World().QuietUntil() > s.now.Add(time.Minute), true)
	s.condition.Draining = true
	want("in a shutdown", false)
}

func TestIdleLoopWakesForASlowStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _, _ := idleRig(t)
		cfg := twoNodes(2)
		cfg.Pools[0].Health.SlowStart = time.Second
		if err := r.Configure(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		r.probeFirstNode(false)
		pass(tickEvery)
		r.probeFirstNode(true)
		pass(1500 * time.Millisecond)
		if got := r.firstNode().EffectiveWeight; got != core.WeightOne {
			t.Errorf("weight after the slow start = %d, want %d", got, core.WeightOne)
		}
	})
}

func TestBalancerIsIdleAgainAfterItsLastRequest(t *testing.T) {
	s := standalone(t, cacheConfig("ab"))
	s.respond("ab", core.Succeeded)
	s.run(time.Second)
	s.want("idle", s.isIdle(), true)
	s.deliverCheck("a", core.ProbeResult{OK: true, Memory: 0.5})
	s.want("idle after a cache has reported its memory", s.isIdle(), true)
}

func TestSleepingGroupsOfEachIdlePoolExpireOnTime(t *testing.T) {
	cfg := roomsConfig("a", func(p *core.Pool) { p.Settings.Moves.Remember = 2 * time.Minute })
	cfg.Pools = append(cfg.Pools, roomsConfig("z", func(p *core.Pool) {
		p.ID = "other"
		p.Settings.Moves.Remember = time.Minute
	}).Pools...)
	s := standalone(t, cfg)
	for _, p := range s.snapshot.Load().Pools {
		p.Live.NoteUse(1 << 60)
	}
	for _, want := range []int{1, 0} {
		s.run(70 * time.Second)
		s.want("pools with groups", len(s.World().Histories(s.now)), want)
	}
}
