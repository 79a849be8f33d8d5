package control

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/plan/edits/intent"
	"roost/internal/traffic/pick"
)

func numberedNode(i int) core.Node {
	return core.Node{ID: core.NodeID(fmt.Sprint("n", i)), Addr: fmt.Sprintf("n%d:80", i), Weight: core.WeightOne, Sources: []core.Source{{Kind: "file"}}}
}

func drainOf(id core.NodeID) core.Change {
	return core.SetHold{Pool: "fn", Node: id, Hold: core.Hold{Kind: core.Draining}}
}

func randomChange(r *rand.Rand, nodes int) core.Change {
	node := func() core.NodeID { return numberedNode(nodes - r.IntN(min(nodes+1, 4))).ID }
	key := fmt.Sprint("key", r.IntN(3))
	all := []core.Change{
		drainOf(node()),
		core.SetHold{Pool: "fn", Node: node(), Hold: core.Hold{Kind: core.Down}, Force: true},
		core.LiftHold{Pool: "fn", Node: node()},
		core.LiftHold{Pool: "fn", Node: node()},
		core.SetWeight{Pool: "fn", Node: node(), Weight: r.Uint32N(8) * 400},
		core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: key, Nodes: []core.NodeID{node(), node()}[:1+r.IntN(2)]}},
		core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: key, Homes: uint8(1 + r.IntN(5))}},
		core.RemovePin{Pool: "fn", Key: key},
		core.AddNode{Pool: "fn", Node: numberedNode(nodes)},
		core.RemoveNode{Pool: "fn", Node: numberedNode(nodes).ID},
		core.SetHomes{Pool: "fn", Homes: uint8(r.IntN(4))},
	}
	return all[r.IntN(len(all))]
}

func homesIn(p *core.PoolView, k core.KeyHash) (ids []core.NodeID) {
	for _, ref := range p.Table.Homes(p.Liveness, k, nil) {
		ids = append(ids, p.Nodes[ref].ID)
	}
	return ids
}

// servedBy returns the node that the data path picks for a key, or "" if no healthy node takes it.
func servedBy(p *core.PoolView, k core.KeyHash) core.NodeID {
	a, obstacle := pick.Begin(p, &core.Key{Hash: k}, &pick.Request{}, 0, 0)
	if obstacle != core.NoObstacle {
		return ""
	}
	if pick.Release(&a); a.Why == core.WhyLastResort {
		return ""
	}
	return a.ID
}

func TestPreviewMatchesTheAppliedChange(t *testing.T) {
	effective := map[string]int{}
	for seed := range uint64(10) {
		r := rand.New(rand.NewPCG(seed, 0))
		nodes, cfg := []int{1, 3, 5, 12, 64}[seed%5], twoNodes(1) // the 65th doubles the slots
		cfg.Pools[0].Intent.Policy.Homes = uint8(1 + r.IntN(core.MaxHomes))
		if seed%3 == 0 {
			cfg = fleetConfig(core.Available, "")
		}
		cfg.Pools[0].Intent.Nodes = nil
		for i := range nodes {
			n := numberedNode(i)
			n.Weight = 500 + r.Uint32N(2000)
			cfg.Pools[0].Intent.Nodes = append(cfg.Pools[0].Intent.Nodes, n)
		}
		c := newTestCluster(t, []core.MemberID{"lb1", "lb2"}[:1+seed%2]...)
		c.expectErrors = true // all nodes may die
		c.gossip()
		c.all(Configured{cfg})
		c.all(fleetCensus())
		c.run(60)
		for step := range 25 {
			if n := numberedNode(nodes - r.IntN(min(nodes+1, 5))); r.IntN(3) == 0 {
				e := Probed{core.ProbeResult{Pool: "fn", Node: n.ID, Addr: n.Addr, OK: r.IntN(2) == 0}}
				for _, id := range c.ids()[r.IntN(len(c.ids())):] {
					c.step(id, e)
				}
			}
			c.run(5)
			change := randomChange(r, nodes)
			if c.checkPreview(r, change) {
				effective[fmt.Sprintf("%T", change)]++
			}
			if t.Failed() {
				t.Fatalf("the preview was wrong at seed %d, step %d, for %#v", seed, step, change)
			}
		}
	}
	if t.Log(effective); len(effective) != 8 {
		t.Errorf("%d kinds of change moved keys, want all 8", len(effective))
	}
}

