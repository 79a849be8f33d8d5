package control

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/catchup"
)

// withNewNode returns a cluster whose leader a has edits with the node x, which b has not received.
func withNewNode(t *testing.T, blocked ...catchup.Kind) (*testCluster, *core.Edits) {
	c := newTestCluster(t, "a", "b")
	c.gossip()
	c.configure(map[core.MemberID][]string{"a": {"n1"}, "b": {"n1"}})
	for _, id := range c.ids() {
		c.step(id, Edited{&core.Edits{}})
	}
	c.resendAll()
	c.run(100)
	c.agreed()
	c.blocked = blocked
	edits := &core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": {Nodes: []core.Node{{ID: "x", Addr: "x:80", Weight: core.WeightOne}}}}}
	c.step("a", Edited{edits})
	return c, edits
}

// wantNodes checks the nodes in b's table, and how many of them take requests.
func (c *testCluster) wantNodes(when, want string, active int) {
	c.t.Helper()
	if p := &c.balancers["b"].snap.Pools[0]; names(p.Table) != want || p.ActiveNodes != active {
		c.t.Fatalf("%s: b has the nodes %q, of which %d take requests; want %q and %d", when, names(p.Table), p.ActiveNodes, want, active)
	}
}

func TestTableWaitsForTheEditThatAddsItsNode(t *testing.T) {
	c, edits := withNewNode(t, catchup.Addresses)
	c.run(10)
	c.wantNodes("before the edit", "n1", 1)
	c.step("b", Edited{edits})
	c.wantNodes("with the edit", "n1 x", 2)
}

func TestPeerLendsTheAddressOfANodeWhoseEditIsRejected(t *testing.T) {
	c, _ := withNewNode(t)
	c.wantNodes("with the borrowed address", "n1 x", 2)
	c.run(100)
	b := c.balancers["b"].w
	if s := b.facts.status.Members; b.facts.outOfSync || !slices.Equal(s.OtherEdits(), []core.MemberID{"a"}) {
		t.Errorf("b: outOfSync is %t, summary %q; want false, and a listed as having other edits", b.facts.outOfSync, s.Summary)
	}

	c.step("a", Edited{&core.Edits{Rev: 2}})
	c.wantNodes("after the node was removed", "n1", 1)
	if borrowed := b.pools[0].borrowed; len(borrowed) > 0 {
		t.Errorf("after the node was removed, b still borrows the addresses %v, want none", borrowed)
	}
}

func TestBalancerWithoutAnAddressIsNotReadyUntilItHasIt(t *testing.T) {
	c, _ := withNewNode(t, catchup.Addresses)
	c.run(80)
	c.wantNodes("after the longest hold", "n1 x", 1)
	c.run(10)
	if a, b := c.balancers["a"].w.facts, c.balancers["b"].w.facts; a.outOfSync || !b.outOfSync {
		t.Errorf("outOfSync is %t on a and %t on b, want true only on b", a.outOfSync, b.outOfSync)
	}
	c.blocked = nil
	c.run(2)
	c.wantNodes("after the fetch", "n1 x", 2)
	if c.balancers["b"].w.facts.outOfSync {
		t.Error("b is still out of sync after it fetched the address")
	}
}

func TestLastBalancerThatTakesClientsStaysReady(t *testing.T) {
	c, _ := withNewNode(t, catchup.Tables)
	b := c.balancers["b"].w
	c.run(20)
	early := b.facts.outOfSync
	c.run(20)
	late := b.facts.outOfSync
	c.balancers["a"].condition.Draining = true
	c.run(2)
	if early || !late || b.facts.outOfSync {
		t.Errorf("outOfSync is %t after 2 s, %t after 4 s and %t while the peer drains; want true only after 4 s", early, late, b.facts.outOfSync)
	}
}

// awaitingAddress returns a follower that has received the next table, which adds the unknown node c.
func awaitingAddress(t *testing.T) *stage {
	s := ledBy(t, "p", cacheConfig("ab"))
	s.report("p", "next-table")
	s.do(s.laterManifest(1, cacheConfig("abc")))
	return s
}

func (s *stage) lend(from core.MemberID, nodes []core.Node) {
	s.t.Helper()
	if len(s.wants[catchup.Addresses]) == 0 {
		s.t.Fatal("no addresses are wanted, want a fetch")
	}
	s.do(AddressesReceived{from, s.wants[catchup.Addresses][0].Version, Addresses{"fn": nodes}})
}

func TestAddressesAreFetchedOnlyFromPeersThatUseTheTable(t *testing.T) {
	s := awaitingAddress(t)
	s.want("sources of the table that is already held", s.fetchesFrom(catchup.Tables), "[]")
	for traits, want := range map[string]string{"": "[p]", "next-table": "[p q]", "next-table unconfigured": "[p]", "next-table other-store": "[p]"} {
		s.report("q", traits)
		s.want("sources with q "+traits, s.fetchesFrom(catchup.Addresses), want)
	}
}

