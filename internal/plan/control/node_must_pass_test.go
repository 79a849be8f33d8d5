package control

import (
	"testing"

	"roost/internal/core"
)

func withMustPass(p *core.Pool) {
	p.Health.MustPass = true
	p.Health.Rise = 1
	p.Health.Fall = 3
	p.Health.Eject = 0
	p.Health.SlowStart = 0
}

func keepingSessions(p *core.Pool) { p.Settings.Keeps = core.KeepsSessions }

func TestOnlyANodeThatPassesMayServe(t *testing.T) {
	for name, kind := range map[string]poolChange{"cache": nil, "sessions": keepingSessions, "rooms": withOwners} {
		t.Run(name, func(t *testing.T) {
			s := newStage(t, newOrigin(1))
			want := func(when string, serves, cut bool) {
				t.Helper()
				n := s.node("a")
				s.want(when+": takes keys, keeps sessions, is a last resort, is barred, is cut",
					[]bool{n.TakesKeys, n.KeepsSessions, n.LastResort, n.Barred, n.Cut}, []bool{serves, serves, serves, !serves, cut})
			}
			s.do(Configured{cacheConfig("ab", withMustPass, kind)})
			want("unchecked", false, false)
			s.want("the start waits", s.World().awaitsFirstChecks(), true)
			s.want("requests wait", s.pool().RecentlyUp, true)
			s.check("b", checkGets404)
			s.want("one failure cuts the connections of an older process", s.node("b").Cut, false)
			s.check("a", checkPasses)
			want("passed", true, false)
			s.want("the start waits", s.World().awaitsFirstChecks(), false)
			s.wantLogged("no node of the pool is healthy", 0)
			s.check("aa", checkGets404)
			want("failed twice", true, false)
			s.check("a", checkGets404)
			want("failed three times", false, true)
			s.wantLogged("requests are refused", 1)
			for range 3 {
				s.check("a", checkPasses)
				want("passed again", true, false)
				s.refuseRequest("a")
				s.want("a refused connection cuts the others", s.node("a").Cut, false)
			}
		})
	}
}

func TestStatusShowsThatAnEjectedNodePassesItsCheck(t *testing.T) {
	s := standalone(t, cacheConfig("ab", func(p *core.Pool) { p.Health.Rise = 2 }))
	s.refuseRequest("a")
	s.check("a", checkPasses)
	s.want("reason", s.poolStatus().Nodes[0].Reason, "passes its check, and waits to return after: a connection failed: connection refused")
}

func TestRemovedNodeThatMustPassLosesItsConnections(t *testing.T) {
	s := standalone(t, cacheConfig("ab", withMustPass))
	s.node("a").Live.Conns.Add(1)
	s.do(Configured{cacheConfig("b", withMustPass)})
	s.run(10 * tickEvery)
	s.want("cut", s.node("a").Cut, true)
}