// checkPreview previews a change on a random balancer, applies it, and compares the results. It reports
// whether any homes changed.
func (c *testCluster) checkPreview(r *rand.Rand, change core.Change) bool {
	t, b := c.t, c.balancers[c.ids()[r.IntN(len(c.ids()))]]
	trial, err := b.w.fork(c.now, change).try()
	cfg, sources := b.w.cluster.addPeerLists(b.w.cfg, nil)
	next, refusal := intent.Apply(cfg, b.w.edits, sources, change, b.w.pools[0].view.Starting()...)
	if !reflect.DeepEqual(err, refusal) {
		t.Errorf("the preview returned the error %v, want %v as from Apply", err, refusal)
	}
	if err != nil {
		return false
	}
	before := &b.w.lastSnapshot.Pools[0] // b.snap may be older: steps of a testCluster nest
	if next != b.w.edits {
		c.all(Edited{next})
	}
	for _, id := range c.ids() { // a preview shows the keys that a node gets once it has passed its check
		p := c.balancers[id].w.pools[0]
		for _, n := range p.nodes {
			if n.withheld && p.awaitsCheck(n) {
				c.step(id, Probed{core.ProbeResult{Pool: "fn", Node: n.conf.ID, Addr: n.conf.Addr, OK: true}})
			}
		}
	}
	after := &b.w.lastSnapshot.Pools[0]

	var slots []uint32
	for slot := range uint32(after.Table.Slots()) {
		k := core.KeyHash(uint64(slot)<<(64-after.Table.SlotBits) | r.Uint64()>>after.Table.SlotBits)
		var x, y [core.MaxHomes]core.NodeRef
		if !slices.Equal(before.Table.Homes(before.Liveness, k, x[:0]), after.Table.Homes(after.Liveness, k, y[:0])) {
			slots = append(slots, slot)
		}
	}
	var pins []core.PinMoved
	keys := map[core.KeyHash]float64{}
	moved := 0
	to := map[core.NodeID]int{}
	for i := range 100 {
		name := fmt.Sprint("key", i)
		k := after.Table.Hash.Sum([]byte(name))
		keys[k] = 1
		pinned := before.Table.Exception(k) != nil || after.Table.Exception(k) != nil
		if was, is := homesIn(before, k), homesIn(after, k); pinned && !slices.Equal(was, is) {
			pins = append(pins, core.PinMoved{Key: name, Before: was, After: is})
		}
		if id := servedBy(after, k); id != servedBy(before, k) {
			moved++
			to[id]++
		}
	}
	got := trial.Compare(maps.All(keys))
	if trial.After.Table.Digest != after.Table.Digest || trial.Differs {
		t.Errorf("previewed table %v with Differs %v, want the published table %v and false", trial.After.Table.Digest, trial.Differs, after.Table.Digest)
	}
	if !slices.Equal(got.Slots, slots) || !reflect.DeepEqual(got.Pins, pins) {
		t.Errorf("the preview lists %d slots and the pins %v, want the %d slots and the pins %v that changed", len(got.Slots), got.Pins, len(slots), pins)
	}
	if got.Moved.Keys != moved || slices.ContainsFunc(got.To, func(n core.NodeKeys) bool { return n.Keys != to[n.Node] }) {
		t.Errorf("the preview moves %d keys to %v, want %d to %v as the change did", got.Moved.Keys, got.To, moved, to)
	}
	return len(slots)+len(pins) > 0
}

func (c *testCluster) preview(id core.MemberID, change core.Change, wantText string) (*core.Preview, Edited) {
	c.t.Helper()
	trial, err := c.balancers[id].w.fork(c.now, change).try()
	if err != nil {
		c.t.Fatal(err)
	}
	p := trial.Compare(maps.All(map[core.KeyHash]float64{}))
	if !strings.Contains(strings.Join(p.Lines, " "), wantText) {
		c.t.Errorf("preview text = %q, want it to contain %q", p.Lines, wantText)
	}
	return p, Edited{trial.Next}
}

