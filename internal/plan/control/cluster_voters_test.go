package control

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// newStrictCluster returns balancers with a strict pool, which vote in the given order.
func newStrictCluster(t *testing.T, ids ...core.MemberID) *testCluster {
	c := newTestCluster(t)
	c.now = mono.Time(time.Hour)
	c.expectErrors = true
	for _, id := range ids {
		c.start(id, Origin{})
	}
	c.wantVoters(ids...)
	return c
}

// create adds a process that has not joined gossip yet.
func (c *testCluster) create(id core.MemberID, o Origin) {
	c.now++
	o.Self = core.Member{ID: id, Incarnation: core.Incarnation{id[0], byte(c.now), byte(int64(c.now) >> 32)}, Roles: core.Balancer, Addr: string(id) + ":7946"}
	b := &testBalancer{Member: o.Self, w: NewWorld(o)}
	if o.Manifest != nil {
		b.disk.keep(o.Manifest, o.Tables)
	}
	c.balancers[id] = b
}

func (c *testCluster) start(id core.MemberID, o Origin) {
	c.create(id, o)
	c.settle()
	c.step(id, graceConfig(core.Strict, "ab"))
	c.settle()
}

func (c *testCluster) settle() {
	c.gossip()
	c.resendAll()
	c.runFor(syncTimeout + time.Second)
}

// crash ends a balancer, and returns the state that it leaves on disk.
func (c *testCluster) crash(id core.MemberID) Origin {
	b := c.balancers[id]
	o := b.disk.origin(0)
	o.Seat = b.w.cluster.savedSeat
	delete(c.balancers, id)
	c.settle()
	return o
}

func (c *testCluster) drain(ids ...core.MemberID) {
	for _, id := range ids {
		c.balancers[id].condition = Condition{ReadOnly: true, Draining: true}
	}
	c.run(1)
}

func (c *testCluster) shutDown(id core.MemberID) Origin {
	c.drain(id)
	c.step(id, Stopping{c.balancers[id].w.FinalSeat(c.now)})
	return c.crash(id)
}

// separate cuts the given balancers off from the others.
func (c *testCluster) separate(ids ...core.MemberID) {
	c.split = func(a, b core.MemberID) bool { return slices.Contains(ids, a) != slices.Contains(ids, b) }
}

func (c *testCluster) wantVoters(want ...core.MemberID) {
	c.t.Helper()
	if got := c.agreed().Voters; !slices.Equal(got, want) {
		c.t.Fatalf("the voters are %v, want %v", got, want)
	}
}

func (c *testCluster) wantRouting(want ...core.MemberID) {
	c.t.Helper()
	if got := slices.DeleteFunc(c.ids(), func(id core.MemberID) bool { return c.pool(id).Minority }); !slices.Equal(got, want) {
		c.t.Fatalf("the balancers that route strict keys are %v, want %v", got, want)
	}
}

func TestReplacedMachinesAreRetiredAndCannotOutvoteTheCluster(t *testing.T) {
	c := newStrictCluster(t, "a", "b", "c")
	disks := map[core.MemberID]Origin{}
	for _, pair := range [][2]core.MemberID{{"a", "d"}, {"b", "e"}, {"c", "f"}} {
		c.start(pair[1], Origin{HasSeeds: true})
		disks[pair[0]] = c.shutDown(pair[0])
	}
	c.wantVoters("d", "e", "f")
	for id, b := range c.balancers {
		if f := b.w.facts; !f.reachesAll || f.status.Members.Differences() != nil || !b.w.isAuthoritative() {
			t.Errorf("%s: reachesAll is %v, summary %q; want true, no differences, and an authoritative view", id, f.reachesAll, f.status.Members.Summary)
		}
	}
	c.separate("a", "b", "c")
	for _, id := range []core.MemberID{"a", "b", "c"} {
		c.start(id, disks[id])
		c.wantRouting("d", "e", "f")
	}
}

func TestPeerDoesNotVoteBeforeItsLaterManifestHasArrived(t *testing.T) {
	c := newStrictCluster(t, "a", "b", "c")
	a := c.shutDown("a")
	c.start("d", Origin{})
	c.start("e", Origin{})
	b := c.shutDown("b")
	c.separate("a")
	c.start("a", a)
	w := c.balancers["a"].w
	peer := core.Member{ID: "b", Incarnation: core.Incarnation{9}, Roles: core.Balancer}
	for _, e := range []Event{MembersChanged{[]core.Member{w.cluster.self, peer}}, PeerMessage{peer, State{Epoch: b.Manifest.Epoch}}} {
		if w.Step(c.now, e); w.cluster.hasMajority() {
			t.Errorf("after %T, two retired balancers have a majority of the old voters %v, want no majority", e, a.Manifest.Voters)
		}
	}
}

func TestLastBalancerKeepsTheMajorityAndStoppedOnesDoNotGetIt(t *testing.T) {
	c := newStrictCluster(t, "a", "b", "c")
	a := c.shutDown("a")
	stale := c.balancers["b"].disk.origin(0)
	stale.Seat = c.shutDown("b").Seat // b exits before it has saved the new list of voters
	c.wantVoters("c")
	c.separate("c")
	c.start("a", a)
	c.start("b", stale)
	c.wantRouting("c")
	c.split = nil
	c.settle()
	c.wantRouting("a", "b", "c")
	if seat := c.balancers["b"].w.cluster.savedSeat; len(c.agreed().Voters) != 3 || seat != (Seat{Member: "b"}) {
		t.Errorf("after the partition the voters are %v, and b has saved %+v; want 3 voters, and b's own seat", c.agreed().Voters, seat)
	}
}

