package control

import (
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

const testGrace = 10 * time.Second

func graceConfig(owner core.Ownership, nodes string) Configured {
	cfg := fleetConfig(owner, nodes)
	cfg.Pools[0].Settings.Moves.Grace = testGrace
	cfg.Pools[0].Settings.Moves.Remember = time.Hour
	return Configured{cfg}
}

// newGraceFleet returns a cluster with the nodes a and b, and no connections yet.
func newGraceFleet(t *testing.T, ids ...core.MemberID) *testCluster {
	c := newTestCluster(t, ids...)
	c.gossip()
	c.all(graceConfig(core.Available, "ab"))
	c.runFor(6 * time.Second)
	return c
}

func (c *testCluster) runFor(d time.Duration) { c.run(int(d / tickEvery)) }

func (c *testCluster) failA(refused bool) {
	for range 3 {
		c.all(Probed{core.ProbeResult{Pool: "fn", Node: "a", Addr: "a:80", MachineAnswered: refused, Reason: "failed"}})
		c.run(1)
	}
	for i := 0; !refused && i < 4; i++ { // silence counts only if it lasts while another node responds
		c.all(Probed{core.ProbeResult{Pool: "fn", Node: "b", Addr: "b:80", OK: true}})
		c.runFor(time.Second)
		c.all(Probed{core.ProbeResult{Pool: "fn", Node: "a", Addr: "a:80", Reason: "failed"}})
	}
}

func (c *testCluster) pool(id core.MemberID) *core.PoolView { return &c.balancers[id].snap.Pools[0] }

func (c *testCluster) wantDeadA(when string, want bool) {
	c.t.Helper()
	for _, id := range c.ids() {
		if got := c.pool(id).Liveness.IsDead(0); got != want {
			c.t.Errorf("%s: on %s, IsDead(a) = %v, want %v", when, id, got, want)
		}
	}
}

func TestFailedNodeKeepsItsGroupsForTheGraceTime(t *testing.T) {
	c := newGraceFleet(t, "lb1", "lb2", "lb3")
	c.step("lb2", fleetCensus())
	c.runFor(time.Second)
	c.failA(true)
	c.runFor(testGrace - time.Second)
	c.wantDeadA("within the grace time", false)
	if n := c.moves("lb3").Nodes[0]; n.Unhealthy != core.UnhealthyInGrace || n.Connections == 0 || n.Full {
		t.Errorf("status of node a: %+v; want it in its grace time, with connections, and not full", n)
	}
	c.runFor(2 * time.Second)
	c.wantDeadA("after the grace time", true)
}

func TestNodeWithoutGroupsGetsNoGraceTime(t *testing.T) {
	c := newGraceFleet(t, "lb1", "lb2")
	c.failA(true)
	c.wantDeadA("at once", true)
}

func TestPinnedKeyWithoutConnectionsWaitsForItsNode(t *testing.T) {
	c := newGraceFleet(t, "lb1", "lb2")
	cfg := graceConfig(core.Available, "ab")
	cfg.Pools[0].Intent.Pins = []core.PinIntent{{Key: "acme", Nodes: []core.NodeID{"a"}}}
	c.all(cfg)
	c.runFor(time.Second)
	p := c.pool("lb2")
	p.Live.NoteUse(p.Table.Hash.Sum([]byte("acme")))
	c.runFor(5 * time.Second)

	c.failA(true)
	c.runFor(testGrace - time.Second)
	c.wantDeadA("within the grace time", false)
	if got := c.moves("lb1").Nodes[0].Groups; got != 1 {
		t.Errorf("node a has %d groups, want 1", got)
	}
	c.runFor(2 * time.Second)
	c.wantDeadA("after the grace time", true)
}

func TestNodeWithLiveConnectionsIsFullNotDead(t *testing.T) {
	for _, refused := range []bool{true, false} {
		c := newGraceFleet(t, "lb1", "lb2", "lb3")
		c.step("lb3", fleetCensus())
		live := c.pool("lb3").Nodes[0].Live // only one balancer has connections
		live.Conns.Store(100)
		c.runFor(time.Second)
		c.failA(refused)
		for range 6 {
			if !refused { // a node that times out stays alive only through traffic
				live.LastData.Store(c.now)
			}
			c.runFor(testGrace)
		}
		c.wantDeadA("with connections", false)
		if n := c.moves("lb1").Nodes[0]; n.Unhealthy != core.UnhealthyServing || !n.Full {
			t.Errorf("refused %v: status of node a: %+v; want UnhealthyServing and Full", refused, n)
		}
		live.Conns.Store(0)
		c.runFor(testGrace + time.Second)
		c.wantDeadA("without connections", true)
	}
}

func TestOpenConnectionsDoNotKeepASilentNodeAlive(t *testing.T) {
	c := newGraceFleet(t, "lb1")
	c.all(fleetCensus())
	c.pool("lb1").Nodes[0].Live.Conns.Store(100)
	c.pool("lb1").Nodes[0].Live.LastData.Store(c.now)
	c.runFor(time.Second)
	c.failA(false)
	c.runFor(testGrace + time.Second)
	c.wantDeadA("after the grace time", true)
}

// sleepers returns keys whose only connection was too short for a census.
func sleepers(p *core.PoolView) (keys []core.KeyHash) {
	for i := range 100 {
		keys = append(keys, p.Table.Hash.Sum([]byte{byte(i)}))
		p.Live.NoteUse(keys[i])
	}
	return keys
}

func (c *testCluster) owners(id core.MemberID, keys []core.KeyHash) (owners []core.NodeRef) {
	for _, k := range keys {
		owners = append(owners, c.pool(id).Table.Owner(nil, k))
	}
	return owners
}

func TestSleepersSurviveReplacingEveryBalancer(t *testing.T) {
	c := newGraceFleet(t, "lb1", "lb2")
	keys := sleepers(c.pool("lb2"))
	began := c.owners("lb1", keys)
	c.runFor(time.Minute)
	for i, id := range c.ids() {
		m := c.balancers[id].Member
		m.Incarnation[1] = byte(i + 1)
		c.balancers[id] = &testBalancer{Member: m, w: NewWorld(Origin{Self: m})}
		c.gossip()
		c.resendAll()
		c.step(id, graceConfig(core.Available, "ab"))
		c.runFor(time.Minute)
	}
	c.all(graceConfig(core.Available, "abc"))
	c.runFor(time.Minute)
	if got := c.owners("lb1", keys); !slices.Equal(got, began) || c.pool("lb1").ActiveNodes != 3 {
		t.Errorf("owners of the sleeping groups: %v, want %v as before, and 3 active nodes", got, began)
	}
}

func TestSleepersSurviveARestartWithOtherNodes(t *testing.T) {
	c := newGraceFleet(t, "lb1")
	b := c.balancers["lb1"]
	keys := sleepers(c.pool("lb1"))
	began := c.owners("lb1", keys)
	origin := b.disk.origin(9)
	origin.Self.ID, origin.Histories = "lb1", b.w.Histories(c.now)
	b.w = NewWorld(origin)
	c.all(graceConfig(core.Available, "acd"))
	c.runFor(time.Minute)
	for i, owner := range c.owners("lb1", keys) {
		if began[i] == 0 && owner != 0 {
			t.Fatalf("a sleeping group left node a for node %d", owner)
		}
	}
}

func TestStrictBalancerWithoutStateWaitsForASeed(t *testing.T) {
	c := newTestCluster(t, "lb1", "lb2")
	for _, b := range c.balancers {
		b.w = NewWorld(Origin{Self: b.Member, HasSeeds: true})
	}
	c.split = func(a, b core.MemberID) bool { return true }
	c.gossip()
	c.all(graceConfig(core.Strict, "ab"))
	c.runFor(time.Minute)
	if !c.pool("lb1").Minority || c.balancers["lb1"].w.cluster.manifest != nil || !strings.Contains(strings.Join(c.log, "\n"), "leave out gossip.join") {
		t.Errorf("without a reachable seed: Minority is %v, log %q; want true, no manifest, and a hint about gossip.join", c.pool("lb1").Minority, c.log)
	}
	c.split = nil
	c.gossip()
	c.resendAll()
	c.runFor(6 * time.Second)
	if c.agreed(); c.pool("lb1").Minority || c.pool("lb2").Minority {
		t.Error("a balancer is still in the minority after the two have connected")
	}
}

func TestRecoveringNodeKeepsItsIdleConnections(t *testing.T) {
	c := newGraceFleet(t, "lb1")
	cfg := graceConfig(core.Available, "ab")
	cfg.Pools[0].Health.Rise = 2
	c.all(cfg)
	c.all(fleetCensus())
	c.pool("lb1").Nodes[0].Live.Conns.Store(100)
	c.runFor(time.Second)
	c.failA(true)
	c.all(Probed{core.ProbeResult{Pool: "fn", Node: "a", Addr: "a:80", OK: true}})
	c.runFor(2 * testGrace)
	if got := c.pool("lb1").Nodes[0].Health; got != core.Unhealthy {
		t.Fatalf("after one of two required probes the node is %v, want %v", got, core.Unhealthy)
	}
	c.wantDeadA("while it recovers", false)
}

func TestNodeThatHasClosedItsListenerLosesItsGroups(t *testing.T) {
	for name, test := range map[string]struct {
		usedPorts, routedPorts       []string
		whenIdle, otherPortOpen      bool
		dialFails, reopens, allClose bool
		want                         bool
	}{
		"the check is refused":          {want: true},
		"a separate health port closes": {usedPorts: []string{"api"}},
		"the listener opens again":      {usedPorts: []string{"api"}, dialFails: true, reopens: true},
		"matches may finish":            {whenIdle: true},
		"both ports close":              {usedPorts: []string{"api"}, routedPorts: []string{"", "api"}, want: true},
		"only the checked port closes":  {usedPorts: []string{"api"}, routedPorts: []string{"", "api"}, dialFails: true, otherPortOpen: true},
		"all nodes close":               {allClose: true},
		"clients are refused too":       {usedPorts: []string{"api"}, dialFails: true, want: true},
	} {
		c := newGraceFleet(t, "lb1", "lb2")
		cfg := graceConfig(core.Available, "ab")
		c.expectErrors = test.allClose
		cfg.Pools[0].UsedPorts = test.usedPorts
		cfg.Pools[0].RoutedPorts = test.routedPorts
		cfg.Pools[0].Settings.Moves.WhenIdle = test.whenIdle
		for i := range cfg.Pools[0].Intent.Nodes {
			cfg.Pools[0].Intent.Nodes[i].Ports = map[string]uint16{"api": 81}
		}
		c.all(cfg)
		c.all(fleetCensus())
		c.runFor(time.Second)
		for _, id := range c.ids() {
			live := c.pool(id).Nodes[0].Live
			live.Conns.Store(100)
			if test.dialFails {
				live.DialError.Store(&core.DialError{NotListening: true})
				live.ConnectFail.Add(1)
			}
		}
		for range 3 {
			c.all(Probed{core.ProbeResult{Pool: "fn", Node: "a", Addr: "a:80", MachineAnswered: true, NotListening: true, Reason: "failed", OtherPortOpen: test.otherPortOpen}})
			if test.allClose {
				c.all(Probed{core.ProbeResult{Pool: "fn", Node: "b", Addr: "b:80", MachineAnswered: true, NotListening: true, Reason: "failed"}})
			}
			c.run(1)
		}
		for _, id := range c.ids() {
			if test.reopens {
				c.pool(id).Nodes[0].Live.Requests.Add(2)
			}
		}
		c.runFor(testGrace - time.Second)
		c.wantDeadA(name+", within the grace time", false)
		c.runFor(2 * time.Second)
		c.wantDeadA(name, test.want)
	}
}

func TestClosedPortMovesNoGroupWhileTheCheckedPortWorks(t *testing.T) {
	c := newGraceFleet(t, "lb1")
	cfg := graceConfig(core.Available, "ab")
	p := &cfg.Pools[0]
	p.UsedPorts = []string{"ws"}
	p.RoutedPorts = []string{"", "ws"}
	p.Settings.Moves.Grace = 0
	for i := range p.Intent.Nodes {
		p.Intent.Nodes[i].Ports = map[string]uint16{"ws": 81}
	}
	c.all(cfg)
	c.all(fleetCensus())
	c.runFor(time.Second)
	live := c.pool("lb1").Nodes[0].Live
	live.Conns.Store(100)
	for tick := range 600 {
		live.DialError.Store(&core.DialError{NotListening: true})
		live.ConnectFail.Add(1)
		lb := c.balancers["lb1"]
		lb.probedNow = nil
		if c.run(1); tick%25 == 0 || lb.probedNow != nil {
			c.now = c.now.Add(time.Millisecond)
			c.all(Probed{core.ProbeResult{Pool: "fn", Node: "a", Addr: "a:80", OK: true}})
		}
		if c.pool("lb1").Liveness.IsDead(0) {
			t.Fatalf("node a has lost its groups after %d ticks, want it to keep them", tick)
		}
	}
}

func TestJoinMovesNoGroupWhileNoNodePassesItsChecks(t *testing.T) {
	for _, ids := range [][]core.MemberID{{"lb1"}, {"lb1", "lb2", "lb3"}} {
		c := newGraceFleet(t, ids...)
		c.expectErrors = true
		fail := func(nodes ...core.NodeID) {
			for range 3 {
				for _, id := range nodes {
					c.all(Probed{core.ProbeResult{Pool: "fn", Node: id, Addr: string(id) + ":80", MachineAnswered: true, Connected: true, Reason: "status 404"}})
				}
				c.run(1)
			}
		}
		fail("a", "b")
		c.all(fleetCensus())
		c.runFor(10 * time.Second)
		owners := func(id core.MemberID) (all []core.NodeID) {
			p := c.pool(id)
			for slot := uint32(0); slot < 4096; slot += 8 {
				ref := p.Table.SlotOwner(p.Liveness, slot)
				if ref == core.NoNode {
					ref = p.Table.Row(slot)[0] // as in pick
				}
				all = append(all, p.Table.Roster[ref].ID)
			}
			return all
		}
		began := owners("lb1")
		c.all(graceConfig(core.Available, "abc"))
		for tick := range 300 {
			if tick == 20 { // a slow first check
				fail("c")
			}
			c.run(1)
			for _, id := range ids {
				if !slices.Equal(owners(id), began) {
					t.Fatalf("%d balancers: %d ticks after the join, groups have other owners on %s", len(ids), tick, id)
				}
			}
		}
		for range 3 {
			c.all(Probed{core.ProbeResult{Pool: "fn", Node: "c", Addr: "c:80", OK: true}})
		}
		if c.runFor(time.Second); c.pool("lb1").Liveness.IsDead(2) {
			t.Errorf("%d balancers: the new node is still dead after it has passed its checks", len(ids))
		}
	}
}

func withGrace(p *core.Pool) {
	p.Settings.Moves.Grace = testGrace
	p.Settings.Moves.Remember = time.Hour
}

func TestEachFailureGetsItsOwnGraceTimeAndLogLines(t *testing.T) {
	s := standalone(t, roomsConfig("ab", withGrace))
	s.openRooms()
	for range 2 {
		s.check("a", checkPasses)
		s.check("a", checkIsRefused)
		s.run(testGrace - time.Second)
		s.want("dead within the grace time", s.dead(), "[]")
	}
	s.run(2 * time.Second)
	s.want("dead after the grace time", s.dead(), "[a]")
	s.wantLogged("its groups wait for it", 2)
	s.wantLogged("did not return within moves.grace", 1)
}

func TestUncheckedNodeGetsNoSecondGraceTimeUntilItHasServed(t *testing.T) {
	for result, want := range map[core.Result]string{core.Succeeded: "[]", core.Failed: "[a]"} {
		s := standalone(t, roomsConfig("ab", withGrace, withoutChecks))
		s.openRooms()
		s.refuseRequest("a")
		s.run(testGrace)
		s.respond("a", result)
		s.respond("b", core.Succeeded)
		s.refuseRequest("a")
		s.want("dead after the second failure", s.dead(), want)
	}
}

func TestConnectionsOfAReplacedProcessKeepAFullNodeAlive(t *testing.T) {
	for pool, want := range map[core.PoolID]string{"fn": "[]", "other": "[a]"} {
		s := standalone(t, roomsConfig("ab"))
		s.do(Counted{[]core.Census{{Pool: pool, Nodes: map[core.NodeID]int{"a": 1}}}})
		s.check("a", checkGets404)
		s.wantLogged("its groups", 0)
		s.run(3 * time.Second)
		s.want("dead with a connection in pool "+string(pool), s.dead(), want)
	}
}

func TestGraceTimeBeginsWhenTheLastPeerLosesItsConnections(t *testing.T) {
	s := ledBy(t, "p", roomsConfig("ab", withGrace))
	s.openRooms()
	s.from("p", []NodeReport{{Pool: "fn", Node: "a", Reach: BadAnswer, Serving: true}})
	s.check("a", checkGets404)
	s.run(2 * testGrace)
	s.wantLogged("but serves its connections", 1)
	s.from("p", reportOnA(BadAnswer))
	s.run(testGrace - time.Second)
	s.want("dead within the grace time", s.dead(), "[]")
}

func TestTrafficKeepsASilentNodeAliveForTwoMinutes(t *testing.T) {
	s := standalone(t, roomsConfig("ab"))
	live := s.node("a").Live
	live.Conns.Store(1)
	s.openRooms()
	s.silence("a", time.Second)
	live.LastData.Store(s.now)
	s.silence("a", servingFor-time.Second)
	s.want("dead before two minutes", s.dead(), "[]")
	s.want("its connections are closed", live.Lost.Load() != 0, false)
	s.silence("a", 10*time.Second)
	s.want("dead after two minutes", s.dead(), "[a]")
}

func TestFailedNodeKeepsItsRoomsWhileANewProcessAwaitsTheCensus(t *testing.T) {
	cfg := roomsConfig("ab", withGrace)
	s := joined(t, withTable(t, savedBy("me", "me"), cfg), cfg, "")
	s.check("a", checkIsRefused)
	s.want("dead before the census", s.dead(), "[]")
	s.run(censusWait)
	s.want("dead once it is known to be empty", s.dead(), "[a]")
	s.wantLogged("its groups", 0)
}

func TestNoGraceTimeIsLoggedIfItIsTurnedOff(t *testing.T) {
	s := standalone(t, roomsConfig("ab"))
	s.openRooms()
	s.silence("a", 10*time.Second)
	s.want("dead", s.dead(), "[a]")
	s.wantLogged("grace", 0)
}

func TestHealthyNodeIsNotReportedAsMerelyServing(t *testing.T) {
	s := ledBy(t, "p", roomsConfig("ab"))
	s.node("a").Live.Conns.Store(1)
	s.check("a", checkPasses)
	s.from("p", reportOnA(BadAnswer))
	s.want("report", lastSent[[]NodeReport](s), reportOnA(Reached))
}
