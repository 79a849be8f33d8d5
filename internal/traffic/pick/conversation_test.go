package pick_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/keymemory"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/pick"
)

// remembering returns a pool of four nodes that remembers keys, a key, and that key's order.
func remembering(t testing.TB) (*core.PoolView, *core.Key, []core.NodeRef) {
	p := pool(t, shared, equal(4)...)
	k := key("conversation")
	p.Settings.Keeps = core.KeepsConversations
	p.Settings.Remember = time.Minute
	p.Seal()
	keymemory.Configure(p.Live, time.Minute, false, 0)
	return p, k, order(p, k)
}

func turn(t *testing.T, p *core.PoolView, k *core.Key, node core.NodeRef, why core.Why) {
	t.Helper()
	a := begin(t, p, k, &pick.Request{}, node, why)
	pick.Release(&a)
}

// placedAtLast is like remembering, but the key is already placed on the last node of its order.
func placedAtLast(t *testing.T) (*core.PoolView, *core.Key, []core.NodeRef) {
	p, k, o := remembering(t)
	for _, ref := range o[:3] {
		load(p, ref, 1)
	}
	turn(t, p, k, o[3], core.WhyLeastBusy)
	return p, k, o
}

func TestNewKeyFollowsTheTableInAnIdlePool(t *testing.T) {
	p, k, o := remembering(t)
	turn(t, p, k, o[0], core.WhyLeastBusy)
}

func TestConversationsThatBeginTogetherSpreadOverEquallyBusyNodes(t *testing.T) {
	p, _, o := remembering(t)
	for _, ref := range o {
		load(p, ref, 1)
	}
	placed := make([]int, len(p.Nodes))
	for i := range 16 {
		a := open(t, p, key(fmt.Sprint(i)), 1)[0]
		pick.Release(&a)
		placed[a.Node]++
	}
	if want := []int{4, 4, 4, 4}; !slices.Equal(placed, want) {
		t.Errorf("the nodes got %v conversations, want %v", placed, want)
	}
}

func TestRememberedKeyStaysUntilItsNodeIsAtItsLimit(t *testing.T) {
	p, k, o := placedAtLast(t)
	load(p, o[3], 3)
	turn(t, p, k, o[3], core.WhyRemembered)
	load(p, o[3], 1000)
	turn(t, p, k, o[0], core.WhyLeastBusy)
	load(p, o[3], -1003)
	turn(t, p, k, o[0], core.WhyRemembered)
}

func TestDrainsFailuresAndPinsOverrideARememberedNode(t *testing.T) {
	p, k, o := placedAtLast(t)
	out(p, o[3])
	load(p, o[0], 1)
	turn(t, p, k, o[1], core.WhyLeastBusy)

	p, k, o = placedAtLast(t)
	var tried pick.Request
	failed := begin(t, p, k, &tried, o[3], core.WhyRemembered)
	pick.Release(&failed)
	retry := begin(t, p, k, &tried, o[0], core.WhyRetry)
	pick.Responded(p, &retry, &tried, 200, false, now)
	turn(t, p, k, o[0], core.WhyRemembered)

	p, k, o = placedAtLast(t)
	with(p, k, core.Pin, o[1])
	turn(t, p, k, o[1], core.WhyPin)
}

func TestNewBodyBytesMakeANodeBusyUntilItResponds(t *testing.T) {
	p, k, o := remembering(t)
	long := &core.Key{Bytes: k.Bytes, Size: 400 << 10}
	a := begin(t, p, long, &pick.Request{}, o[0], core.WhyLeastBusy)
	for _, ref := range o[1:] {
		load(p, ref, 2)
	}
	if got := open(t, p, key("second"), 1)[0]; got.Node == o[0] {
		t.Error("a new key went to the node that is reading a long prompt")
	}
	pick.BodyBegan(&a)
	begin(t, p, key("third"), &pick.Request{}, o[0], core.WhyLeastBusy)
	pick.Release(&a)
	if n := a.Live.NewBytes.Load(); n != 0 {
		t.Errorf("NewBytes = %d after the attempt ended, want 0", n)
	}
}

func TestKeyPlacedByTheTableStaysAfterByTableIsCleared(t *testing.T) {
	p, k, o := remembering(t)
	m, _ := keymemory.Of(p)
	m.SetByTable(true)
	load(p, o[0], 2)
	turn(t, p, k, o[0], core.WhyHome)
	m.SetByTable(false)
	turn(t, p, k, o[0], core.WhyRemembered)
}