func TestQuickScaleDownKeepsThreeVoters(t *testing.T) {
	c := newStrictCluster(t, "a", "b", "c", "d", "e")
	for _, id := range []core.MemberID{"e", "d", "c"} {
		c.drain(id)
		c.step(id, Stopping{c.balancers[id].w.FinalSeat(c.now)})
		delete(c.balancers, id)
		c.gossip()
		c.runFor(time.Second)
	}
	c.settle()
	c.wantVoters("a", "b", "c")
}

func TestRestartedVoterMakesUpForOneThatCrashedMeanwhile(t *testing.T) {
	c := newStrictCluster(t, "a", "b", "c")
	a := c.shutDown("a")
	c.crash("b")
	c.wantRouting()
	c.start("a", a)
	c.wantRouting("a", "c")
}

func TestAnyMajorityRestartsAClusterThatStoppedTogether(t *testing.T) {
	ids := []core.MemberID{"a", "b", "c", "d", "e"}
	for first := range ids {
		c := newStrictCluster(t, ids...)
		c.drain(ids...)
		disks := map[core.MemberID]Origin{}
		for _, id := range ids {
			disks[id] = c.shutDown(id)
		}
		for i := range 3 {
			id := ids[(first+i)%len(ids)]
			c.start(id, disks[id])
		}
		c.wantRouting(c.ids()...)
	}
}

func TestClusterThatStoppedInTurnNeedsItsLastBalancer(t *testing.T) {
	for _, remedy := range []string{"start", "forget"} {
		c := newStrictCluster(t, "a", "b", "c")
		a := c.shutDown("a")
		b := c.shutDown("b")
		last := c.shutDown("c")
		c.start("a", a)
		c.start("b", b)
		c.wantRouting()
		if remedy == "start" {
			c.start("c", last)
		} else {
			c.all(MemberForgotten{"c"})
			c.settle()
		}
		c.wantRouting(c.ids()...)
	}
}

// A balancer that cannot save its seat reports that it drains, but lends no vote.
func TestVoterThatLendsNoVoteIsRetiredOnlyByAMajority(t *testing.T) {
	c := newStrictCluster(t, "a", "b", "c", "d")
	disks := map[core.MemberID]Origin{}
	for _, id := range []core.MemberID{"a", "b", "c"} {
		c.drain(id)
		disks[id] = c.crash(id)
	}
	c.runFor(2 * voterSilence)
	c.wantVoters("b", "c", "d")
	c.separate("d")
	c.start("b", disks["b"])
	c.start("c", disks["c"])
	c.wantRouting("b", "c")
}

func TestNodesOfARetiredBalancerStayForTenMinutesUnderAnyLeader(t *testing.T) {
	c := newStrictCluster(t, "a", "b", "c", "d")
	c.step("d", graceConfig(core.Strict, "abd"))
	c.shutDown("d")
	c.wantVoters("a", "b", "c")
	c.start("e", Origin{}) // it never had the lists of d
	c.runFor(voterSilence - 2*time.Minute)
	for _, id := range []core.MemberID{"a", "b", "c"} {
		c.shutDown(id)
	}
	if got := names(c.pool("e").Table); got != "a b d" {
		t.Errorf("before ten minutes have passed, the table has %s, want a b d", got)
	}
	c.runFor(2 * time.Minute)
	if got := c.agreed().Unreachable; slices.Contains(got, "d") {
		t.Errorf("after ten minutes, the unreachable members are %v, want d forgotten", got)
	}
	c.runFor(voterSilence)
	if got := names(c.pool("e").Table); got != "a b" {
		t.Errorf("after all lists have expired, the table has %s, want a b", got)
	}
}

func TestRenamedBalancerTakesOverTheVoteUnlessItMayBeACopy(t *testing.T) {
	for name, x := range map[string]struct {
		change func(*Origin)
		takes  bool
	}{
		"shut down": {func(o *Origin) {
			o.Seat.Stopped = true
			o.HasSeeds = true
		}, true},
		"crashed":                {func(*Origin) {}, true},
		"state without a seat":   {func(o *Origin) { o.Seat = Seat{} }, true},
		"crashed after a rename": {func(o *Origin) { o.Seat = Seat{Member: "former", Stopped: true} }, true},
		"crashed, with seeds":    {func(o *Origin) { o.HasSeeds = true }, false},
		"state of a non-voter":   {func(o *Origin) { o.Seat.Member = "other" }, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := newStrictCluster(t, "a")
			o := c.crash("a")
			x.change(&o)
			c.start("b", o)
			if !x.takes {
				c.wantRouting()
				if got := c.balancers["b"].w.facts.status.Members.Members; got[0].ID != "a" || got[0].Heard {
					t.Fatalf("members in the status: %+v; want the old name a first, as unreachable", got)
				}
				c.all(MemberForgotten{"a"})
			}
			c.wantVoters("b")
			c.wantRouting("b")
		})
	}
}
