package pick_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/place"
	"roost/internal/traffic/pick"
)

const now = 1_790_000_000_000_000_000

// pool returns a pool of healthy, idle nodes with the given weights.
func pool(t testing.TB, policy core.Policy, weights ...int) *core.PoolView {
	t.Helper()
	table := tableOf(t, policy, weights)
	p := &core.PoolView{ID: "p", Table: table, Liveness: &core.Liveness{Dead: make([]uint64, len(weights)/64+1)},
		Live: &core.PoolLive{}, Settings: core.PoolSettings{MaxTries: core.MaxTries}}
	for _, n := range table.Roster {
		p.Nodes = append(p.Nodes, core.NodeView{ID: n.ID, Addr: string(n.ID) + ":80", EffectiveWeight: n.Weight, Live: &core.Live{}})
	}
	p.Seal()
	return p
}

func equal(n int) []int { return slices.Repeat([]int{1}, n) }

var shared = core.Policy{Homes: 3, WalkFloor: core.DefaultWalkFloor}

// out stops nodes from taking requests, as package control does when it ejects them. The table does not change.
func out(p *core.PoolView, refs ...core.NodeRef) {
	for _, ref := range refs {
		p.Nodes[ref].EffectiveWeight = 0
	}
	p.Seal()
}

func kill(p *core.PoolView, refs ...core.NodeRef) {
	out(p, refs...)
	for _, ref := range refs {
		p.Liveness.Dead[ref>>6] |= 1 << (ref & 63)
	}
	p.Seal()
}

func load(p *core.PoolView, ref core.NodeRef, n int64) {
	p.Nodes[ref].Live.InFlight.Add(n)
	p.Live.InFlight.Add(n)
}

func key(s string) *core.Key { return &core.Key{Bytes: []byte(s)} }

// rested returns a request that has made an attempt, and avoids no node.
func rested() (r pick.Request) {
	r.History.Add(0, nil)
	r.History.Rest()
	return r
}

// order returns the candidates of a key in order, without duplicates.
func order(p *core.PoolView, k *core.Key) (refs []core.NodeRef) {
	w := p.Table.Walk(p.Table.Hash.Sum(k.Bytes))
	for ref, _ := w.Next(); ref != core.NoNode; ref, _ = w.Next() {
		if !slices.Contains(refs, ref) {
			refs = append(refs, ref)
		}
	}
	return refs
}

// begin seals p, calls Begin, and fails the test unless it chooses node for the reason why.
func begin(t *testing.T, p *core.PoolView, k *core.Key, tried *pick.Request, node core.NodeRef, why core.Why) core.Attempt {
	t.Helper()
	p.Seal()
	a, obstacle := pick.Begin(p, k, tried, 1, now)
	if obstacle != core.NoObstacle {
		t.Fatalf("Begin refused with %v, want node %d (%v)", obstacle, node, why)
	}
	if a.Node != node || a.Why != why {
		t.Fatalf("Begin chose node %d (%v), want node %d (%v)", a.Node, a.Why, node, why)
	}
	return a
}

func refused(t *testing.T, p *core.PoolView, k *core.Key, tried *pick.Request, want core.Obstacle) {
	t.Helper()
	p.Seal()
	before := p.Live.InFlight.Load()
	if a, obstacle := pick.Begin(p, k, tried, 1, now); obstacle != want {
		t.Fatalf("Begin = node %d, refusal %v; want refusal %v", a.Node, obstacle, want)
	}
	if p.Live.InFlight.Load() != before {
		t.Fatalf("the pool's InFlight = %d after a refusal, want it unchanged at %d", p.Live.InFlight.Load(), before)
	}
}

// IronFunctions' issue 570: ten calls of an idle function went to ten nodes.
func TestTenCallsOfAnIdleFunctionReachOneNode(t *testing.T) {
	for _, n := range sized([]int{1, 3}, []int{1, 2, 3, 10, 64}) {
		p := pool(t, shared, equal(n)...)
		for fn := range 200 {
			k := key(fmt.Sprintf("/r/app/fn-%d", fn))
			home := order(p, k)[0]
			for range 10 { // sequential calls
				var tried pick.Request
				a := begin(t, p, k, &tried, home, core.WhyHome)
				pick.Release(&a)
			}
			var together []core.Attempt
			for range core.DefaultWalkFloor { // concurrent calls, up to the floor of the limit
				var tried pick.Request
				together = append(together, begin(t, p, k, &tried, home, core.WhyHome))
			}
			for i := range together {
				pick.Release(&together[i])
			}
		}
		if got := p.Live.InFlight.Load(); got != 0 {
			t.Fatalf("the pool's InFlight = %d after all calls ended, want 0", got)
		}
	}
}

