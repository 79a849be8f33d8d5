package control

import (
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

// newNamesakes returns balancers of which the first and the second have one name, lb, as package gossip tells them apart.
func newNamesakes(t *testing.T, others ...core.MemberID) *testCluster {
	c := newTestCluster(t, append([]core.MemberID{"first", "second"}, others...)...)
	for _, id := range []core.MemberID{"first", "second"} {
		c.balancers[id].ID = "lb"
		c.balancers[id].w = NewWorld(Origin{Self: c.balancers[id].Member})
	}
	c.knownAs = func(by, of core.MemberID) core.Member {
		m := c.balancers[of].Member
		if both := c.hears(by, "first") && c.hears(by, "second"); both && m.ID == "lb" {
			m.NameTaken = of == "second"
			if of != by && (of == "second" || by == "second") {
				m.ID = m.ID.At(m.Addr)
			}
		}
		return m
	}
	return c
}

func TestBalancerWithDuplicateNameServesButDoesNotLead(t *testing.T) {
	for _, others := range [][]core.MemberID{nil, {"a"}, {"a", "z"}} {
		c := newNamesakes(t, others...)
		apart := func(a, b core.MemberID) bool { return (a == "second") != (b == "second") }
		c.split = apart
		c.gossip()
		c.configure(map[core.MemberID][]string{"first": {"n1", "n2"}, "second": {"n2", "n3"}, "a": {"n1"}, "z": {"n1"}})
		c.run(60)
		c.split = nil // the second one finds the others
		c.gossip()
		c.resendAll()
		c.run(60)
		m := c.agreed()
		if m.Epoch.Leader == c.balancers["second"].Incarnation {
			t.Errorf("with %v: the second leads", others)
		}
		if want := append(slices.Clone(others), "lb"); len(m.Voters) != len(want) || slices.ContainsFunc(m.Voters, func(id core.MemberID) bool { return !slices.Contains(want, id) }) {
			t.Errorf("with %v: the voters are %v", others, m.Voters)
		}
		if got := names(c.balancers["first"].snap.Pools[0].Table); got != "n1 n2 n3" {
			t.Errorf("with %v: the nodes are %s", others, got)
		}
		for _, id := range c.ids() {
			s := c.balancers[id].w.facts.Status(c.now).Members
			if !strings.Contains(s.Summary, "gossip.member") || s.Leader == "" || c.balancers[id].w.facts.yields != (id == "second") {
				t.Errorf("with %v: %s says %q, %q leads", others, id, s.Summary, s.Leader)
			}
		}

		// The first one ends: the name is the other's, no key moves, and somebody leads at once.
		before := c.balancers["second"].moved
		c.balancers["first"].condition = Condition{ReadOnly: true, Draining: true}
		c.run(2)
		c.step("second", Edited{&core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": {Weights: map[core.NodeID]uint32{"n1": 1}}}}})
		for _, id := range others {
			c.step(id, Edited{c.balancers["second"].w.edits})
		}
		c.run(2)
		if after := c.agreed().Epoch; after.Compare(m.Epoch) <= 0 || after.Leader == c.balancers["first"].Incarnation {
			t.Errorf("with %v: nobody leads while the first drains: %v, then %v", others, m.Epoch, after)
		}
		weighed := c.balancers["second"].moved
		c.split = func(a, b core.MemberID) bool { return (a == "first") != (b == "first") }
		c.gossip()
		delete(c.balancers, "first")
		c.knownAs = nil
		c.gossip()
		c.resendAll()
		c.run(60)
		if got := c.balancers["second"].moved; before == weighed || got != weighed {
			t.Errorf("with %v: %d slots moved when the first one was gone", others, got-weighed)
		}
		for _, id := range c.ids() {
			if s := c.balancers[id].w.facts.Status(c.now).Members; !strings.HasSuffix(s.Summary, "all agree") || len(s.Members) != len(others)+1 {
				t.Errorf("with %v: %s says %q", others, id, s.Summary)
			}
		}
	}
}

// An agent on the machine of a balancer that is gone may have its name. It does not vote.
func TestAgentWithAVotersNameDoesNotVote(t *testing.T) {
	c := newTestCluster(t, "a", "b", "z")
	c.gossip()
	c.configure(map[core.MemberID][]string{"a": {"n1"}, "b": {"n1"}, "z": {"n1"}})
	c.run(60)
	delete(c.balancers, "z")
	agent := core.Member{ID: "z", Incarnation: core.Incarnation{9}, Roles: core.Agent}
	heard := func() {
		for _, id := range c.ids() {
			c.step(id, MembersChanged{[]core.Member{c.balancers["a"].Member, c.balancers["b"].Member, agent}})
		}
	}
	heard()
	c.step("a", PeerMessage{agent, Lists{Listings: []core.Listing{{Source: core.Source{Kind: "agent", From: "z"}, Pool: "fn", Nodes: []core.Node{{ID: "n2", Addr: "n2:80", Weight: core.WeightOne}}}}}})
	c.run(int(voterSilence/tickEvery) + 20)
	if m := c.agreed(); !slices.Equal(m.Voters, []core.MemberID{"a", "b"}) {
		t.Errorf("the voters are %v", m.Voters)
	}
	if got := names(c.balancers["a"].snap.Pools[0].Table); got != "n1 n2" {
		t.Errorf("the nodes are %s", got)
	}
}
