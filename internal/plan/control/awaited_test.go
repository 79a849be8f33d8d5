package control

import (
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/edits/intent"
)

func fromPods(p *core.Pool) { p.Sources = []core.NodeSource{{Scheme: "kubernetes", Name: "app"}} }

func withTenants(p *core.Pool) {
	withGrace(p)
	p.Settings.Moves.WhenIdle = true
	p.Settings.Moves.Remember = 8760 * time.Hour
}

// pods returns a listing with a node for each letter. Those that are stopping terminate, and no longer serve.
func pods(ready, notReady, stopping string) Listed {
	l := listingOf("kubernetes:app", ready)
	l.Exact = true
	for _, n := range nodesOf(notReady + stopping) {
		l.Unready = append(l.Unready, core.UnreadyNode{Node: n, Terminating: strings.Contains(stopping, string(n.ID))})
	}
	return Listed{l}
}

// onPods returns a balancer with groups on the pods a, b and c, and a function that returns their owners.
func onPods(t *testing.T, changes ...poolChange) (s *stage, owners func() []core.NodeID) {
	s = standalone(t, roomsConfig("", append(changes, fromPods)...))
	s.do(pods("abc", "", ""))
	s.passChecks()
	keys := sleepers(s.pool())
	return s, func() (ids []core.NodeID) {
		for _, k := range keys {
			ids = append(ids, s.pool().Nodes[s.pool().Table.Owner(s.pool().Liveness, k)].ID)
		}
		return ids
	}
}

func TestWhichGroupsWaitForANodeThatIsNotOffered(t *testing.T) {
	meetings := func(p *core.Pool) {
		withTenants(p)
		p.Settings.Moves.Remember = 10 * time.Minute
	}
	for name, c := range map[string]struct {
		pool     poolChange
		notReady string
		waits    bool
	}{
		"tenants, not ready":  {withTenants, "a", true},
		"tenants, gone":       {withTenants, "", true},
		"rooms, not ready":    {withGrace, "a", false},
		"rooms, gone":         {withGrace, "", false},
		"meetings, not ready": {meetings, "a", false},
		"meetings, gone":      {meetings, "", false},
		"no grace":            {nil, "a", false},
	} {
		s, owners := onPods(t, c.pool)
		began := owners()
		s.do(pods("bc", c.notReady, ""))
		s.want(name+": groups stay at first", slices.Equal(owners(), began), c.waits)
		s.run(testGrace - time.Second)
		s.want(name+": groups stay during the grace", slices.Equal(owners(), began), c.waits)
		s.want(name+": the node may be dialed", s.node("a").Reachable, false)
		s.want(name+": checked nodes", len(s.targets), 2)
		s.run(2 * time.Second)
		s.want(name+": it has groups after the grace", slices.Contains(owners(), "a"), false)
		s.run(time.Minute)
		rebuilds := s.rebuilds
		s.run(10 * time.Second)
		s.want(name+": later rebuilds", s.rebuilds-rebuilds, 0)
	}
}

func TestTenantsStayWhenAllPodsRestartAtOnce(t *testing.T) {
	s, owners := onPods(t, withTenants, func(p *core.Pool) { p.Intent.Pins = []core.PinIntent{{Key: "\x00", Nodes: []core.NodeID{"c"}}} })
	began := owners()
	s.do(pods("", "", "abc"))
	s.run(3 * time.Second)
	s.do(pods("", "", ""))
	s.run(3 * testGrace)
	s.want("nodes that count as dead, for the pool's fallback", s.dead(), "[a b c]")
	for _, ready := range []string{"a", "ab", "abc"} {
		s.do(pods(ready, "", ""))
		s.passChecks()
		s.run(3 * time.Second)
		s.want("owners with the pods "+ready, owners(), began)
	}
}

func TestOperatorEndsTheWaitForANodeThatIsGone(t *testing.T) {
	s, owners := onPods(t, withTenants)
	s.do(pods("bc", "", ""))
	s.run(time.Second)
	s.want("reason", s.poolStatus().NotReady[0].Reason, core.ReasonUnlisted)
	down := core.SetHold{Pool: "fn", Node: "a", Hold: core.Hold{Kind: core.Down}}
	s.try(down)
	cfg, listings := s.World().ClusterConfig()
	edits, err := intent.Apply(cfg, nil, listings, down)
	if err != nil {
		t.Fatal(err)
	}
	s.do(Edited{edits})
	s.want("the node has tenants", slices.Contains(owners(), "a"), false)
	s.run(time.Second)
	s.want("the change is in force", s.World().inForce(down), true)
	s.want("nodes that are not ready", len(s.poolStatus().NotReady), 0)
}