func TestAttemptDescribesChosenNode(t *testing.T) {
	p := pool(t, shared, equal(5)...)
	stamped := *p.Table
	stamped.Epoch = core.Epoch{Term: 2, Seq: 9}
	p.Table = &stamped
	k := key("k")
	tried := pick.Request{}
	home := order(p, k)[0]
	a := begin(t, p, k, &tried, home, core.WhyHome)
	n := &p.Nodes[home]
	if a.ID != n.ID || a.Addr != n.Addr || a.Live != n.Live || a.Pool != p.Live || a.Epoch != stamped.Epoch || a.Try != 0 || a.Ended {
		t.Errorf("Begin = %+v, want a first, open attempt with the fields of node %s and epoch %v", a, n.ID, stamped.Epoch)
	}
	if k.Hash != p.Table.Hash.Sum([]byte("k")) {
		t.Errorf("Key.Hash = %v after Begin, want %v", k.Hash, p.Table.Hash.Sum([]byte("k")))
	}
	if tried.History.NodesTried() != 1 || !tried.History.Tried(home) {
		t.Errorf("Tried = %+v after Begin, want only node %d", tried, home)
	}
	if n.Live.InFlight.Load() != 1 || p.Live.InFlight.Load() != 1 {
		t.Errorf("InFlight after Begin = %d at the node and %d in the pool, want 1 and 1", n.Live.InFlight.Load(), p.Live.InFlight.Load())
	}
}

func TestWithoutSpreadHomesAreUsedFirstToLast(t *testing.T) {
	p := pool(t, shared, equal(10)...)
	k := key("busy")
	p.Settings.NoSpread = true
	o := order(p, k)
	var whys []core.Why
	deepest := 0
	for i := range 200 {
		a, _ := pick.Begin(p, k, &pick.Request{}, 1, now)
		if !slices.Contains(whys, a.Why) {
			whys = append(whys, a.Why)
		}
		at := slices.Index(o, a.Node)
		if at > deepest+1 {
			t.Fatalf("request %d went to candidate %d of the key's order, want at most %d", i, at, deepest+1)
		}
		deepest = max(deepest, at)
	}
	if want := []core.Why{core.WhyHome, core.WhyNextHome, core.WhySpill}; !slices.Equal(whys, want) {
		t.Errorf("reasons in order of first use = %v, want %v", whys, want)
	}
	if deepest < 4 { // the limit is 43 at the end
		t.Errorf("200 requests used %d candidates, want at least 5", deepest+1)
	}
	if p.Live.Spills.Load() == 0 {
		t.Error("Spills = 0, want some for the requests beyond the homes")
	}
}

func TestNoNodeExceedsLimitWhileOthersAreBelow(t *testing.T) {
	p := pool(t, shared, 1, 1, 2, 4)
	for i := range 4000 {
		var tried pick.Request
		a, _ := pick.Begin(p, key("the only key"), &tried, 1, now)
		n := &p.Nodes[a.Node]
		n.Live.InFlight.Add(-1)
		p.Live.InFlight.Add(-1)
		if got, limit := n.Live.InFlight.Load(), pick.Limit(p, n, 0, now); got >= limit {
			t.Fatalf("request %d went to node %d with %d in flight, want a node below its limit of %d", i, a.Node, got, limit)
		}
		n.Live.InFlight.Add(1)
		p.Live.InFlight.Add(1)
	}
	for i := range p.Nodes {
		n := &p.Nodes[i]
		fair := 4000 * float64(n.EffectiveWeight) / float64(p.EffectiveWeight)
		if got := float64(n.Live.InFlight.Load()); got > 1.5*fair+1 {
			t.Errorf("node %d of weight %d has %v in flight, want at most %v (1.5 times its share, plus 1)", i, n.EffectiveWeight, got, 1.5*fair+1)
		}
	}
}

