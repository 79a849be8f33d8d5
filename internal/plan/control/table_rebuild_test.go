package control

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// steps feeds events to w, and returns the last snapshot and all log messages.
func steps(t *testing.T, w *World, events ...Event) (snap *core.Snapshot, log []string) {
	t.Helper()
	for _, e := range events {
		for _, a := range w.Step(1, e) {
			switch a := a.(type) {
			case Publish:
				snap = a.Snapshot
			case Refuse:
				t.Fatal(a.Err)
			case Log:
				log = append(log, a.Message)
			}
		}
	}
	return snap, log
}

func TestRetiredListenerAndOldSnapshotsKeepTheirSettings(t *testing.T) {
	cfg := twoNodes(1)
	cfg.Listeners = []core.Listener{{ID: 1, Name: "web", Settings: core.ListenerSettings{MaxConns: 7}, FieldNames: []string{"x-key"},
		Routes: []*core.Route{{Name: "r", PoolID: "fn"}, {Name: "s", PoolID: "other", Pool: 1}}, ByValue: &core.ValueIndex{}, ByHost: &core.HostIndex{}, ByPath: &core.PathIndex{}}}
	cfg.Pools = append(cfg.Pools, cfg.Pools[0])
	cfg.Pools[1].ID = "other"
	w := NewWorld(newOrigin(1))
	before, _ := steps(t, w, Configured{cfg})
	if v := before.Listeners[1]; v.ByHost == nil || v.ByPath == nil || v.ByValue == nil || v.Settings.MaxConns != 7 || !slices.Equal(v.FieldNames, []string{"x-key"}) || v.Retired {
		t.Errorf("configured listener: %+v; want its indexes, MaxConns 7, the field x-key, and not retired", v)
	}

	without := *cfg
	without.Listeners = nil
	without.Pools = []core.Pool{cfg.Pools[1]}
	after, _ := steps(t, w, Configured{&without})
	v := after.Listeners[1]
	if v.Name != "web" || v.Settings.MaxConns != 7 || !slices.Equal(v.FieldNames, []string{"x-key"}) || !v.Retired || len(v.Routes) != 1 || v.Routes[0].Name != "s" || v.Routes[0].Pool != 0 {
		t.Errorf("removed listener: %+v; want it retired, with its name and settings, and only route s to pool 0", v)
	}
	if v.ByHost != nil || v.ByPath != nil || v.ByValue != nil {
		t.Error("the retired listener kept its route indexes, which include a removed route")
	}
	if r := before.Listeners[1].Routes; len(r) != 2 || r[1].Pool != 1 {
		t.Errorf("routes of the earlier snapshot: %+v, want them unchanged: 2 routes, the second to pool 1", r)
	}
}

func TestRetiredListenerFollowsSuccessorOnItsAddress(t *testing.T) {
	for _, x := range []struct {
		was, now string
		follows  bool
	}{
		{":80", "10.0.0.1:80", true},
		{"10.0.0.1:80", "[::]:80", true},
		{"0.0.0.0:80", "localhost:80", true},
		{"localhost:80", "localhost:80", true},
		{":80", ":81", false},
		{"10.0.0.1:80", "10.0.0.2:80", false},
		{":0", ":0", false},
		{"unix:/run/a", "unix:/run/b", false},
	} {
		cfg := twoNodes(1)
		cfg.Listeners = []core.Listener{{ID: 0, Name: "old", Address: x.was, Routes: []*core.Route{{Name: "r", PoolID: "fn"}}}}
		w := NewWorld(newOrigin(1))
		steps(t, w, Configured{cfg})
		moved := *cfg
		moved.Listeners = []core.Listener{{ID: 1, Name: "new", Address: x.now, FieldNames: []string{"x-key"}, Routes: []*core.Route{{Name: "s", PoolID: "fn"}}, ByHost: &core.HostIndex{}, ByPath: &core.PathIndex{}}}
		snap, _ := steps(t, w, Configured{&moved})
		v := snap.Listeners[0]
		if follows := v.Routes[0].Name == "s"; follows != x.follows || follows != (len(v.FieldNames) == 1) || follows != (v.ByHost != nil) || follows != (v.ByPath != nil) || v.Name != "old" || !v.Retired {
			t.Errorf("address %s replaced by %s: the old listener is %+v; want it retired, and using the new routes, fields and indexes = %t",
				x.was, x.now, v, x.follows)
		}
	}
}

