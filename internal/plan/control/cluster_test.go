package control

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/catchup"
)

// testCluster connects worlds by a network that delivers a message either at once or not at all.
type testCluster struct {
	t            *testing.T
	now          mono.Time
	balancers    map[core.MemberID]*testBalancer
	split        func(a, b core.MemberID) bool // nil means no partition
	log          []string
	blocked      []catchup.Kind                         // state that cannot be fetched
	relay        core.RelayUse                          // of the pool
	expectErrors bool                                   // error logs do not fail the test
	knownAs      func(by, of core.MemberID) core.Member // nil means that each member is known by its own name
}

type testBalancer struct {
	core.Member
	w         *World
	disk      disk
	snap      *core.Snapshot
	moved     int // keys whose home changed, over all snapshots
	probedNow []core.NodeID
	condition Condition
	wants     map[catchup.Kind][]catchup.Want
}

func newTestCluster(t *testing.T, ids ...core.MemberID) *testCluster {
	c := &testCluster{t: t, balancers: map[core.MemberID]*testBalancer{}}
	for i, id := range ids {
		m := core.Member{ID: id, Incarnation: core.Incarnation{byte(i + 1)}, Roles: core.Balancer, Addr: string(id) + ":7946"}
		c.balancers[id] = &testBalancer{Member: m, w: NewWorld(Origin{Self: m})}
	}
	return c
}

// memberAs returns the member of as gossip reports it to the balancer by.
func (c *testCluster) memberAs(by, of core.MemberID) core.Member {
	if c.knownAs != nil {
		return c.knownAs(by, of)
	}
	return c.balancers[of].Member
}

func (c *testCluster) reaches(a, b core.MemberID) bool {
	return a == b || c.split == nil || !c.split(a, b)
}

