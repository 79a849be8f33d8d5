package control

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

// fleetConfig returns a configuration with a node for each letter. Upper-case nodes are draining.
func fleetConfig(owner core.Ownership, nodes string) *core.Config {
	cfg := twoNodes(1)
	p := &cfg.Pools[0]
	p.Intent.Nodes = nil
	p.Intent.Policy.Owner = owner
	p.Settings.Moves = core.MoveSettings{Rate: 600, PerMinute: 100}
	for _, r := range nodes {
		n := core.Node{ID: core.NodeID(r | ' '), Addr: string(r|' ') + ":80", Weight: core.WeightOne, Sources: []core.Source{{Kind: "flag"}}}
		if r < 'a' {
			n.Holds = []core.Hold{{Kind: core.Draining, Cause: "agent"}}
		}
		p.Intent.Nodes = append(p.Intent.Nodes, n)
	}
	return cfg
}

// fleetCensus returns a census of 2,048 connections.
func fleetCensus() Counted {
	slots := make([]uint32, 4096)
	for i := 0; i < len(slots); i += 8 {
		slots[i] = 4
	}
	return Counted{[]core.Census{{Pool: "fn", Slots: slots, Ranges: rangesOf(slots)}}}
}

func newFleet(t *testing.T, owner core.Ownership, ids ...core.MemberID) *testCluster {
	c := newTestCluster(t, ids...)
	c.gossip()
	c.all(Configured{fleetConfig(owner, "ab")})
	c.all(fleetCensus())
	c.run(60)
	return c
}

func (c *testCluster) all(e Event) {
	for _, id := range c.ids() {
		c.step(id, e)
	}
}

func (c *testCluster) moves(id core.MemberID) *core.MovesStatus {
	return c.balancers[id].w.facts.Status(c.now).Pools[0].Moves
}

func TestNextLeaderFinishesARebalance(t *testing.T) {
	c := newFleet(t, core.Available, "lb1", "lb2", "lb3")
	c.all(Configured{fleetConfig(core.Available, "abc")})
	c.run(65)
	if s := c.moves("lb3"); s.Rebalance != "running" || s.Connections != 6144 || s.Nodes[2].Connections == 0 || s.Nodes[2].Connections > 1300 {
		t.Fatalf("during the rebalance: %+v; want it running, 6144 connections, and 1 to 1300 of them on the new node", s)
	}
	delete(c.balancers, c.balancers["lb3"].w.cluster.leader())
	c.gossip()
	c.run(50)
	if s := c.moves("lb3"); s.Rebalance != "idle" || s.Nodes[2].Connections < 1290 || c.balancers["lb3"].snap.Pools[0].Pace != (core.Pace{Rate: 300}) {
		t.Errorf("under the next leader: %+v; want the rebalance idle, at least 1290 connections on the new node, and a rate of 300", s)
	}
}

func TestABalancerOnStandbyLeavesTheRateToOthers(t *testing.T) {
	c := newFleet(t, core.Available, "lb1", "lb2", "lb3")
	for i, want := range [][3]int{{30, 285, 285}, {15, 15, 570}, {200, 200, 200}} {
		c.step(c.ids()[i], Counted{})
		c.run(2)
		for j, id := range c.ids() {
			if got := int(c.balancers[id].snap.Pools[0].Pace.Rate); got != want[j] {
				t.Errorf("%d balancers without connections: %s has the move rate %d, want %d", i+1, id, got, want[j])
			}
		}
	}
}

func TestAnyBalancerStopsAndStartsARebalance(t *testing.T) {
	c := newFleet(t, core.Available, "lb1", "lb2", "lb3")
	c.step("lb3", RebalanceAsked{Pool: "fn", Stop: true})
	c.all(Configured{fleetConfig(core.Available, "abc")})
	if c.run(80); c.moves("lb1").Rebalance != "stopped" || c.moves("lb1").Nodes[2].Connections > 0 {
		t.Errorf("after the stop: %+v; want the rebalance stopped, and no connections on the new node", c.moves("lb1"))
	}
	c.step("lb2", RebalanceAsked{Pool: "fn"})
	if c.run(60); c.moves("lb3").Rebalance != "idle" || c.moves("lb3").Nodes[2].Connections < 1940 {
		t.Errorf("after the start: %+v; want the rebalance idle, and at least 1940 connections on the new node", c.moves("lb3"))
	}
}