func TestChangeToAnyTableInputIsDetected(t *testing.T) {
	for name, change := range map[string]func(*core.Intent){
		"a name":              func(in *core.Intent) { in.Nodes[1].ID = "z" },
		"a weight":            func(in *core.Intent) { in.Nodes[1].Weight = 5 },
		"a zone":              func(in *core.Intent) { in.Nodes[1].Zone = "z" },
		"a hold":              func(in *core.Intent) { in.Nodes[1].Holds = []core.Hold{{Kind: core.Draining}} },
		"an added node":       func(in *core.Intent) { in.Nodes = append(in.Nodes, core.Node{ID: "c", Addr: "c:80", Weight: 5}) },
		"a pin's key":         func(in *core.Intent) { in.Pins[0].Key = "l" },
		"a pin's nodes":       func(in *core.Intent) { in.Pins[0].Nodes = []core.NodeID{"b"} },
		"a pin's homes":       func(in *core.Intent) { in.Pins[1].Homes = 2 },
		"a removed pin":       func(in *core.Intent) { in.Pins = in.Pins[:1] },
		"the number of homes": func(in *core.Intent) { in.Policy.Homes = 2 },
	} {
		w := NewWorld(newOrigin(1))
		config := func() *core.Config {
			cfg := twoNodes(1)
			cfg.Pools[0].Intent.Pins = []core.PinIntent{{Key: "k", Nodes: []core.NodeID{"a"}}, {Key: "m", Homes: 1}}
			return cfg
		}
		changed := config()
		change(&changed.Pools[0].Intent)
		first, _ := steps(t, w, Configured{config()})
		same, _ := steps(t, w, Configured{config()})
		second, _ := steps(t, w, Configured{changed})
		if first.Pools[0].Table != same.Pools[0].Table {
			t.Errorf("%s: an identical configuration produced a new table", name)
		}
		if first.Pools[0].Table.Digest == second.Pools[0].Table.Digest {
			t.Errorf("the table digest is the same after a change to the input (%s), want a new table", name)
		}
	}
	w := NewWorld(newOrigin(1))
	elsewhere := twoNodes(1)
	elsewhere.Cluster = "elsewhere"
	first, _ := steps(t, w, Configured{twoNodes(1)})
	if second, _ := steps(t, w, Configured{elsewhere}); first.Pools[0].Table.Hash == second.Pools[0].Table.Hash {
		t.Error("the table's hash key is the same after the cluster was renamed, want a new one")
	}
}

// restored returns the Origin of a process that has one stored table.
func restored(t *core.Table) Origin {
	o := newOrigin(2)
	o.Manifest = &core.Manifest{Epoch: t.Epoch, Tables: map[core.PoolID]core.Digest{t.Pool: t.Digest}}
	o.Tables = []*core.Table{t}
	return o
}

func TestSuccessorOfARestoredTableKeepsItsEra(t *testing.T) {
	first, _ := steps(t, NewWorld(newOrigin(1)), Configured{twoNodes(1)})
	before := *first.Pools[0].Table
	before.Epoch = core.Epoch{Era: 3, Term: 9, Seq: 1}
	given := before
	w := NewWorld(restored(&given))
	snap, _ := steps(t, w, Configured{twoNodes(1)})
	if got := snap.Pools[0].Table; got.Epoch != before.Epoch || got.Digest != before.Digest {
		t.Errorf("after a restart without changes, the table is %v at epoch %v, want %v at %v", got.Digest, got.Epoch, before.Digest, before.Epoch)
	}
	three := twoNodes(1)
	three.Pools[0].Intent.Nodes = append(three.Pools[0].Intent.Nodes, core.Node{ID: "c", Addr: "10.0.0.3:80", Weight: core.WeightOne})
	snap, _ = steps(t, w, Configured{three})
	if got, want := snap.Pools[0].Table, (core.Epoch{Era: 3, Term: 9, Seq: 2, Leader: core.Incarnation{2}}); got.Epoch != want || len(got.Roster) != 3 {
		t.Errorf("after adding a node: epoch %v, roster %v; want %v and 3 nodes", got.Epoch, got.Roster, want)
	}
	if !reflect.DeepEqual(given, before) {
		t.Error("the world modified the restored table in place")
	}
}

func TestRosterKeepsOnlyRecentAndBusyRemovedNodes(t *testing.T) {
	const size, rollouts = 32, 14
	w := NewWorld(newOrigin(1))
	name := func(i int) core.NodeID { return core.NodeID(fmt.Sprint("pod-", i)) }
	for r := range rollouts {
		cfg := twoNodes(byte(r))
		in := &cfg.Pools[0].Intent
		in.Nodes = nil
		for i := r * size; i < (r+1)*size; i++ {
			in.Nodes = append(in.Nodes, core.Node{ID: name(i), Addr: fmt.Sprint("10.0.0.1:", i+1), Weight: core.WeightOne})
		}
		w.Step(mono.Time(time.Duration(r+1)*routineGap), Configured{cfg})
		w.pools[0].allNodes[name(0)].live.Conns.Store(1)
	}
	p := w.pools[0]
	if want := size + core.MinRemovedNodes; len(p.table.Roster) != want || len(p.allNodes) != want {
		t.Errorf("the roster has %d nodes and the pool %d, want %d", len(p.table.Roster), len(p.allNodes), want)
	}
	for i := size*rollouts - core.MinRemovedNodes; i < size*rollouts; i++ {
		if p.allNodes[name(i)] == nil {
			t.Fatalf("the recent node %s was forgotten", name(i))
		}
	}
}

