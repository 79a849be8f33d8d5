package control

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
)

func (s *stage) connectionsOf(ref core.NodeRef) int {
	return s.poolStatus().Moves.Nodes[ref].Connections
}

func TestRebalanceNeedsAPoolWithMoves(t *testing.T) {
	s := standalone(t, cacheConfig("a"))
	for pool, code := range map[core.PoolID]string{"typo": core.CodeNoPool, "fn": core.CodeBadChange} {
		err := s.Step(RebalanceAsked{Pool: pool})
		if e, ok := errors.AsType[*core.ChangeError](err); !ok || e.Code != code {
			t.Errorf("rebalance of %s = %v, want %s", pool, err, code)
		}
	}
}

func TestOperatorsRequestShowsAtOnceAndOutranksAutomaticChanges(t *testing.T) {
	s := ledBy(t, "p", roomsConfig("ab"))
	send := func(rev uint64, state RebalanceState) {
		s.from("p", Groups{Rebalances: map[core.PoolID]Rebalance{"fn": {rev, state}}})
	}
	const earlier = 3 * operatorRevs
	send(earlier, Stopped)
	s.do(roomsCensus(), RebalanceAsked{Pool: "fn"})
	own := lastSent[Groups](s).Rebalances["fn"]
	s.want("published state", own.State, Running)
	s.want("state", s.poolStatus().Moves.Rebalance, Running)
	s.wantLogged("cause=operator", 1)
	for _, c := range []struct {
		rev         uint64
		state, want RebalanceState
	}{{earlier, Stopped, Running}, {earlier + 5, Idle, Running}, {own.Rev, Idle, Running}, {own.Rev, Stopped, Stopped}} {
		send(c.rev, c.state)
		s.run(time.Second)
		s.want(fmt.Sprintf("state after %+v", c), s.poolStatus().Moves.Rebalance, c.want)
	}
}

// crowd opens rooms only on the first node.
func (s *stage) crowd() {
	census := roomsCensus()
	for slot := range uint32(len(census.Pools[0].Slots)) {
		if s.pool().Table.Row(slot)[0] != 0 {
			census.Pools[0].Slots[slot] = 0
		}
	}
	s.do(census)
}

func TestLeaderWithAMajorityChecksForUnevenNodesPeriodically(t *testing.T) {
	const every = 8 * time.Second
	for name, c := range map[string]struct {
		leader core.MemberID
		peers  []string // in turn
		every  time.Duration
		starts int
	}{
		"leader":            {"me", nil, every, 1},
		"follower":          {"p", nil, every, 0},
		"minority":          {"me", []string{""}, every, 0},
		"after a partition": {"me", []string{"p", "p, q"}, every, 0},
		"turned off":        {"me", nil, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			s := ledBy(t, c.leader, roomsConfig("ab", func(p *core.Pool) { p.Settings.Moves.Every = c.every }))
			s.now = s.now.Add(every)
			s.do(Counted{[]core.Census{{Pool: "fn", Waiting: 1}}})
			s.run(time.Second)
			s.crowd()
			s.run(every - 2*time.Second)
			s.wantLogged("nodes are uneven", 0)
			for _, peers := range c.peers {
				s.meet(peers)
			}
			s.run(2 * time.Second)
			s.wantLogged("nodes are uneven", c.starts)
		})
	}
}

func TestRebalanceMovesNoGroupWhileThatCouldBeInVain(t *testing.T) {
	for name, obstacle := range map[string]func(*stage){
		"nothing":            func(*stage) {},
		"a degraded node":    func(s *stage) { s.check("b", checkTimesOut) },
		"a node a peer lost": func(s *stage) { s.from("p", []NodeReport{{Pool: "fn", Node: "b", Reach: NoAnswer}}) },
		"a minority":         func(s *stage) { s.reach("") },
		"a node that only a peer lists": func(s *stage) {
			s.from("p", Lists{AgentNodes: AgentNodes{"fn": {"agent": {"b"}}}})
			s.do(Configured{roomsConfig("a")})
		},
		"a peer with a later table": func(s *stage) { s.report("p", "next-table") },
		"a recent partition": func(s *stage) {
			s.meet("p")
			s.meet("p, q")
		},
	} {
		s := ledBy(t, "me", roomsConfig("ab", func(p *core.Pool) { p.Health.Fall = 2 }))
		s.crowd()
		obstacle(s)
		s.run(tickEvery)
		s.do(RebalanceAsked{Pool: "fn"})
		s.run(2 * time.Second)
		s.want("groups have moved with "+name, s.connectionsOf(1) > 0, name == "nothing")
		s.wantLogged("new table", 0) // steps are logged only at the debug level
	}
}

func TestLeaseHolderRebalancesWithoutAMajority(t *testing.T) {
	cfg := roomsConfig("ab")
	s := joined(t, withStore(withTable(t, savedBy("p", "p me"), cfg)), cfg, "")
	s.takeLease()
	s.commit()
	s.run(settledAfter)
	s.crowd()
	s.do(RebalanceAsked{Pool: "fn"})
	s.run(3 * time.Second)
	s.want("state while the store is slow", s.poolStatus().Moves.Rebalance, Running)
	s.commit()
	s.run(time.Second)
	s.want("groups have moved", s.connectionsOf(1) > 0, true)
}

func TestRebalanceOfAnUnusedPoolEnds(t *testing.T) {
	s := standalone(t, roomsConfig("ab"))
	s.run(settledAfter)
	s.do(RebalanceAsked{Pool: "fn"})
	s.run(time.Second)
	s.want("state", s.poolStatus().Moves.Rebalance, Idle)

	s = ledBy(t, "me", roomsConfig("ab"))
	s.from("p", Groups{Rebalances: map[core.PoolID]Rebalance{"fn": {1, Running}}})
	s.run(time.Second)
	s.want("state of a peer's rebalance", lastSent[Groups](s).Rebalances["fn"], Rebalance{2, Idle})
}
