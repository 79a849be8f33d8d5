package control

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

// The restarted balancer serves and leads before the agent is reachable again. If the agent's machine
// crashed, it never is.
func TestNodesOfAgentsStayWhileABalancerIsRestarted(t *testing.T) {
	agent := core.Member{ID: "agent", Incarnation: core.Incarnation{99}, Roles: core.Agent, Addr: "agent:7946"}
	lists := Lists{Listings: []core.Listing{{Source: core.Source{Kind: "agent", From: "agent"}, Pool: "fn", Nodes: []core.Node{
		{ID: "n2", Addr: "n2:80", Weight: core.WeightOne}, {ID: "n3", Addr: "n3:80", Weight: core.WeightOne}}}}}
	for _, crashed := range []bool{false, true} {
		for _, leads := range []bool{false, true} {
			c := newTestCluster(t, "a", "b")
			nodes := map[core.MemberID][]string{"a": {"n1"}, "b": {"n1"}}
			c.configure(nodes)
			deliverAgent := func(id core.MemberID) {
				c.step(id, MembersChanged{[]core.Member{c.balancers["a"].Member, c.balancers["b"].Member, agent}})
				c.step(id, PeerMessage{agent, lists})
			}
			deliverAgent("a")
			deliverAgent("b")
			c.resendAll()
			c.run(100)
			c.agreed()
			was := c.balancers["a"].disk.table("fn")
			if names(was) != "n1 n2 n3" {
				t.Fatalf("before the restart, the table has %s, want n1 n2 n3", names(was))
			}
			id := core.MemberID("a")
			other := core.MemberID("b")
			if leads != (c.balancers["a"].w.cluster.leader() == id) {
				id, other = other, id
			}
			if crashed {
				c.gossip()
				c.run(10)
			}

			me := c.balancers[id]
			me.moved = 0
			c.balancers[other].moved = 0
			o := me.disk.origin(50)
			me.Member.Incarnation = core.Incarnation{50}
			o.Self, o.SavedPeers = me.Member, me.w.SavedPeers()
			me.w = NewWorld(o)
			c.configure(nodes)
			if n := me.snap.Pools[0].Nodes; !slices.ContainsFunc(n, func(n core.NodeView) bool { return n.ID == "n2" && n.Addr == "n2:80" }) {
				t.Errorf("crashed %v, leads %v: before gossip starts, the nodes are %+v; want the agent's n2 with its address", crashed, leads, n)
			}
			c.gossip()
			c.resendAll()
			c.run(100)
			if !crashed {
				deliverAgent(id)
				deliverAgent(other)
				c.run(100)
			}
			c.agreed()
			if n := me.moved + c.balancers[other].moved; n > 0 {
				t.Errorf("crashed %v, leads %v: the restart moved %d slots, want 0", crashed, leads, n)
			}
			if !me.w.inForce(core.SetWeight{Pool: "fn", Node: "n2"}) {
				t.Errorf("crashed %v, leads %v: inForce = false for the agent's node n2 after the restart, want true", crashed, leads)
			}
			c.run(11 * 600) // 11 minutes
			if now := names(me.w.cluster.tables["fn"]); crashed != (now == "n1") {
				t.Errorf("crashed %v, leads %v: after 11 minutes the table has %s; want the agent's nodes gone only if it crashed", crashed, leads, now)
			}
		}
	}
}

// testAgent is an agent with one node.
var testAgent = core.Member{ID: "agent", Incarnation: core.Incarnation{99}, Roles: core.Agent, Addr: "agent:7946"}

func agentLists(weight uint32, holds ...core.Hold) Lists {
	return Lists{Listings: []core.Listing{{Source: core.Source{Kind: "agent", From: "agent"}, Pool: "fn", Nodes: []core.Node{
		{ID: "n2", Addr: "n2:80", Weight: weight, Holds: holds}}}}}
}

// After all machines were off, a balancer starts alone with its peers' saved node lists.
func TestOldSavedPeerListsMoveNoKeys(t *testing.T) {
	for _, off := range []time.Duration{time.Second, 11 * time.Minute} {
		c := newTestCluster(t, "a", "b")
		nodes := map[core.MemberID][]string{"a": {"n1"}, "b": {"n1"}}
		c.configure(nodes)
		announceWeight := func(weight uint32) {
			for _, id := range c.ids() {
				c.step(id, MembersChanged{[]core.Member{c.balancers["a"].Member, c.balancers["b"].Member, testAgent}})
				c.step(id, PeerMessage{testAgent, agentLists(weight)})
			}
			c.resendAll()
			c.run(100)
		}
		announceWeight(core.WeightOne)
		id := c.agreed().Voters[0]
		me := c.balancers[id]
		saved := me.w.SavedPeers()
		announceWeight(4 * core.WeightOne) // the saved list is now out of date
		prev := c.agreed()

		o := me.disk.origin(50)
		me.Member.Incarnation = core.Incarnation{50}
		o.Self = me.Member
		o.SavedPeers = saved
		c.now = c.now.Add(off)
		me.w = NewWorld(o)
		me.moved = 0
		c.balancers = map[core.MemberID]*testBalancer{id: me}
		c.configure(nodes)
		c.run(100)
		if now := c.agreed(); me.moved > 0 || len(now.Voters) != len(prev.Voters) {
			t.Errorf("restart after %v: %d slots moved, voters %v; want 0, and the voters %v", off, me.moved, now.Voters, prev.Voters)
		}
	}
}