func TestLimitFollowsTheFormula(t *testing.T) {
	for _, c := range []struct {
		nodes, inFlight int
		floor           uint32
		weight          uint32
		pressure        uint16
		want            int64
	}{
		{1, 0, 4, 1000, 0, 6},        // a = 1: a + 5*sqrt(a)
		{100, 0, 4, 1000, 0, 4},      // the floor
		{100, 0, 0, 1000, 0, 1},      // 0.01 + 0.5, rounded up
		{10, 9, 4, 1000, 0, 6},       // a = 1
		{10, 999, 4, 1000, 0, 150},   // a = 100: 1.5*a equals a + 5*sqrt(a)
		{10, 9999, 4, 1000, 0, 1500}, // 1.5*a
		{10, 9999, 4, 500, 0, 750},   // half the weight
		{10, 9999, 4, 3000, 0, 4500},
		{100, 0, 4, 100, 0, 1},      // slow start
		{100, 0, 4, 1000, 32768, 1}, // half pressure: 4*(1-0.500008), rounded down
		{100, 0, 4, 1000, 65535, 0}, // full pressure
		{100, 0, 4, 1000, 16384, 2}, // 4*0.749996
		{10, 9999, 4, 1000, 6554, 1349},
	} {
		p := pool(t, core.Policy{Homes: 1, WalkFloor: c.floor}, equal(c.nodes)...)
		p.Live.InFlight.Store(int64(c.inFlight))
		n := &p.Nodes[0]
		n.EffectiveWeight = c.weight
		n.Live.Report(core.Load{Has: true, Pressure: c.pressure}, now)
		if got := pick.Limit(p, n, 0, now); got != c.want {
			t.Errorf("Limit for %+v = %d, want %d", c, got, c.want)
		}
	}
}

func TestNodeReportingPressureIsAvoidedUntilReportDecays(t *testing.T) {
	p := pool(t, shared, equal(10)...)
	k := key("k")
	o := order(p, k)
	p.Nodes[o[0]].Live.Report(core.Load{Has: true, Pressure: 65535}, now)
	at := func(seconds int64) core.NodeRef {
		a, _ := pick.Begin(p, k, &pick.Request{}, 1, mono.Time(now+seconds*1e9))
		pick.Release(&a)
		return a.Node
	}
	if got := at(0); got != o[1] {
		t.Errorf("Begin under full pressure chose node %d, want the second home %d", got, o[1])
	}
	if got := at(30); got != o[0] {
		t.Errorf("Begin three half-lives after the pressure report chose node %d, want the home %d", got, o[0])
	}
	p.Nodes[o[0]].Live.Report(core.Load{Has: true}, now)
	if got := at(0); got != o[0] {
		t.Errorf("Begin after a report of no pressure chose node %d, want the home %d", got, o[0])
	}
	// Requests are still served if all nodes report full pressure.
	for i := range p.Nodes {
		p.Nodes[i].Live.Report(core.Load{Has: true, Pressure: 65535}, now)
	}
	begin(t, p, k, &pick.Request{}, o[0], core.WhyLeast)
	begin(t, p, k, &pick.Request{}, o[1], core.WhyLeast)
}

func TestDeadHomeIsReplacedByTheNextAndNothingElseMoves(t *testing.T) {
	p := pool(t, shared, equal(10)...)
	var before []core.NodeRef
	for i := range 1000 {
		before = append(before, order(p, key(fmt.Sprint(i)))[0])
	}
	kill(p, 3)
	for i := range 1000 {
		k := key(fmt.Sprint(i))
		a, _ := pick.Begin(p, k, &pick.Request{}, 1, now)
		pick.Release(&a)
		want := before[i]
		if want == 3 {
			want = order(p, k)[1]
		}
		if a.Node != want {
			t.Fatalf("key %d went to node %d after node 3 died, want %d", i, a.Node, want)
		}
	}
}

