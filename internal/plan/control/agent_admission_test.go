package control

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

func listsOfAgent(agent core.Member, addresses string) Lists {
	l := core.Listing{Source: core.Source{Kind: "agent", From: agent.ID}, Pool: "fn"}
	for address := range strings.FieldsSeq(addresses) {
		l.Nodes = append(l.Nodes, core.Node{ID: core.NodeID(address), Addr: address, Weight: core.WeightOne})
	}
	return Lists{Listings: []core.Listing{l}}
}

func ownsAddresses(list ...string) func() []netip.Addr {
	return func() (all []netip.Addr) {
		for _, text := range list {
			all = append(all, netip.MustParseAddr(text))
		}
		return all
	}
}

func TestAgentAddsOnlyTheNodesThatItMay(t *testing.T) {
	const offered = "10.0.0.5:80 10.0.0.1:9999 192.0.2.1:9999 127.0.0.1:80 [::1]:80 localhost:80 app.internal:80 unix:/run/app.sock"
	for _, c := range []struct {
		agent    string
		noAgents bool
		want     int
		note     string
	}{
		{"10.0.0.5:7946", false, 2, "leads to a balancer's own machine"},
		{"10.0.0.5:7946", true, 0, `add the entry "agents"`},
		{"127.0.0.1:7947", false, 8, ""},
		{"192.0.2.1:7947", false, 8, ""},
		{"127.0.0.1:7947", true, 0, `add the entry "agents"`},
	} {
		self := core.Member{ID: "lb", Roles: core.Balancer, Incarnation: core.Incarnation{1}, Addr: "10.0.0.1:7946"}
		agent := core.Member{ID: "app", Roles: core.Agent, Incarnation: core.Incarnation{2}, Addr: c.agent}
		cfg := cacheConfig("a")
		cfg.Pools[0].NoAgents = c.noAgents
		w := NewWorld(Origin{Self: self, MachineAddresses: ownsAddresses("10.0.0.1", "192.0.2.1")})
		steps(t, w, Configured{cfg}, MembersChanged{[]core.Member{self, agent}}, PeerMessage{agent, listsOfAgent(agent, offered)})
		p := w.poolOf("fn")
		notes := strings.Join(p.notes, "\n")
		if got := len(p.conf.Intent.Nodes) - 1; got != c.want || !strings.Contains(notes, c.note) || (c.note == "" && notes != "") {
			t.Errorf("agent at %s, NoAgents %t: %d of its nodes are used, with the notes %q; want %d and %q", c.agent, c.noAgents, got, notes, c.want, c.note)
		}
	}
}

func TestHostNameOfARemoteAgentMayNotLeadToABalancer(t *testing.T) {
	a := core.Member{ID: "a", Roles: core.Balancer, Incarnation: core.Incarnation{1}, Addr: "10.0.0.1:7946"}
	b := core.Member{ID: "b", Roles: core.Balancer, Incarnation: core.Incarnation{2}, Addr: "10.0.0.2:7946"}
	for at, isRemote := range map[string]bool{"10.0.0.5:7946": true, "10.0.0.1:7947": false} {
		agent := core.Member{ID: "app", Roles: core.Agent, Incarnation: core.Incarnation{3}, Addr: at}
		w := NewWorld(Origin{Self: a, MachineAddresses: ownsAddresses("10.0.0.1", "192.0.2.1")})
		steps(t, w, Configured{cacheConfig("x")}, MembersChanged{[]core.Member{a, b, agent}}, PeerMessage{b, Lists{}}, PeerMessage{agent, listsOfAgent(agent, "app.internal:80")})
		nodes := w.poolOf("fn").allNodes
		targets := w.probeTargets()
		probed := targets[slices.IndexFunc(targets, func(t core.Target) bool { return t.Node == "app.internal:80" })]
		for text, isOfBalancer := range map[string]bool{"10.0.0.5": false, "127.0.1.1": true, "::": true, "::ffff:192.0.2.1": true, "10.0.0.2": true} {
			ip := netip.MustParseAddr(text)
			want := isRemote && isOfBalancer
			if got := nodes["app.internal:80"].live.OffLimits().Has(ip); got != want || probed.OffLimits.Has(ip) != want {
				t.Errorf("agent at %s: %s is off limits for requests: %t, for checks: %t; want %t", at, ip, got, probed.OffLimits.Has(ip), want)
			}
			if nodes["x"].live.OffLimits().Has(ip) {
				t.Errorf("agent at %s: %s is off limits for the file's node", at, ip)
			}
		}
	}
}

// Only b knows its second address, and only b's file lists nodes for the pool.
func TestAllBalancersAdmitTheSameNodesOfAnAgent(t *testing.T) {
	a := core.Member{ID: "a", Roles: core.Balancer, Incarnation: core.Incarnation{1}, Addr: "10.0.0.1:7946"}
	b := core.Member{ID: "b", Roles: core.Balancer, Incarnation: core.Incarnation{2}, Addr: "10.0.0.2:7946"}
	agent := core.Member{ID: "app", Roles: core.Agent, Incarnation: core.Incarnation{3}, Addr: "10.0.0.5:7946"}
	for noAgents, want := range map[bool]int{false: 1, true: 0} {
		events := []Event{MembersChanged{[]core.Member{a, b, agent}}, PeerMessage{agent, listsOfAgent(agent, "10.0.0.5:80 10.0.0.2:80 192.0.2.2:80")}}
		cfg := cacheConfig("x")
		cfg.Pools[0].NoAgents = noAgents
		ofB := NewWorld(Origin{Self: b, MachineAddresses: ownsAddresses("10.0.0.2", "192.0.2.2")})
		steps(t, ofB, slices.Concat([]Event{Configured{cfg}}, events)...)
		ofA := NewWorld(Origin{Self: a, MachineAddresses: ownsAddresses("10.0.0.1")})
		steps(t, ofA, slices.Concat([]Event{Configured{cacheConfig("x")}}, events, []Event{PeerMessage{b, ofB.cluster.ownLists(cfg, nil, nil)}})...)
		for name, w := range map[string]*World{"a": ofA, "b": ofB} {
			if got := w.poolOf("fn").conf.Intent.Nodes; len(got)-1 != want {
				t.Errorf("NoAgents %t on b: balancer %s has the nodes %v, want %d of the agent", noAgents, name, got, want)
			}
		}
	}
}

func TestRemoteAgentCannotAnnounceABalancersAddress(t *testing.T) {
	self := core.Member{ID: "lb", Roles: core.Balancer, Incarnation: core.Incarnation{1}, Addr: "10.0.0.1:7946"}
	agent := core.Member{ID: "app", Roles: core.Agent, Incarnation: core.Incarnation{2}, Addr: "10.0.0.5:7946"}
	services := []core.Announcement{{Service: "own", Addr: "10.0.0.5:80"}, {Service: "other", Addr: "192.0.2.1:9999"}}
	w := NewWorld(Origin{Self: self, MachineAddresses: ownsAddresses("192.0.2.1")})
	steps(t, w, Configured{cacheConfig("a")}, MembersChanged{[]core.Member{self, agent}}, PeerMessage{agent, Announcements{Services: services}})
	if got := w.announcers[0].OfBalancers; !slices.Equal(got, []string{"192.0.2.1:9999"}) {
		t.Errorf("OfBalancers = %q, want only 192.0.2.1:9999", got)
	}
}