func TestADrainKeepsItsPaceOverAnUpgrade(t *testing.T) {
	c := newFleet(t, core.Available, "lb1")
	b := c.balancers["lb1"]
	draining := Configured{fleetConfig(core.Available, "Ab")}
	c.all(draining)
	c.run(5)
	origin := b.disk.origin(9)
	origin.Self.ID = "lb1"
	b.w = NewWorld(origin)
	c.all(draining)
	c.run(2)
	c.all(fleetCensus())
	c.run(15)
	if p := &b.snap.Pools[0]; p.Table.Roster[0].Closed || p.Nodes[0].EffectiveWeight != 0 || c.moves("lb1").Nodes[0].Connections == 0 {
		t.Errorf("during the drain: roster %+v, moves %+v; want node a open, with weight 0 and connections left", p.Table.Roster, c.moves("lb1"))
	}
	if c.run(20); !b.snap.Pools[0].Table.Roster[0].Closed {
		t.Errorf("node a is still open when the drain should be over; moves: %+v", c.moves("lb1"))
	}
}

func TestProgressOfADrainCountsFromItsStart(t *testing.T) {
	c := newFleet(t, core.Available, "lb1")
	open := func(a int) []core.MoveProgress {
		census := fleetCensus()
		census.Pools[0].Nodes = map[core.NodeID]int{"a": a, "b": 2048 - a}
		c.all(census)
		c.run(6)
		return slices.DeleteFunc(slices.Clone(c.moves("lb1").Progress), func(p core.MoveProgress) bool { return p.Node == "" })
	}
	if got := open(1000); len(got) != 0 {
		t.Errorf("progress before the drain = %+v, want none", got)
	}
	c.all(Configured{fleetConfig(core.Available, "Ab")})
	for _, left := range []int{900, 300} {
		if got, want := open(left), []core.MoveProgress{{Node: "a", Left: left, Total: 1000}}; !slices.Equal(got, want) {
			t.Errorf("progress of the drain = %+v, want %+v", got, want)
		}
	}
	if got := open(0); len(got) != 0 {
		t.Errorf("progress after the drain = %+v, want none", got)
	}
}

func TestMinorityRefusesStrictKeysAndMovesWaitToSettle(t *testing.T) {
	c := newFleet(t, core.Strict, "lb1", "lb2", "lb3")
	view := func(id core.MemberID) *core.PoolView { return &c.balancers[id].snap.Pools[0] }
	c.expectErrors = true
	c.split = func(a, b core.MemberID) bool { return a == "lb1" || b == "lb1" }
	c.gossip()
	if c.run(5); !view("lb1").Minority || view("lb2").Minority {
		t.Errorf("Minority is %v on the isolated lb1 and %v on lb2, want true and false", view("lb1").Minority, view("lb2").Minority)
	}
	c.split = nil
	c.gossip()
	c.resendAll()
	if c.run(45); view("lb1").Minority || !view("lb1").Pace.Paused || !view("lb2").Pace.Paused {
		t.Errorf("just after the partition healed, lb1 has %+v; want no minority, and moves paused on lb1 and lb2", view("lb1"))
	}
	if c.run(10); view("lb1").Pace.Paused {
		t.Error("moves are still paused 5.5 s after the partition healed")
	}
}

func TestProbedMemoryOverridesAgentReport(t *testing.T) {
	c := newFleet(t, core.Available, "lb1", "lb2")
	cfg := fleetConfig(core.Available, "ab")
	cfg.Pools[0].Health.Kind = core.HealthHTTP
	c.all(Configured{cfg})
	agent := core.Member{ID: "agent", Incarnation: core.Incarnation{9}}
	c.all(MembersChanged{[]core.Member{c.balancers["lb1"].Member, c.balancers["lb2"].Member, agent}})
	c.all(PeerMessage{agent, []core.MemoryReport{{Pool: "fn", Node: "a", Used: 0.8}, {Pool: "fn", Node: "b", Used: 0.8}}})
	c.step("lb2", Probed{core.ProbeResult{Pool: "fn", Node: "b", Addr: "b:80", OK: true, Memory: 0.301}})
	c.run(15)
	if n := c.moves("lb1").Nodes; !n[0].Full || n[1].Memory != 0.3 || n[1].Full {
		t.Errorf("nodes: %+v; want a full by the agent's report, and b at the probed 0.3 and not full", n)
	}
}

func TestMessageForManyLargePoolsIsLimited(t *testing.T) {
	var ranges core.KeyRanges
	for i := range core.KeyRange(1_000_000) {
		ranges = append(ranges, i)
	}
	own := slices.Repeat([]core.Census{{Ranges: ranges}}, 3)
	g := Groups{Pools: own}
	g.limitRanges(3)
	if got := [...]bool{g.Pools[1].Ranges.HasFine(), g.Pools[2].Ranges.HasFine(), own[2].Ranges.HasFine()}; got != [...]bool{true, false, true} {
		t.Errorf("fine ranges in the second pool, the third, and the third's original = %v, want [true false true]", got)
	}
}

