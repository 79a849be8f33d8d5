package control

import (
	"testing"
	"time"

	"roost/internal/core"
)

func TestUnreachableNodeIsRelayedThroughAPeer(t *testing.T) {
	all := []string{"n1", "n2", "n3"}
	start := func(use core.RelayUse, nodes ...string) *testCluster {
		c := newTestCluster(t, "a", "b", "c")
		c.relay, c.expectErrors = use, true // a pool without healthy nodes logs an error
		c.configure(map[core.MemberID][]string{"a": nodes, "b": nodes, "c": nodes})
		c.gossip()
		c.resendAll()
		return c
	}
	probe := func(c *testCluster, id core.MemberID, node string, ok bool) {
		for range 3 {
			c.step(id, Probed{core.ProbeResult{Pool: "fn", Node: core.NodeID(node), Addr: node + ":80", OK: ok, Reason: "it"}})
		}
		c.run(30)
	}
	n1 := func(c *testCluster, id core.MemberID) *core.NodeView {
		for i := range c.balancers[id].snap.Pools[0].Nodes {
			if n := &c.balancers[id].snap.Pools[0].Nodes[i]; n.ID == "n1" {
				return n
			}
		}
		t.Fatalf("the snapshot of %s has no node n1", id)
		return nil
	}
	passProbes := func(c *testCluster, nodes ...string) {
		for _, id := range c.ids() {
			for _, n := range nodes {
				probe(c, id, n, true)
			}
		}
	}
	for _, x := range []struct {
		name  string
		use   core.RelayUse
		nodes []string
		via   bool
		takes bool // the node also gets keys without an owner
	}{
		{"auto", core.RelayAuto, all, true, false},
		{"always", core.RelayAlways, all, true, true},
		{"off", core.RelayOff, all, false, false},
		{"auto, the only node", core.RelayAuto, all[:1], true, true},
		{"off, the only node", core.RelayOff, all[:1], false, false},
	} {
		c := start(x.use, x.nodes...)
		passProbes(c, x.nodes...)
		if n1(c, "a").Via != nil {
			t.Errorf("%s: a relays to n1 through %v although it reaches n1, want no relay", x.name, n1(c, "a").Via)
		}
		probe(c, "a", "n1", false)
		n := n1(c, "a")
		if (n.Via != nil) != x.via || (n.EffectiveWeight > 0) != x.takes {
			t.Errorf("%s: unreachable n1 has the relay %v and weight %d; want relayed = %t, weight above 0 = %t", x.name, n.Via, n.EffectiveWeight, x.via, x.takes)
		}
		if !x.via {
			continue
		}
		first := *n.Via
		if first.Pool != "fn" || first.Node != "n1" || (first.Member != "b" && first.Member != "c") {
			t.Errorf("%s: the relay is %+v, want fn/n1 through b or c", x.name, first)
		}
		// A draining balancer does not relay.
		c.balancers[first.Member].condition.Draining = true
		c.run(1)
		if via := n1(c, "a").Via; via == nil || via.Member == first.Member {
			t.Errorf("%s: while %s drains, the relay is %v, want the other peer", x.name, first.Member, via)
		}
		c.balancers[first.Member].condition.Draining = false
		c.run(1)
		// A relay that loses the node is replaced by the other peer.
		probe(c, first.Member, "n1", false)
		second := n1(c, "a").Via
		if second == nil || second.Member == first.Member || second.Member == "a" {
			t.Fatalf("%s: after %s lost n1, the relay is %v, want the other peer", x.name, first.Member, second)
		}
		if other := n1(c, first.Member).Via; other == nil || other.Member != second.Member {
			t.Errorf("%s: %s has the relay %v, want %s", x.name, first.Member, other, second.Member)
		}
		probe(c, second.Member, "n1", false)
		if via := n1(c, "a").Via; via != nil {
			t.Errorf("%s: the relay is %s although no balancer reaches n1, want none", x.name, via.Member)
		}
		passProbes(c, "n1")
		for _, id := range c.ids() {
			if via := n1(c, id).Via; via != nil {
				t.Errorf("%s: %s relays through %s although it reaches n1 again, want no relay", x.name, id, via.Member)
			}
		}
	}
}

func TestRelayIsPublishedAtOnceAndKeepsItsIdleConnections(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("ab"))
	s.from("p", reportOnA(Reached))
	s.deliverCheck("a", checkTimesOut)
	s.want("relay", s.poolStatus().Nodes[0].Via, "p")
	s.want("phase of a relayed node", s.node("a").Phase, core.PhaseLimited)
	path := s.node("a").Via
	s.run(time.Second)
	s.want("the path is the same a second later", s.node("a").Via == path, true)
	s.report("p", "draining")
	s.want("relay while p drains", s.poolStatus().Nodes[0].Via, "")
	s.run(tickEvery)
	s.from("q", reportOnA(Reached))
	s.want("relay once q reaches the node", s.poolStatus().Nodes[0].Via, "q")
}

func TestRelayedNodesAreSpreadOverThePeers(t *testing.T) {
	const nodes = "abcdefgh"
	s := ledBy(t, "p", cacheConfig(nodes))
	var reports []NodeReport
	for _, id := range nodes {
		reports = append(reports, NodeReport{Pool: "fn", Node: core.NodeID(id), Reach: Reached})
	}
	s.from("p", reports)
	s.from("q", reports)
	s.check(nodes, checkTimesOut)
	s.do(Edited{})
	relays := map[core.MemberID]bool{}
	for _, n := range s.poolStatus().Nodes {
		relays[n.Via] = true
	}
	s.want("relays", relays, "map[p:true q:true]")
	s.want("active nodes", s.pool().ActiveNodes, len(nodes))
	s.wantLogged("no node of the pool is healthy", 0)
}
