package control

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory"
)

func TestPreviewsDuringARolloutMatchTheResult(t *testing.T) {
	c := newTestCluster(t, "lb1", "lb2")
	c.gossip()
	cfg := twoNodes(1)
	cfg.Pools[0].Health.SlowStart = time.Second
	c.all(Configured{cfg})
	c.run(110)
	w := c.balancers["lb2"].w
	add := func(i int) (previewed *core.Table) {
		n := numberedNode(i)
		trial, err := w.fork(c.now, core.AddNode{Pool: "fn", Node: n}).try()
		if err != nil {
			t.Fatal(err)
		}
		c.all(Edited{trial.Next})
		c.all(Probed{core.ProbeResult{Pool: "fn", Node: n.ID, Addr: n.Addr, OK: true}})
		c.run(5)
		return trial.After.Table
	}

	c.preview("lb2", core.AddNode{Pool: "fn", Node: numberedNode(1)}, "The keys move after a short wait.")
	before := w.pools[0].table
	previewed := add(1)
	if n := moved(before, w.pools[0].table); n != 0 {
		t.Errorf("%d slots moved to a reserved node, want 0", n)
	}
	c.run(60)
	if n := moved(previewed, w.pools[0].table); n != 0 {
		t.Errorf("after the reservation, %d slots differ from the preview, want 0", n)
	}

	add(2)
	r := rand.New(rand.NewPCG(0, 0))
	c.preview("lb2", drainOf("n1"), "They go to n2.")
	c.checkPreview(r, drainOf("n1"))
	c.checkPreview(r, core.RemoveNode{Pool: "fn", Node: "n1"})
}

func withSlowStart(p *core.Pool) { p.Health.SlowStart = 10 * time.Second }

func (s *stage) putSession(k core.KeyHash, ref core.NodeRef) {
	s.t.Helper()
	memory, ok := keymemory.Of(s.pool())
	if !ok {
		s.t.Fatal("the pool has no memory of sessions")
	}
	memory.Put(k, ref, 0, s.now)
}

func TestNewNodeWaitsOnlyInAPoolThatMayHoldState(t *testing.T) {
	for name, c := range map[string]struct {
		peers    string
		age      time.Duration
		peerLoad int64
		want     core.Phase
	}{
		"alone and unused": {"", settledAfter, 0, core.PhaseServing},
		"a new cluster":    {"p", 0, 0, core.PhaseServing},
		"an older cluster": {"p", settledAfter, 0, core.PhaseWaiting},
		"used by a peer":   {"p", 0, 1000, core.PhaseWaiting},
	} {
		s := joined(t, savedBy("me", "me"), cacheConfig("a", withSlowStart), c.peers)
		s.run(c.age)
		s.node("a").Live.PeerInFlight.Store(c.peerLoad)
		s.reach(c.peers)
		s.node("a").Live.PeerInFlight.Store(0)
		s.do(Configured{cacheConfig("ab", withSlowStart)})
		s.passChecks()
		s.want(name+": phase", s.node("b").Phase, c.want)
	}
}

func TestNewNodeTakesItsKeysOnlyOnceItIsReadyAndThenSlowly(t *testing.T) {
	conversations := func(p *core.Pool) {
		p.Settings.Keeps = core.KeepsConversations
		p.Settings.Remember = time.Hour
	}
	s := standalone(t, cacheConfig("a", withSlowStart, conversations))
	s.respond("a", core.Succeeded)
	s.do(Configured{cacheConfig("ab", withSlowStart, conversations)})
	s.run(time.Minute)
	s.check("b", checkIsRefused)
	s.run(time.Minute)
	s.want("slots of a node that is not ready", s.poolStatus().Nodes[1].Slots, 0)
	s.check("b", checkPasses)
	s.run(11 * time.Second)
	s.want("phase 8 s after it got its keys", s.node("b").Phase, core.PhaseWarming)
	s.run(3 * time.Second)
	s.do(Configured{cacheConfig("ab", withSlowStart, conversations)})
	s.want("phase after a reload", s.node("b").Phase, core.PhaseServing)

	s.do(Configured{cacheConfig("abc", withSlowStart, withoutChecks)})
	s.run(4 * time.Second)
	s.want("phase of a node without checks", s.node("c").Phase, core.PhaseWarming)
}

// Node e is owed one slot, but only because the draining node c, which has none, does not count.
func TestLightNodeThatJoinsBesideADrainingOneGetsItsSlot(t *testing.T) {
	weighted := func(p *core.Pool) {
		weights := map[core.NodeID]uint32{"b": 3 * core.WeightOne, "c": 3 * core.WeightOne, "e": 1}
		for i := range p.Intent.Nodes {
			n := &p.Intent.Nodes[i]
			n.Weight = weights[n.ID]
			if n.ID == "c" {
				n.Holds = []core.Hold{{Kind: core.Draining}}
			}
		}
	}
	s := standalone(t, cacheConfig("b", withSlowStart))
	s.respond("b", core.Succeeded)
	cfg := cacheConfig("bce", withSlowStart, weighted)
	s.do(Configured{cfg})
	s.passChecks()
	s.want("phase of e after its join", s.node("e").Phase, core.PhaseWaiting)
	s.run(5 * time.Second)
	s.want("slots of e after its wait", s.poolStatus().Nodes[2].Slots, 1)

	restarted := newStage(t, s.disk.origin(2))
	restarted.do(Configured{cfg})
	s.want("slots that a restart moves", moved(s.pool().Table, restarted.pool().Table), 0)
}

func TestNodesThatReplaceAllOthersNeedNoSlowStart(t *testing.T) {
	written := func(p *core.Pool) { p.SlowStartWritten = true }
	s := standalone(t, cacheConfig("a"))
	s.respond("a", core.Succeeded)
	for _, id := range []string{"b", "a"} {
		s.do(Configured{cacheConfig(id, withSlowStart, written)})
		s.want("weight of "+id, s.node(core.NodeID(id)).EffectiveWeight, core.WeightOne)
	}
}

func TestNewcomerAdoptsSessionsUnlessItHasItsShare(t *testing.T) {
	for keeps, want := range map[core.Keeps]bool{core.KeepsSessions: false, core.KeepsConversations: true} {
		kind := func(p *core.Pool) { p.Settings.Keeps = keeps }
		s := standalone(t, cacheConfig("ab", withSessions, kind))
		s.respond("a", core.Succeeded)
		s.do(Configured{cacheConfig("abc", withSessions, kind)})
		s.passChecks()
		s.want("a and c are newcomers", []bool{s.node("a").Newcomer, s.node("c").Newcomer}, "[false true]")
		s.want("cookies tell a from c", s.node("a").Tag != s.node("c").Tag, keeps == core.KeepsSessions)
		s.run(15 * time.Minute)
		s.putSession(1<<60, 2)
		s.do(editsWithDrain("a", 1, 0))
		s.want(fmt.Sprint("c adopts ", keeps), s.node("c").Newcomer, want)
	}
}

func TestSuspectNewcomerAdoptsNoKeys(t *testing.T) {
	s := standalone(t, cacheConfig("ab"))
	s.respond("a", core.Succeeded)
	s.do(Configured{cacheConfig("abc")})
	s.passChecks()
	s.want("Newcomer", s.node("c").Newcomer, true)
	for range 10 {
		s.respond("abc", core.Succeeded)
		s.respond("c", core.Failed)
	}
	s.want("Newcomer after errors", s.node("c").Newcomer, false)
}