// sample runs the key meter for some time, as package loads does.
func sample(p *core.PoolView, m *keyload.Meter, d time.Duration) {
	perNode := float64(p.Live.InFlight.Load()) / float64(p.ActiveNodes)
	for range d / keyload.SampleEvery {
		m.Sample(&p.Live.Keys, keyload.Pool{Nodes: p.ActiveNodes, Busy: true, Own: perNode, All: perNode, Balancers: 1})
	}
}

func TestSideRequestDoesNotMakeAConversationHot(t *testing.T) {
	p, k, o := placedAtLast(t)
	first := begin(t, p, k, &pick.Request{}, o[3], core.WhyRemembered)
	title := begin(t, p, k, &pick.Request{}, o[3], core.WhyRemembered)
	sample(p, &keyload.Meter{}, 20*time.Second)
	if homes := p.Live.Keys.Get(keyload.Tag(k.Hash)).Homes; homes < 2 {
		t.Fatalf("two overlapping requests gave the key %d homes, want at least 2, which would make a cached key hot", homes)
	}
	pick.Release(&first)
	turn(t, p, k, o[3], core.WhyRemembered) // while the title request is still running
	pick.Release(&title)
	turn(t, p, k, o[3], core.WhyRemembered)
	if s := pick.SpreadOf(p, k.Hash, now); s.Homes != nil {
		t.Errorf("SpreadOf shows the homes %v, want none", s.Homes)
	}
}

func TestSideRequestOnAnotherNodeDoesNotMoveTheConversation(t *testing.T) {
	p, k, o := conversations(t, 1)
	long := &core.Key{Bytes: k.Bytes, Size: 100 << 10}
	first := begin(t, p, long, generation(0), o[0], core.WhyLeastBusy)
	title := begin(t, p, k, generation(0), o[1], core.WhyLeastBusy)
	pick.Release(&first)
	pick.Release(&title)
	turn(t, p, long, o[0], core.WhyRemembered)
}

func TestConversationsWithTheSameFirstMessageSpread(t *testing.T) {
	for _, slots := range []int{0, 10} {
		p, k, _ := conversations(t, slots)
		for i := range 40 {
			if _, obstacle := pick.Begin(p, k, generation(0), uint64(i)*0x9e3779b97f4a7c15, now); obstacle != core.NoObstacle {
				t.Fatalf("in_flight %d: Begin refused request %d with %v, want a node", slots, i, obstacle)
			}
		}
		for _, n := range p.Nodes {
			if got := n.Live.InFlight.Load(); got < 8 || got > 12 {
				t.Errorf("in_flight %d: %s has %d of 40 requests, want about 10", slots, n.ID, got)
			}
		}
	}
}

func TestOverloadedNodeGivesUpItsSmallestKey(t *testing.T) {
	p, small, o := remembering(t)
	small.Size = 3 << 10
	large := key("large")
	large.Size = 300 << 10
	turn(t, p, small, o[0], core.WhyLeastBusy)
	pick.Bind(p, p.Table.Hash.Sum(large.Bytes), o[0], now)
	p.Nodes[o[0]].Live.MoveUpTo.Store(1 << 10)
	moves := 0
	for range 10 {
		turn(t, p, large, o[0], core.WhyRemembered)
		a, _ := pick.Begin(p, small, &pick.Request{}, 1, now)
		pick.Release(&a)
		if a.Why == core.WhyLeastBusy {
			moves++
		}
	}
	if moves != 1 {
		t.Errorf("the small key moved %d times, want once", moves)
	}
	turn(t, p, small, o[1], core.WhyRemembered)
}

func TestRememberingAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	p, k, _ := remembering(t)
	k.Size = 100 << 10
	if n := testing.AllocsPerRun(1000, func() {
		k.Hash += 0x9e3779b97f4a7c15
		for range 2 {
			tried := pick.Request{Kind: core.Generation}
			a, _ := pick.Begin(p, k, &tried, 1, now)
			pick.Responded(p, &a, &tried, 429, false, now)
			pick.Finish(p, &a, &core.Outcome{Stage: core.StageDone, Status: 429}, core.Replay{}, &tried, now)
		}
	}); n != 0 {
		t.Errorf("two requests with a remembered key: %v allocations, want 0", n)
	}
}