func (c *testCluster) ids() []core.MemberID {
	var ids []core.MemberID
	for id := range c.balancers {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// gossip sends each balancer the list of members that it can reach.
func (c *testCluster) gossip() {
	for _, id := range c.ids() {
		var reachable []core.Member
		for _, other := range c.ids() {
			if c.reaches(id, other) {
				reachable = append(reachable, c.memberAs(id, other))
			}
		}
		c.step(id, MembersChanged{reachable})
	}
}

func (c *testCluster) step(id core.MemberID, e Event) {
	me := c.balancers[id]
	for _, a := range me.w.Step(c.now, e) {
		switch a := a.(type) {
		case Publish:
			if me.snap != nil && len(me.snap.Pools) > 0 && len(a.Snapshot.Pools) > 0 {
				me.moved += moved(me.snap.Pools[0].Table, a.Snapshot.Pools[0].Table)
			}
			me.snap = a.Snapshot
		case Keep:
			me.disk.keep(a.Manifest, a.Tables)
		case PublishTopic:
			for _, other := range c.ids() {
				if other != id && c.reaches(id, other) {
					c.step(other, PeerMessage{c.memberAs(other, id), a.Body})
				}
			}
		case SetMissing:
			if me.wants == nil {
				me.wants = map[catchup.Kind][]catchup.Want{}
			}
			me.wants[a.Kind] = a.Wants
			defer c.fetch(id, a.Kind)
		case ProbeNow:
			me.probedNow = append(me.probedNow, a.Node)
		case Refuse:
			c.t.Fatalf("%s refused an event: %v", id, a.Err)
		case Log:
			if a.Level >= slog.LevelError && !c.expectErrors {
				c.t.Errorf("%s logged an unexpected error: %s %v", id, a.Message, a.Attrs)
			}
			c.log = append(c.log, fmt.Sprintf("%s: %s %v", id, a.Message, a.Attrs))
		}
	}
}

// fetch gets a balancer's missing state from the first reachable peer. Tests deliver edits themselves.
func (c *testCluster) fetch(id core.MemberID, kind catchup.Kind) {
	me := c.balancers[id]
	for _, want := range me.wants[kind] {
		ids := c.ids()
		i := slices.IndexFunc(ids, func(from core.MemberID) bool {
			return slices.Contains(want.From, c.memberAs(id, from).ID) && c.reaches(id, from)
		})
		if i < 0 || slices.Contains(c.blocked, kind) {
			continue
		}
		from, name := c.balancers[ids[i]], c.memberAs(id, ids[i]).ID
		switch kind {
		case catchup.Tables:
			o := from.disk.origin(0)
			c.step(id, ManifestReceived{o.Manifest, o.Tables})
		case catchup.Addresses:
			c.step(id, AddressesReceived{name, want.Version, from.w.Lend(me.w.UnknownNodes())})
		case catchup.GroupHistory:
			c.step(id, HistoriesReceived{name, from.w.Histories(c.now)})
		}
	}
}

// resendAll makes every balancer resend all its topics, as anti-entropy does after a partition.
func (c *testCluster) resendAll() {
	for _, id := range c.ids() {
		me := c.balancers[id]
		for _, other := range c.ids() {
			if other == id || !c.reaches(id, other) || me.w.cfg == nil {
				continue
			}
			c.step(other, PeerMessage{c.memberAs(other, id), me.w.cluster.lastState})
			c.step(other, PeerMessage{c.memberAs(other, id), me.w.cluster.ownLists(me.w.cfg, me.w.listings, me.w.tenantLists)})
			c.step(other, PeerMessage{c.memberAs(other, id), me.w.nodeReports()})
		}
	}
}

func (c *testCluster) run(ticks int) {
	for range ticks {
		c.now = c.now.Add(tickEvery)
		for _, id := range c.ids() {
			c.step(id, Tick{c.balancers[id].condition})
			c.fetch(id, catchup.Tables)
			c.fetch(id, catchup.Addresses)
		}
	}
}

// agreed returns the manifest that all balancers use, and fails the test if they differ.
func (c *testCluster) agreed() *core.Manifest {
	c.t.Helper()
	first := c.balancers[c.ids()[0]].w.cluster.manifest
	for _, id := range c.ids() {
		if m := c.balancers[id].w.cluster.manifest; m == nil || first == nil || m.Epoch != first.Epoch {
			c.t.Fatalf("%s has the manifest %+v and %s has %+v, want the same epoch; log:\n%s", c.ids()[0], first, id, m, strings.Join(c.log, "\n"))
		}
	}
	return first
}

// moved counts the slots whose first home differs between two tables.
func moved(a, b *core.Table) (n int) {
	for slot := range uint32(a.Slots()) {
		x, y := a.Row(slot)[0], b.Row(slot << (b.SlotBits - a.SlotBits))[0]
		if x == core.NoNode || y == core.NoNode || a.Roster[x].ID != b.Roster[y].ID {
			n++
		}
	}
	return n
}

func (c *testCluster) configure(nodes map[core.MemberID][]string) {
	for _, id := range c.ids() {
		cfg := twoNodes(1)
		cfg.Pools[0].Intent.Nodes = nil
		cfg.Pools[0].Settings.Relay = c.relay
		for _, n := range nodes[id] {
			cfg.Pools[0].Intent.Nodes = append(cfg.Pools[0].Intent.Nodes, core.Node{ID: core.NodeID(n), Addr: n + ":80", Weight: core.WeightOne,
				Sources: []core.Source{{Kind: "flag"}}})
		}
		c.step(id, Configured{cfg})
	}
}

func names(t *core.Table) string {
	var all []string
	for _, n := range t.Roster {
		if n.Weight > 0 {
			all = append(all, string(n.ID))
		}
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

func TestBalancersBootedAtOnceWithDifferentNodesEndWithOneTable(t *testing.T) {
	c := newTestCluster(t, "a", "b", "c")
	c.configure(map[core.MemberID][]string{"a": {"n1", "n2"}, "b": {"n2", "n3"}, "c": {"n4"}})
	c.gossip()
	c.resendAll()
	c.run(100)
	m := c.agreed()
	if len(m.Voters) != 3 || len(m.Unreachable) > 0 {
		t.Errorf("voters %v, unreachable %v; want 3 voters, all reachable", m.Voters, m.Unreachable)
	}
	for _, id := range c.ids() {
		p := &c.balancers[id].snap.Pools[0]
		if got := names(p.Table); got != "n1 n2 n3 n4" || p.ActiveNodes != 4 {
			t.Errorf("%s has the nodes %q, %d of them active; want n1 n2 n3 n4, all active", id, got, p.ActiveNodes)
		}
	}
}

func TestMajorityPartitionWinsAndItsKeysDoNotMove(t *testing.T) {
	c := newTestCluster(t, "a", "b", "c", "d", "e")
	all := []string{"n1", "n2", "n3", "n4"}
	c.configure(map[core.MemberID][]string{"a": all, "b": all, "c": all, "d": all, "e": all})
	c.gossip()
	c.resendAll()
	c.run(100)
	c.agreed()
	before := c.balancers["a"].disk.table("fn")

	small := func(id core.MemberID) bool { return id == "a" || id == "b" }
	c.split = func(x, y core.MemberID) bool { return small(x) != small(y) }
	c.gossip()
	c.run(10)
	edits := &core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": {Holds: map[core.NodeID]core.Hold{"n1": {Kind: core.Draining}}}}}
	for range 5 { // the minority builds many tables
		c.step("a", Edited{edits})
		c.step("b", Edited{edits})
		c.step("a", Edited{&core.Edits{Rev: 1}})
		c.step("b", Edited{&core.Edits{Rev: 1}})
	}
	for _, id := range c.ids() {
		c.balancers[id].moved = 0
	}
	if a := c.balancers["a"].w.cluster.manifest; a.Epoch.Term >= c.balancers["c"].w.cluster.manifest.Epoch.Term {
		t.Fatalf("the minority is at epoch %v and the majority at %v, want a lower term in the minority", a.Epoch, c.balancers["c"].w.cluster.manifest.Epoch)
	}
	c.split = nil
	c.gossip()
	c.resendAll()
	c.run(100)
	m := c.agreed()
	if len(m.Unreachable) > 0 || len(m.Voters) != 5 {
		t.Errorf("after the partition: voters %v, unreachable %v; want 5 voters, all reachable", m.Voters, m.Unreachable)
	}
	for _, id := range c.ids() {
		if n := c.balancers[id].moved; n > 0 || c.balancers[id].disk.table("fn").Digest != before.Digest {
			t.Errorf("%s: %d slots moved when the partition healed, want 0 and the same table as before the partition", id, n)
		}
	}
}

func TestBalancerLosingPeersOneByOneGainsNoMajority(t *testing.T) {
	all := []string{"n1", "n2", "n3", "n4"}
	for _, lost := range []core.MemberID{"a", "b", "c"} { // one of them leads
		c := newTestCluster(t, "a", "b", "c")
		c.configure(map[core.MemberID][]string{"a": all, "b": all, "c": all})
		c.gossip()
		c.resendAll()
		c.run(100)
		c.agreed()
		c.split = func(x, y core.MemberID) bool { return (x == lost) != (y == lost) }
		rest := slices.DeleteFunc(c.ids(), func(id core.MemberID) bool { return id == lost })
		one := c.balancers[rest[0]].Member
		two := c.balancers[rest[1]].Member
		alone := c.balancers[lost].Member
		c.step(lost, MembersChanged{[]core.Member{alone, two}}) // it has not yet noticed that two is unreachable as well
		c.run(10)
		for _, id := range rest {
			c.step(id, MembersChanged{[]core.Member{one, two}})
		}
		c.step(lost, MembersChanged{[]core.Member{alone}})
		c.run(10)
		if a, b := c.balancers[lost].w.cluster.manifest.Epoch, c.balancers[rest[0]].w.cluster.manifest.Epoch; a.Term >= b.Term {
			t.Errorf("isolated balancer %s is at epoch %v and the others at %v, want a lower term on %s", lost, a, b, lost)
		}
	}
}

func TestBalancersAgreeOnNodeFailure(t *testing.T) {
	c := newTestCluster(t, "a", "b", "c")
	all := []string{"n1", "n2", "n3", "n4"}
	c.configure(map[core.MemberID][]string{"a": all, "b": all, "c": all})
	c.gossip()
	c.resendAll()
	probe := func(id core.MemberID, node string, ok, refused bool) {
		c.step(id, Probed{core.ProbeResult{Pool: "fn", Node: core.NodeID(node), Addr: node + ":80", OK: ok, MachineAnswered: refused, Reason: "it"}})
	}
	dead := func(id core.MemberID, node string) bool {
		p := &c.balancers[id].snap.Pools[0]
		for i := range p.Nodes {
			if string(p.Nodes[i].ID) == node {
				return p.Liveness.IsDead(core.NodeRef(i))
			}
		}
		t.Fatalf("the snapshot of %s has no node %s", id, node)
		return false
	}
	for _, id := range c.ids() {
		for _, n := range all {
			probe(id, n, true, false)
		}
	}
	c.run(30)

	// A failed probe on one balancer does not move the node's keys.
	probe("a", "n1", false, false)
	c.run(30)
	for _, id := range c.ids() {
		if dead(id, "n1") {
			t.Errorf("%s considers n1 dead, although b and c reach it", id)
		}
	}
	if !slices.Contains(c.balancers["b"].probedNow, "n1") {
		t.Error("b did not probe n1 at once after a reported that n1 had failed")
	}
	// The node dies only when the last balancer's probe times out too.
	probe("b", "n1", false, false)
	c.run(30)
	if dead("a", "n1") {
		t.Error("a considers n1 dead, although c reaches it")
	}
	probe("c", "n1", false, false)
	c.run(1)
	for _, id := range c.ids() {
		if !dead(id, "n1") {
			t.Errorf("%s considers n1 alive, although no balancer reaches it", id)
		}
	}
	// A passed probe on one balancer revives the node for all.
	probe("b", "n1", true, false)
	c.run(11)
	for _, id := range c.ids() {
		if dead(id, "n1") {
			t.Errorf("%s considers n1 dead, although b reaches it again", id)
		}
	}
}

func TestNewLeaseHolderPublishesItsOwnEpoch(t *testing.T) {
	self := core.Member{ID: "a", Incarnation: core.Incarnation{1}, Roles: core.Balancer}
	w := NewWorld(Origin{Self: self, Store: core.StoreID{1}})
	w.Step(1, MembersChanged{[]core.Member{self}})
	w.Step(1, Configured{twoNodes(1)})
	var epochs []string
	var last core.Epoch
	for _, term := range []uint64{1, 1, 3} { // to control, the repeated term is a renewal
		for _, a := range w.Step(2, LeaseChanged{Term: term, Epoch: last}) {
			if p, ok := a.(Propose); ok {
				last = p.Epoch
				epochs = append(epochs, p.Epoch.String())
				w.Step(2, ManifestReceived(p))
			}
		}
	}
	if want := []string{"1.1.1-01000000", "1.3.1-01000000"}; !slices.Equal(epochs, want) {
		t.Errorf("proposed epochs %v, want %v", epochs, want)
	}
}

func TestDrainDeadlinePassesWhilePeerListsFailToBuild(t *testing.T) {
	a := core.Member{ID: "a", Incarnation: core.Incarnation{1}, Roles: core.Balancer}
	b := core.Member{ID: "b", Incarnation: core.Incarnation{2}, Roles: core.Balancer}
	lists := func(ids ...core.NodeID) Event {
		l := PoolList{ID: "fn"}
		for _, id := range ids {
			l.Intent.Nodes = append(l.Intent.Nodes, core.Node{ID: id, Addr: string(id) + ":80", Weight: core.WeightOne, Sources: []core.Source{{Kind: "file", From: "b"}}})
		}
		return PeerMessage{b, Lists{Pools: []PoolList{l}}}
	}
	w := NewWorld(Origin{Self: a})
	hold := core.Hold{Kind: core.Draining, Since: core.Stamp{Wall: 1}, Deadline: time.Second}
	snap, _ := steps(t, w, Configured{twoNodes(1)}, MembersChanged{[]core.Member{a, b}}, lists(),
		Edited{&core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": {Holds: map[core.NodeID]core.Hold{"a": hold}}}}})
	if snap.Pools[0].Nodes[0].AdminState != core.AdminDraining {
		t.Fatalf("node a is %+v, want it draining", snap.Pools[0].Nodes[0])
	}
	table := w.cluster.tables["fn"]
	roster := table.Roster
	table.Roster = append(slices.Clone(roster), slices.Repeat([]core.RosterNode{{Weight: 1}}, core.MaxNodes-len(roster))...) // the roster is full
	if _, log := steps(t, w, lists("c")); len(log) != 1 {
		t.Fatalf("a peer's list that overflows the roster logged %q, want one line", log)
	}
	w.Step(mono.Time(time.Minute), Tick{})
	table.Roster = roster
	for _, x := range w.Step(mono.Time(time.Minute), lists()) {
		if p, ok := x.(Publish); ok {
			snap = p.Snapshot
		}
	}
	if !snap.Pools[0].Nodes[0].Cut {
		t.Errorf("after the drain deadline, node a is %+v, want Cut", snap.Pools[0].Nodes[0])
	}
}

func TestLeavingAgentIsNotLoggedAsAStoreMismatch(t *testing.T) {
	a := core.Member{ID: "a", Incarnation: core.Incarnation{1}, Roles: core.Balancer}
	ag := core.Member{ID: "ag", Incarnation: core.Incarnation{2}, Roles: core.Agent}
	w := NewWorld(Origin{Self: a, Store: core.StoreID{1}})
	if _, log := steps(t, w, MembersChanged{[]core.Member{a, ag}}, PeerMessage{ag, State{Leaving: true}}); len(log) > 0 {
		t.Errorf("a leaving agent caused the log lines %q, want none", log)
	}
	if steps(t, w, MembersChanged{[]core.Member{a}}); !w.cluster.willNotReturn("ag") {
		t.Error("willNotReturn = false for an agent that has left, want true")
	}
}

// The nodes of an unreachable balancer or agent stay for exactly ten minutes, even if other timers
// fire meanwhile or the leader changes.
func TestNodeListsOfSilentMembersExpire(t *testing.T) {
	for _, of := range []struct {
		role   core.Roles
		others []core.MemberID
	}{{core.Balancer, []core.MemberID{"a"}}, {core.Balancer, []core.MemberID{"a", "b", "c"}}, {core.Agent, []core.MemberID{"a", "b", "c"}}} {
		c := newTestCluster(t, append(of.others, "d")...)
		role := of.role
		c.balancers["d"].Roles = role
		c.gossip()
		c.configure(map[core.MemberID][]string{"a": {"n0", "n1"}, "b": {"n0", "n1"}, "c": {"n0", "n1"}, "d": {"n0", "n1", "n2"}})
		for _, split := range []func(a, b core.MemberID) bool{func(x, y core.MemberID) bool { return (x == "a") != (y == "a") && len(of.others) > 1 }, nil} {
			c.split = split // makes b the leader, while a still ticks first
			c.gossip()
			c.resendAll()
			c.run(100)
		}
		if all := names(c.balancers["a"].disk.table("fn")); all != "n0 n1 n2" {
			t.Fatalf("role %v: while d is reachable, the table has %s, want n0 n1 n2", role, all)
		}
		delete(c.balancers, "d")
		c.gossip()
		c.run(10)
		c.step("a", Probed{core.ProbeResult{Pool: "fn", Node: "n1", Addr: "n1:80", Reason: "it"}}) // sets an earlier timer
		c.run(int(voterSilence/tickEvery) - 100)
		if all := names(c.balancers["a"].disk.table("fn")); all != "n0 n1 n2" {
			t.Errorf("role %v: just before ten minutes, the table has %s, want n0 n1 n2", role, all)
		}
		c.run(200)
		for range 2 {
			for _, id := range c.ids() {
				if all := names(c.balancers[id].disk.table("fn")); all != "n0 n1" {
					t.Errorf("role %v: after ten minutes, the table of %s has %s, want n0 n1 (balancers: %v)", role, id, all, c.ids())
				}
			}
			delete(c.balancers, "b") // a leads
			c.gossip()
			c.run(10)
		}
	}
}

func TestSuspicionsAreClearedWhenNodesAreRemoved(t *testing.T) {
	c := newTestCluster(t, "a", "b")
	c.gossip()
	c.configure(map[core.MemberID][]string{"a": {"n0", "n1"}, "b": {"n0", "n1"}})
	c.resendAll()
	c.run(100)
	for _, id := range c.ids() {
		c.step(id, Probed{core.ProbeResult{Pool: "fn", Node: "n1", Addr: "n1:80", Reason: "it"}})
	}
	c.run(20)
	if n := len(c.balancers["a"].w.cluster.reported); n != 1 {
		t.Fatalf("after the failed probes, %d nodes are reported, want 1", n)
	}
	c.configure(map[core.MemberID][]string{"a": {"n0"}, "b": {"n0"}})
	c.run(20)
	for _, id := range c.ids() {
		w := c.balancers[id].w
		for _, p := range w.cluster.peers {
			if len(w.cluster.reported)+len(p.reports) > 0 {
				t.Errorf("after n1 was removed, %s has the reported nodes %v and from %s the reports %v; want none", id, w.cluster.reported, p.member.ID, p.reports)
			}
		}
	}
}

func TestLeavingAgentIsNotAFailure(t *testing.T) {
	self := core.Member{ID: "a", Incarnation: core.Incarnation{1}, Roles: core.Balancer}
	agent := core.Member{ID: "b", Incarnation: core.Incarnation{2}, Roles: core.Agent}
	w := NewWorld(Origin{Self: self, Store: core.StoreID{1}})
	w.Step(1, MembersChanged{[]core.Member{self, agent}})
	for _, a := range w.Step(1, PeerMessage{agent, State{Leaving: true}}) {
		if l, ok := a.(Log); ok {
			t.Errorf("a leaving agent caused the log line %q, want none", l.Message)
		}
	}
	w.Step(2, MembersChanged{[]core.Member{self}})
	if all := w.cluster.knownMembers(); len(all) != 1 {
		t.Errorf("knownMembers = %v after the agent left, want only the balancer", all)
	}
}

func TestReadOnlyBalancerDoesNotLead(t *testing.T) {
	c := newTestCluster(t, "a", "b", "c")
	for _, id := range c.ids() {
		c.step(id, Configured{twoNodes(1)})
	}
	c.gossip()
	c.resendAll()
	c.run(100)
	prev := c.agreed()
	first := c.balancers["a"].w.cluster.leader()
	c.balancers[first].condition.ReadOnly = true
	c.run(2)
	edits := &core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": {Homes: 2}}}
	for _, id := range c.ids() {
		if id != first {
			c.step(id, Edited{edits})
		}
	}
	c.run(10)
	for _, id := range c.ids() {
		if l := c.balancers[id].w.cluster.leader(); l == first {
			t.Errorf("%s still follows the read-only balancer %s, want another leader", id, first)
		}
		if id != first && !c.balancers[id].w.inForce(core.SetHomes{Pool: "fn"}) {
			t.Errorf("SetHomes is not in effect on the writable balancer %s", id)
		}
	}
	if now := c.agreed(); now.Epoch == prev.Epoch {
		t.Error("the epoch is unchanged after an edit, want a new manifest from a writable leader")
	}
	for _, id := range c.ids() {
		c.balancers[id].condition.ReadOnly = true
	}
	if c.run(2); c.balancers["a"].w.cluster.leader() != c.balancers["b"].w.cluster.leader() {
		t.Error("a and b follow different leaders while all balancers are read-only")
	}
}

// Two balancers restart after the third became unreachable, so neither has its node list.
func TestSilentVotersNodesStayInTableAfterRestart(t *testing.T) {
	c := newTestCluster(t, "a", "b", "c")
	c.configure(map[core.MemberID][]string{"a": {"n1", "n2"}, "b": {"n1", "n2"}, "c": {"n1", "n2", "n3"}})
	c.gossip()
	c.resendAll()
	c.run(100)
	c.agreed()
	c.split = func(a, b core.MemberID) bool { return a == "c" || b == "c" }
	c.gossip()
	c.run(30)
	for i, id := range []core.MemberID{"a", "b"} {
		me := c.balancers[id]
		me.Member.Incarnation = core.Incarnation{byte(10 + i)}
		o := me.disk.origin(byte(10 + i))
		o.Self = me.Member
		me.w = NewWorld(o)
	}
	c.gossip()
	c.configure(map[core.MemberID][]string{"a": {"n1", "n2"}, "b": {"n1", "n2"}, "c": {"n1", "n2", "n3"}})
	c.resendAll()
	c.run(100)
	for _, id := range []core.MemberID{"a", "b"} {
		if w := c.balancers[id].w; !w.inForce(core.SetWeight{Pool: "fn", Node: "n1"}) || names(w.cluster.tables["fn"]) != "n1 n2 n3" {
			t.Errorf("%s has the nodes %q, want n1 n2 n3 and no change reported as pending", id, names(w.cluster.tables["fn"]))
		}
	}
}

// One balancer configures the pool differently, as during a rolling reload, and another change is
// still pending.
func TestPreviewWorksWhileConfigurationsDiffer(t *testing.T) {
	c := newTestCluster(t, "a", "b")
	for _, id := range c.ids() {
		c.step(id, Configured{twoNodes(1)})
	}
	c.gossip()
	c.resendAll()
	c.run(100)
	lead := c.balancers["a"].w.cluster.leader()
	follow := map[core.MemberID]core.MemberID{"a": "b", "b": "a"}[lead]
	leader := c.balancers[lead]
	follower := c.balancers[follow]
	cfg := twoNodes(2)
	cfg.Pools[0].Intent.Pins = []core.PinIntent{{Key: "/x", Nodes: []core.NodeID{"a"}}}
	cfg.Pools[0].Intent.Policy.Homes++
	c.step(follow, Configured{cfg})
	pins := func(keys ...string) *core.Edits {
		e := core.PoolEdits{Weights: map[core.NodeID]uint32{"a": 2 * core.WeightOne}}
		for _, k := range keys {
			e.Pins = append(e.Pins, core.PinIntent{Key: k, Nodes: []core.NodeID{"b"}})
		}
		return &core.Edits{Rev: uint64(len(keys)), Pools: map[core.PoolID]core.PoolEdits{"fn": e}}
	}
	c.step(follow, Edited{pins("/mine", "/other")})
	mine := []core.Change{core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: "/mine"}}, core.SetWeight{Pool: "fn", Node: "a"}}
	for _, ch := range mine {
		if follower.w.inForce(ch) {
			t.Errorf("inForce(%T) = true before the leader has the edit, want false", ch)
		}
	}
	c.step(lead, Edited{pins("/mine")})
	for _, ch := range mine {
		if !follower.w.inForce(ch) || !leader.w.inForce(ch) {
			t.Errorf("inForce(%T) = false on a balancer after the leader applied the edit, want true on both", ch)
		}
	}
	if follower.w.inForce(core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: "/other"}}) {
		t.Error("inForce = true for a pin that only the follower has, want false")
	}
	gone := core.RemovePin{Pool: "fn", Key: "/mine"}
	c.step(follow, Edited{pins("/other", "/third", "/fourth")})
	if follower.w.inForce(gone) {
		t.Error("inForce(RemovePin) = true before the leader has the edit, want false")
	}
	c.step(lead, Edited{pins("/other", "/third")})
	if !follower.w.inForce(gone) {
		t.Error("inForce(RemovePin) = false after the leader applied the edit, want true")
	}
}
