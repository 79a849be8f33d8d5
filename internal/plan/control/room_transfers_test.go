package control

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/catchup"
)

func TestMovedKeysWaitUntilAllBalancersHaveTheTable(t *testing.T) {
	for name, test := range map[string]struct {
		connections int64
		lag, want   time.Duration // until the other balancer can fetch the table, and until no key waits
	}{
		"no long connection": {0, 0, 0},
		"prompt peer":        {1, 0, 500 * time.Millisecond},
		"late peer":          {1, time.Second, 1500 * time.Millisecond},
		"stuck peer":         {1, time.Hour, 2 * time.Second},
	} {
		c := newGraceFleet(t, "lb1", "lb2")
		leader := core.MemberID("lb1")
		other := core.MemberID("lb2")
		if !c.balancers[leader].w.cluster.leads(c.now) {
			leader, other = other, leader
		}
		before := c.pool(leader)
		before.Nodes[0].Live.Conns.Store(test.connections)
		c.blocked = []catchup.Kind{catchup.Tables}
		c.all(graceConfig(core.Available, "b"))
		waiting := func() (keys int) {
			p := c.pool(leader)
			for i := range 100 {
				k := p.Table.Hash.Sum([]byte{byte(i)})
				if transfer := p.Live.Transfer.Load(); transfer != nil && transfer.Includes(p, k) {
					if keys++; before.Table.Owner(nil, k) != 0 {
						t.Fatalf("%s: a key of node b waits, want only those of node a", name)
					}
				}
			}
			return keys
		}
		var waited time.Duration
		for ; waiting() > 0 && waited < time.Minute; waited += tickEvery {
			if waited == test.lag {
				c.blocked = nil
				c.fetch(other, catchup.Tables)
			}
			c.run(1)
		}
		if waited != test.want {
			t.Errorf("%s: keys waited for %v, want %v", name, waited, test.want)
		}
	}
}

func TestRoomsOfPeersWaitFromTheFirstOfSeveralTables(t *testing.T) {
	s := ledBy(t, "p", roomsConfig("abc"))
	s.from("p", Groups{Pools: []core.Census{{Pool: "fn", Nodes: map[core.NodeID]int{"a": 1}}}})
	s.run(time.Second)
	first := s.pool().Table
	s.do(s.laterManifest(1, roomsConfig("bc")))
	s.do(s.laterManifest(1, roomsConfig("c")))
	if transfer := s.pool().Live.Transfer.Load(); transfer == nil || transfer.Table != first {
		t.Errorf("Transfer = %v, want one from the first table", transfer)
	}
	s.from("p", Groups{})
	s.run(settledAfter)
	s.want("idle after the transfers", s.isIdle(), true)
}
