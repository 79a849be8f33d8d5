package pick_test

import (
	"maps"
	"slices"
	"testing"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/pick"
)

// limitedPool returns 16 idle nodes with max_nodes, a key, and its order.
func limitedPool(t testing.TB, most int, pins ...core.PinIntent) (*core.PoolView, *core.Key, []core.NodeRef) {
	p := pool(t, shared, equal(16)...)
	p.Settings.MaxNodes = uint8(most)
	in := place.Input{Pool: "p", Hash: p.Table.Hash, Policy: shared, Pins: pins}
	for _, n := range p.Table.Roster {
		in.Nodes = append(in.Nodes, core.Node{ID: n.ID, Weight: n.Weight})
	}
	table, err := place.Build(p.Table, in)
	if err != nil {
		t.Fatal(err)
	}
	p.Table = table
	k := key("k")
	pick.HashOf(p, k)
	return p, k, order(p, k)
}

func wantNodes(t *testing.T, when string, attempts []core.Attempt, want ...core.NodeRef) {
	t.Helper()
	got := slices.Sorted(maps.Keys(nodesOf(attempts)))
	if want = slices.Sorted(slices.Values(want)); !slices.Equal(got, want) {
		t.Errorf("%s, the key used the nodes %v, want %v", when, got, want)
	}
	for i := range attempts {
		pick.Release(&attempts[i])
	}
}

func TestHotKeyUsesItsFirstMaxNodesEvenly(t *testing.T) {
	for _, most := range []int{1, 2, 3, 5, 12} {
		p, k, o := limitedPool(t, most)
		attempts := open(t, p, k, 600)
		if counts := slices.Collect(maps.Values(nodesOf(attempts))); slices.Max(counts) > slices.Min(counts)+1 {
			t.Errorf("max_nodes %d: requests by node = %v, want them even", most, counts)
		}
		if !pick.IsHeldBack(p, k.Hash, now) || !slices.Equal(pick.SpreadOf(p, k.Hash, now).Homes, o[:most]) {
			t.Errorf("max_nodes %d: the spread is %+v, want the key held back at %v", most, pick.SpreadOf(p, k.Hash, now), o[:most])
		}
		wantNodes(t, "with 600 requests", attempts, o[:most]...)
	}
}

func TestLightKeyStaysOnItsFirstHomeWithMaxNodes(t *testing.T) {
	p, k, o := limitedPool(t, 3)
	for range core.DefaultWalkFloor - 1 {
		begin(t, p, k, &pick.Request{}, o[0], core.WhyHome)
	}
	if pick.IsHeldBack(p, k.Hash, now) {
		t.Error("IsHeldBack() = true for a key on one node, want false")
	}
}

func TestOnlyANodeThatIsOutOfServiceGetsAStandIn(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*core.PoolView, core.NodeRef)
		standIn bool
	}{
		"unhealthy":  {func(p *core.PoolView, ref core.NodeRef) { out(p, ref) }, true},
		"dead":       {func(p *core.PoolView, ref core.NodeRef) { kill(p, ref) }, true},
		"in backoff": {func(p *core.PoolView, ref core.NodeRef) { p.Nodes[ref].Live.BackoffUntil.Store(now + 1) }, true},
		"warming up": {func(p *core.PoolView, ref core.NodeRef) { p.Nodes[ref].EffectiveWeight /= 10 }, false},
		"paced":      {func(p *core.PoolView, ref core.NodeRef) { p.Nodes[ref].Paced = true }, false},
		"busy":       {func(p *core.PoolView, ref core.NodeRef) { load(p, ref, 50) }, false},
	} {
		p, k, o := limitedPool(t, 3)
		c.change(p, o[1])
		p.Seal()
		want := []core.NodeRef{o[0], o[1], o[2]}
		if c.standIn {
			want[1] = o[3]
		}
		wantNodes(t, "while its second node is "+name, open(t, p, k, 300), want...)
	}
}

func TestKeyWaitsAtTheHardLimitOfItsNodes(t *testing.T) {
	p, k, o := limitedPool(t, 3)
	p.Settings.MaxInFlight = 1
	attempts := open(t, p, k, 3)
	refused(t, p, k, &pick.Request{}, core.PoolFull)
	if !pick.IsHeldBack(p, k.Hash, now) {
		t.Error("IsHeldBack() = false at the hard limit, want true")
	}
	if _, obstacle := pick.Begin(p, nil, &pick.Request{}, 1, now); obstacle != core.NoObstacle {
		t.Errorf("a request without a key was refused with %v, want a node", obstacle)
	}
	wantNodes(t, "at the hard limit", attempts, o[:3]...)
}