func TestFirstSuccessorServesWithoutHealthyHome(t *testing.T) {
	p := pool(t, shared, equal(10)...)
	k := key("k")
	o := order(p, k)
	kill(p, o[0], o[1])
	begin(t, p, k, &pick.Request{}, o[2], core.WhyNextHome)
	out(p, o[2])
	begin(t, p, k, &pick.Request{}, o[3], core.WhySuccessor)
	if got := p.Live.Spills.Load(); got != 0 {
		t.Errorf("Spills = %d, want 0 because no home was at its limit", got)
	}
}

func TestNodeInBackoffIsSkipped(t *testing.T) {
	p := pool(t, shared, equal(3)...)
	k := key("k")
	o := order(p, k)
	p.Nodes[o[0]].Live.BackoffUntil.Store(now + 1)
	begin(t, p, k, &pick.Request{}, o[1], core.WhyNextHome)
	p.Nodes[o[0]].Live.BackoffUntil.Store(now)
	begin(t, p, k, &pick.Request{}, o[0], core.WhyHome)
	for i := range p.Nodes { // if all nodes are in backoff, they are tried anyway
		p.Nodes[i].Live.BackoffUntil.Store(now + 1)
	}
	begin(t, p, k, &pick.Request{}, o[0], core.WhyLastResort)
	if got := p.Live.LastResorts.Load(); got != 1 {
		t.Errorf("Panics = %d, want 1", got)
	}
}

func TestPanicModeTriesUnhealthyNodes(t *testing.T) {
	for _, agreed := range []bool{true, false} {
		p := pool(t, shared, equal(5)...)
		k := key("k")
		o := order(p, k)
		for _, ref := range o {
			if agreed {
				kill(p, ref)
			} else {
				out(p, ref)
			}
		}
		closed := *p.Table
		closed.Roster = slices.Clone(p.Table.Roster)
		closed.Roster[o[0]].Closed = true // a draining node is not used, even in panic mode
		p.Table = &closed
		var tried pick.Request
		for i := range 4 {
			begin(t, p, k, &tried, o[i+1], core.WhyLastResort)
		}
		if got := p.Live.LastResorts.Load(); got != 4 {
			t.Errorf("Panics = %d, want 4", got)
		}
		begin(t, p, nil, &pick.Request{}, firstOpen(p, 1), core.WhyLastResort) // without a key, too
		for i := range closed.Roster {
			closed.Roster[i].Closed = true
		}
		refused(t, p, k, &pick.Request{}, core.PoolEmpty)
	}
}

// firstOpen returns the first node that is not closed in the walk for rnd.
func firstOpen(p *core.PoolView, rnd uint64) core.NodeRef {
	w := p.Table.Walk(core.KeyHash(rnd))
	for {
		if ref, _ := w.Next(); !p.Table.Roster[ref].Closed {
			return ref
		}
	}
}

func TestTriedNodesAreNotTriedAgain(t *testing.T) {
	p := pool(t, shared, equal(3)...)
	k := key("k")
	o := order(p, k)
	var tried pick.Request
	for i, ref := range o {
		why := core.WhyRetry
		if i == 0 {
			why = core.WhyHome
		}
		if a := begin(t, p, k, &tried, ref, why); int(a.Try) != i {
			t.Errorf("Attempt.Try = %d, want %d", a.Try, i)
		}
	}
	refused(t, p, k, &tried, core.AllNodesTried)
	refused(t, p, nil, &tried, core.AllNodesTried)
}

func TestEmptyPoolRefuses(t *testing.T) {
	for _, policy := range []core.Policy{shared, {Homes: 1, Owner: core.Available}} {
		p := pool(t, policy)
		refused(t, p, key("k"), &pick.Request{}, core.PoolEmpty)
		refused(t, p, nil, &pick.Request{}, core.PoolEmpty)
	}
}

