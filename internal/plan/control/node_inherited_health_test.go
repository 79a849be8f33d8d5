package control

import (
	"encoding/json"
	"testing"
	"time"

	"roost/internal/core"
)

// upgraded returns the process that replaces s.
func (s *stage) upgraded(cfg *core.Config) *stage {
	o := newOrigin(2)
	o.Replacing = true
	text, _ := json.Marshal(s.World().unhealthyNodes(s.now))
	if err := json.Unmarshal(text, &o.Unhealthy); err != nil {
		s.t.Fatal(err)
	}
	next := newStage(s.t, o)
	next.do(Configured{cfg})
	s.want("the upgrade waits for checks", next.World().awaitsFirstChecks(), false)
	next.do(TookOver{})
	return next
}

func TestDeadNodeRegainsNothingInAnUpgrade(t *testing.T) {
	for name, cfg := range map[string]*core.Config{"cache": cacheConfig("abc"), "sessions": cacheConfig("abc", keepingSessions), "rooms": roomsConfig("abc")} {
		for _, failure := range []core.ProbeResult{checkTimesOut, checkIsRefused, checkGets404} {
			t.Run(name+"/"+failure.Reason, func(t *testing.T) {
				s := standalone(t, cfg)
				second := func() {
					s.check("a", failure)
					s.check("bc", checkPasses)
					s.run(4 * tickEvery)
				}
				for range 60 {
					second()
				}
				s = s.upgraded(cfg)
				for range 5 {
					n := s.node("a")
					s.want("takes keys, keeps sessions, may own", []bool{n.TakesKeys, n.KeepsSessions, n.MayOwn}, "[false false false]")
					second()
				}
				s.check("aa", checkPasses)
				s.want("takes keys after it has recovered", s.node("a").TakesKeys, true)
			})
		}
	}
}

func TestEjectionContinuesAfterAnUpgrade(t *testing.T) {
	cfg := cacheConfig("ab", withoutChecks, func(p *core.Pool) { p.Health.Eject = 10 * time.Second })
	s := standalone(t, cfg)
	s.refuseRequest("a")
	s.run(5 * time.Second)

	moved := cacheConfig("ab", withoutChecks, func(p *core.Pool) { p.Intent.Nodes[0].Addr = "10.9.9.9:80" })
	s.want("takes keys at a new address", s.upgraded(moved).node("a").TakesKeys, true)

	s = s.upgraded(cfg)
	s.run(4 * time.Second)
	s.want("takes keys after 9 s", s.node("a").TakesKeys, false)
	s.run(2 * time.Second)
	s.want("takes keys after 11 s", s.node("a").TakesKeys, true)
}

func TestUpgradeWithRoomsDoesNotWaitForChecks(t *testing.T) {
	o := newOrigin(1)
	o.Replacing = true
	s := newStage(t, o)
	s.do(Configured{roomsConfig("ab")})
	s.want("waits", s.World().awaitsFirstChecks(), false)
}
