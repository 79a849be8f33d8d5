package control

import (
	"fmt"
	"slices"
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
	s.want("other shards", others, []core.PoolShards{{Pool: "fn", Shards: []core.NodeID{}, Differs: []string{"shards"}, AllRefused: true}})
}

func TestLeaderKeepsTheTableOfPeersThatHaveYetToSwitchToData(t *testing.T) {
	s := joined(t, savedBy("me", "me p"), roomsConfig("abc", withGrace), "p")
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
	newLists := Lists{Pools: []PoolList{{ID: "fn", Intent: moved.Pools[0].Intent}}}
	for _, late := range []core.MemberID{"first", "p"} { // the order of the names must not matter
		s := joined(t, savedBy("me", "first me p"), roomsConfig("abc", withShards("abc")), "first, p")
		s.from("first", newLists)
		s.from("p", newLists)
		s.from(late, listsWith("abc"))
		s.do(Configured{moved})
		s.want("the node may be dialed while one file is old", s.node("a").Reachable, false)
		s.want("another node may be dialed", s.node("b").Reachable, true)
		s.want("status names the member", strings.Contains(s.poolStatus().Data.Withheld["a"], " on "+string(late)), true)
		s.from(late, newLists)
		s.passChecks()
		s.want("the node may be dialed once all agree", s.node("a").Reachable, true)
		s.want("its address", s.node("a").Addr, restored)
	}
}

func withHTTPChecks(p *core.Pool) {
	p.Health.Kind = core.HealthHTTP
	p.Intent.Policy.HoldFor = time.Second
}

// triesTenantsAt reports whether the tenants of a node are sent to it.
func (s *stage) triesTenantsAt(id core.NodeID) bool {
	return s.pool().TriesTenantsAt(core.NodeRef(slices.IndexFunc(s.pool().Nodes, func(n core.NodeView) bool { return n.ID == id })))
}

func TestStoreIsTriedUnlessItsCheckDeclinesOrCannotConnect(t *testing.T) {
	slow := core.ProbeResult{Connected: true}
	declines := core.ProbeResult{Connected: true, MachineAnswered: true, Declined: true}
	s := newStage(t, Origin{})
	s.do(Configured{roomsConfig("ab", withShards("ab"), withHTTPChecks)})
	s.want("tried before its first check", s.triesTenantsAt("a"), false)
	s.passChecks()
	for _, step := range []struct {
		name    string
		result  core.ProbeResult
		isTried bool
	}{
		{"slow", slow, true},
		{"refused", checkIsRefused, false},
		{"404", core.ProbeResult{Connected: true, MachineAnswered: true}, true},
		{"503", declines, false},
		{"slow after a 503", slow, false},
		{"passed", core.ProbeResult{OK: true}, true},
	} {
		for range 4 {
			s.check("a", step.result)
			s.check("b", core.ProbeResult{OK: true})
			s.run(time.Second)
		}
		s.want(step.name, s.triesTenantsAt("a"), step.isTried)
	}
	s.check("ab", declines)
	s.run(time.Second)
	s.want("tried while all decline", s.triesTenantsAt("a"), false)
}

func TestStoreThatFailsWhileItsListIsStaleStaysOutUntilItIsConfirmed(t *testing.T) {
	s := standalone(t, roomsConfig("", withShards("ab"), fromPods))
	s.do(pods("ab", "", ""))
	s.passChecks()
	stale := pods("ab", "", "")
	stale.Stale = true
	s.do(stale)
	s.want("tried while it works", s.triesTenantsAt("a"), true)
	s.check("a", checkIsRefused)
	s.run(time.Second)
	s.check("ab", core.ProbeResult{OK: true}) // another store has taken the address
	s.run(time.Second)
	s.want("may be dialed after a failure", s.node("a").Reachable, false)
	s.want("the other may be dialed", s.node("b").Reachable, true)
	s.want("status gives the cause", strings.Contains(s.poolStatus().Data.Withheld["a"], "kubernetes:app is out of date"), true)
	s.do(pods("ab", "", ""))
	s.passChecks()
	s.want("may be dialed once it is confirmed", s.node("a").Reachable, true)
}

func TestOnlyAStoreWithANewAddressLosesItsConnections(t *testing.T) {
	s := standalone(t, roomsConfig("ab", withShards("ab")))
	a := s.node("a").Live
	b := s.node("b").Live
	moved := roomsConfig("ab", withShards("ab"))
	moved.Pools[0].Intent.Nodes[0].Addr = "10.9.9.9:80"
	s.do(Configured{moved})
	s.want("the moved store keeps its counters", s.node("a").Live == a, false)
	s.want("the other keeps them", s.node("b").Live == b, true)
	rerouted := *moved
	rerouted.TenantRoutes = map[core.PoolID]string{"fn": "other"}
	s.do(Configured{&rerouted})
	s.want("it keeps them with other routes", s.node("b").Live == b, false)
}

func withFrozenTable(p *core.Pool) {
	withShards("")(p)
	p.Intent.Frozen = true
}

// nodesOfTenants returns the node that each of some keys has, whatever its state.
func (s *stage) nodesOfTenants() (ids []core.NodeID) {
	t := s.pool().Table
	for i := range 300 {
		ids = append(ids, t.Roster[t.FirstHome(t.Hash.Sum(fmt.Append(nil, "org", i)))].ID)
	}
	return ids
}

func TestFrozenPoolKeepsEveryTenantInPlace(t *testing.T) {
	s := standalone(t, roomsConfig("abc", withGrace))
	s.passChecks()
	began := s.nodesOfTenants()
	held := &core.Config{Cluster: "test", Pools: []core.Pool{{ID: "fn", Held: true, Intent: core.Intent{Policy: core.Policy{Homes: 1}}}}}
	for _, step := range []struct {
		name string
		cfg  *core.Config
	}{
		{"frozen", roomsConfig("abc", withFrozenTable)},
		{"a node joins", roomsConfig("abcd", withFrozenTable)},
		{"a node leaves", roomsConfig("bcd", withFrozenTable)},
		{"the pool is held", held},
		{"the node returns", roomsConfig("abcd", withFrozenTable)},
	} {
		s.do(Configured{step.cfg})
		s.run(time.Minute)
		s.want(step.name+": nodes of the tenants", s.nodesOfTenants(), began)
		s.want(step.name+": kind", s.pool().Kind, core.KeepsData)
	}
	s.do(editsOf(core.PoolEdits{Holds: map[core.NodeID]core.Hold{"a": {Kind: core.Down}}}))
	s.do(Configured{roomsConfig("abcde", withFrozenTable)})
	s.want("nodes of the tenants while one is down", s.nodesOfTenants(), began)
}