func TestPreviewOfAStepwiseDrainIsStableAndHasNoSideEffects(t *testing.T) {
	c := newFleet(t, core.Available, "lb1")
	twin := newFleet(t, core.Available, "lb1")
	p, edit := c.preview("lb1", drainOf("a"), fmt.Sprintf("%03d long connections move group by group", c.moves("lb1").Nodes[0].Connections%1000))
	if !p.InSteps || len(p.Slots) > 0 || p.Later.Share < 0.45 || p.Later.Share > 0.55 {
		t.Errorf("preview of the drain: %+v; want InSteps, no slots moved at once, and about half of the keys later", p)
	}
	c.all(edit)
	twin.all(edit)
	undrain := core.LiftHold{Pool: "fn", Node: "a"}
	b := c.balancers["lb1"]
	first, _ := c.preview("lb1", undrain, "Then a rebalance")
	table := b.snap.Pools[0].Table
	c.run(5)
	twin.run(5)
	if again, _ := c.preview("lb1", undrain, ""); b.snap.Pools[0].Table == table || again.ETag != first.ETag {
		t.Errorf("the ETag went from %s to %s over a step of the drain, want a new table with the same ETag", first.ETag, again.ETag)
	}
	c.now++
	c.preview("lb1", core.AddNode{Pool: "fn", Node: numberedNode(1)}, "No other key moves at once.")
	twin.balancers["lb1"].w.pools[0].live.Used.Store(b.w.pools[0].live.Used.Load()) // DeepEqual compares atomic pointers by address
	if !reflect.DeepEqual(b.w, twin.balancers["lb1"].w) {
		t.Error("the world differs from a twin that ran no previews, want previews to have no side effects")
	}
	c.all(RebalanceAsked{Pool: "fn", Stop: true})
	c.preview("lb1", undrain, "groups return in steps")
	c.preview("lb1", core.AddNode{Pool: "fn", Node: numberedNode(1)}, "stay until 'roost rebalance start'")
}

func TestPreviewReportsItsUncertainty(t *testing.T) {
	c := newTestCluster(t, "lb1", "lb2", "lb3")
	c.gossip()
	other := twoNodes(2)
	other.Pools[0].Intent.Policy.Homes = 2
	c.step("lb1", Configured{twoNodes(1)})
	c.step("lb2", Configured{other})
	c.step("lb3", Configured{&core.Config{Cluster: "test"}})
	c.run(60)
	c.preview("lb2", drainOf("a"), "The outcome may differ")
	c.preview("lb3", drainOf("a"), "does not serve the pool")
}

func BenchmarkPreviewAmong1000Nodes(b *testing.B) {
	w, now := thousandNodes(b)
	keys := map[core.KeyHash]float64{}
	for range 4096 {
		keys[core.KeyHash(rand.Uint64())] = 256
	}
	b.Run("in the loop", func(b *testing.B) {
		for b.Loop() {
			w.fork(now, drainOf("n7"))
		}
	})
	for name, c := range map[string]core.Change{"drain": drainOf("n7"), "weight": core.SetWeight{Pool: "fn", Node: "n7", Weight: 2000}} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				trial, err := w.fork(now, c).try()
				if err != nil {
					b.Fatal(err)
				}
				trial.Compare(maps.All(keys))
			}
		})
	}
	cfg := fleetConfig(core.Available, "")
	cfg.Pools[0].Intent.Nodes = w.cfg.Pools[0].Intent.Nodes
	for _, e := range []Event{Configured{cfg}, fleetCensus(), Tick{}} {
		w.Step(now, e)
	}
	b.Run("in the loop with moves", func(b *testing.B) {
		for b.Loop() {
			w.fork(now, drainOf("n7"))
		}
	})
}

func TestFollowersPreviewWarnsIfItsConfigurationDiffersFromTheTable(t *testing.T) {
	acme := pinnedTo("acme", "a")
	wide := core.PinIntent{Key: "wide", Homes: 1}
	renamed := cacheConfig("ab", withPins(acme, wide))
	renamed.Cluster = "renamed"
	s := ledBy(t, "p", cacheConfig("ab", withPins(acme, wide)))
	for difference, cfg := range map[string]*core.Config{
		"nothing":            cacheConfig("ab", withPins(acme, wide)),
		"a node":             cacheConfig("abc", withPins(acme, wide)),
		"a missing pin":      cacheConfig("ab", withPins(acme)),
		"a pin's key":        cacheConfig("ab", withPins(pinnedTo("other", "a"), wide)),
		"a pin's node":       cacheConfig("ab", withPins(pinnedTo("acme", "b"), wide)),
		"a pin's homes":      cacheConfig("ab", withPins(acme, core.PinIntent{Key: "wide", Homes: 2})),
		"the cluster's name": renamed,
	} {
		s.do(Configured{cfg})
		s.want("Differs with "+difference, s.try(core.SetWeight{Pool: "fn", Node: "a", Weight: 5}).Differs, difference != "nothing")
	}
}

