package control

import (
	"testing"
	"time"

	"roost/internal/core"
)

func TestStrictKeysAreRefusedOnlyIfAnUnreachableBalancerMayHaveTheLease(t *testing.T) {
	cfg := cacheConfig("a", withStrictOwners)
	o := withStore(withTable(t, savedBy("p", "me p q"), cfg))
	for peers, want := range map[string]bool{
		"p, q":                              false,
		"p, q gone":                         true,
		"p, q leaving gone":                 false,
		"p lease, q gone":                   false,
		"p lease other-store, q gone":       true,
		"p, q, r draining gone":             true,
		"p, q, r draining":                  false,
		"p, q, r gone":                      false,
		"p, q, r draining leaving gone":     false,
		"p, q, r draining other-store gone": false,
		"p, q, p@2 draining gone":           false,
		"p, q, agent draining gone":         false,
	} {
		s := joined(t, o, cfg, peers)
		s.want("Minority with "+peers, s.pool().Minority, want)
		s.want("Minority in the status with "+peers, s.poolStatus().Minority, want)
	}

	o.Manifest.Unreachable = memberIDs("r")
	s := joined(t, o, cfg, "p, q")
	s.want("Minority without a retired balancer", s.pool().Minority, true)
	s.run(time.Second)
	s.report("p", "lease")
	s.want("Minority once a peer reports the lease", s.pool().Minority, false)
}

func TestHolderOfTheLeaseReportsItAndServesStrictPools(t *testing.T) {
	s := leaseHolder(t, cacheConfig("a", withStrictOwners))
	s.reach("")
	s.want("Lease with strict owners", lastSent[State](s).Lease, true)
	s.want("Minority of the isolated holder", s.pool().Minority, false)
	s.do(LeaseChanged{})
	s.want("Lease after its loss", lastSent[State](s).Lease, false)
	s.run(core.MajorityWait)
	s.wantLogged("neither a majority nor the lease", 1)
	s.takeLease()
	s.wantLogged("are served again", 1)
}

func TestFirstBalancerWithSeedsServesAloneUnlessOwnersCouldConflict(t *testing.T) {
	o := Origin{Self: member("me"), HasSeeds: true}
	s := joined(t, o, cacheConfig("a"), "")
	s.want("a cache has a stored table", s.disk.table("fn") != nil, true)
	s.do(Configured{cacheConfig("a", withStrictOwners)})
	s.want("owners after a reload", s.pool().Table.Policy.Owner, core.Strict)
	s = joined(t, withStore(o), cacheConfig("a", withStrictOwners), "")
	s.want("Minority with a store", s.pool().Minority, false)
}

func TestMovesPauseBrieflyForABalancerThatLacksTheTable(t *testing.T) {
	s := ledBy(t, "p", roomsConfig("ab"))
	s.do(s.laterManifest(1, roomsConfig("a")))
	s.report("q", "")
	s.run(tableWait - tickEvery)
	s.want("Paused while p lacks the table", s.poolStatus().Moves.Paused, true)
	s.run(tickEvery)
	s.want("Paused after 2 s", s.pool().Pace.Paused, false)
	s.do(s.laterManifest(1, roomsConfig("ab")))
	s.meet("p, q")
	s.want("Paused once all have the table", s.pool().Pace.Paused, false)
}

func TestMovesDoNotPauseForARestartOrAReturningAgent(t *testing.T) {
	s := ledBy(t, "p", roomsConfig("ab"))
	s.meet("p, q gone, agent gone")
	s.do(MembersChanged{[]core.Member{s.self, member("p"), nextProcess("q"), member("agent")}})
	s.want("Paused", s.pool().Pace.Paused, false)
}

func TestMoveRateIsSharedByTheBalancersThatNeedIt(t *testing.T) {
	s := ledBy(t, "p", roomsConfig("ab"))
	s.meet("p, q draining, r no-pool")
	for want, census := range map[int]core.Census{30: {Pool: "fn", Waiting: 1}, 300: {Pool: "other", Waiting: 1}} {
		s.from("p", Groups{Pools: []core.Census{census}})
		s.run(tickEvery)
		s.want("rate if p has a client of pool "+string(census.Pool), int(s.pool().Pace.Rate), want)
	}
}

func TestFollowerObeysTheStrictOwnersOfTheLeadersTable(t *testing.T) {
	o := withTable(t, savedBy("p", "p me"), cacheConfig("a", withStrictOwners))
	s := joined(t, o, cacheConfig("a"), "p silent")
	s.want("Minority before the leader's State", s.pool().Minority, true)
	s.run(time.Second)
	s.report("p", "misses-others")
	s.want("Minority after it", s.pool().Minority, false)
}

func TestMinorityServesKeysWhoseOwnersAreNotStrict(t *testing.T) {
	s := joined(t, savedBy("p", "p me"), cacheConfig("a", withOwners), "")
	s.want("Minority", s.pool().Minority, false)
}