func TestHardLimitHoldsAndIsScaledByWeight(t *testing.T) {
	for name, k := range map[string]*core.Key{"keyed": key("k"), "balanced": nil} {
		p := pool(t, shared, 1, 2, 3)
		p.Settings.MaxInFlight = 2
		p.Nodes[1].EffectiveWeight = 1500 // a share selects keys, and leaves the limit
		var attempts []core.Attempt
		rnd := rand.New(rand.NewPCG(1, 2))
		for range 2 + 4 + 6 {
			a, obstacle := pick.Begin(p, k, &pick.Request{}, rnd.Uint64(), now)
			if obstacle != core.NoObstacle {
				t.Fatalf("%s: Begin refused with %v after %d attempts, want room for 12", name, obstacle, len(attempts))
			}
			attempts = append(attempts, a)
		}
		for i, want := range []int64{2, 4, 6} {
			if got := p.Nodes[i].Live.InFlight.Load(); got != want {
				t.Errorf("%s: node %d has %d in flight, want %d", name, i, got, want)
			}
		}
		refused(t, p, k, &pick.Request{}, core.PoolFull)
		p.Live.Waiting.Add(1)
		pick.Release(&attempts[0])
		if a, _ := pick.Begin(p, k, &pick.Request{}, 1, now); a.Node != attempts[0].Node {
			t.Errorf("%s: Begin chose node %d, want %d, the only node with room", name, a.Node, attempts[0].Node)
		}
	}
}

func TestPanicModeTriesADeadMachineLast(t *testing.T) {
	p := pool(t, shared, equal(3)...)
	k := key("k")
	o := order(p, k)
	kill(p, o...)
	p.Nodes[o[0]].StaysDown = true
	var tried pick.Request
	for _, want := range []core.NodeRef{o[1], o[2], o[0]} {
		begin(t, p, k, &tried, want, core.WhyLastResort)
	}
}

func TestHardLimitHoldsInPanicMode(t *testing.T) {
	p := pool(t, shared, equal(2)...)
	k := key("k")
	p.Settings.MaxInFlight = 1
	o := order(p, k)
	kill(p, o...)
	begin(t, p, k, &pick.Request{}, o[0], core.WhyLastResort)
	begin(t, p, k, &pick.Request{}, o[1], core.WhyLastResort)
	refused(t, p, k, &pick.Request{}, core.PoolFull)
}

func TestHardLimitHoldsForNodesInBackoff(t *testing.T) {
	p := pool(t, shared, equal(2)...)
	k := key("k")
	p.Settings.MaxInFlight = 1
	o := order(p, k)
	for _, ref := range o {
		p.Nodes[ref].Live.BackoffUntil.Store(now + 1)
	}
	begin(t, p, k, &pick.Request{}, o[0], core.WhyLastResort)
	begin(t, p, k, &pick.Request{}, o[1], core.WhyLastResort)
	refused(t, p, k, &pick.Request{}, core.PoolFull)
}

// All threads compete for the only slot of a node, as the loops do when a request ends while others
// are queued. The thread that holds the slot also looks for an alternative, which must not free it.
func TestHardLimitHoldsAcrossThreads(t *testing.T) {
	for name, policy := range map[string]core.Policy{"shared": shared, "owned": owned} {
		p := pool(t, policy, 1)
		p.Settings.MaxInFlight = 1
		var running, excess atomic.Int64
		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() {
				k := key("k")
				for range sized(2000, 50_000) {
					var tried pick.Request
					a, obstacle := pick.Begin(p, k, &tried, 1, now)
					if obstacle != core.NoObstacle {
						continue
					}
					if running.Add(1) > 1 {
						excess.Add(1)
					}
					pick.HasAlternative(p, &a, k, false, core.Replay{Replayable: true}, &tried, 1, now)
					running.Add(-1)
					pick.Release(&a)
				}
			})
		}
		wg.Wait()
		if n := excess.Load(); n > 0 {
			t.Errorf("%s: %d attempts began while the node was at its hard limit, want 0", name, n)
		}
	}
}

// owned is the policy of a pool in which each key has one owner.
var owned = core.Policy{Homes: 1, Owner: core.Available, WalkFloor: core.DefaultWalkFloor}