// The agent had announced that it was leaving.
func TestAgentThatLeftDuringRestartIsNotAwaited(t *testing.T) {
	c := newTestCluster(t, "a")
	nodes := map[core.MemberID][]string{"a": {"n1"}}
	c.configure(nodes)
	c.step("a", MembersChanged{[]core.Member{c.balancers["a"].Member, testAgent}})
	c.step("a", PeerMessage{testAgent, agentLists(core.WeightOne)})
	c.run(100)
	c.step("a", PeerMessage{testAgent, agentLists(core.WeightOne, core.Hold{Kind: core.Draining, Cause: "agent"})})
	c.step("a", PeerMessage{testAgent, State{Leaving: true}})
	c.run(10)
	me := c.balancers["a"]
	o := me.disk.origin(50)
	me.Member.Incarnation = core.Incarnation{50}
	o.Self, o.SavedPeers = me.Member, me.w.SavedPeers()
	me.w = NewWorld(o)
	c.configure(nodes)
	c.gossip()
	if c.run(10); names(me.w.cluster.tables["fn"]) != "n1" {
		t.Errorf("after the restart, the table has %s; want only n1, without the departed agent's node", names(me.w.cluster.tables["fn"]))
	}
}

// The starting balancer was off when the edit was made, and the leader is read-only and draining.
func TestStartingBalancerFetchesLeadersEditsFirst(t *testing.T) {
	c := newTestCluster(t, "a", "b")
	for _, id := range c.ids() {
		c.step(id, Configured{twoNodes(1)})
	}
	c.gossip()
	c.resendAll()
	c.run(100)
	lead := c.balancers["a"].w.cluster.leader()
	off := map[core.MemberID]core.MemberID{"a": "b", "b": "a"}[lead]
	me := c.balancers[off]
	leader := c.balancers[lead]
	delete(c.balancers, off)
	c.gossip()
	changed := &core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": {Weights: map[core.NodeID]uint32{"a": 4 * core.WeightOne}}}}
	c.step(lead, Edited{changed})
	leader.condition = Condition{ReadOnly: true, Draining: true}
	c.run(20)

	o := me.disk.origin(50)
	me.Member.Incarnation = core.Incarnation{50}
	o.Self = me.Member
	me.w = NewWorld(o)
	me.snap = nil
	c.balancers[off] = me
	c.gossip()
	c.step(off, PeerMessage{leader.Member, leader.w.cluster.lastState})
	c.step(off, PeerMessage{leader.Member, leader.w.cluster.ownLists(leader.w.cfg, nil, nil)})
	me.moved = 0
	leader.moved = 0
	c.step(off, Edited{&core.Edits{}})
	c.step(off, Configured{twoNodes(1)})
	c.run(5)
	c.step(off, Edited{changed}) // merged
	if c.run(100); me.moved+leader.moved > 0 {
		t.Errorf("%d slots moved, want 0: the starting balancer must not lead with stale edits", me.moved+leader.moved)
	}
}

func TestPublishedNodesNameTheirBalancerAndLeaveTheConfigurationAlone(t *testing.T) {
	cfg := cacheConfig("a")
	s := joined(t, savedBy("me", "me"), cfg, "")
	all, _ := s.World().ClusterConfig()
	s.want("source in the message", lastSent[Lists](s).Pools[0].Intent.Nodes[0].Sources[0].From, "me")
	s.want("source in ClusterConfig", all.Pools[0].Intent.Nodes[0].Sources[0].From, "me")
	s.want("configured nodes", cfg.Pools[0].Intent.Nodes, nodesOf("a"))
}

func TestLeaderBuildsThePoolsThatOnlyItsPeersHave(t *testing.T) {
	s := joined(t, savedBy("me", "me p q"), noPools(), "p, q")
	s.from("p", listsWith("a"))
	lists := listsWith("b")
	lists.Pools = append(lists.Pools, PoolList{ID: "invalid"})
	s.from("q", lists)
	s.want("table", names(s.disk.table("fn")), "a b")
	s.wantLogged("configured on other balancers", 1)
}

func TestSavedListsSupplyOnlyAddressesAndExpire(t *testing.T) {
	lists := listsWith("bc")
	lists.Listings = []core.Listing{{Pool: "fn", Unready: []core.UnreadyNode{{Node: nodesOf("d")[0]}}}}
	o := withTable(t, savedBy("me", "me"), cacheConfig("ab"))
	o.SavedPeers = []SavedPeer{{Member: member("agent"), Lists: lists}}
	s := joined(t, o, cacheConfig("a"), "")
	s.want("table", s.tableNodes(), "a b")
	s.want("nodes that are not ready", s.poolStatus().NotReady, "[]")
	s.run(voterSilence)
	s.want("table after ten minutes", s.tableNodes(), "a")
}

func TestSavedListingDoesNotSupersedeTheRegistry(t *testing.T) {
	o := withTable(t, savedBy("me", "me"), cacheConfig("a"))
	o.SavedPeers = []SavedPeer{{Member: member("p"), Lists: Lists{Listings: []core.Listing{listingFrom(podListing("prod", 9, 1, "a"), "p")}}}}
	s := joined(t, o, cacheConfig(""), "p silent")
	s.do(Listed{podListing("prod", 2, 2, "b")})
	s.run(syncTimeout)
	s.want("table", s.tableNodes(), "b")
}