func TestPinReplacesMaxNodes(t *testing.T) {
	p, k, o := limitedPool(t, 3, core.PinIntent{Key: "k", Homes: 10})
	p.Settings.MaxInFlight = 2
	attempts := open(t, p, k, 20)
	refused(t, p, k, &pick.Request{}, core.PoolFull)
	wantNodes(t, "with a pin for ten", attempts, o[:10]...)

	p, k, o = limitedPool(t, 3, core.PinIntent{Key: "k", Nodes: []core.NodeID{"n001", "n002"}})
	out(p, o[0])
	wantNodes(t, "while one pinned node is out", open(t, p, k, 100), o[1])
	out(p, o[1])
	wantNodes(t, "while both are out", open(t, p, k, 100), o[2], o[3])
}

func TestRetriesStayWithinMaxNodes(t *testing.T) {
	replay := core.Replay{Idempotent: true, Replayable: true}
	for name, c := range map[string]struct {
		outcome core.Outcome
		want    []int // positions in the key's order
	}{
		"busy":    {core.Outcome{Stage: core.StageHead, Status: 503, Busy: true, Sent: true}, []int{0}},
		"broken":  {core.Outcome{Stage: core.StageHead, Fault: core.FaultReset, Sent: true}, []int{0, 0}},
		"refused": {core.Outcome{Stage: core.StageConnect, Fault: core.FaultRefused}, []int{0, 1, 2}},
	} {
		p, k, o := limitedPool(t, 1)
		p.Settings.MaxTries = 3
		var r pick.Request
		var got []int
		for step := core.StepRetry; step == core.StepRetry; {
			a, obstacle := pick.Begin(p, k, &r, 1, now)
			if obstacle != core.NoObstacle {
				t.Fatalf("%s: the attempt after %v was refused with %v", name, got, obstacle)
			}
			got = append(got, slices.Index(o, a.Node))
			step = pick.Finish(p, &a, &c.outcome, replay, &r, now)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the attempts went to the positions %v, want %v", name, got, c.want)
		}
	}
}

func TestKeyTriesUnhealthyNodesIfNoneIsInService(t *testing.T) {
	p, k, o := limitedPool(t, 3)
	out(p, o...)
	begin(t, p, k, &pick.Request{}, o[0], core.WhyLastResort)
}

func TestChoiceWithinMaxNodesDoesNotAllocate(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	p, k, _ := limitedPool(t, 12)
	open(t, p, k, 200)
	choose := func() {
		var r pick.Request
		a, _ := pick.Begin(p, k, &r, 1, now)
		pick.Release(&a)
	}
	if n := testing.AllocsPerRun(100, choose); n != 0 {
		t.Errorf("%v allocations, want 0", n)
	}
}

func TestAutoConcurrencyHoldsAKeyUntilAHomeIsStrained(t *testing.T) {
	for name, c := range map[string]struct {
		earlier core.Outcome
		spreads bool
	}{
		"short wait": {core.Outcome{Stage: core.StageDone, Status: 200, Load: core.Load{Has: true}}, false},
		"long wait":  {core.Outcome{Stage: core.StageDone, Status: 200, Load: core.Load{Has: true, Pressure: 20_000}}, true},
		"refusal":    {core.Outcome{Stage: core.StageHead, Status: 503, Busy: true}, true},
	} {
		p, k, _ := limitedPool(t, 0)
		p.Settings.Concurrency = core.AutoConcurrency
		first := open(t, p, k, 1)[0]
		pick.Finish(p, &first, &c.earlier, core.Replay{}, &pick.Request{}, now)
		plain, _, _ := limitedPool(t, 0)
		first = open(t, plain, k, 1)[0]
		pick.Finish(plain, &first, &c.earlier, core.Replay{}, &pick.Request{}, now)

		got := nodesOf(open(t, p, k, 8))
		if asWithout := maps.Equal(got, nodesOf(open(t, plain, k, 8))); asWithout != c.spreads || (len(got) > 1) != c.spreads {
			t.Errorf("after a %s, requests by node = %v; want them spread as without concurrency: %t", name, got, c.spreads)
		}
	}
}