// Nodes that leave with the next table still need their entries, so a roster can be full.
func TestUnusableRestoredTableIsDiscarded(t *testing.T) {
	first, _ := steps(t, NewWorld(newOrigin(1)), Configured{twoNodes(1)})
	full := *first.Pools[0].Table
	full.Roster = slices.Clone(full.Roster)
	for i := len(full.Roster); i < core.MaxNodes; i++ {
		full.Roster = append(full.Roster, core.RosterNode{ID: core.NodeID(fmt.Sprint("gone-", i)), Weight: 1})
	}
	cfg := twoNodes(2)
	cfg.Pools[0].Intent.Nodes[1].ID = "new"
	snap, log := steps(t, NewWorld(restored(&full)), Configured{cfg})
	if p := snap.Pools[0]; len(p.Nodes) != 2 || p.Table.Epoch.Compare(full.Epoch) <= 0 {
		t.Errorf("pool after restoring a full roster: %+v; want 2 nodes and an epoch after %v", p, full.Epoch)
	}
	if len(log) == 0 || !strings.Contains(log[0], "cannot build on the restored table") {
		t.Errorf("log: %q, want \"cannot build on the restored table\" first", log)
	}
}

func TestSourcesOfOneKindAreIndependent(t *testing.T) {
	c := core.Node{ID: "c", Addr: "10.0.0.3:80", Weight: core.WeightOne}
	from := func(member core.MemberID, nodes ...core.Node) Event {
		return Listed{core.Listing{Source: core.Source{Kind: "agent", From: member}, Pool: "fn", Nodes: nodes}}
	}
	w := NewWorld(newOrigin(1))
	steps(t, w, Configured{twoNodes(1)}, from("m1", c), from("m2", c))
	if s := w.facts.Status(1).Pools[0].Nodes[2].Sources; !reflect.DeepEqual(s, []string{"agent"}) {
		t.Errorf("sources of node c = %v, want [agent]", s)
	}
	snap, _ := steps(t, w, from("m1"))
	if n := snap.Pools[0].Nodes; len(n) != 3 || n[2].AdminState != core.AdminUp {
		t.Errorf("while m2 still lists c, the nodes are %+v; want 3, with c up", n)
	}
	snap, _ = steps(t, w, from("m1", c), from("m2"), from("m1"))
	if n := snap.Pools[0].Nodes[2]; n.AdminState != core.AdminDown || n.Cut {
		t.Errorf("when no source lists c, it is %+v; want it down but not cut", n)
	}
}

func TestAssembleNumbersListenersByPosition(t *testing.T) {
	cfg := twoNodes(1)
	cfg.Listeners = []core.Listener{{Name: "one", ID: 5}, {Name: "two", ID: 5}}
	snap, err := Assemble(cfg)
	if err != nil || len(snap.Listeners) != 2 || snap.Listeners[1].Name != "two" || cfg.Listeners[0].ID != 5 {
		t.Errorf("Assemble = %+v, %v; want 2 listeners numbered by position, and the configuration unchanged", snap, err)
	}
}

func TestAnnouncedServicesAndUnchangedNodesAreNotLoggedAsChanges(t *testing.T) {
	s := standalone(t, cacheConfig(""))
	for _, digest := range []byte{1, 1, 2} {
		cfg := cacheConfig("")
		cfg.Digest = core.Digest{digest}
		cfg.Announced = []core.AnnounceRule{{}}
		s.do(Configured{cfg})
	}
	s.wantLogged("configuration applied", 2)
	empty := podListing("prod", 1, 1)
	empty.Nodes = []core.Node{}
	s.do(Listed{empty}, Listed{podListing("prod", 2, 2, "a")}, Listed{podListing("prod", 3, 3, "a")})
	s.wantLogged("listing applied", 1)
}

func TestRepeatedPollPublishesNothingUnlessListingsAreOrdered(t *testing.T) {
	for scope, want := range map[string]int{"": 2, "prod": 3} {
		s := joined(t, savedBy("me", "me"), cacheConfig(""), "")
		s.do(Listed{podListing(scope, 0, 1, "a")}, Listed{podListing(scope, 0, 2, "a")})
		s.want("Lists messages with scope "+scope, len(allSent[Lists](s)), want)
	}
}

func TestRouteToAMissingPoolIsRefused(t *testing.T) {
	cfg := noPools()
	cfg.Listeners = []core.Listener{{Name: "web", Routes: []*core.Route{{PoolID: "fn"}}}}
	if _, err := Assemble(cfg); err == nil {
		t.Error("Assemble = nil, want an error")
	}
}

func TestChangesAreRefusedWhileNoTableCanBeBuilt(t *testing.T) {
	s := ledBy(t, "p", roomsConfig("a"))
	s.do(Configured{roomsConfig("a", func(p *core.Pool) { p.Intent.Policy.Homes = 0 })}) // a follower builds no table
	s.reach("q")
	s.wantLogged("failed to rebuild tables", 1)
	for _, e := range []Event{editsOf(core.PoolEdits{Nodes: nodesOf("b")}), Listed{listingOf("dns", "b")}} {
		s.want(fmt.Sprintf("%T is refused", e), s.Step(e) != nil, true)
	}
	s.want("published digest of the edits", lastSent[State](s).Edits, core.Digest{})
}
