package control

import (
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

// podListing returns a listing of ready pods, made at time rev.
func podListing(scope string, version, rev uint64, pods ...string) core.Listing {
	l := core.Listing{Source: core.Source{Kind: "kubernetes:app", Rev: rev}, Pool: "fn", Exact: true, Scope: scope, Version: version}
	for _, name := range pods {
		l.Nodes = append(l.Nodes, core.Node{ID: core.NodeID(name), Addr: name + ":80", Weight: core.WeightOne})
	}
	return l
}

// newPodCluster returns three balancers that have all listed the pods p1 and p2.
func newPodCluster(t *testing.T) *testCluster {
	c := newTestCluster(t, "a", "b", "c")
	c.configure(nil)
	c.gossip()
	for _, id := range c.ids() {
		c.step(id, Listed{podListing("prod", 1, 100, "p1", "p2")})
	}
	c.resendAll()
	c.run(100)
	c.agreed()
	return c
}

// usable returns the nodes to which a balancer may send requests.
func (b *testBalancer) usable() string {
	var ids []string
	for _, n := range b.snap.Pools[0].Nodes {
		if n.EffectiveWeight > 0 || n.AdminState == core.AdminUp {
			ids = append(ids, string(n.ID))
		}
	}
	slices.Sort(ids)
	return strings.Join(ids, " ")
}

func TestNewestListingOfARegistryWins(t *testing.T) {
	for name, test := range map[string]struct {
		listing core.Listing
		want    string
	}{
		"newer":                     {podListing("prod", 2, 200, "p2", "p3"), "p2 p3"},
		"newer, from a slow clock":  {podListing("prod", 2, 50, "p2", "p3"), "p2 p3"},
		"older, but received later": {podListing("prod", 0, 200, "p0", "p1"), "p1 p2"},
		"empty":                     {podListing("prod", 2, 200), ""},
		"from a different registry": {podListing("other", 2, 200, "q1"), "p1 p2 q1"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newPodCluster(t)
			c.step("b", Listed{test.listing})
			c.run(10)
			for id, b := range c.balancers {
				if table := names(b.snap.Pools[0].Table); table != test.want || b.usable() != test.want {
					t.Errorf("%s has the table %q and uses %q, want %q", id, table, b.usable(), test.want)
				}
			}
		})
	}
}

func TestDeletedPodGetsNoTrafficBeforeTheNextTable(t *testing.T) {
	c := newPodCluster(t)
	id := slices.DeleteFunc(c.ids(), func(id core.MemberID) bool { return id == c.balancers["a"].w.cluster.leader() })[0]
	c.split = func(a, b core.MemberID) bool { return true } // gossip has not noticed that yet
	c.step(id, Listed{podListing("prod", 2, 200, "p2")})
	b := c.balancers[id]
	if table := names(b.snap.Pools[0].Table); table != "p1 p2" || b.usable() != "p2" || !b.snap.Pools[0].Nodes[0].Unannounced {
		t.Errorf("table %q, nodes %+v; want only p2 in use", table, b.snap.Pools[0].Nodes)
	}
	if lent := b.w.Lend(NodeNames{"fn": {"p1"}}); len(lent) > 0 {
		t.Errorf("Lend returned %v for a deleted pod, want nothing", lent)
	}
}

func TestRestartedBalancerKeepsNoPodsForStoppedPeers(t *testing.T) {
	c := newPodCluster(t)
	c.split = func(a, b core.MemberID) bool { return true }
	b := c.balancers["a"]
	o := b.disk.origin(50)
	b.Member.Incarnation = core.Incarnation{50}
	o.Self = b.Member
	o.SavedPeers = b.w.SavedPeers()
	b.w = NewWorld(o)
	c.step("a", Listed{podListing("prod", 2, 200, "p3")})
	c.configure(nil)
	c.gossip()
	c.run(100)
	if table := names(b.snap.Pools[0].Table); table != "p3" || b.usable() != "p3" {
		t.Errorf("table %q, in use %q; want p3", table, b.usable())
	}
}

func TestRequestsWaitBrieflyAfterTheLastReadyPod(t *testing.T) {
	c := newPodCluster(t)
	awaits := func() bool { return c.balancers["a"].snap.Pools[0].RecentlyUp }
	if !awaits() {
		t.Error("RecentlyUp = false although pods are ready")
	}
	c.step("a", Listed{podListing("prod", 2, 200)})
	c.run(int(core.NodeWait/tickEvery) - 1)
	if !awaits() {
		t.Error("RecentlyUp = false just after the last ready pod was removed, want true")
	}
	c.run(2)
	if awaits() {
		t.Errorf("requests still wait after %v", core.NodeWait)
	}
}

func TestListingsWithoutAScopeCountUnlessTheyAreLeftovers(t *testing.T) {
	for name, c := range map[string]struct {
		kind, scope string
		rev         uint64
		want        string
	}{
		"older, and without a scope":  {"kubernetes:app", "", 50, "a"},
		"newer, and without a scope":  {"kubernetes:app", "", 200, "a b"},
		"older, from the peer's host": {"docker:app", "", 50, "a b"},
	} {
		s := joined(t, savedBy("me", "me p"), cacheConfig(""), "p")
		own := podListing("prod", 2, 100, "a")
		other := listingFrom(podListing(c.scope, 1, c.rev, "b"), "p")
		own.Source.Kind = c.kind
		other.Source.Kind = c.kind
		s.do(Listed{own})
		s.from("p", Lists{Listings: []core.Listing{other}})
		s.want(name+": table", s.tableNodes(), c.want)
	}
}
