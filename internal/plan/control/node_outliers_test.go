package control

import (
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
)

// respondFor gives each node that has traffic ten requests a second, each with a new key. fails selects those that fail.
func (c *testCluster) respondFor(d time.Duration, fails func(node core.NodeID, request int) bool) {
	for request := range int(d / tickEvery) {
		for _, n := range c.pool("lb1").Nodes {
			if n.EffectiveWeight == 0 && !c.pool("lb1").KeepsSessions() {
				continue
			}
			s := core.Sample{Key: keyload.Tag(n.Live.Requests.Add(1)), Client: 1}
			if fails(n.ID, request) {
				s.Result = core.Failed
				n.Live.Errors.Add(1)
			}
			n.Live.Samples.Add(s)
		}
		c.runFor(tickEvery)
	}
}

func newJudgedCluster(t *testing.T, keeps core.Keeps) *testCluster {
	c := newTestCluster(t, "lb1")
	c.gossip()
	cfg := fleetConfig(core.Shared, "abc")
	p := &cfg.Pools[0]
	p.Settings.Moves = core.MoveSettings{}
	p.Settings.Keeps = keeps
	p.Health.Burst = 5
	p.Health.Eject = 20 * time.Second
	c.all(Configured{cfg})
	c.runFor(6 * time.Second)
	return c
}

func TestSuspectRestsAndReturns(t *testing.T) {
	c := newJudgedCluster(t, core.KeepsCache)
	c.respondFor(3*time.Second, func(node core.NodeID, request int) bool { return node == "a" && request%2 == 0 })
	never := func(core.NodeID, int) bool { return false }
	for _, want := range []uint32{0, 0, core.WeightOne} {
		if n := c.pool("lb1").Nodes[0]; n.EffectiveWeight != want || n.Health == core.Unhealthy {
			t.Fatalf("the node is %v with weight %d, want it in service with %d", n.Health, n.EffectiveWeight, want)
		}
		c.respondFor(15*time.Second, never)
	}
}

func TestSessionsLeaveSoonOnlyIfTheirNodeFailsAlone(t *testing.T) {
	for _, alone := range []bool{true, false} {
		c := newJudgedCluster(t, core.KeepsSessions)
		c.respondFor(time.Second, func(node core.NodeID, _ int) bool { return node == "a" })
		for _, want := range []bool{true, !alone} {
			c.respondFor(3*time.Second, func(node core.NodeID, _ int) bool { return node == "a" || !alone })
			if n := c.pool("lb1").Nodes[0]; n.Health != core.Unhealthy || n.InGrace != want {
				t.Errorf("alone %t: the node is %v, and InGrace = %t; want unhealthy and %t", alone, n.Health, n.InGrace, want)
			}
		}
	}
}

func TestSuspectKeepsSomeKeysIfEjectionIsOff(t *testing.T) {
	for _, settings := range []core.HealthSettings{{Burst: 0, Eject: time.Minute}, {Burst: 5, Eject: 0}} {
		c := newJudgedCluster(t, core.KeepsCache)
		cfg := fleetConfig(core.Shared, "abc")
		cfg.Pools[0].Settings.Moves = core.MoveSettings{}
		cfg.Pools[0].Health.Burst = settings.Burst
		cfg.Pools[0].Health.Eject = settings.Eject
		c.all(Configured{cfg})
		least := uint32(core.WeightOne)
		for tick := range 50 {
			c.respondFor(tickEvery, func(node core.NodeID, _ int) bool { return node == "a" && tick%2 == 0 })
			least = min(least, c.pool("lb1").Nodes[0].EffectiveWeight)
		}
		if least != 63 {
			t.Errorf("burst %d, eject %v: the least weight is %d, want a sixteenth", settings.Burst, settings.Eject, least)
		}
	}
}

func TestAbandonedRequestsWakeAQuietPool(t *testing.T) {
	c := newJudgedCluster(t, core.KeepsCache)
	live := c.pool("lb1").Nodes[0].Live
	live.Requests.Add(1)
	live.Samples.Add(core.Sample{Key: 7})
	for range 3 {
		c.runFor(time.Second)
		live.Samples.Add(core.Sample{Key: 7, Result: core.Abandoned, Took: time.Second})
	}
	if c.runFor(time.Second); !c.pool("lb1").Nodes[0].Avoids.Has(7) {
		t.Error("the key is not tried elsewhere")
	}
}

