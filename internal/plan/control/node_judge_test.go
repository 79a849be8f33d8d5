package control

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// withService returns a balancer whose only node is a local service.
func withService(t *testing.T, changes ...poolChange) (*stage, *core.LocalNode) {
	cfg := cacheConfig("a", changes...)
	local := new(core.LocalNode)
	cfg.Pools[0].Intent.Nodes[0].Local = local
	cfg.Pools[0].Intent.Nodes[0].Sleeps = true
	s := standalone(t, cfg)
	s.run(time.Second)
	return s, local
}

func TestHungServiceIsUnhealthyOnlyWithAFallbackAndWithoutOwners(t *testing.T) {
	fallback := func(p *core.Pool) { p.Settings.Fallback = "spare" }
	refusal := func(p *core.Pool) { p.Settings.RefuseUnhealthy = true }
	for name, c := range map[string]struct {
		changes   []poolChange
		unhealthy bool
	}{
		"no fallback":         {nil, false},
		"fallback pool":       {[]poolChange{fallback}, true},
		"refusal":             {[]poolChange{refusal}, false},
		"fallback and owners": {[]poolChange{fallback, withOwners}, false},
	} {
		s, local := withService(t, c.changes...)
		isUnhealthy := func() bool {
			s.run(tickEvery)
			return s.node("a").Health == core.Unhealthy
		}
		local.Hang.Store(&core.Trouble{Health: core.Unhealthy, Reason: "hung"})
		s.want(name+": unhealthy while it hangs", isUnhealthy(), c.unhealthy)
		local.Hang.Store(nil)
		s.want(name+": unhealthy afterwards", isUnhealthy(), false)
		local.Trouble.Store(&core.Trouble{Health: core.Unhealthy, Reason: "crashed"})
		s.want(name+": unhealthy after a crash", isUnhealthy(), true)
	}
}

func TestStatusShowsTheTroubleOfAServiceAndItsStart(t *testing.T) {
	for _, state := range []core.Health{core.Unhealthy, core.Checking} {
		s, local := withService(t)
		s.respond("a", core.Succeeded)
		began := s.offset.UTC(s.now.Add(tickEvery))
		for _, reason := range []string{"exit status 1", "exit status 2"} {
			local.Trouble.Store(&core.Trouble{Health: state, Reason: reason})
			s.run(time.Second)
			s.respond("a", core.Succeeded)
			n := s.poolStatus().Nodes[0]
			s.want("health, reason and time", []any{n.Health, n.Reason, n.Since}, []any{state, reason, began})
		}
		local.Trouble.Store(nil)
		s.run(time.Second)
		s.want("reason after the trouble", s.poolStatus().Nodes[0].Reason, "")
	}
}

func TestRecoveryEndsTheBackoffOfANode(t *testing.T) {
	s := standalone(t, cacheConfig("ab"))
	live := s.node("a").Live
	live.BackoffUntil.Store(never)
	s.refuseRequest("a")
	s.want("reason", s.poolStatus().Nodes[0].Reason, "a connection failed: connection refused")
	s.want("backoff of the failed node", live.BackoffUntil.Load(), never)
	s.deliverCheck("a", checkPasses)
	s.want("backoff of the recovered node", live.BackoffUntil.Load(), mono.Time(0))
	s.want("RecoveredAt", live.RecoveredAt.Load(), s.now)
}

func TestConnectionsToASilentCacheAreClosedUntilItResponds(t *testing.T) {
	for name, ends := range map[string]func(*stage){
		"a passed check":  func(s *stage) { s.check("a", checkPasses) },
		"a refused check": func(s *stage) { s.check("a", checkIsRefused) },
		"a new address": func(s *stage) {
			s.do(Configured{cacheConfig("ab", func(p *core.Pool) { p.Intent.Nodes[0].Addr = "a:81" })})
		},
	} {
		s := standalone(t, cacheConfig("ab"))
		live := s.node("a").Live
		live.Conns.Store(1)
		s.silence("a", 10*time.Second)
		s.want("lost after 10 s", live.Lost.Load() != 0, true)
		ends(s)
		s.want("lost after "+name, live.Lost.Load() != 0, false)
		s.silence("a", 2*time.Second)
		s.wantLogged("closing connections", 1)
	}
}

func TestConnectionsStayOpenLongerWhileNoNodeIsHealthy(t *testing.T) {
	s := standalone(t, cacheConfig("ab"))
	s.silence("ab", 10*time.Second)
	s.want("lost after 10 s", s.node("a").Live.Lost.Load() != 0, false)
}

func TestNodesThatFailInTheSameTickAreNotAllEjected(t *testing.T) {
	s := standalone(t, cacheConfig("abcd", ejecting))
	s.respond("abcd", core.Succeeded)
	s.respond("abc", core.Failed)
	s.wantLogged("node is unhealthy", 1)
}

func TestRefusedConnectionAmongErrorsMovesTheKeys(t *testing.T) {
	s := standalone(t, cacheConfig("ab"))
	s.node("a").Live.Errors.Add(1)
	s.refuseRequest("a")
	s.want("dead", s.dead(), "[a]")
}

func TestAttemptsThatEndTwiceRaiseOneAlarm(t *testing.T) {
	s := standalone(t, cacheConfig("a"))
	for range 2 {
		s.node("a").Live.DoubleEnds.Add(1)
		s.respond("a", core.Succeeded)
	}
	s.wantLogged("finished twice", 1)
}

func TestBrokenConnectionsMoveKeysOnlyIfNoCheckCanConfirmTheFailure(t *testing.T) {
	for want, change := range map[string]poolChange{"[]": nil, "[a]": withoutChecks} {
		s := standalone(t, cacheConfig("abc", ejecting, change))
		s.respond("bc", core.Succeeded)
		s.node("a").Live.Broken.Add(10)
		s.respond("a", core.Failed)
		s.want("health", s.node("a").Health, core.Unhealthy)
		s.want("dead", s.dead(), want)
	}
}

func TestRefusedConnectionCountsEvenIfErrorsMayEjectNoNode(t *testing.T) {
	s := standalone(t, cacheConfig("a", ejecting))
	s.node("a").Live.Errors.Add(1)
	s.refuseRequest("a")
	s.want("dead", s.dead(), "[a]")
}

func TestPassedCheckCausesNoFurtherCheck(t *testing.T) {
	s := standalone(t, cacheConfig("a"))
	s.check("a", checkPasses)
	s.want("immediate checks", s.probedNow, "[]")
}

func TestRequestsWaitOnlyBrieflyForAServiceThatRestarts(t *testing.T) {
	s, local := withService(t)
	s.do(Listed{core.Listing{Pool: "fn", Exact: true}})
	s.respond("a", core.Succeeded)
	s.run(time.Second)
	local.Trouble.Store(&core.Trouble{Health: core.Checking, Reason: "restarting"})
	s.run(core.NodeWait + time.Second)
	s.want("RecentlyUp", s.pool().RecentlyUp, false)
}