func TestPreviewUsesTheHealthAndSessionsOfItsPool(t *testing.T) {
	cfg := cacheConfig("abc", withSessions)
	cfg.Pools = append(cacheConfig("z", func(p *core.Pool) { p.ID = "first" }).Pools, cfg.Pools...)
	s := standalone(t, cfg)
	s.check("a", checkIsRefused)
	s.putSession(1<<60, 1)
	s.node("b").Live.Adopted.Store(7)
	trial := s.try(drainOf("b"))
	s.want("nodes", names(trial.After.Table), "a b c")
	s.want("a is dead", trial.After.Liveness.IsDead(0), true)
	s.want("node of a session", trial.Remembered(1<<60), "b")
	s.want("node of an unknown key", trial.Remembered(2<<60), "")
	s.want("adopted sessions after a preview", s.node("b").Live.Adopted.Load(), 7)
	s.do(Edited{trial.Next})
	s.want("adopted sessions after the drain", s.node("b").Live.Adopted.Load(), 0)
	s.want("active nodes after a repeated drain", s.try(drainOf("b")).After.ActiveNodes, 1)
}

func TestPreviewMentionsAWaitOnlyForANewNodeOfAUsedCache(t *testing.T) {
	add := func(node string) core.Change { return core.AddNode{Pool: "fn", Node: nodesOf(node)[0]} }
	for name, c := range map[string]struct {
		settings []poolChange
		change   core.Change
		want     bool
	}{
		"new node":       {[]poolChange{withSlowStart}, add("d"), true},
		"returning node": {[]poolChange{withSlowStart}, add("c"), false},
		"drain":          {[]poolChange{withSlowStart}, drainOf("a"), false},
		"owners":         {[]poolChange{withSlowStart, withOwners}, add("d"), false},
		"no slow start":  {nil, add("d"), false},
	} {
		s := standalone(t, cacheConfig("abc", c.settings...))
		s.respond("a", core.Succeeded)
		s.do(Configured{cacheConfig("ab", c.settings...)})
		s.want(name+": Delayed", s.try(c.change).Delayed, c.want)
	}
}

func TestPreviewRefusesToDrainTheOnlyCheckedNode(t *testing.T) {
	s := standalone(t, cacheConfig("a"))
	s.do(Configured{cacheConfig("ab")})
	_, err := s.World().fork(s.now, drainOf("a")).try()
	if e, ok := errors.AsType[*core.ChangeError](err); !ok || e.Code != core.CodeLastNode {
		t.Errorf("preview = %v, want %s", err, core.CodeLastNode)
	}
}

func TestPreviewOfAPeersPoolWithoutATableIsRefused(t *testing.T) {
	s := joined(t, savedBy("p", "me p"), noPools(), "p")
	invalid := listsWith("ab")
	invalid.Pools[0].Intent.Policy.Homes = 0
	s.from("p", invalid)
	_, err := s.World().fork(s.now, drainOf("a")).try()
	s.want("preview", err, `the table of pool "fn" is not available yet: try again in a moment`)
}

func TestPreviewShowsThatAJoinRevivesNoPoolOfFailedOwners(t *testing.T) {
	s := standalone(t, cacheConfig("ab", withOwners))
	s.do(editsWithDrain("b", 1, 0))
	s.check("a", checkGets404)
	s.check("b", checkPasses)
	s.want("the undrained node is dead", s.try(core.LiftHold{Pool: "fn", Node: "b"}).After.Liveness.IsDead(1), true)
	s.check("a", checkPasses)
	s.check("b", checkGets404)
	s.want("an undrained node that fails its checks is dead", s.try(core.LiftHold{Pool: "fn", Node: "b"}).After.Liveness.IsDead(1), true)
}
