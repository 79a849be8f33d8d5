package control

import (
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
)

func TestOnlyARegistryTakesANodeOutOfServiceBeforeTheNextTable(t *testing.T) {
	for _, exact := range []bool{false, true} {
		s := joined(t, withTable(t, savedBy("p", "me p"), cacheConfig("ab")), cacheConfig(""), "p")
		list := func(nodes string) {
			l := listingOf("source", nodes)
			l.Exact = exact
			s.do(Listed{l})
		}
		list("ab")
		s.check("ab", checkIsRefused)
		s.want("Panic while all nodes fail", s.poolStatus().Panic, true)
		list("Ab")
		s.check("ab", checkPasses)
		list("A")
		s.want("the draining node has no weight", s.node("a").EffectiveWeight == 0, exact)
		s.want("the removed node is no last resort", s.node("b").Unannounced, exact)
		s.check("a", checkIsRefused)
		list("Ab")
		s.check("b", checkIsRefused)
		list("A")
		s.want("Panic with only a draining node", s.poolStatus().Panic, !exact)
	}
}

func TestRemovedNodeDoesNotKeepItsListAlive(t *testing.T) {
	list := []core.Node{{ID: "a", Addr: "a:80"}}
	n := &node{conf: &list[0], listed: true}
	n.unlist()
	if n.conf == &list[0] || n.conf.Addr != "a:80" || n.listed {
		t.Errorf("after unlist, the node shares the list: %t, has the address %q, and is listed: %t; want a copy, a:80 and unlisted", n.conf == &list[0], n.conf.Addr, n.listed)
	}
}

func TestNodeAtANewAddressInheritsNoFailures(t *testing.T) {
	s := standalone(t, cacheConfig("abc"))
	for range 10 {
		s.respond("abc", core.Succeeded)
		s.respond("a", core.Failed)
	}
	s.node("a").Live.ConnectFail.Add(1)
	s.do(Configured{cacheConfig("abc", func(p *core.Pool) { p.Intent.Nodes[0].Addr = "a:81" })})
	s.want("phase", s.node("a").Phase, core.PhaseStarting)
	s.check("a", checkPasses)
	s.want("weight after its first check", s.node("a").EffectiveWeight, core.WeightOne)
}

func TestReportFromBeforeANodeWasListedIsAnswered(t *testing.T) {
	s := ledBy(t, "me", cacheConfig("b"))
	s.from("p", reportOnA(BadAnswer))
	s.do(Configured{cacheConfig("ab")})
	s.want("report", lastSent[[]NodeReport](s), reportOnA(Unknown))
}

func TestStatusShowsTheStartAndTheEarliestDeadlineOfADrain(t *testing.T) {
	s := standalone(t, cacheConfig("ab"))
	began := s.offset.UTC(s.now)
	stamp := core.Stamp{Wall: uint64(s.now)}
	cfg := cacheConfig("ab", func(p *core.Pool) {
		p.Intent.Nodes[0].Holds = []core.Hold{
			{Kind: core.Draining, Cause: core.CauseConfiguration},
			{Kind: core.Draining, Cause: "agent", Since: stamp, Deadline: time.Minute},
			{Kind: core.Draining, Cause: "operator", Since: stamp, Deadline: time.Hour},
		}
	})
	for range 2 {
		s.do(Configured{cfg})
		held := s.poolStatus().Nodes[0].Held
		s.want("start", held.Since, began)
		s.want("deadline", held.Deadline, began.Add(time.Minute))
		s.run(time.Second)
	}
}

func TestRemovedPoolKeepsOnlyItsCountersWhileItHasRequests(t *testing.T) {
	s := standalone(t, roomsConfig("a", withSessions))
	live := s.pool().Live
	live.InFlight.Store(1)
	s.do(RebalanceAsked{Pool: "fn", Stop: true}, Configured{noPools()})
	s.run(time.Second)
	s.want("its sessions are freed", live.Choices.Load() == nil, true)
	s.do(Configured{roomsConfig("a")})
	s.want("requests in flight after its return", s.poolStatus().InFlight, 1)
	s.want("rebalance after its return", s.poolStatus().Moves.Rebalance, Idle)
}

func TestManyNewTablesDoNotFloodTheLog(t *testing.T) {
	cfg := noPools()
	for i := range maxTableLogs + 2 {
		cfg.Pools = append(cfg.Pools, cacheConfig("", func(p *core.Pool) { p.ID = core.PoolID(fmt.Sprint(i)) }).Pools...)
	}
	s := standalone(t, cfg)
	s.wantLogged("new table", maxTableLogs)
	s.wantLogged("tables=2", 1)
}

func TestTablesOfRoomsAreLoggedWhenPinsOrNodesChange(t *testing.T) {
	s := ledBy(t, "me", roomsConfig("a"))
	s.do(editsOf(core.PoolEdits{Pins: []core.PinIntent{pinnedTo("acme", "a")}}), Edited{}, Configured{roomsConfig("ab")})
	s.wantLogged("table restored", 1)
	s.wantLogged("new table", 3)
}

func TestRemovedNodeIsShownUntilItsLastConnectionEnds(t *testing.T) {
	s := standalone(t, cacheConfig("ab"))
	s.do(Configured{cacheConfig("b")})
	for _, connections := range []int64{1, 0} {
		s.node("a").Live.Conns.Store(connections)
		s.want("nodes in the status", len(s.poolStatus().Nodes), 1+connections)
	}
}

func TestRoomsGetANewGraceTimeAtANewAddress(t *testing.T) {
	s := standalone(t, roomsConfig("ab", withGrace, withoutChecks, ejecting))
	s.openRooms()
	s.refuseRequest("a")
	s.run(testGrace - time.Second)
	s.do(Configured{roomsConfig("ab", withGrace, withoutChecks, ejecting, func(p *core.Pool) { p.Intent.Nodes[0].Addr = "a:81" })})
	s.refuseRequest("a")
	s.run(testGrace - time.Second)
	s.want("dead", s.dead(), "[]")
}