func TestExclusiveKeysGoOnlyToTheirOwner(t *testing.T) {
	p := pool(t, owned, equal(5)...)
	k := key("group")
	o := order(p, k)
	load(p, o[0], 100_000) // the owner keeps its key under any load
	p.Nodes[o[0]].Live.BackoffUntil.Store(now + 1e9)
	begin(t, p, k, &pick.Request{}, o[0], core.WhyHome)
	out(p, o[0]) // and when only this balancer has ejected it
	var tried pick.Request
	begin(t, p, k, &tried, o[0], core.WhyHome)
	refused(t, p, k, &tried, core.OwnerUnreachable)

	p.Liveness.Dead[0] |= 1 << o[0] // the key moves once the balancers agree that the owner is dead
	begin(t, p, k, &pick.Request{}, o[1], core.WhySuccessor)
	p.Settings.MaxInFlight = 1
	refused(t, p, k, &pick.Request{}, core.PoolFull)
	p.Settings.MaxInFlight = 0

	kill(p, o[1:]...)
	begin(t, p, k, &pick.Request{}, o[0], core.WhyLastResort)
}

func TestDrainingOwnerHandsOver(t *testing.T) {
	p := pool(t, owned, equal(5)...)
	k := key("group")
	o := order(p, k)
	closed := *p.Table
	closed.Roster = slices.Clone(p.Table.Roster)
	closed.Roster[o[0]].Closed = true
	p.Table = &closed
	begin(t, p, k, &pick.Request{}, o[1], core.WhySuccessor)
}

// with adds an exception for a key to a pool's table.
func with(p *core.PoolView, k *core.Key, cause core.Cause, homes ...core.NodeRef) {
	t := *place.Paged(p.Table)
	t.Pages = slices.Clone(t.Pages)
	hash := t.Hash.Sum(k.Bytes)
	page := *t.Pages[t.SlotOf(hash)>>core.PageBits]
	page.SetExceptions([]core.Exception{{Key: hash, Cause: cause, Homes: homes}})
	t.Pages[t.SlotOf(hash)>>core.PageBits] = &page
	p.Table = &t
}

func TestExceptionsOverrideTheSlot(t *testing.T) {
	for cause, why := range map[core.Cause]core.Why{
		core.Pin:        core.WhyPin,
		core.MovedGroup: core.WhyMoved,
	} {
		p := pool(t, shared, equal(10)...)
		k := key("k")
		o := order(p, k)
		with(p, k, cause, o[7])
		begin(t, p, k, &pick.Request{}, o[7], why)
		kill(p, o[7])
		begin(t, p, k, &pick.Request{}, o[0], core.WhySuccessor)
	}
	p := pool(t, owned, equal(10)...)
	k := key("k")
	o := order(p, k)
	with(p, k, core.MovedGroup, o[7])
	begin(t, p, k, &pick.Request{}, o[7], core.WhyMoved)
}

func TestRequestsWithoutAKeyFollowTheWeights(t *testing.T) {
	p := pool(t, shared, 1, 2, 3)
	rnd := rand.New(rand.NewPCG(1, 3))
	var got [3]float64
	for range 60_000 { // each request ends before the next begins
		a, _ := pick.Begin(p, nil, &pick.Request{}, rnd.Uint64(), now)
		if a.Why != core.WhyBalance {
			t.Fatalf("Begin without a key: Why = %v, want WhyBalance", a.Why)
		}
		got[a.Node]++
		pick.Release(&a)
	}
	for i, n := range got {
		if want := 10_000 * float64(i+1); n < 0.95*want || n > 1.05*want {
			t.Errorf("idle pool: node %d got %v requests, want %v within 5%%", i, n, want)
		}
	}
	for range 6000 { // no request ends
		pick.Begin(p, nil, &pick.Request{}, rnd.Uint64(), now)
	}
	for i := range p.Nodes {
		if n, want := p.Nodes[i].Live.InFlight.Load(), int64(1000*(i+1)); n < want-20 || n > want+20 {
			t.Errorf("loaded pool: node %d has %d in flight, want %d within 20", i, n, want)
		}
	}
}

func TestRequestsWithoutAKeyPreferTheBetterOfTwo(t *testing.T) {
	for name, worsen := range map[string]func(p *core.PoolView){
		"busy":           func(p *core.PoolView) { load(p, 0, 1) },
		"under pressure": func(p *core.PoolView) { p.Nodes[0].Live.Report(core.Load{Has: true, Pressure: 20000}, now) },
		"dead":           func(p *core.PoolView) { kill(p, 0) },
		"in backoff":     func(p *core.PoolView) { p.Nodes[0].Live.BackoffUntil.Store(now + 1) },
	} {
		p := pool(t, shared, 1, 1)
		worsen(p)
		for rnd := range uint64(100) {
			a, _ := pick.Begin(p, nil, &pick.Request{}, rnd*0x9e3779b97f4a7c15, now)
			if a.Node != 1 {
				t.Fatalf("Begin chose node %d, want node 1 because node 0 is %s", a.Node, name)
			}
			pick.Release(&a)
		}
	}
}