func TestTableStopsWaitingOnceNoPeerHasTheAddress(t *testing.T) {
	s := awaitingAddress(t)
	s.report("q", "next-table")
	s.lend("p", nil)
	s.want("table after the first response", s.tableNodes(), "a b")
	s.lend("q", []core.Node{{ID: "c", Addr: "not an address", Weight: core.WeightOne}})
	s.want("table after the last response", s.tableNodes(), "a b c")
	s.want("weight of the node without an address", s.node("c").EffectiveWeight, 0)
	s.want("Lend of unknown nodes", s.World().Lend(NodeNames{"fn": {"c", "z"}, "other": {"a"}}), Addresses{})

	s.do(s.laterManifest(1, cacheConfig("ac")))
	s.want("next table, which adds no node", s.tableNodes(), "a c")
	s.do(s.laterManifest(1, cacheConfig("acd")))
	s.want("unknown nodes of both tables", s.World().UnknownNodes(), "map[fn:[d c]]")
	s.do(s.laterManifest(2, cacheConfig("ab")))
	s.want("table without the unknown nodes", s.tableNodes(), "a b")
	s.want("unknown nodes at the end", s.World().UnknownNodes(), "map[]")
}

func TestTableWithoutAddressesWaitsForItsSuccessor(t *testing.T) {
	s := awaitingAddress(t)
	s.report("p", "next-table next-table")
	s.lend("p", nil)
	s.want("table", s.tableNodes(), "a b")
	s.want("sources of the next table", s.fetchesFrom(catchup.Tables), "[p]")
}

func TestNewestHeldTableTakesEffectFiveSecondsAfterTheFirstArrived(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("ab"))
	first := s.laterManifest(1, cacheConfig("abc"))
	s.do(first)
	s.run(4 * time.Second)
	s.want("table after 4 s", s.tableNodes(), "a b")
	s.want("OutOfSync", s.OutOfSync(), true)
	s.do(s.laterManifest(2, cacheConfig("abd")), first)
	s.run(time.Second)
	s.want("table after 5 s", s.tableNodes(), "a b d")
	s.wantLogged("addresses have not arrived", 1)
}

func TestTableDoesNotWaitForAddressesThatNoPeerCouldLend(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("ab", asAnnounced))
	s.do(s.laterManifest(1, cacheConfig("abc")))
	s.want("table of an announced pool", s.tableNodes(), "a b c")
	s.want("unknown nodes of an announced pool", s.World().UnknownNodes(), "map[]")

	s = ledBy(t, "me", cacheConfig("ab"))
	own := s.laterManifest(1, cacheConfig("abc"))
	s.do(own)
	s.want("the balancer's own manifest is installed", s.disk.manifest.Epoch.Compare(own.Epoch) >= 0, true)
}

func TestBorrowedAddressServesOnlyUntilTheNodeIsListed(t *testing.T) {
	s := awaitingAddress(t)
	s.report("q", "next-table")
	s.lend("p", nodesOf("cd"))
	s.want("borrowed address", s.node("c").Addr, "c:80")
	s.do(s.laterManifest(1, cacheConfig("abcd")))
	s.do(Configured{cacheConfig("abc", func(p *core.Pool) { p.Intent.Nodes[2].Addr = "c:81" })})
	s.want("listed address", s.node("c").Addr, "c:81")
	s.do(Configured{cacheConfig("ab")})
	s.want("state once it is no longer listed", s.node("c").AdminState, core.AdminDown)
}

func TestLentNodeCarriesNoSourcesOrHolds(t *testing.T) {
	s := standalone(t, cacheConfig("Ab"))
	s.want("Lend", s.World().Lend(NodeNames{"fn": {"a"}}), Addresses{"fn": {{ID: "a", Addr: "a:80", Weight: core.WeightOne}}})
}

func TestTableDoesNotWaitForANodeThatCameAndWent(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("ab"))
	missed := s.laterManifest(1, cacheConfig("abc"))
	s.do(manifestWith(t, *missed.Manifest, missed.Tables[0], cacheConfig("a")))
	s.want("table", s.tableNodes(), "a")
}

func TestNewLeaderBuildsNoTableWhileItHoldsItsPredecessors(t *testing.T) {
	s := awaitingAddress(t)
	s.meet("q")
	s.do(Configured{cacheConfig("a")})
	s.want("table", s.tableNodes(), "a b")
}

func TestFurtherTablesDoNotHideAMissingAddress(t *testing.T) {
	s := awaitingAddress(t)
	s.run(maxHold)
	s.report("p", "next-table")
	s.do(s.laterManifest(1, cacheConfig("ac")))
	s.want("reported as behind", lastSent[State](s).Behind, true)
	s.run(time.Second)
	s.want("idle while the fetch is pending", s.isIdle(), true)
}
