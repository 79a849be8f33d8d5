package control

import (
	"testing"

	"roost/internal/core"
)

func TestUnreachableNodeIsRelayedThroughAPeer(t *testing.T) {
	all := []string{"n1", "n2", "n3"}
	start := func(use core.RelayUse, nodes ...string) *testCluster {
		c := newTestCluster(t, "a", "b", "c")
		c.relay, c.expectErrors = use, true // a pool whose nodes are all dead is one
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
		t.Fatal("no n1")
		return nil
	}
	well := func(c *testCluster, nodes ...string) {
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
		takes bool // also of keys without an owner
	}{
		{"auto", core.RelayAuto, all, true, false},
		{"always", core.RelayAlways, all, true, true},
		{"off", core.RelayOff, all, false, false},
		{"auto, the only node", core.RelayAuto, all[:1], true, true},
		{"off, the only node", core.RelayOff, all[:1], false, false},
	} {
		c := start(x.use, x.nodes...)
		well(c, x.nodes...)
		if n1(c, "a").Via != nil {
			t.Errorf("%s: reached through %v without need", x.name, n1(c, "a").Via)
		}
		probe(c, "a", "n1", false)
		n := n1(c, "a")
		if (n.Via != nil) != x.via || (n.Weight > 0) != x.takes {
			t.Errorf("%s: through %v, weight %d", x.name, n.Via, n.Weight)
		}
		if !x.via {
			continue
		}
		first := *n.Via
		if first.Pool != "fn" || first.Node != "n1" || first.Member != "b" && first.Member != "c" {
			t.Errorf("%s: %+v", x.name, first)
		}
		// Who drains relays nothing.
		c.balancers[first.Member].condition.Draining = true
		c.run(1)
		if via := n1(c, "a").Via; via == nil || via.Member == first.Member {
			t.Errorf("%s: through %v, while %s drains", x.name, via, first.Member)
		}
		c.balancers[first.Member].condition.Draining = false
		c.run(1)
		// Who does not reach it any more is left for the other.
		probe(c, first.Member, "n1", false)
		second := n1(c, "a").Via
		if second == nil || second.Member == first.Member || second.Member == "a" {
			t.Fatalf("%s: after %s through %v", x.name, first.Member, second)
		}
		if other := n1(c, first.Member).Via; other == nil || other.Member != second.Member {
			t.Errorf("%s: %s goes through %v", x.name, first.Member, other)
		}
		probe(c, second.Member, "n1", false)
		if via := n1(c, "a").Via; via != nil {
			t.Errorf("%s: nobody reaches it, but %s", x.name, via.Member)
		}
		well(c, "n1")
		for _, id := range c.ids() {
			if via := n1(c, id).Via; via != nil {
				t.Errorf("%s: %s reaches it, and goes through %s", x.name, id, via.Member)
			}
		}
	}
}
