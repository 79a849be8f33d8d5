package control

import (
	"testing"

	"roost/internal/core"
)

func TestFailuresArePublishedAtOnceAndShiftsOfWeightFourTimesASecond(t *testing.T) {
	for _, owners := range []poolChange{nil, withOwners} {
		s := standalone(t, cacheConfig("abcd", owners, func(p *core.Pool) { p.Health.Fall = 2 }))
		s.check("ab", checkIsRefused)
		s.run(tickEvery)
		s.deliverCheck("a", checkIsRefused)
		s.want("dead at once", s.dead(), "[a]")
		s.deliverCheck("b", checkIsRefused)
		s.want("dead within the same 20 ms", s.dead(), "[a]")
		s.now = s.now.Add(urgentGap)
		s.deliverCheck("c", checkPasses)
		s.want("dead after 20 ms", s.dead(), "[a b]")
		s.deliverCheck("c", checkIsRefused)
		s.run(2 * tickEvery)
		s.want("weight of a degraded node after 200 ms", s.node("c").EffectiveWeight, core.WeightOne)
		s.want("its health in the status", s.poolStatus().Nodes[2].Health, core.Degraded)
		s.run(tickEvery)
		s.want("its weight after 300 ms", s.node("c").EffectiveWeight, core.WeightOne/2)

		last := s.snapshot.Load().Seq
		s.deliverCheck("d", checkIsRefused)
		s.check("d", checkPasses)
		s.do(ClockSet{})
		s.want("snapshot after a change that was reverted", s.snapshot.Load().Seq, last)
	}
}

func TestFirstCheckOfANewOwnerIsPublishedAtOnce(t *testing.T) {
	s := standalone(t, cacheConfig("a", withOwners))
	s.do(Configured{cacheConfig("ab", withOwners)})
	s.deliverCheck("b", checkPasses)
	s.want("phase", s.node("b").Phase, core.PhaseServing)
}