func TestUnlistedNodeIsNoLongerSuspect(t *testing.T) {
	c := newJudgedCluster(t, core.KeepsCache)
	c.respondFor(3*time.Second, func(node core.NodeID, request int) bool { return node == "a" && request%2 == 0 })
	n := c.balancers["lb1"].w.pools[0].allNodes["a"]
	if n.outlier.Evidence == "" {
		t.Fatal("the node is not suspect")
	}
	c.all(Configured{fleetConfig(core.Shared, "bc")})
	if c.runFor(time.Second); n.outlier.Evidence != "" || !n.outlier.Steady() {
		t.Errorf("evidence = %q and share = %d, want none and the full share", n.outlier.Evidence, n.outlier.Share())
	}
	n.live.Samples.Add(core.Sample{Key: 7})
	if c.runFor(time.Second); !n.live.Samples.Empty() {
		t.Error("the sample of a late response remains, and keeps the pool busy")
	}
}

func TestBrokenNodeOfACrowdedPoolIsPacedUntilItSucceeds(t *testing.T) {
	c := newJudgedCluster(t, core.KeepsCache)
	c.respondFor(20*time.Second, func(core.NodeID, int) bool { return false })
	c.respondFor(time.Second, func(node core.NodeID, _ int) bool { return node == "a" })
	if n := c.pool("lb1").Nodes[0]; n.TakesKeys || n.Paced {
		t.Fatalf("before the overload, TakesKeys = %t and Paced = %t, want neither", n.TakesKeys, n.Paced)
	}
	for range 3 * time.Second / tickEvery {
		for _, n := range c.pool("lb1").Nodes[1:] {
			n.Live.InFlight.Store(20)
			n.Live.Requests.Add(1)
			n.Live.Samples.Add(core.Sample{Key: 7, Took: 25 * time.Millisecond})
		}
		c.runFor(tickEvery)
		if n := c.pool("lb1").Nodes[0]; n.TakesKeys != n.Paced {
			t.Fatalf("in the overload, TakesKeys = %t and Paced = %t, want both to change together", n.TakesKeys, n.Paced)
		}
	}
	broken := c.pool("lb1").Nodes[0]
	if !broken.Paced {
		t.Fatal("the node is not tried in the overload")
	}
	broken.Live.Samples.Add(core.Sample{Key: 7}) // the head of a stream, which has not ended
	c.runFor(2 * tickEvery)
	if n := c.pool("lb1").Nodes[0]; !n.TakesKeys || n.Paced {
		t.Errorf("after a good response, TakesKeys = %t and Paced = %t, want only the first", n.TakesKeys, n.Paced)
	}
}

func TestSuspicionAndItsEndAreShownAndLogged(t *testing.T) {
	for name, c := range map[string]struct {
		nodes     string
		acquitted int
	}{"recovers": {"abc", 1}, "drains": {"Abc", 0}, "is removed": {"bc", 0}} {
		s := standalone(t, cacheConfig("abc"))
		for range 10 {
			s.respond("abc", core.Succeeded)
			s.respond("a", core.Failed)
		}
		s.want("the status has evidence", s.poolStatus().Nodes[0].Suspicion != "", true)
		s.want("phase of the suspect", s.node("a").Phase, core.PhaseLimited)
		s.do(Configured{cacheConfig(c.nodes)})
		for range 60 {
			s.respond("abc", core.Succeeded)
			s.run(time.Second)
		}
		s.want("evidence after the node "+name, s.poolStatus().Nodes[0].Suspicion, "")
		s.wantLogged("node is suspect", 1)
		s.wantLogged("no longer suspect", c.acquitted)
	}
}

func TestFewerErrorsThanTheBurstRaiseNoSuspicion(t *testing.T) {
	s := standalone(t, cacheConfig("abc", func(p *core.Pool) { p.Health.Burst = 1000 }))
	for range 10 {
		s.respond("abc", core.Succeeded)
		s.respond("a", core.Failed)
	}
	s.wantLogged("node is suspect", 0)
}

func TestOverloadRecallsAnEjectedNodeOnlyWithoutAHardLimit(t *testing.T) {
	for limit, want := range map[int]bool{0: true, 20: false} {
		s := standalone(t, cacheConfig("abcd", ejecting, func(p *core.Pool) { p.Settings.MaxInFlight = limit }))
		s.check("d", checkGets404)
		serve := func(d time.Duration, inFlight int64, took time.Duration) {
			for range d / tickEvery {
				for _, n := range s.pool().Nodes[1:3] {
					n.Live.InFlight.Store(inFlight)
					n.Live.Requests.Add(1)
					n.Live.Samples.Add(core.Sample{Key: 7, Took: took})
				}
				s.run(tickEvery)
			}
		}
		serve(20*time.Second, 1, 10*time.Millisecond)
		s.respond("a", core.Failed)
		s.want("health before the overload", s.node("a").Health, core.Unhealthy)
		serve(3*time.Second, 20, 200*time.Millisecond)
		s.want(fmt.Sprint("the ejected node takes keys with the limit ", limit), s.node("a").TakesKeys, want)
		s.want("health of the node that fails its checks", s.node("d").Health, core.Unhealthy)
	}
}

