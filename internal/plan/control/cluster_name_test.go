package control

import (
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

// newNamesakes returns a cluster in which "first" and "second" are both named lb. It disambiguates
// them as package gossip does.
func newNamesakes(t *testing.T, others ...core.MemberID) *testCluster {
	c := newTestCluster(t, append([]core.MemberID{"first", "second"}, others...)...)
	for _, id := range []core.MemberID{"first", "second"} {
		c.balancers[id].ID = "lb"
		c.balancers[id].w = NewWorld(Origin{Self: c.balancers[id].Member})
	}
	c.knownAs = func(by, of core.MemberID) core.Member {
		m := c.balancers[of].Member
		if both := c.reaches(by, "first") && c.reaches(by, "second"); both && m.ID == "lb" {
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
			t.Errorf("with peers %v: the balancer with the duplicate name leads", others)
		}
		if want := append(slices.Clone(others), "lb"); len(m.Voters) != len(want) || slices.ContainsFunc(m.Voters, func(id core.MemberID) bool { return !slices.Contains(want, id) }) {
			t.Errorf("with peers %v: the voters are %v, want %v", others, m.Voters, want)
		}
		if got := names(c.balancers["first"].snap.Pools[0].Table); got != "n1 n2 n3" {
			t.Errorf("with peers %v: the table has %s, want n1 n2 n3", others, got)
		}
		for _, id := range c.ids() {
			s := c.balancers[id].w.facts.Status(c.now).Members
			if !strings.Contains(s.Summary, "gossip.member") || s.Leader == "" || c.balancers[id].w.facts.yields != (id == "second") {
				t.Errorf("with peers %v: %s has the summary %q and the leader %q; want a hint about gossip.member, a leader, and only the second balancer yielding",
					others, id, s.Summary, s.Leader)
			}
		}

		// When the first balancer stops, the second takes over the name, no key moves, and a new leader
		// starts at once.
		before := c.balancers["second"].moved
		c.balancers["first"].condition = Condition{ReadOnly: true, Draining: true}
		c.run(2)
		c.step("second", Edited{&core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": {Weights: map[core.NodeID]uint32{"n1": 1}}}}})
		for _, id := range others {
			c.step(id, Edited{c.balancers["second"].w.edits})
		}
		c.run(2)
		if after := c.agreed().Epoch; after.Compare(m.Epoch) <= 0 || after.Leader == c.balancers["first"].Incarnation {
			t.Errorf("with peers %v: while the first balancer drains, the epoch went from %v to %v; want a later one from another leader", others, m.Epoch, after)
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
			t.Errorf("with peers %v: the weight change moved %d slots and the first balancer's exit %d; want some and 0", others, weighed-before, got-weighed)
		}
		for _, id := range c.ids() {
			if s := c.balancers[id].w.facts.Status(c.now).Members; !strings.HasSuffix(s.Summary, "all agree") || len(s.Members) != len(others)+1 {
				t.Errorf("with peers %v: %s has the summary %q and %d members; want \"all agree\" and %d", others, id, s.Summary, len(s.Members), len(others)+1)
			}
		}
	}
}

// An agent on the machine of a former balancer may have that balancer's name.
func TestAgentWithAVotersNameDoesNotVote(t *testing.T) {
	c := newTestCluster(t, "a", "b", "z")
	c.gossip()
	c.configure(map[core.MemberID][]string{"a": {"n1"}, "b": {"n1"}, "z": {"n1"}})
	c.run(60)
	delete(c.balancers, "z")
	agent := core.Member{ID: "z", Incarnation: core.Incarnation{9}, Roles: core.Agent}
	deliverMembers := func() {
		for _, id := range c.ids() {
			c.step(id, MembersChanged{[]core.Member{c.balancers["a"].Member, c.balancers["b"].Member, agent}})
		}
	}
	deliverMembers()
	c.step("a", PeerMessage{agent, Lists{Listings: []core.Listing{{Source: core.Source{Kind: "agent", From: "z"}, Pool: "fn", Nodes: []core.Node{{ID: "n2", Addr: "n2:80", Weight: core.WeightOne}}}}}})
	c.run(int(voterSilence/tickEvery) + 20)
	if m := c.agreed(); !slices.Equal(m.Voters, []core.MemberID{"a", "b"}) {
		t.Errorf("the voters are %v, want [a b]", m.Voters)
	}
	if got := names(c.balancers["a"].snap.Pools[0].Table); got != "n1 n2" {
		t.Errorf("the table has %s, want n1 n2", got)
	}
}
