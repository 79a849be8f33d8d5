package control

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/health"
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
	}{{4, true, true}, {1, false, false}, {24, true, true}, {3, true, false}} {
		for range step.seconds {
			c.all(Probed{core.ProbeResult{Pool: "fn", Node: "a", Addr: "a:80", Refused: true, Connected: step.connected, Reason: "failed"}})
			c.runFor(time.Second)
		}
		if n := c.pool("lb2").Nodes[0]; n.InGrace != step.want || n.EffectiveWeight != 0 {
			t.Errorf("step %d: InGrace = %t with weight %d, want %t and 0", i, n.InGrace, n.EffectiveWeight, step.want)
		}
	}
}

func TestFaultOfRequestsEndsWithAGoodResponseNotAPassedCheck(t *testing.T) {
	var f fault
	f.noteRequests(1, &health.Passive{Errors: 5}, core.Healthy)
	f.noteProbe(2, &core.ProbeResult{OK: true}, core.Unhealthy)
	f.noteRequests(3, &health.Passive{Errors: 5}, core.Healthy)
	if want := (fault{first: 1, last: 3}); f != want {
		t.Errorf("fault after a second ejection = %+v, want %+v", f, want)
	}
	f.noteRequests(4, &health.Passive{Good: 1}, core.Unhealthy)
	if f != (fault{}) {
		t.Errorf("fault after a good response = %+v, want none", f)
	}
}