func TestEjectionOfAnOwnerGrowsIfAnotherNodeCanTakeOver(t *testing.T) {
	for nodes, grows := range map[string]bool{"ab": true, "a": false} {
		s := standalone(t, roomsConfig(nodes, withDefaultTimes, func(p *core.Pool) {
			p.Health.Kind = core.HealthNone
			p.Health.Eject = 10 * time.Second
		}))
		for range 2 {
			s.node("a").Live.ConnectFail.Add(1)
			s.run(11 * time.Second)
		}
		s.want(nodes+": unhealthy 11 s after the second failure", s.node("a").Health == core.Unhealthy, grows)
	}
}

func TestEjectionOfANodeWithSessionsGrowsIfAnotherCanTakeOver(t *testing.T) {
	for nodes, grows := range map[string]bool{"ab": true, "a": false} {
		s := standalone(t, cacheConfig(nodes, withDefaultTimes, keepingSessions, func(p *core.Pool) {
			p.Health.Kind = core.HealthNone
			p.Health.Eject = 10 * time.Second
		}))
		for range 2 {
			s.node("a").Live.ConnectFail.Add(1)
			s.run(11 * time.Second)
		}
		s.want(nodes+": unhealthy 11 s after the second failure", s.node("a").Health == core.Unhealthy, grows)
	}
}

func TestEjectionThatRestartsHaveProlongedEndsWhenNoNodeIsHealthy(t *testing.T) {
	s := standalone(t, cacheConfig("ab", withDefaultTimes, keepingSessions, func(p *core.Pool) {
		p.Settings.Fallback = "spare"
		p.Health.Kind = core.HealthNone
		p.Health.Eject = 10 * time.Second
	}))
	for range 2 {
		s.refuseRequest("a")
		s.run(11 * time.Second)
	}
	s.want("health 11 s after the second restart", s.node("a").Health, core.Unhealthy)
	s.refuseRequest("b")
	s.run(time.Second)
	s.want("TakesKeys once the other node restarts", s.node("a").TakesKeys, true)
}

func TestIssuedIDsWaitForACrashedNodeUntilTheGraceEnds(t *testing.T) {
	s := standalone(t, cacheConfig("ab", withDefaultTimes, keepingSessions))
	s.passChecks()
	for second := range 40 {
		s.refuseRequest("a")
		s.run(time.Second - 3*tickEvery)
		if n := s.node("a"); second != 29 && second != 30 {
			s.want(fmt.Sprint("InGrace after ", second+1, " s"), n.InGrace, second < 3)
			s.want(fmt.Sprint("MayReturn after ", second+1, " s"), n.MayReturn, second >= 3 && second < 30)
		}
	}
}

func TestOnlyNodeOfAPoolReturnsQuicklyFromEachCrash(t *testing.T) {
	ejectFor10s := func(p *core.Pool) { p.Health.Eject = 10 * time.Second }
	for kind, cfg := range map[string]*core.Config{
		"sessions": cacheConfig("a", withDefaultTimes, keepingSessions, ejectFor10s),
		"rooms":    roomsConfig("a", withDefaultTimes, ejectFor10s),
	} {
		s := standalone(t, cfg)
		s.passChecks()
		for crash := range 5 {
			s.refuseRequest("a")
			s.run(10 * time.Second)
			for range 2 {
				s.passChecks()
				s.run(time.Second)
			}
			s.want(fmt.Sprint(kind, ": health 12 s after crash ", crash), s.node("a").Health, core.Healthy)
		}
	}
}

func TestEjectionForFailedConnectionsDoesNotGrow(t *testing.T) {
	s := standalone(t, cacheConfig("ab", withDefaultTimes, func(p *core.Pool) {
		p.Health.Kind = core.HealthNone
		p.Health.Eject = 10 * time.Second
	}))
	for range 4 {
		s.node("a").Live.ConnectFail.Add(1)
		s.run(9 * time.Second)
		s.want("TakesKeys after 9 s", s.node("a").TakesKeys, false)
		s.run(2 * time.Second)
		s.want("TakesKeys after 11 s", s.node("a").TakesKeys, true)
	}
}

