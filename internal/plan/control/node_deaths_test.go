package control

import (
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

func reportOnA(reach Reach) []NodeReport { return []NodeReport{{Pool: "fn", Node: "a", Reach: reach}} }

func ejecting(p *core.Pool) {
	p.Health.Burst = 5
	p.Health.Eject = time.Minute
}

func TestBalancerReportsItsOwnEvidenceOnANodeThatAPeerLost(t *testing.T) {
	for name, c := range map[string]struct {
		change poolChange
		events func(*stage)
		want   Reach
		probes int
	}{
		"healthy":   {nil, func(*stage) {}, Reached, 1},
		"refusing":  {nil, func(s *stage) { s.check("a", checkIsRefused) }, BadAnswer, 0},
		"silent":    {nil, func(s *stage) { s.silence("a", 5*time.Second) }, NoAnswer, 0},
		"degraded":  {func(p *core.Pool) { p.Health.Fall = 2 }, func(s *stage) { s.check("a", checkTimesOut) }, Unknown, 1},
		"undrained": {nil, func(s *stage) { s.do(editsWithDrain("a", 1, 0), Edited{}) }, Unknown, 1},
		"unchecked": {withoutChecks, func(s *stage) { s.respond("a", core.Succeeded) }, Unknown, 0},
		"ejected for errors": {ejecting, func(s *stage) {
			s.respond("bc", core.Succeeded)
			s.respond("a", core.Failed)
			s.respond("a", core.Failed)
			s.check("a", checkPasses)
			s.want("health after errors", s.node("a").Health, core.Unhealthy)
		}, Reached, 1},
	} {
		s := ledBy(t, "p", cacheConfig("abc", c.change))
		c.events(s)
		s.probedNow = nil
		s.from("p", reportOnA(NoAnswer))
		s.from("q", reportOnA(NoAnswer))
		s.reach("p q")
		s.want(name+": report", lastSent[[]NodeReport](s), reportOnA(c.want))
		s.want(name+": immediate checks", len(s.probedNow), c.probes)
	}
}

func TestReportsLastOnlyWhileABalancerOfThePoolMissesTheNode(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("ab"))
	s.meet("p, q no-pool")
	s.from("q", reportOnA(BadAnswer))
	s.want("reports for a balancer without the pool", lastSent[[]NodeReport](s), "[]")
	for _, end := range []func(){
		func() { s.from("p", []NodeReport{}) },
		func() { s.reach("q") },
		func() { s.do(MembersChanged{[]core.Member{s.self, nextProcess("p")}}) },
		func() { s.do(Configured{noPools()}) },
	} {
		s.meet("p")
		s.from("p", reportOnA(BadAnswer))
		s.run(time.Second)
		s.want("reports", lastSent[[]NodeReport](s), reportOnA(Reached))
		end()
		s.run(time.Second)
		s.want("reports once the peer's no longer counts", lastSent[[]NodeReport](s), "[]")
	}
}

func TestRefusalMovesKeysAfterASecondWithoutReportsButSilenceNeedsAWitness(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("ab", withOwners))
	s.check("a", checkIsRefused)
	s.want("dead while the peers check", s.dead(), "[]")
	s.run(reportTimeout)
	s.want("dead after a refusal", s.dead(), "[a]")
	s.check("a", checkPasses)
	s.want("dead after a passed check", s.dead(), "[]")
	s.silence("a", 10*time.Second)
	s.want("dead after silence", s.dead(), "[]")
	s.from("p", reportOnA(NoAnswer))
	s.silence("a", 10*time.Second)
	s.want("dead after confirmed silence", s.dead(), "[a]")
	s.from("p", reportOnA(Unknown))
	s.want("dead after the confirmation was withdrawn", s.dead(), "[]")
}

func TestMinorityThatLosesManyOwnersWaitsAMinuteBeforeItMovesKeys(t *testing.T) {
	for name, c := range map[string]struct {
		cfg          *core.Config
		voters, want string
	}{
		"one of three":    {cacheConfig("abc", withOwners), "p q me", "[]"},
		"one of four":     {cacheConfig("abcd", withOwners), "p q me", "[a]"},
		"one of two":      {cacheConfig("ab", withOwners), "p q me", "[a]"},
		"with a majority": {cacheConfig("abc", withOwners), "me p", "[a]"},
		"half of a pair":  {cacheConfig("abc", withOwners), "p me", "[a]"},
		"a cache":         {cacheConfig("abc"), "p q me", "[a]"},
	} {
		s := joined(t, savedBy("me", c.voters), c.cfg, "")
		s.silence("a", freezeTimeout/2)
		s.want(name+": dead after 30 s", s.dead(), c.want)
		s.silence("a", freezeTimeout)
		s.want(name+": dead after 90 s", s.dead(), "[a]")
	}
}

