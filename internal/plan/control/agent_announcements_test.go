package control

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

func TestAnnouncementExpiry(t *testing.T) {
	self := core.Member{ID: "lb", Roles: core.Balancer, Incarnation: core.Incarnation{1}}
	other := core.Member{ID: "other", Roles: core.Agent, Incarnation: core.Incarnation{2}}
	app := core.Member{ID: "app", Roles: core.Agent, Incarnation: core.Incarnation{3}}
	restarted := app
	restarted.Incarnation[0]++
	reachable := func(ms ...core.Member) Event { return MembersChanged{append(ms, self)} }
	const restart = "the balancer is restarted"
	for name, steps := range map[string][]any{ // a step is an event, a delay, a restart, or whether the announcement must be in effect
		"silent":          {reachable(other), 9 * time.Minute, true, 2 * time.Minute, false},
		"leaves":          {PeerMessage{app, State{Leaving: true}}, true, reachable(other), false},
		"forgotten":       {reachable(), MemberForgotten{"app"}, false},
		"withdrawn":       {PeerMessage{app, Announcements{}}, false},
		"no announcement": {reachable(restarted), 50 * time.Second, true, 20 * time.Second, false},
		"cut off":         {restart, true, 55 * time.Minute, true, reachable(other), 9 * time.Minute, true, 2 * time.Minute, false},
	} {
		w := NewWorld(Origin{Self: self})
		now := mono.Time(1)
		counts := false
		step := func(e Event) {
			for _, a := range w.Step(now, e) {
				if a, ok := a.(Announced); ok {
					counts = len(a.By) > 0
				}
			}
		}
		begin := []any{Configured{twoNodes(1)}, reachable(app, other), PeerMessage{app, Announcements{[]core.Announcement{{Service: "shop"}}}}, true}
		for i, s := range append(begin, steps...) {
			switch s := s.(type) {
			case Event:
				step(s)
			case time.Duration:
				for end := now.Add(s); now < end; now = now.Add(time.Second) {
					step(Tick{})
				}
			case string:
				w = NewWorld(Origin{Self: self, SavedPeers: w.SavedPeers()})
				counts = false
				step(Edited{})
			case bool:
				if counts != s {
					t.Errorf("%s, step %d: announcement in effect = %v, want %v", name, i-len(begin), counts, s)
				}
			}
		}
	}
}

// Otherwise "roost agent --pool pay" would bypass the token.
func TestAnAnnouncedPoolTakesNoNodesFromOthers(t *testing.T) {
	self := core.Member{ID: "lb", Roles: core.Balancer, Incarnation: core.Incarnation{1}}
	app := core.Member{ID: "app", Roles: core.Agent, Incarnation: core.Incarnation{2}}
	cfg := twoNodes(1)
	cfg.Pools[0].Announced = true
	id := cfg.Pools[0].ID
	nodes := []core.Node{{ID: "stranger", Addr: "10.9.9.9:80", Weight: core.WeightOne, Sources: []core.Source{{Kind: "file"}}}}
	w := NewWorld(Origin{Self: self})
	snap, _ := steps(t, w, Configured{cfg}, MembersChanged{[]core.Member{self, app}},
		PeerMessage{app, Lists{Pools: []PoolList{{ID: id, Intent: core.Intent{Nodes: nodes}}}, Listings: []core.Listing{{Pool: id, Nodes: nodes}, {Pool: "typo", Nodes: nodes}}}},
		Edited{&core.Edits{Pools: map[core.PoolID]core.PoolEdits{id: {Nodes: nodes}}}})
	if len(snap.Pools[0].Nodes) != 2 {
		t.Errorf("the announced pool has the nodes %+v, want only the 2 configured ones", snap.Pools[0].Nodes)
	}
	if got := w.facts.status.Members.Members[0].UnknownPools; !slices.Equal(got, []core.PoolID{id, "typo"}) {
		t.Errorf("the agent's UnknownPools = %v, want [%s typo]", got, id)
	}
}

// While there is no leader, the table keeps the nodes of a service that was replaced by a signed
// service of the same name.
func TestUnannouncedNodeIsNotUsedAsALastResort(t *testing.T) {
	for _, owner := range []core.Ownership{core.Shared, core.Available} {
		cfg := twoNodes(1)
		w := NewWorld(Origin{})
		cfg.Pools[0].Announced = true
		cfg.Pools[0].Intent.Policy.Owner = owner
		steps(t, w, Configured{cfg})
		p := w.pools[0]
		signed := cfg.Pools[0]
		signed.Intent.Nodes = []core.Node{{ID: "c", Addr: "10.0.0.3:80", Weight: core.WeightOne}}
		p.configure(&signed)
		w.updatePool(2, p, nil)
		for _, key := range []*core.Key{nil, {Hash: 1}} {
			if a, obstacle := pick.Begin(&p.view, key, &pick.Request{}, 1, 2); obstacle == core.NoObstacle {
				t.Errorf("owner %v, key %v: the request goes to %s, want it refused", owner, key, a.Addr)
			}
		}
	}
}

func announcing(service core.ServiceID) Announcements {
	return Announcements{[]core.Announcement{{Service: service}}}
}

func TestAnnouncersAreReportedOncePerChange(t *testing.T) {
	s := joined(t, savedBy("me", "me"), noPools(), "agent, agent@2")
	want := func(when string, reports int) {
		t.Helper()
		s.want("reports after "+when, len(s.announced), reports)
		s.announced = nil
	}
	s.from("agent@2", announcing("copy"))
	want("an announcement under a duplicate name", 1)
	s.reach("agent")
	s.want("announcers after the duplicate has gone", s.announced, "[[]]")
	s.announced = nil
	s.from("agent", announcing("shop"))
	s.from("agent", announcing("blog"))
	want("two announcements", 2)
	s.run(2 * announceTimeout)
	s.reach("agent")
	want("no change", 0)
	s.do(MembersChanged{[]core.Member{s.self, nextProcess("agent")}})
	want("a restart", 1)
	s.reach("")
	s.run(2 * announceTimeout)
	want("a crash", 1)
	s.do(PeerMessage{nextProcess("agent"), State{Leaving: true}})
	want("a late leave message", 1)
}

func TestExpiredAnnouncementDoesNotReturnWhenItsAgentCrashes(t *testing.T) {
	s := joined(t, savedBy("me", "me"), noPools(), "agent")
	s.from("agent", announcing("shop"))
	s.do(MembersChanged{[]core.Member{s.self, nextProcess("agent")}})
	s.run(announceTimeout)
	s.reach("")
	s.want("announcers", s.announced[len(s.announced)-1], "[]")
}

func TestOnlyAgentsAreShownWithUnknownPools(t *testing.T) {
	s := joined(t, savedBy("me", "me p"), cacheConfig("a"), "agent, p")
	lists := Lists{Listings: []core.Listing{{Pool: "fn"}, {Pool: "typo"}}}
	s.from("agent", lists)
	s.from("p", lists)
	members := s.Status().Members.Members
	s.want("unknown pools of the agent", members[0].UnknownPools, "[typo]")
	s.want("unknown pools of the peer", members[2].UnknownPools, "[]")
}
