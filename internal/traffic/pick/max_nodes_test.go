package pick_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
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

// unspreadPool is like limitedPool, but no key is hot or confined.
func unspreadPool(t testing.TB, most int, pins ...core.PinIntent) (*core.PoolView, *core.Key, []core.NodeRef) {
	p, k, o := limitedPool(t, most, pins...)
	p.Settings.NoSpread = true
	return p, k, o
}

// setNodes gives the first nodes of an order the named conditions. The hard limit of p becomes 100.
func setNodes(p *core.PoolView, k *core.Key, o []core.NodeRef, conditions ...string) {
	p.Settings.MaxInFlight = 100
	for i, condition := range conditions {
		n := &p.Nodes[o[i]]
		switch condition {
		case "idle":
		case "busy": // above its load limit
			load(p, o[i], 50)
		case "busier":
			load(p, o[i], 60)
		case "full":
			load(p, o[i], 100)
		case "pausing":
			n.Paced = true
			n.Live.PacedUntil.Store(now + 1)
		case "avoiding":
			n.Avoids[0] = keyload.Tag(k.Hash)
		default:
			panic("unknown condition " + condition)
		}
	}
	p.Seal()
}

func TestChoiceAmongMaxNodesAndItsReason(t *testing.T) {
	for _, c := range []struct {
		nodes []string // the first three are homes
		want  int
		why   core.Why
	}{
		{[]string{"busy", "idle", "idle", "idle"}, 1, core.WhyNextHome},
		{[]string{"full", "avoiding", "avoiding", "idle"}, 3, core.WhySpill},
		{[]string{"busy", "avoiding", "avoiding", "idle"}, 3, core.WhySpill},
		{[]string{"avoiding", "avoiding", "avoiding", "idle"}, 3, core.WhySuccessor},
		{[]string{"pausing", "pausing", "pausing", "full", "idle"}, 4, core.WhySuccessor},
		{[]string{"pausing", "pausing", "pausing", "busy", "idle"}, 4, core.WhySuccessor},
		{[]string{"busy", "pausing", "pausing", "full", "idle"}, 4, core.WhySpill},
		{[]string{"busier", "busy", "full"}, 1, core.WhyLeast},
		{[]string{"pausing", "busy"}, 1, core.WhyLeast},
		{[]string{"pausing"}, 0, core.WhyLeast},
	} {
		t.Run(strings.Join(c.nodes, ","), func(t *testing.T) {
			p, k, o := unspreadPool(t, len(c.nodes))
			setNodes(p, k, o, c.nodes...)
			begin(t, p, k, &pick.Request{}, o[c.want], c.why)
		})
	}
}

func TestKeyWaitsForAFullNodeRatherThanHurryAPacedOne(t *testing.T) {
	p, k, o := unspreadPool(t, 2)
	setNodes(p, k, o, "pausing", "full")
	refused(t, p, k, &pick.Request{}, core.PoolFull)
}

func TestPinIsTheReasonForABusyPinnedNode(t *testing.T) {
	p, k, o := unspreadPool(t, 3, core.PinIntent{Key: "k", Nodes: []core.NodeID{"n001"}})
	setNodes(p, k, o, "busy")
	begin(t, p, k, &pick.Request{}, o[0], core.WhyPin)
}

func TestKeyWithoutAGoodResponseStaysOnItsHomesWithinMaxNodes(t *testing.T) {
	p, k, o := limitedPool(t, 6)
	var attempts []core.Attempt
	for range 300 {
		a, _ := pick.Begin(p, k, &pick.Request{}, 1, now)
		attempts = append(attempts, a)
	}
	wantNodes(t, "with 300 unanswered requests", attempts, o[:shared.Homes]...)
}

func TestKeyWithoutAGoodResponseLeavesFullHomesWithinMaxNodes(t *testing.T) {
	p, k, o := limitedPool(t, 6)
	p.Settings.MaxInFlight = 1
	for _, ref := range o[:6] {
		if a, obstacle := pick.Begin(p, k, &pick.Request{}, 1, now); obstacle != core.NoObstacle || a.Node != ref {
			t.Fatalf("Begin() = node %d, obstacle %v; want node %d", a.Node, obstacle, ref)
		}
	}
	refused(t, p, k, &pick.Request{}, core.PoolFull)
}