func TestUncheckedNewcomerDoesNotInheritTheKeysOfAFailedPool(t *testing.T) {
	for want, change := range map[string]poolChange{"[a d]": withOwners, "[a]": nil} {
		s := standalone(t, cacheConfig("aBc", change))
		s.check("a", checkGets404)
		s.do(Configured{cacheConfig("aBd", change)})
		s.want("dead", s.dead(), want)
	}
}

func TestFiveBalancersShareTheChecksSoThatEachNodeGetsThree(t *testing.T) {
	const nodes = "abcdefghijklmnopqrst"
	ids := strings.Fields("lb1 lb2 lb3 lb4 lb5")
	cfg := cacheConfig(nodes)
	o := withTable(t, savedBy("lb1", "lb1"), cfg)
	checks := map[core.NodeID]int{}
	for i, id := range ids {
		o.Self = member(core.MemberID(id))
		s := joined(t, o, cfg, strings.Join(slices.Concat(ids[:i], ids[i+1:]), ", "))
		if n := len(s.targets); n < 6 || n > 18 {
			t.Errorf("%s checks %d of 20 nodes, want about 12", id, n)
		}
		s.want("RecentlyUp while only peers check some nodes", s.pool().RecentlyUp, true)
		for _, target := range s.targets {
			checks[target.Node]++
		}
	}
	for _, id := range nodes {
		if n := checks[core.NodeID(id)]; n != 3 {
			t.Errorf("%d balancers check node %c, want 3", n, id)
		}
	}
}

func TestEveryBalancerChecksANodeThatOneFindsFailing(t *testing.T) {
	for name, fail := range map[string]func(*stage, core.NodeID){
		"reported":  func(s *stage, id core.NodeID) { s.from("p", []NodeReport{{Pool: "fn", Node: id, Reach: NoAnswer}}) },
		"undrained": func(s *stage, id core.NodeID) { s.do(editsWithDrain(id, 1, 0), Edited{}) },
		"degraded": func(s *stage, id core.NodeID) {
			s.check(string(id), checkTimesOut)
			s.do(Edited{})
		},
		"ejected": func(s *stage, id core.NodeID) {
			s.respond("abcdef", core.Succeeded)
			s.respond(string(id), core.Failed)
			s.do(Edited{})
		},
	} {
		s := ledBy(t, "p", cacheConfig("abcdef", ejecting, func(p *core.Pool) { p.Health.Fall = 2 }))
		s.meet("p, q, r, s, t")
		isLeftToPeers := func(n core.NodeView) bool {
			return !slices.ContainsFunc(s.targets, func(target core.Target) bool { return target.Node == n.ID })
		}
		n := s.pool().Nodes[slices.IndexFunc(s.pool().Nodes, isLeftToPeers)]
		fail(s, n.ID)
		s.want("the "+name+" node is left to the peers", isLeftToPeers(n), false)
	}
}

func TestReportCountsBeforeThePeersStateHasArrived(t *testing.T) {
	s := joined(t, withStore(savedBy("p", "me p")), cacheConfig("ab"), "p silent")
	s.from("p", listsWith(""))
	s.from("p", reportOnA(BadAnswer))
	s.want("immediate checks", s.probedNow, "[a]")
}

// After a partition, the winning side's table may never have had the node.
func TestReportEndsWhenItsNodeLeavesTheRoster(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("ab"))
	s.check("a", checkIsRefused)
	m := *s.disk.manifest
	m.Epoch.Seq++
	s.do(manifestWith(t, m, nil, cacheConfig("b")))
	s.want("reports", lastSent[[]NodeReport](s), "[]")
}

func TestUnlistedNodeIsNeitherReportedNorDead(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("ab"))
	s.check("a", checkIsRefused)
	s.run(reportTimeout)
	s.do(Configured{cacheConfig("b")})
	s.want("dead", s.dead(), "[]")
	s.probedNow = nil
	s.from("p", reportOnA(BadAnswer))
	s.want("immediate checks", s.probedNow, "[]")
}

func TestPeersRefusalSufficesForANodeThatIsOnlyDegradedHere(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("ab", withSessions, func(p *core.Pool) { p.Health.Fall = 2 }))
	s.check("a", checkGets404)
	s.from("p", reportOnA(BadAnswer))
	s.run(2 * reportTimeout)
	s.want("phase", s.node("a").Phase, core.PhaseFailed)
	s.want("InGrace", s.node("a").InGrace, true)
}
