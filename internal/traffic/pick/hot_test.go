package pick_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/plan/loads"
	"roost/internal/traffic/pick"
)

// open begins n attempts for a key, whose good responses begin at once, and returns them.
func open(t testing.TB, p *core.PoolView, k *core.Key, n int) []core.Attempt {
	t.Helper()
	rnd := rand.New(rand.NewPCG(1, 1))
	attempts := make([]core.Attempt, n)
	for i := range attempts {
		var obstacle core.Obstacle
		attempts[i], obstacle = pick.Begin(p, k, &pick.Request{}, rnd.Uint64(), now)
		if obstacle != core.NoObstacle {
			t.Fatalf("Begin refused request %d with %v, want a node", i, obstacle)
		}
		pick.HeadArrived(&attempts[i], 200, 0)
	}
	return attempts
}

func nodesOf(attempts []core.Attempt) map[core.NodeRef]int {
	counts := map[core.NodeRef]int{}
	for _, a := range attempts {
		counts[a.Node]++
	}
	return counts
}

// control returns a function that takes the load samples of some seconds, as package control does.
func control(p *core.PoolView) func(seconds int) {
	var tracker loads.Tracker
	tracker.Follow([]core.PoolView{*p})
	return func(seconds int) {
		for range 10 * seconds {
			tracker.Tick(now, false)
		}
	}
}

func TestOneKeyUsesBothNodesOfASmallPool(t *testing.T) {
	if got := nodesOf(open(t, pool(t, shared, 1, 1), key("/graphql"), 24)); got[0] != 12 || got[1] != 12 {
		t.Errorf("requests by node = %v, want 12 each", got)
	}
	if got := nodesOf(open(t, pool(t, shared, 1, 3), key("/graphql"), 80)); got[0] < 19 || got[0] > 21 {
		t.Errorf("requests by node with weights 1 and 3 = %v, want 19 to 21 of 80 on node 0", got)
	}
}

func TestHotKeyGetsAHomeForEachFourRequests(t *testing.T) {
	p := pool(t, shared, equal(40)...)
	k := key("hot")
	o := order(p, k)
	for i := range 28 {
		homes := 1 + i/4
		if s := pick.SpreadOf(p, p.Table.Hash.Sum(k.Bytes), now); homes > 1 && (!slices.Equal(s.Homes, o[:homes]) || !s.Burst) {
			t.Fatalf("SpreadOf with %d in flight = %+v, want homes %v and Burst", i, s, o[:homes])
		}
		if a := open(t, p, k, 1)[0]; !slices.Contains(o[:homes], a.Node) || (a.Why == core.WhyHot) != (homes > 1) {
			t.Fatalf("Begin with %d in flight chose node %d (%v), want one of %v, and WhyHot only with several homes", i, a.Node, a.Why, o[:homes])
		}
	}
}

func TestKeyIsNotHotBelowAnEighthOfMeanNodeLoad(t *testing.T) {
	p := pool(t, shared, equal(10)...)
	k := key("k")
	for ref := range core.NodeRef(10) {
		load(p, ref, 160)
	}
	if got := nodesOf(open(t, p, k, 21)); len(got) != 1 {
		t.Errorf("21 requests with 160 in flight at each node went to %v, want a single node", got)
	}
	begin(t, p, k, &pick.Request{}, order(p, k)[1], core.WhyHot)
}

