package control

import (
	"testing"
	"time"

	"roost/internal/core"
)

func TestUnhealthyNodeKeepsItsSessionsWhileItIsReachableAndInGrace(t *testing.T) {
	c := newTestCluster(t, "lb1", "lb2")
	c.gossip()
	cfg := fleetConfig(core.Shared, "ab")
	cfg.Pools[0].Settings.Moves = core.MoveSettings{}
	cfg.Pools[0].Settings.Keeps = core.KeepsSessions
	c.all(Configured{cfg})
	c.runFor(6 * time.Second)
	for i, step := range []struct {
		seconds         int
		connected, want bool
	}{{4, true, true}, {3, false, true}, {1, false, false}, {21, true, true}, {3, true, false}} {
		for range step.seconds {
			c.all(Probed{core.ProbeResult{Pool: "fn", Node: "a", Addr: "a:80", MachineAnswered: true, Connected: step.connected, Reason: "failed"}})
			c.runFor(time.Second)
		}
		if n := c.pool("lb2").Nodes[0]; n.InGrace != step.want || n.EffectiveWeight != 0 {
			t.Errorf("step %d: InGrace = %t with weight %d, want %t and 0", i, n.InGrace, n.EffectiveWeight, step.want)
		}
	}
}

func withSessions(p *core.Pool) {
	p.Settings.Keeps = core.KeepsSessions
	p.Settings.Remember = time.Hour
}

func TestSessionsGetTheWholeGraceTimeInEachOutage(t *testing.T) {
	s := standalone(t, cacheConfig("ab", withSessions))
	failFor := func(d time.Duration) bool {
		s.check("a", checkGets404)
		s.run(d)
		s.respond("a", core.Succeeded)
		s.check("b", checkPasses)
		s.check("a", checkGets404)
		return s.node("a").InGrace
	}
	s.want("InGrace of a healthy node", s.node("a").InGrace, false)
	s.respond("a", core.Failed)
	s.run(time.Minute)
	s.want("InGrace after 20 s, long after some errors", failFor(20*time.Second), true)
	s.check("a", checkPasses)
	s.want("InGrace after 20 s of the next outage", failFor(20*time.Second), true)
	s.check("a", checkPasses)
	s.want("InGrace after 40 s", failFor(40*time.Second), false)
	s.do(Configured{cacheConfig("ab", withSessions, func(p *core.Pool) { p.Intent.Nodes[0].Addr = "a:81" })})
	s.want("InGrace at another address", failFor(0), true)
	s.refuseRequest("a")
	s.want("InGrace after a refused request", s.node("a").InGrace, true)
	s.run(core.RefusalGrace)
	s.refuseRequest("a")
	s.want("InGrace after refusals for the whole grace", s.node("a").InGrace, false)

	s = standalone(t, cacheConfig("ab"))
	s.want("InGrace of a cache", failFor(0), false)
}
