package control

import (
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

// Each balancer recognizes only its own address. Unless they exchange the results, requests loop
// between them.
func TestAllBalancersLeaveOutEachOthersListeners(t *testing.T) {
	c := newTestCluster(t, "a", "b", "c")
	for id, b := range c.balancers {
		finder := func(*core.Config) func(string) string {
			return func(address string) string { return map[string]string{string(id) + ":80": "web"}[address] }
		}
		b.w = NewWorld(Origin{Self: b.Member, ListenerFinder: finder})
	}
	c.configure(map[core.MemberID][]string{"a": {"n1"}, "b": {"n1"}, "c": {"n1"}})
	c.gossip()
	c.resendAll()
	c.run(100)
	listing := core.Listing{Source: core.Source{Kind: "dns:app:80"}, Pool: "fn"}
	for _, name := range []string{"a", "b", "c", "n2"} {
		listing.Nodes = append(listing.Nodes, core.Node{ID: core.NodeID(name), Addr: name + ":80", Weight: core.WeightOne})
	}
	c.step("b", Listed{listing})
	c.run(100)
	c.agreed()
	for id, b := range c.balancers {
		if got := names(b.w.cluster.tables["fn"]); got != "n1 n2" {
			t.Errorf("the table of %s has %s, want n1 n2", id, got)
		}
	}
	notes := c.balancers["a"].w.poolOf("fn").notes
	for _, want := range []string{"a:80 is this balancer's own listener web", "c:80 is a listener of balancer c"} {
		if !slices.ContainsFunc(notes, func(note string) bool { return strings.Contains(note, want) }) {
			t.Errorf("no note contains %q: %q", want, notes)
		}
	}
}

func TestConfiguredNodesOfPeersMayBeListeners(t *testing.T) {
	c := newTestCluster(t, "a", "b")
	for _, b := range c.balancers {
		finder := func(*core.Config) func(string) string { return func(string) string { return "inner" } }
		b.w = NewWorld(Origin{Self: b.Member, ListenerFinder: finder})
	}
	c.configure(map[core.MemberID][]string{"a": {"n1"}, "b": {"n2"}})
	c.gossip()
	c.resendAll()
	c.run(100)
	c.agreed()
	if got := names(c.balancers["a"].w.cluster.tables["fn"]); got != "n1 n2" {
		t.Errorf("the table has %s, want n1 n2", got)
	}
}

// listeningOn81 returns a balancer for which every address with port 81 is its own listener.
func listeningOn81(t *testing.T) *stage {
	o := savedBy("me", "me p")
	o.ListenerFinder = func(*core.Config) func(string) string {
		return func(address string) string { return map[bool]string{true: "web"}[strings.HasSuffix(address, ":81")] }
	}
	return joined(t, o, cacheConfig("", withPorts("api")), "p")
}

func TestNodeIsLeftOutIfItsNamedPortIsAListener(t *testing.T) {
	s := listeningOn81(t)
	listing := listingOf("dns", "ab")
	listing.Nodes[1].Ports = map[string]uint16{"api": 82}
	listing.Unready = []core.UnreadyNode{{Node: nodesOf("c")[0], Terminating: true, Serving: true}}
	s.do(Listed{listing})
	s.from("p", Lists{Listings: []core.Listing{listingFrom(listing, "p"), listingOf("file", "d")}})
	s.want("table", s.tableNodes(), "b d")
	s.want("notes", len(s.poolStatus().Notes), 2)
	s.want("published listeners", lastSent[Lists](s).OwnListeners, "[a:81 c:81]")
	_, listings := s.World().ClusterConfig()
	s.want("nodes in ClusterConfig", listings[0].Nodes, listing.Nodes[1:])
}

func TestNotesAboutListenersAreLimited(t *testing.T) {
	s := listeningOn81(t)
	s.do(Listed{listingOf("dns", "abcdefghijkl")})
	s.want("notes", len(s.poolStatus().Notes), maxLeftOutNotes)
}
