package control

import (
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
)

// withoutStore returns a balancer of the cluster me, p and q whose shared store has failed.
func withoutStore(t *testing.T, leader core.MemberID, cfg *core.Config, peers string) *stage {
	s := joined(t, withStore(withTable(t, savedBy(leader, "me p q"), cfg)), cfg, peers)
	s.passChecks()
	s.setStoreFails(true)
	return s
}

func (s *stage) setStoreFails(fails bool) {
	s.condition.StoreFails = fails
	s.run(tickEvery)
}

func (s *stage) homeSlots() []int { return s.pool().Table.HomeSlots() }

func TestOneBalancerLeadsWhileTheStoreFails(t *testing.T) {
	for _, c := range []struct {
		last  core.MemberID
		peers string
		leads bool
	}{
		{"me", "p, q", true},
		{"me", "p gone, q gone", true},
		{"me", "p lease, q", false},
		{"p", "p, q", false},
		{"p", "p gone, q", true},
		{"p", "p draining, q", true},
	} {
		s := withoutStore(t, c.last, cacheConfig("a"), c.peers)
		s.do(Configured{cacheConfig("ab")})
		subject := fmt.Sprintf("after %s has led, with the peers %q: ", c.last, c.peers)
		s.want(subject+"the new node is in the table", len(s.pool().Nodes) == 2, c.leads)
		s.want(subject+"the status names this balancer as leader", s.Status().Members.Leader == "me", c.leads)
		s.want(subject+"term", s.pool().Table.Epoch.Term, savedTerm)
	}
}

func TestFollowerWithAWorkingStoreWaitsForTheLease(t *testing.T) {
	s := joined(t, withStore(withTable(t, savedBy("me", "me"), cacheConfig("a"))), cacheConfig("ab"), "")
	s.want("nodes in the table", len(s.pool().Nodes), 1)
}

func TestBalancerThatOthersMayNotKnowWaitsForTheStore(t *testing.T) {
	withoutGossip := savedBy("p", "")
	withoutGossip.Self.ID = ""
	for name, o := range map[string]Origin{"without gossip": withoutGossip, "without a reachable voter": savedBy("p", "p")} {
		s := newStage(t, withStore(withTable(t, o, cacheConfig("a"))))
		s.do(Configured{cacheConfig("a")})
		s.setStoreFails(true)
		s.do(Configured{cacheConfig("ab")})
		s.run(time.Minute)
		s.want(name+": nodes in the outage", s.tableNodes(), "a")
		s.takeLease()
		s.do(ProposalUnconfirmed{s.proposals[0].Epoch})
		s.want(name+": nodes after a failed write", s.tableNodes(), "a")
		s.run(proposeRetry)
		s.want(name+": proposals", len(s.proposals), 2)
	}
}

func TestProposalThatTheStoreMayHaveCommittedTakesEffect(t *testing.T) {
	for name, fail := range map[string]func(*stage){
		"its write fails": func(s *stage) { s.do(ProposalUnconfirmed{s.proposals[0].Epoch}) },
		"the lease expires": func(s *stage) {
			s.do(LeaseChanged{})
			s.setStoreFails(true)
		},
	} {
		s := leaseHolder(t, cacheConfig("a"))
		s.do(Configured{cacheConfig("ab")})
		fail(s)
		s.want("epoch after "+name, s.disk.manifest.Epoch, s.proposals[0].Epoch)
		s.want("proposals after "+name, len(s.proposals), 1)
	}
}

func TestNewLeaseHolderWaitsForTheInterimLeader(t *testing.T) {
	for name, end := range map[string]func(*stage){
		"has stopped":      func(s *stage) { s.report("p", "") },
		"does not respond": func(s *stage) { s.run(handBackTimeout) },
	} {
		s := joined(t, withStore(withTable(t, savedBy("p", "me p"), cacheConfig("a"))), cacheConfig("a"), "p interim")
		s.takeLease()
		s.want("proposals while the interim leader leads", len(s.proposals), 0)
		end(s)
		s.want("proposals once it "+name, len(s.proposals), 1)
	}
}