// Homes beyond the row of the key's slot are computed, so the test includes pools that are larger than a row.
func TestHomesOfAHotKeyAreDistinctAndGrowAtTheEnd(t *testing.T) {
	for _, nodes := range sized([]int{2, 9, 16}, []int{2, 7, 8, 9, 16, 30, 101}) {
		for _, dead := range []int{0, 1, nodes / 2} {
			p := pool(t, shared, equal(nodes)...)
			k := key(fmt.Sprint(nodes, dead))
			for _, ref := range rand.New(rand.NewPCG(uint64(nodes), 2)).Perm(nodes)[:dead] {
				kill(p, core.NodeRef(ref))
			}
			var before []core.NodeRef
			for range 4 * p.ActiveNodes {
				if a := open(t, p, k, 1)[0]; a.Why == core.WhyHot && !slices.Contains(before, a.Node) {
					t.Fatalf("%d nodes, %d dead: Begin chose node %d for a hot key, want one of its homes %v", nodes, dead, a.Node, before)
				}
				homes := pick.SpreadOf(p, k.Hash, now).Homes
				distinct := slices.Compact(slices.Sorted(slices.Values(homes)))
				if len(distinct) != len(homes) || !slices.Equal(homes[:len(before)], before) || slices.ContainsFunc(homes, p.Liveness.IsDead) {
					t.Fatalf("%d nodes, %d dead: homes = %v, want distinct live nodes that start with the previous homes %v", nodes, dead, homes, before)
				}
				before = homes
			}
			if p.ActiveNodes > 1 && len(before) != p.ActiveNodes {
				t.Errorf("%d nodes, %d dead: the key ended with %d homes, want %d", nodes, dead, len(before), p.ActiveNodes)
			}
		}
	}
}

func TestHotKeyLoadsALargePoolEvenly(t *testing.T) {
	p := pool(t, shared, equal(200)...)
	counts := nodesOf(open(t, p, key("hot"), 200*50))
	for ref := range core.NodeRef(200) {
		if n := counts[ref]; n < 45 || n > 53 {
			t.Errorf("node %d has %d requests, want 45 to 53", ref, n)
		}
	}
}

func TestPinsOwnersAndNoSpreadKeepAKeyOnOneNode(t *testing.T) {
	k := key("k")
	pinned := pool(t, shared, 1, 1)
	off := pool(t, shared, 1, 1)
	with(pinned, k, core.Pin, 1)
	off.Settings.NoSpread = true
	for name, p := range map[string]*core.PoolView{"pin": pinned, "owner": pool(t, owned, 1, 1), "off": off} {
		attempts := open(t, p, k, 12)
		control(p)(60)
		if got := nodesOf(append(attempts, open(t, p, k, 12)...)); len(got) != 1 || pick.SpreadOf(p, k.Hash, now).Homes != nil {
			t.Errorf("%s: requests by node = %v, want a single node and no hot homes", name, got)
		}
	}
}

func TestRecentLoadKeepsHomesBetweenBursts(t *testing.T) {
	p := pool(t, shared, equal(10)...)
	k := key("k")
	o := order(p, k)
	pass := control(p)
	attempts := open(t, p, k, 3)
	for range 60 {
		pick.HeadArrived(&attempts[0], 200, 0)
		pass(1)
	}
	for i := range attempts {
		pick.Release(&attempts[i])
	}
	if s := pick.SpreadOf(p, k.Hash, now); len(s.Homes) < 2 || s.Burst {
		t.Errorf("SpreadOf after a minute with three requests = %+v, want at least 2 homes and no Burst", s)
	}
	if got := nodesOf(open(t, p, k, 3)); len(got) != 3 || got[o[0]]+got[o[1]] == 0 {
		t.Errorf("the next three requests went to %v, want three different nodes, including %d or %d", got, o[0], o[1])
	}
}

func TestBusyConversationStaysOnItsFirstHome(t *testing.T) {
	p := pool(t, shared, equal(10)...)
	k := key("conversation")
	home, pass := order(p, k)[0], control(p)
	for ref := range core.NodeRef(10) {
		load(p, ref, 8)
	}
	load(p, home, 10) // between the tight and the loose limit
	for range 30 {
		a := begin(t, p, k, &pick.Request{}, home, core.WhyHome)
		pass(10)
		pick.Release(&a)
	}
	if !p.Nodes[home].Live.Overloaded.Load() {
		t.Error("the home's Overloaded = false, want true: the test needs an overloaded node")
	}
}

