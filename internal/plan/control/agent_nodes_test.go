package control

import (
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

func TestNodesOfACrashedAgentStayForTenMinutesUnderALeaderWithAnEmptyDisk(t *testing.T) {
	c := newStrictCluster(t, "a", "b", "c")
	agent := core.Member{ID: "agent", Incarnation: core.Incarnation{99}, Roles: core.Agent, Addr: "agent:7946"}
	lists := Lists{Listings: []core.Listing{{Source: core.Source{Kind: "agent", From: agent.ID}, Pool: c.pool("a").Table.Pool,
		Nodes: []core.Node{{ID: "x", Addr: "x:80", Weight: core.WeightOne}}}}}
	c.all(MembersChanged{[]core.Member{c.balancers["a"].Member, c.balancers["b"].Member, c.balancers["c"].Member, agent}})
	c.all(PeerMessage{agent, lists})
	c.runFor(time.Second)

	c.crash("a") // gossip no longer lists the agent either
	c.start("a", Origin{})
	c.crash("b") // so that a leads
	if got := names(c.pool("a").Table); got != "a b x" || !c.balancers["a"].w.cluster.leads(c.now) {
		t.Errorf("before ten minutes have passed, the table has %s; want a b x, with a as the leader", got)
	}
	c.runFor(voterSilence)
	if got := names(c.pool("a").Table); got != "a b" {
		t.Errorf("after ten minutes, the table has %s; want a b", got)
	}
}

func TestBalancerPassesOnOnlyTheNodesThatItReceivedFromAgents(t *testing.T) {
	o := savedBy("me", "me p")
	o.SavedPeers = []SavedPeer{{Member: member("agent0"), Lists: listsWith("e")}}
	s := joined(t, o, cacheConfig("a"), "p, agent1 silent")
	s.from("p", listsWith("b"))
	s.want("Lists messages before an agent has sent nodes", len(allSent[Lists](s)), 1)
	lists := listsWith("c")
	lists.Listings = []core.Listing{listingOf("agent", "d")}
	s.from("agent1", lists)
	s.from("agent1", lists)
	s.want("agents' nodes", lastSent[Lists](s).AgentNodes, "map[fn:map[agent1:[c d]]]")
	s.want("Lists messages", len(allSent[Lists](s)), 2)
	s.from("agent1", State{Leaving: true})
	s.reach("p")
	s.want("agents' nodes after the agent left", lastSent[Lists](s).AgentNodes, "map[]")
}

func TestLeaderKeepsTheNodesOfAnAgentUntilItHasNewsOfIt(t *testing.T) {
	for peers, want := range map[string]string{"p": "a c", "p, agent silent": "a c", "p, agent": "a", "p, agent silent gone": "a"} {
		s := newStage(t, withTable(t, savedBy("me", "me p"), cacheConfig("abc")))
		s.meet(peers)
		s.from("p", Lists{AgentNodes: AgentNodes{"fn": {"agent": {"c"}}}})
		if strings.HasSuffix(peers, "gone") {
			s.do(MemberForgotten{"agent"})
		}
		s.do(Configured{cacheConfig("a")})
		s.want("table with "+peers, s.tableNodes(), want)
	}
}

func TestSavedReportsOfAgentsKeepNoNodes(t *testing.T) {
	o := withTable(t, savedBy("me", "me"), cacheConfig("ac"))
	o.SavedPeers = []SavedPeer{{Member: member("p@2"), Lists: Lists{AgentNodes: AgentNodes{"fn": {"agent": {"c"}}}}}}
	s := joined(t, o, cacheConfig("a"), "p@2 silent")
	s.run(syncTimeout)
	s.want("table", s.tableNodes(), "a")
}

func TestEachCrashedAgentIsDroppedAfterItsOwnTenMinutes(t *testing.T) {
	s := joined(t, savedBy("me", "me"), noPools(), "agent1 gone, agent2")
	s.run(time.Minute)
	s.reach("")
	s.run(voterSilence - time.Minute)
	s.want("members after ten minutes", s.members(), "[agent2 me]")
	s.run(time.Minute)
	s.want("members after eleven", s.members(), "[me]")
}