func TestHotKeyPassesANodeOfItsSetThatCannotServeIt(t *testing.T) {
	for _, condition := range []string{"avoiding", "pausing"} {
		p, k, o := limitedPool(t, 3)
		setNodes(p, k, o, "idle", condition)
		wantNodes(t, "while its second node is "+condition, open(t, p, k, 60), o[0], o[2])
	}
}

func TestHotKeyPassesBusyHomesOnlyIfItsSetHasMoreNodes(t *testing.T) {
	for most, want := range map[int]struct {
		position int
		why      core.Why
	}{
		2: {1, core.WhyHot},
		3: {2, core.WhyNextHome},
	} {
		p, k, o := limitedPool(t, most)
		open(t, p, k, core.DefaultWalkFloor) // the next request gets two homes
		setNodes(p, k, o, "busier", "busy")
		begin(t, p, k, &pick.Request{}, o[want.position], want.why)
	}
}

func TestKeyIsHeldBackOnlyIfMoreNodesWouldHelp(t *testing.T) {
	for _, c := range []struct {
		name        string
		most        int
		pins        []core.PinIntent
		concurrency core.Concurrency
		requests    int
		nodes       []string
		want        bool
	}{
		{name: "hot", most: 2, requests: 12, want: true},
		{name: "hot, but one node has spare concurrency", most: 2, concurrency: 10, requests: 12},
		{name: "hot, but its first node has spare concurrency", most: 2, concurrency: 20, requests: 12, nodes: []string{"idle", "busy"}},
		{name: "hot, but pinned", most: 2, pins: []core.PinIntent{{Key: "k", Homes: 4}}, requests: 17},
		{name: "hot on all nodes", most: 16, requests: 600},
		{name: "busy nodes", most: 2, nodes: []string{"busy", "busy"}, want: true},
		{name: "one busy node", most: 2, nodes: []string{"idle", "busy"}},
		{name: "all nodes of the pool are full", most: 16, nodes: slices.Repeat([]string{"full"}, 16)},
	} {
		p, k, o := limitedPool(t, c.most, c.pins...)
		p.Settings.Concurrency = c.concurrency
		open(t, p, k, c.requests)
		setNodes(p, k, o, c.nodes...)
		if got := pick.IsHeldBack(p, k.Hash, now); got != c.want {
			t.Errorf("%s: IsHeldBack() = %t, want %t", c.name, got, c.want)
		}
	}
}

func TestBusyResponseIsRetriedOnTheOtherNodeOfTheSet(t *testing.T) {
	busy := core.Outcome{Stage: core.StageHead, Status: 503, Busy: true, Sent: true}
	for _, otherRefuses := range []bool{false, true} {
		p, k, o := limitedPool(t, 2)
		if otherRefuses {
			a := pick.BeginAt(p, o[1], &pick.Request{})
			pick.Finish(p, &a, &busy, core.Replay{}, &pick.Request{}, now)
		}
		var r pick.Request
		a := begin(t, p, k, &r, o[0], core.WhyHome)
		p.Live.Budget.Tenths.Store(0)
		if step := pick.Finish(p, &a, &busy, replays[get], &r, now); step != core.StepRetry {
			t.Fatalf("Finish() = %v, want a retry", step)
		}
		if isCharged := p.Live.Budget.Tenths.Load() < 0; isCharged != otherRefuses {
			t.Errorf("the other node refuses: %t; the retry is charged: %t; want both equal", otherRefuses, isCharged)
		}
		begin(t, p, k, &r, o[1], core.WhyRetry)
	}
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

func TestStrainSuspendsOnlyAnAssumedConcurrency(t *testing.T) {
	busy := core.Outcome{Stage: core.StageHead, Status: 503, Busy: true}
	for _, c := range []struct {
		name        string
		concurrency core.Concurrency
		age         time.Duration // of the refusal
		want        int64
	}{
		{"auto", core.AutoConcurrency, 9 * time.Second, core.DefaultWalkFloor},
		{"auto, after the refusal has faded", core.AutoConcurrency, 10 * time.Second, 8},
		{"stated", 8, 0, 8},
	} {
		p, k, o := limitedPool(t, 0)
		p.Settings.Concurrency = c.concurrency
		a := begin(t, p, k, &pick.Request{}, o[0], core.WhyHome)
		pick.Finish(p, &a, &busy, core.Replay{}, &pick.Request{}, now)
		if got := pick.Limit(p, &p.Nodes[o[1]], k.Hash, mono.Time(now).Add(c.age)); got != c.want {
			t.Errorf("%s: Limit() = %d, want %d", c.name, got, c.want)
		}
	}
}
