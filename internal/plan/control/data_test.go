package control

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

func withShards(letters string) poolChange {
	return func(p *core.Pool) {
		p.Settings.Keeps = core.KeepsData
		p.Settings.Moves = core.MoveSettings{}
		for _, r := range letters {
			p.Intent.Shards = append(p.Intent.Shards, core.NodeID(r))
		}
	}
}

func TestFollowerPlacesDataByItsOwnShards(t *testing.T) {
	s := ledBy(t, "p", roomsConfig("abc", withShards("ab")))
	s.do(s.laterManifest(1, roomsConfig("abc")))
	s.want("shards", s.pool().Table.Shards(), []core.NodeID{"a", "b"})
	s.from("p", listsWith("abc"))
	var others []core.PoolShards
	for _, m := range s.Status().Members.Members {
		if m.ID == "p" {
			others = m.OtherShards
		}
	}
	s.want("other shards", others, []core.PoolShards{{Pool: "fn", Shards: []core.NodeID{}}})
}

func TestLeaderKeepsTheTableOfPeersThatHaveYetToSwitchToData(t *testing.T) {
	s := joined(t, savedBy("me", "me p"), roomsConfig("abc", withTenants), "p")
	s.from("p", listsWith("abc"))
	before := s.pool().Table.Digest
	s.do(Configured{roomsConfig("abc", withShards("abc"))})
	s.want("its own table has shards", s.pool().Table.Sharded, true)
	s.want("the cluster's table", s.World().cluster.manifest.Tables["fn"], before)

	switched := listsWith("abc")
	switched.Pools[0].Intent.Shards = []core.NodeID{"a", "b", "c"}
	s.from("p", switched)
	s.want("the cluster's table after the switch", s.World().cluster.manifest.Tables["fn"], s.pool().Table.Digest)
}

func TestPeerWithTheSameShardsIsNotReported(t *testing.T) {
	s := ledBy(t, "p", roomsConfig("abc", withShards("ab")))
	same := listsWith("abc")
	same.Pools[0].Intent.Shards = []core.NodeID{"a", "b"}
	s.from("p", same)
	s.from("q", listsWith("abc"))
	withOtherShards := func() (ids []core.MemberID) {
		for _, m := range s.Status().Members.Members {
			if len(m.OtherShards) > 0 {
				ids = append(ids, m.ID)
			}
		}
		return ids
	}
	s.want("members with other shards", withOtherShards(), memberIDs("q"))
	s.reach("p")
	s.want("members with other shards after q has gone", withOtherShards(), memberIDs(""))
}

func TestOnlyAClusteredBalancerWithoutStateWaitsForPins(t *testing.T) {
	saved := savedBy("me", "me p").Manifest
	for name, c := range map[string]struct {
		change func(*Origin)
		waits  bool
	}{
		"without state":       {func(*Origin) {}, true},
		"with state":          {func(o *Origin) { o.Manifest = saved }, false},
		"with a shared store": {func(o *Origin) { o.Store = sharedStore }, false},
		"without seeds":       {func(o *Origin) { o.HasSeeds = false }, false},
		"without gossip":      {func(o *Origin) { o.Self.ID = "" }, false},
		"without data":        {func(o *Origin) { o.KeepsData = false }, false},
		"restarted while it waited": {func(o *Origin) {
			o.Manifest = saved
			o.Seat.LacksPins = true
		}, true},
	} {
		o := withoutState()
		c.change(&o)
		if got := newStage(t, o).World().LacksPins(); got != c.waits {
			t.Errorf("%s: LacksPins() = %t, want %t", name, got, c.waits)
		}
	}
}

// withoutState returns the Origin of a clustered balancer that keeps data, and has an empty state directory.
func withoutState() Origin { return Origin{Self: member("me"), HasSeeds: true, KeepsData: true} }