func TestMessageLimitAllowsForSlotsAndPeers(t *testing.T) {
	census := core.Census{Slots: slices.Repeat([]uint32{76}, core.MaxCensusSlots)}
	for i := range core.KeyRange(500_000) {
		census.Ranges = append(census.Ranges, i*33)
	}
	for _, c := range []struct{ pools, balancers int }{{12, 3}, {2, 50}} {
		g := Groups{Pools: slices.Repeat([]core.Census{census}, c.pools)}
		g.limitRanges(c.balancers)
		body, err := json.Marshal(g)
		if limit := min(4<<20, 64<<20/c.balancers); err != nil || len(body) > limit || !g.Pools[0].Ranges.HasFine() {
			t.Errorf("%+v: %d bytes, error %v; want at most %d, with fine ranges in the first pool", c, len(body), err, limit)
		}
	}
}

func TestUnchangedPoolIsSkippedButFollowsPeers(t *testing.T) {
	census := fleetCensus()
	for i := range core.KeyHash(2000) {
		census.Pools[0].Ranges = append(census.Pools[0].Ranges, core.FineRange(i<<48))
	}
	c := newFleet(t, core.Available, "lb1", "lb2")
	for _, b := range c.balancers {
		b.w.pools[0].conf.Settings.Moves.Remember = time.Hour
	}
	c.step("lb1", census)
	c.run(int(20 * time.Second / tickEvery))
	for id, b := range c.balancers {
		b.w.Histories(c.now) // the periodic save must not cause an observation
		if !b.w.skipsGroups(c.now, b.w.pools[0]) {
			t.Errorf("%s still observes the unchanged pool", id)
		}
	}
	c.step("lb2", RebalanceAsked{Pool: census.Pools[0].Pool, Stop: true})
	c.run(10)
	if got := c.moves("lb1").Rebalance; got != "stopped" {
		t.Errorf("rebalance = %q, want the peer's state, stopped", got)
	}
}

func TestWhenRequiredOnlyAnOperatorStartsARebalance(t *testing.T) {
	c := newFleet(t, core.Available, "lb1")
	cfg := fleetConfig(core.Available, "abc")
	cfg.Pools[0].Settings.Moves.WhenRequired = true
	cfg.Pools[0].Settings.Moves.Every = 10 * time.Second
	c.all(Configured{cfg})
	c.run(300)
	if s := c.moves("lb1"); s.Rebalance != "idle" || s.Nodes[2].Connections != 0 {
		t.Fatalf("after a join: %+v; want no rebalance, and no connection on the new node", s)
	}
	c.all(RebalanceAsked{Pool: "fn"})
	c.run(100)
	if s := c.moves("lb1"); s.Nodes[2].Connections < 600 {
		t.Errorf("after the operator's command: %+v; want a third of 2,048 connections on the new node", s)
	}
}

func TestRestartKeepsAUsableTableOfRoomsUntilTheCensusArrives(t *testing.T) {
	o := withTable(t, savedBy("me", "me"), roomsConfig("abC"))
	for name, c := range map[string]struct {
		cfg   *core.Config
		waits bool
	}{
		"a drain":        {roomsConfig("Ab"), true},
		"a removed node": {roomsConfig("b"), false},
		"a downed node":  {roomsConfig("Ab", func(p *core.Pool) { p.Intent.Nodes[0].Holds[0].Kind = core.Down }), false},
		"another policy": {roomsConfig("Ab", withStrictOwners), false},
		"no moves":       {cacheConfig("Ab", withOwners), false},
		"a new node":     {roomsConfig("abd"), true},
	} {
		s := joined(t, o, c.cfg, "")
		s.run(time.Second)
		s.want("the table is kept with "+name, s.pool().Table == o.Tables[0], c.waits)
		_, err := s.World().fork(s.now, core.SetWeight{Pool: "fn", Node: "b", Weight: 5}).try()
		if c.waits && err == nil {
			t.Errorf("with %s, a preview succeeds before the census, want an error", name)
		}
		s.run(time.Second)
		s.want("the table is kept for 2 s with "+name, s.pool().Table == o.Tables[0], false)
	}
}