func TestSecondReleaseOnlyCountsADoubleEnd(t *testing.T) {
	p := pool(t, shared, 1)
	a := begin(t, p, key("k"), &pick.Request{}, 0, core.WhyHome)
	pick.Release(&a)
	pick.Release(&a)
	if n := &p.Nodes[0]; n.Live.InFlight.Load() != 0 || p.Live.InFlight.Load() != 0 || n.Live.DoubleEnds.Load() != 1 {
		t.Errorf("after two calls of Release: InFlight = %d at the node and %d in the pool, DoubleEnds = %d; want 0, 0, 1", n.Live.InFlight.Load(), p.Live.InFlight.Load(), n.Live.DoubleEnds.Load())
	}
}

func TestInFlightCountersReturnToZero(t *testing.T) {
	const workers, hard = 8, 3
	p := pool(t, shared, 1, 1, 2)
	p.Settings.MaxInFlight = hard
	outcomes := []core.Outcome{
		{Stage: core.StageDone, Status: 200, Nanos: 1000},
		{Stage: core.StageDone, Status: 500},
		{Stage: core.StageConnect, Fault: core.FaultRefused},
		{Stage: core.StageHead, Fault: core.FaultReset, Reused: true, Sent: true},
		{Stage: core.StageBody, Fault: core.FaultClientGone, Status: 200, ResponseStarted: true},
	}
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			rnd := rand.New(rand.NewPCG(9, uint64(w)))
			for i := range sized(300, 3000) {
				var k *core.Key
				if i%5 > 0 {
					k = key(fmt.Sprint(rnd.IntN(50)))
				}
				var tried pick.Request
				for step := core.StepRetry; step == core.StepRetry; {
					at := mono.Time(now + int64(i)*1e9)
					a, obstacle := pick.Begin(p, k, &tried, rnd.Uint64(), at)
					if obstacle != core.NoObstacle {
						break
					}
					if got := a.Live.InFlight.Load(); got > hard*int64(p.Nodes[a.Node].EffectiveWeight)/core.WeightOne {
						t.Errorf("node %d has %d in flight, want at most %d per unit of weight", a.Node, got, hard)
					}
					step = pick.Finish(p, &a, &outcomes[rnd.IntN(len(outcomes))], core.Replay{Idempotent: true, Replayable: true}, &tried, at)
				}
			}
		})
	}
	wg.Wait()
	if got := p.Live.InFlight.Load(); got != 0 {
		t.Errorf("the pool's InFlight = %d after all requests ended, want 0", got)
	}
	for i := range 50 {
		if p.Live.Keys.Get(keyload.Tag(p.Table.Hash.Sum(key(fmt.Sprint(i)).Bytes))).Concurrent() {
			t.Errorf("key %d: Concurrent = true after all requests ended, want false", i)
		}
	}
	for i := range p.Nodes {
		if l := p.Nodes[i].Live; l.InFlight.Load() != 0 || l.DoubleEnds.Load() != 0 || l.Requests.Load() == 0 {
			t.Errorf("node %d: InFlight = %d, DoubleEnds = %d, Requests = %d; want 0, 0 and more than 0", i, l.InFlight.Load(), l.DoubleEnds.Load(), l.Requests.Load())
		}
	}
}

func TestOwnerWithoutAnAddressIsAbsent(t *testing.T) {
	p := pool(t, core.Policy{Homes: 1, Owner: core.Available, HoldFor: 3 * time.Second}, equal(2)...)
	k := key("room")
	owner := order(p, k)[0]
	p.Nodes[owner].Addr = ""
	var tried pick.Request
	refused(t, p, k, &tried, core.OwnerUndecided)
	p.Nodes[owner].Addr = "10.0.0.1:80"
	begin(t, p, k, &tried, owner, core.WhyHome)
}
