package control

import (
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/catchup"
	"roost/internal/plan/tables/moves"
)

// historyWithADrain returns the history of a balancer that has moved sleeping groups from node a to b.
func historyWithADrain(t *testing.T) []moves.History {
	s := standalone(t, roomsConfig("ab", withGrace))
	sleepers(s.pool())
	s.run(time.Second)
	s.do(Configured{roomsConfig("Ab", withGrace)})
	s.run(5 * time.Second)
	return s.World().Histories(s.now)
}

func TestHistoryIsFetchedOnceFromEachPeerThatAppears(t *testing.T) {
	s := joined(t, savedBy("p", "me p"), cacheConfig("a"), "p, q unconfigured, r other-store")
	want := func(when, sources string) {
		t.Helper()
		s.want("sources "+when, s.fetchesFrom(catchup.GroupHistory), sources)
		s.run(time.Second)
	}
	want("without groups", "[]")
	s.do(Configured{roomsConfig("a")})
	want("with groups", "[p]")
	s.do(HistoriesReceived{From: "p"})
	s.reach("p")
	want("after the history", "[]")
	s.reach("")
	s.run(time.Second)
	s.reach("p")
	want("after a partition", "[p]")
	s.do(HistoriesReceived{From: "p"}, MembersChanged{[]core.Member{s.self, nextProcess("p")}}, PeerMessage{nextProcess("p"), s.stateWith("")})
	want("after a restart", "[p]")
}

func TestPeersHistoryCountsOnlyForItsPoolAndStore(t *testing.T) {
	h := historyWithADrain(t)[0]
	for _, c := range []struct {
		peer string
		pool core.PoolID
		want int
	}{{"p", "fn", 1}, {"p silent", "fn", 1}, {"p other-store", "fn", 0}, {"p", "other", 0}} {
		s := joined(t, withStore(savedBy("p", "me p")), roomsConfig("ab", withGrace), c.peer)
		s.run(settledAfter)
		h.Pool = c.pool
		s.do(HistoriesReceived{"p", []moves.History{h, {Pool: "third"}}})
		s.run(time.Second)
		s.want(fmt.Sprintf("%+v: pools with groups", c), len(s.World().Histories(s.now)), c.want)
		s.now = s.now.Add(2 * time.Hour)
		s.run(time.Second)
		s.want("pools with groups after two hours", len(s.World().Histories(s.now)), 0)
	}
	standalone(t, cacheConfig("a")).do(HistoriesReceived{Pools: []moves.History{{Pool: "fn"}}}) // the pool has no groups here
}

func TestOnlyANewProcessAcceptsDisplacedGroupsFromAPeer(t *testing.T) {
	histories := historyWithADrain(t)
	for age, want := range map[time.Duration]int{time.Second: 1, newcomerFor: 0} {
		s := joined(t, savedBy("p", "me p"), roomsConfig("Ab", withGrace), "p")
		s.run(age)
		s.do(HistoriesReceived{"p", histories})
		s.run(time.Second)
		s.want(fmt.Sprint("displacements in a process of age ", age), len(s.World().Histories(s.now)[0].Displaced), want)
	}
}

func TestHistoryOfOnePoolIsNotAppliedToAnother(t *testing.T) {
	o := savedBy("me", "me")
	o.Histories = historyWithADrain(t)
	o.Histories[0].Pool = "other"
	s := joined(t, o, roomsConfig("ab", withGrace), "")
	s.want("pools with groups", len(s.World().Histories(s.now)), 0)
}

func TestSavedHistoryIncludesTheLatestCensus(t *testing.T) {
	s := standalone(t, roomsConfig("ab", withGrace))
	s.run(settledAfter)
	s.do(rangesCensus(10))
	s.want("pools with groups", len(s.World().Histories(s.now)), 1)
}