// HTTP requests leave no trace in the census, so their slots only seem empty.
func TestFullNodeLosesUnusedSlotsOnlyInAPoolOfRawConnections(t *testing.T) {
	for protocol, want := range map[core.ListenProtocol]bool{core.ServesTCP: true, core.ServesHTTP: false} {
		cfg := roomsConfig("ab", func(p *core.Pool) { p.Health.Kind = core.HealthHTTP })
		cfg.Listeners = []core.Listener{{Name: "in", Settings: core.ListenerSettings{Protocol: protocol}, Routes: []*core.Route{{PoolID: "fn"}}}}
		s := standalone(t, cfg)
		s.check("a", core.ProbeResult{OK: true, Memory: 0.8})
		s.run(time.Second)
		s.want(fmt.Sprint("the full node has no slots with protocol ", protocol), s.poolStatus().Nodes[0].Slots == 0, want)
	}
}

func TestRoomsOfAFailedNodeDoNotAllReturnAtOnce(t *testing.T) {
	s := standalone(t, roomsConfig("ab"))
	s.openRooms()
	s.check("a", checkIsRefused)
	s.run(time.Second)
	s.want("connections of the dead node", s.connectionsOf(0), 0)
	s.deliverCheck("a", checkPasses)
	for slot, connections := range roomsCensus().Pools[0].Slots {
		if p := s.pool(); connections > 0 && p.Table.SlotOwner(p.Liveness, uint32(slot)) == 0 {
			t.Fatalf("the room in slot %d has returned with the node's first passed check, want it to wait", slot)
		}
	}
}

func TestDrainTakesTwoStepsASecondAndThenRests(t *testing.T) {
	cfg := roomsConfig("ab", func(p *core.Pool) { p.Settings.Moves.Rate = 100 })
	cfg.Pools = append(cfg.Pools, roomsConfig("z", func(p *core.Pool) { p.ID = "other" }).Pools...)
	s := standalone(t, cfg)
	census := roomsCensus()
	census.Pools = append(census.Pools, core.Census{Pool: "other", Waiting: 1})
	s.do(census, editsWithDrain("a", 1, 0))
	before := s.disk.manifest.Epoch.Seq
	s.run(time.Second)
	s.want("tables in a second", s.disk.manifest.Epoch.Seq-before, 2)
	s.run(5 * time.Second)
	s.want("the drained node is closed", s.pool().Table.Roster[0].Closed, true)
	drained := s.pool().Table
	s.rebuilds = 0
	s.run(2 * time.Second)
	s.want("rebuilds after the drain", s.rebuilds, 0)
	s.do(Configured{cfg})
	s.want("table after a reload", s.pool().Table.Digest, drained.Digest)
}

func TestDrainThatWaitsForIdleRoomsCausesNoRebuilds(t *testing.T) {
	s := standalone(t, roomsConfig("ab", func(p *core.Pool) { p.Settings.Moves.WhenIdle = true }))
	s.do(roomsCensus(), editsWithDrain("a", 1, 0))
	s.run(2 * time.Second)
	s.rebuilds = 0
	s.run(2 * time.Second)
	s.want("rebuilds", s.rebuilds, 0)
	s.do(editsOf(core.PoolEdits{Holds: map[core.NodeID]core.Hold{"a": {Kind: core.Down}}}))
	s.want("the node is closed once it is taken down", s.pool().Table.Roster[0].Closed, true)
}

func TestOnlyALeaderWithACurrentTablePlansSteps(t *testing.T) {
	cfg := roomsConfig("ab", func(p *core.Pool) { p.Settings.Moves.Rate = 100 })
	for name, s := range map[string]*stage{"a follower": ledBy(t, "p", cfg), "a leader whose store is slow": leaseHolder(t, cfg)} {
		s.do(roomsCensus(), editsWithDrain("a", 1, 0))
		s.run(time.Second)
		s.rebuilds = 0
		s.run(time.Second)
		s.want("rebuilds of "+name, s.rebuilds, 0)
	}
}

func TestRestartMovesNoRoomBeforeTheCensusIsComplete(t *testing.T) {
	o := withTable(t, savedBy("me", "me"), roomsConfig("ab"))
	s := joined(t, o, roomsConfig("Ab"), "")
	s.do(roomsCensus())
	s.rebuilds = 0
	s.run(time.Second)
	s.want("rebuilds", s.rebuilds, 0)
}

func TestMovesDoNotShortenTheBackoffAfterAFailedFirstProposal(t *testing.T) {
	s := joined(t, withStore(savedBy("p", "me p")), roomsConfig("ab"), "p")
	s.takeLease()
	s.run(settledAfter)
	s.crowd()
	s.do(RebalanceAsked{Pool: "fn"}, ProposalFailed{s.proposals[0].Manifest.Epoch})
	s.run(proposeRetry / 2)
	s.want("proposals", len(s.proposals), 1)
}