func TestTenantsDoNotWaitForANodeThatCannotReturn(t *testing.T) {
	conf := &roomsConfig("f", withTenants, fromPods).Pools[0]
	conf.Sources = append(conf.Sources, core.NodeSource{Scheme: "consul", Name: "app"}, core.NodeSource{Scheme: "srv", Name: "app"})
	for _, c := range []struct {
		id     core.NodeID
		source string
		want   bool
	}{
		{"app-0", "kubernetes:app", true},
		{"app-0", "agent", true},
		{"10.0.0.1:80", "kubernetes:app", true},
		{"10.0.0.1:80", "consul:app", true},
		{"10.0.0.1:80", "agent", true},
		{"app-0.app.default.svc", "srv:app", true},
		{"10-0-0-1.app.default.svc", "srv:app", true},
		{"app-0", "kubernetes:removed", false},
		{"app-0", "file", false},
		{"app-0", "api", false},
	} {
		if got := mayReturn(conf, c.id, &node{sources: []string{c.source}}); got != c.want {
			t.Errorf("mayReturn(%s from %s) = %t, want %t", c.id, c.source, got, c.want)
		}
	}
}

func TestTenantsDoNotWaitForAStandby(t *testing.T) {
	s, owners := onPods(t, withTenants)
	l := pods("c", "", "")
	l.Standby = []core.NodeID{"a"}
	s.do(l)
	s.want("the standby has tenants", slices.Contains(owners(), "a"), false)
	s.want("the node that is gone has tenants", slices.Contains(owners(), "b"), true)
}

func TestNodeThatHasLeftTheFileBeforeARestartIsNotAwaited(t *testing.T) {
	conf := &roomsConfig("b", withTenants).Pools[0]
	if mayReturn(conf, "n1", nil) {
		t.Error("mayReturn(n1) = true, want false, because the pool has no source")
	}
}

func TestGroupsOfARemovedNodeDoNotWaitForOneThatIsNotReady(t *testing.T) {
	s, owners := onPods(t, withTenants)
	began := owners()
	s.do(pods("bc", "a", ""))
	s.run(2 * time.Second)
	withoutB := pods("c", "a", "")
	withoutB.Standby = []core.NodeID{"b"} // so that it is not awaited
	s.do(withoutB)
	s.run(2 * time.Second)
	for i, owner := range owners() {
		if (owner == "a") != (began[i] == "a") {
			t.Errorf("group %d has moved from %s to %s", i, began[i], owner)
		}
	}
}

func TestTenantsKeepWaitingAfterTheBalancerRestarts(t *testing.T) {
	old, _ := onPods(t, withTenants)
	old.do(pods("bc", "", ""))
	old.run(3 * time.Second)
	origin := newOrigin(2)
	origin.Manifest = old.World().cluster.manifest
	origin.Tables = []*core.Table{old.pool().Table}
	origin.Histories = old.World().Histories(old.now)
	s := newStage(t, origin)
	s.do(ConfiguredAndListed{Configured{roomsConfig("", withTenants, fromPods)}, []core.Listing{pods("bc", "", "").Listing}})
	s.passChecks()
	s.run(testGrace - time.Second)
	s.want("nodes during the grace", s.tableNodes(), old.tableNodes())
	s.run(2 * time.Second)
	s.want("the node is in the table after the grace", strings.Contains(s.tableNodes(), "a"), false)
}

func TestAllBalancersAwaitANodeAndGiveItUpTogether(t *testing.T) {
	c := newTestCluster(t, "lb1", "lb2", "lb3")
	c.gossip()
	c.all(Configured{roomsConfig("", withTenants, fromPods)})
	c.all(pods("abc", "", ""))
	c.runFor(6 * time.Second)
	keys := sleepers(c.pool("lb3"))
	c.runFor(2 * time.Second)
	began := c.owners("lb3", keys)
	c.all(pods("bc", "", ""))
	for _, stay := range []bool{true, false} {
		c.runFor(testGrace - time.Second)
		for _, id := range c.ids() {
			if got := slices.Equal(c.owners(id, keys), began); got != stay {
				t.Errorf("on %s, the tenants have stayed: %t, want %t", id, got, stay)
			}
		}
	}
}

func TestRoomsReturnAfterEachPodWasGone(t *testing.T) {
	s, owners := onPods(t, withGrace)
	began := owners()
	for _, ready := range []string{"bc", "abc", "bc", "abc", "ac", "abc", "ab", "abc"} {
		s.do(pods(ready, "", ""))
		s.passChecks()
		s.run(2 * time.Second)
	}
	s.run(10 * time.Second)
	s.want("owners", owners(), began)
}