func TestLeaseOutranksAMajorityAndThatAMinority(t *testing.T) {
	minority := withoutStore(t, "me", cacheConfig("a"), "p gone, q gone")
	for _, nodes := range []string{"ab", "abc", "abcd"} {
		minority.do(Configured{cacheConfig(nodes)})
	}
	majority := withoutStore(t, "me", cacheConfig("a"), "p, q gone")
	holder := leaseHolder(t, cacheConfig("a"))
	holder.reach("")
	holder.commit()
	if a, b, c := minority.disk.manifest.Epoch.Seq, majority.disk.manifest.Epoch.Seq, holder.disk.manifest.Epoch.Seq; a >= b || b >= c {
		t.Errorf("a minority is at %d, a majority at %d, and the holder of the lease at %d; want rising numbers", a, b, c)
	}
}

func TestNewNodeGetsItsShareWhileTheStoreFails(t *testing.T) {
	for name, config := range map[string]func(string) *core.Config{
		"rooms":               func(nodes string) *core.Config { return roomsConfig(nodes) },
		"rooms without moves": func(nodes string) *core.Config { return cacheConfig(nodes, withOwners) },
		"sessions": func(nodes string) *core.Config {
			return cacheConfig(nodes, func(p *core.Pool) { p.Settings.Keeps = core.KeepsSessions })
		},
	} {
		s := joined(t, withStore(withTable(t, savedBy("me", "me"), config("ab"))), config("ab"), "")
		s.setStoreFails(true)
		s.run(censusWait)
		s.do(Configured{config("abc")})
		s.passChecks()
		s.run(time.Minute)
		s.want(name+": the new node has its share in the outage", s.homeSlots()[2] > 1300, true)
		s.setStoreFails(false)
		s.takeLease()
		for len(s.proposals) > 0 {
			s.commit()
			s.run(time.Second)
		}
		s.want(name+": the new node has its share afterwards", s.homeSlots()[2] > 1300, true)
	}
}

func TestNodesThatJoinAnEmptiedPoolOneByOneAllGetSlots(t *testing.T) {
	s := withoutStore(t, "me", cacheConfig("abcd", withOwners), "p, q")
	for _, nodes := range []string{"", "e", "ef", "efg", "efgh"} {
		s.do(Configured{cacheConfig(nodes, withOwners)})
	}
	for ref, slots := range s.homeSlots() {
		if n := s.pool().Table.Roster[ref]; n.IsOpen() && slots < 900 {
			t.Errorf("node %s has %d slots, want about 1024", n.ID, slots)
		}
	}
}

func TestNewWeightAppliesWhileTheStoreFails(t *testing.T) {
	s := withoutStore(t, "me", cacheConfig("ab", withOwners), "p, q")
	s.do(Configured{cacheConfig("ab", withOwners, func(p *core.Pool) { p.Intent.Nodes[0].Weight *= 3 })})
	s.want("slots", s.homeSlots(), []int{3072, 1024})
}

func TestStrictOwnersChangeOnlyThroughTheStore(t *testing.T) {
	s := leaseHolder(t, cacheConfig("ab", withStrictOwners))
	before := s.pool().Table
	s.do(Configured{cacheConfig("bc", withStrictOwners)})
	s.setStoreFails(true)
	s.want("the table is kept in the outage", s.pool().Table == before, true)
	s.setStoreFails(false)
	s.want("the second proposal has a later epoch", s.proposals[1].Epoch.Compare(s.proposals[0].Epoch), 1)
	s.commit()
	s.want("slots of the removed node afterwards", s.homeSlots()[0], 0)
}

func TestJoinStartsARebalanceDespiteAnOutageOfTheStore(t *testing.T) {
	for _, outage := range []time.Duration{time.Second, time.Minute} {
		s := leaseHolder(t, roomsConfig("ab"))
		s.openRooms()
		s.do(Configured{roomsConfig("abc")})
		s.commit()
		s.passChecks()
		s.setStoreFails(true)
		s.run(outage)
		s.setStoreFails(false)
		s.run(10 * time.Second)
		s.wantLogged("rebalance is running", 1)
	}
}