func TestBalancerRefusesKeysUntilItHasAllPins(t *testing.T) {
	allResponded := &SeedsChecked{Members: memberIDs("p q")}
	for _, c := range []struct {
		name    string
		p, q    string // the traits of their states
		seeds   *SeedsChecked
		refuses bool
	}{
		{"a peer with all pins has the same edits", "", "other-edits", nil, false},
		{"the peers with all pins have other edits", "other-edits", "other-edits", allResponded, true},
		{"new cluster", "lacks-pins", "lacks-pins", allResponded, false},
		{"new cluster, before the seeds are checked", "lacks-pins", "lacks-pins", nil, true},
		{"new cluster with a missing seed", "lacks-pins", "lacks-pins", &SeedsChecked{Missing: []string{"r:7946"}}, true},
		{"new cluster with a member that has yet to arrive", "lacks-pins", "lacks-pins", &SeedsChecked{Members: memberIDs("p q r")}, true},
		{"one peer with all pins has other edits", "lacks-pins", "other-edits", allResponded, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := joined(t, withoutState(), roomsConfig("ab", withShards("ab")), "p silent, q silent")
			s.do(editsOf(core.PoolEdits{}))
			s.want("refuses keys at first", s.pool().Minority, true)
			s.report("p", c.p)
			s.report("q", c.q)
			if c.seeds != nil {
				s.do(*c.seeds)
			}
			s.want("refuses keys", s.pool().Minority, c.refuses)
			s.run(time.Second)
			s.want("reports to its peers that it lacks pins", lastSent[State](s).LacksPins, c.refuses)
		})
	}
}

func TestStatusNamesTheSeedsForWhichABalancerWaits(t *testing.T) {
	s := joined(t, withoutState(), roomsConfig("ab", withShards("ab")), "p silent")
	s.do(editsOf(core.PoolEdits{}))
	for _, missing := range [][]string{{"q:7946", "r:7946"}, {"r:7946"}} {
		s.do(SeedsChecked{Missing: missing})
		s.run(time.Second)
		s.want("missing seeds", s.Status().Members.MissingSeeds, missing)
	}
	s.report("p", "")
	s.want("missing seeds once the pins have arrived", s.Status().Members.MissingSeeds, []string(nil))
}

func TestStatusListsEachPinnedNodeOnce(t *testing.T) {
	withPins := func(p *core.Pool) {
		p.Intent.Pins = []core.PinIntent{{Key: "x", Nodes: []core.NodeID{"c"}}, {Key: "y", Nodes: []core.NodeID{"a"}}, {Key: "z", Nodes: []core.NodeID{"c"}}}
	}
	s := standalone(t, roomsConfig("abc", withShards("ab"), withPins))
	s.want("pinned nodes", s.poolStatus().Data.PinnedNodes, []core.NodeID{"a", "c"})
}

func TestAbsentShardKeepsItsKeysAndLosesItsAddress(t *testing.T) {
	s := standalone(t, roomsConfig("", withShards("ab"), fromPods))
	s.do(pods("ab", "", ""))
	s.passChecks()
	before := s.pool().Table.Digest
	s.do(pods("b", "", ""))
	s.want("table", s.pool().Table.Digest, before)
	s.want("the node may be dialed", s.node("a").Reachable, false)
	s.want("nodes that are not ready", len(s.poolStatus().NotReady), 1)
}

func TestShardIsRefusedWhileBalancersGiveItDifferentAddresses(t *testing.T) {
	const restored = "10.9.9.9:80"
	moved := roomsConfig("abc", withShards("abc"))
	moved.Pools[0].Intent.Nodes[0].Addr = restored
	newLists := Lists{KnowsPorts: true, KnowsScopes: true, Pools: []PoolList{{ID: "fn", Intent: moved.Pools[0].Intent}}}
	for _, late := range []core.MemberID{"first", "p"} { // the order of the names must not matter
		s := joined(t, savedBy("me", "first me p"), roomsConfig("abc", withShards("abc")), "first, p")
		s.from("first", newLists)
		s.from("p", newLists)
		s.from(late, listsWith("abc"))
		s.do(Configured{moved})
		s.want("the node may be dialed while one file is old", s.node("a").Reachable, false)
		s.want("another node may be dialed", s.node("b").Reachable, true)
		s.want("the note names the member", strings.Contains(fmt.Sprint(s.poolStatus().Notes), " on "+string(late)), true)
		s.from(late, newLists)
		s.passChecks()
		s.want("the node may be dialed once all agree", s.node("a").Reachable, true)
		s.want("its address", s.node("a").Addr, restored)
	}
}

func TestStoreThatHasNeverRunGetsNoNewTenants(t *testing.T) {
	for hasRun, wantSlots := range map[bool]bool{false: false, true: true} {
		s := standalone(t, roomsConfig("abc", withTenants))
		s.passChecks()
		sleepers(s.pool())
		s.run(time.Second)
		s.do(Configured{roomsConfig("abcd", withTenants)})
		if hasRun {
			s.passChecks()
			s.run(time.Second)
		}
		for range 8 {
			s.check("abc", core.ProbeResult{OK: true})
			s.check("d", checkIsRefused)
			s.run(time.Second)
		}
		s.want(fmt.Sprint("the failed node has slots; it has run: ", hasRun), s.homeSlots()[3] > 0, wantSlots)
	}
}