func TestLongEjectionEndsWhenNothingElseCanServe(t *testing.T) {
	for _, fallback := range []core.PoolID{"", "spare"} {
		s := standalone(t, cacheConfig("ab", withDefaultTimes, func(p *core.Pool) {
			p.Settings.Fallback = fallback
			p.Health.Kind = core.HealthNone
			p.Health.Burst = 5
			p.Health.Eject = 10 * time.Second
		}))
		for range 2 {
			s.respond("b", core.Succeeded)
			s.respond("a", core.Failed)
			s.run(12 * time.Second)
		}
		s.want("health after 12 s of a second ejection", s.node("a").Health, core.Unhealthy)
		s.refuseRequest("b")
		s.run(time.Second)
		s.want("TakesKeys once the other node has failed", s.node("a").TakesKeys, fallback == "")
	}
}

func TestLongEjectionOfTheOnlyNodeEndsOnceItHasServedWithoutAFailure(t *testing.T) {
	for name, c := range map[string]struct {
		traffic func(live *core.Live, second int)
		returns bool
	}{
		"good responses": {func(live *core.Live, _ int) { live.Requests.Add(3) }, true},
		"no requests":    {func(*core.Live, int) {}, false},
		"one good response": {func(live *core.Live, second int) {
			if second == 0 {
				live.Requests.Add(1)
			}
		}, false},
		"an error every 8 s": {func(live *core.Live, second int) {
			live.Requests.Add(3)
			if second%8 == 7 {
				live.Errors.Add(1)
			}
		}, false},
		"streams that are cut off": {func(live *core.Live, _ int) {
			live.Requests.Add(1)
			live.Aborted.Add(1)
		}, false},
	} {
		s := standalone(t, cacheConfig("a", withSessions, withDefaultTimes, func(p *core.Pool) {
			p.Health.Kind = core.HealthNone
			p.Health.Burst = 5
			p.Health.Eject = 10 * time.Second
		}))
		for _, ejection := range []time.Duration{11 * time.Second, 21 * time.Second, 0} { // the third lasts 40 s
			s.respond("a", core.Failed)
			s.respond("a", core.Failed)
			s.want(name+": TakesKeys after errors", s.node("a").TakesKeys, false)
			s.run(ejection)
		}
		for second := range 30 {
			c.traffic(s.node("a").Live, second)
			s.run(time.Second)
			if second == 8 {
				s.want(name+": TakesKeys after 9 s", s.node("a").TakesKeys, false)
			}
			if second == 11 || second == 29 {
				s.want(fmt.Sprintf("%s: TakesKeys after %d s", name, second+1), s.node("a").TakesKeys, c.returns)
			}
		}
	}
}

func TestNodeThatServesBetweenItsFailuresKeepsItsBackoffUnlessItWasSilent(t *testing.T) {
	for name, c := range map[string]struct {
		fail    func(s *stage)
		returns bool
	}{
		"errors":  {func(s *stage) { s.respond("a", core.Failed) }, false},
		"crashes": {func(s *stage) { s.refuseRequest("a") }, false},
		"silence": {func(s *stage) { s.node("a").Live.ConnectFail.Add(1) }, true},
	} {
		s := standalone(t, roomsConfig("ab", withDefaultTimes, func(p *core.Pool) {
			p.Health.Kind = core.HealthNone
			p.Health.Burst = 5
			p.Health.Eject = 10 * time.Second
		}))
		for _, ejection := range []time.Duration{11 * time.Second, 21 * time.Second, time.Second} { // the third lasts 40 s
			s.respond("b", core.Succeeded)
			c.fail(s)
			s.run(ejection)
		}
		for range 20 {
			s.node("a").Live.Requests.Add(3)
			s.run(time.Second)
		}
		s.want(name+": back after 20 s of good responses", s.node("a").Health != core.Unhealthy, c.returns)
	}
}

func TestLongEjectionInAPoolOfSessionsEndsOnlyIfThePoolRefuses(t *testing.T) {
	for _, refuses := range []bool{false, true} {
		s := standalone(t, cacheConfig("ab", withSessions, withDefaultTimes, func(p *core.Pool) {
			p.Health.Kind = core.HealthNone
			p.Health.Burst = 5
			p.Health.Eject = 10 * time.Second
			p.Settings.RefuseUnhealthy = refuses
		}))
		for range 2 {
			s.respond("b", core.Succeeded)
			s.respond("a", core.Failed)
			s.run(12 * time.Second)
		}
		s.refuseRequest("b")
		s.run(time.Second)
		s.want("TakesKeys once the other node has failed", s.node("a").TakesKeys, refuses)
	}
}