func TestConcurrentKeyLeavesAnOverloadedNode(t *testing.T) {
	p := pool(t, shared, equal(10)...)
	k := key("k")
	o := order(p, k)
	for _, ref := range o[1:] {
		load(p, ref, 8)
	}
	load(p, o[0], 15)
	begin(t, p, k, &pick.Request{}, o[0], core.WhyHome)
	second := begin(t, p, k, &pick.Request{}, o[0], core.WhyHome) // the overload is too recent to count
	pick.Release(&second)
	control(p)(3)
	n := &p.Nodes[o[0]]
	if loose, tight := pick.Limit(p, n, k.Hash+1, now), pick.Limit(p, n, k.Hash, now); loose != 24 || tight != 12 { // the mean load, a in Limit's formula, is 8.9
		t.Errorf("Limit = %d for another key and %d for this one, want 24 and 12", loose, tight)
	}
	begin(t, p, k, &pick.Request{}, o[1], core.WhyNextHome)
}

func setElsewhere(p *core.PoolView, ref core.NodeRef, requests int64) {
	p.Live.PeerInFlight.Add(1000*requests - p.Nodes[ref].Live.PeerInFlight.Swap(1000*requests))
}

func TestRequestsOfOtherBalancersCountTowardsTheLimit(t *testing.T) {
	p := pool(t, shared, equal(10)...)
	k := key("k")
	o := order(p, k)
	p.Settings.MaxInFlight = 1 // hard limits count only this balancer's requests
	setElsewhere(p, o[0], 30)
	setElsewhere(p, o[1], 3)
	begin(t, p, k, &pick.Request{}, o[1], core.WhyNextHome)
}

func TestBalancerCorrectsOnlyItsShareOfAnImbalance(t *testing.T) {
	p := pool(t, shared, 1, 1)
	setElsewhere(p, 0, 400) // seven other balancers, with 100 requests each
	setElsewhere(p, 1, 300)
	if got := nodesOf(open(t, p, key("hot"), 100)); got[0] < 42 || got[0] > 44 {
		t.Errorf("requests by node = %v, want about 43 and 57", got)
	}
}

func TestRefusalIsNotCountedForItsKey(t *testing.T) {
	p := pool(t, shared, 1, 1)
	k := key("k")
	p.Settings.MaxInFlight = 1
	attempts := open(t, p, k, 2)
	refused(t, p, k, &pick.Request{}, core.PoolFull)
	pick.Release(&attempts[0])
	pick.Release(&attempts[1])
	if p.Live.Keys.Get(keyload.Tag(k.Hash)).Concurrent() {
		t.Error("Concurrent = true after all attempts ended, want false: the refusal was counted for the key")
	}
}

func TestKeyFillsEachHomeToTheStatedConcurrency(t *testing.T) {
	p := pool(t, shared, equal(10)...)
	k := key("k")
	p.Settings.Concurrency = 30
	o := order(p, k)
	first := open(t, p, k, 1)
	pick.HeadArrived(&first[0], 200, 1e6)
	second := open(t, p, k, 29)
	pick.HeadArrived(&second[0], 200, 1e6)
	if got := p.Nodes[o[0]].Live.InFlight.Load(); got != 30 {
		t.Errorf("the first home has %d of 30 requests, want all", got)
	}
	if got := nodesOf(open(t, p, k, 30)); got[o[1]] != 30 {
		t.Errorf("the next 30 requests went to %v, want all on the second home, %d", got, o[1])
	}
	if got := nodesOf(open(t, p, k, 400)); len(got) != 10 {
		t.Errorf("requests beyond the pool's concurrency went to %v, want all nodes", got)
	}
}

func TestStatedConcurrencyCountsWeightsAndOtherBalancers(t *testing.T) {
	p := pool(t, shared, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2)
	k := key("k")
	p.Settings.Concurrency = 30
	o := order(p, k)
	setElsewhere(p, o[0], 59)
	begin(t, p, k, &pick.Request{}, o[0], core.WhyHome)
	begin(t, p, k, &pick.Request{}, o[1], core.WhyNextHome)
}
