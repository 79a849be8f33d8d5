package pick_test

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/place"
	"roost/internal/traffic/pick"
)

func setShare(p *core.PoolView, ref core.NodeRef, thousandths uint32) {
	p.Nodes[ref].EffectiveWeight = thousandths
	p.Seal()
}

// nodesOfKeys sends one request for each of n keys.
func nodesOfKeys(p *core.PoolView, prefix string, n int) (nodes []core.NodeRef, atFirst float64) {
	for i := range n {
		var tried pick.Request
		a, _ := pick.Begin(p, key(fmt.Sprint(prefix, i)), &tried, 1, now)
		pick.Accepted(p, &a, &tried, now)
		pick.Release(&a)
		nodes = append(nodes, a.Node)
		if a.Node == 0 {
			atFirst += 1 / float64(n)
		}
	}
	return nodes, atFirst
}

func TestGrowingShareOnlyAddsKeys(t *testing.T) {
	p := pool(t, shared, equal(4)...)
	var before []core.NodeRef
	for _, share := range []uint32{100, 300, 700, 1000} {
		setShare(p, 0, share)
		nodes, got := nodesOfKeys(p, "k", 4000)
		if want := float64(share) / 4000; math.Abs(got-want) > 0.015 {
			t.Errorf("with a share of %d, the node gets %.3f of all keys, want %.3f", share, got, want)
		}
		for i, was := range before {
			if nodes[i] != was && nodes[i] != 0 {
				t.Fatalf("with a share of %d, key %d moved from node %d to %d, want only moves to node 0", share, i, was, nodes[i])
			}
		}
		before = nodes
	}
	for ref := range core.NodeRef(4) {
		setShare(p, ref, 100)
	}
	if nodes, _ := nodesOfKeys(p, "k", 4000); !slices.Equal(nodes, before) {
		t.Error("keys moved when all nodes got the same share, want them at their homes")
	}
}

func TestShareAppliesToRequestsWithoutAKey(t *testing.T) {
	p := pool(t, shared, 1, 1)
	setShare(p, 0, 200)
	got := 0
	for rnd := range uint64(1000) {
		a, _ := pick.Begin(p, nil, &pick.Request{}, rnd*0x9e3779b97f4a7c15, now)
		got += 1 - int(a.Node)
		pick.Release(&a)
	}
	if got < 70 || got > 130 {
		t.Errorf("one of two nodes gets %d of 1000 requests with a fifth of its share, want about 100", got)
	}
}

func TestReducedShareMovesNoSession(t *testing.T) {
	p := pool(t, shared, equal(4)...)
	p.Settings.Keeps = core.KeepsSessions
	p.Seal()
	p.Settings.NoSpread = true
	p.Settings.Remember = time.Hour
	keymemory.Configure(p.Live, time.Hour, false, now)
	before, _ := nodesOfKeys(p, "old", 400)
	setShare(p, 0, 63)
	if after, _ := nodesOfKeys(p, "old", 400); !slices.Equal(after, before) {
		t.Error("sessions left a node whose share fell, want them to stay")
	}
	if _, got := nodesOfKeys(p, "new", 400); got > 0.04 {
		t.Errorf("the node gets %.2f of new sessions, want at most 0.04", got)
	}
}

func TestPacedNodeGetsOneRequestOfABatch(t *testing.T) {
	for name, keyOf := range map[string]func(i uint64) *core.Key{
		"many keys": func(i uint64) *core.Key { return key(fmt.Sprint(i)) },
		"one key":   func(uint64) *core.Key { return key("hot") },
		"no key":    func(uint64) *core.Key { return nil },
	} {
		p := pool(t, shared, 1, 1)
		p.Nodes[0].Paced = true
		for batch, want := range []int{1, 0, 1} {
			at := mono.Time(now).Add(time.Duration(batch) * 50 * time.Millisecond)
			got := 0
			for i := range uint64(100) {
				a, obstacle := pick.Begin(p, keyOf(i), &pick.Request{}, i*0x9e3779b97f4a7c15, at)
				if obstacle != core.NoObstacle {
					t.Fatalf("%s: Begin() refuses with %v", name, obstacle)
				}
				if a.Node == 0 {
					got++
					pick.Release(&a) // it fails at once
				}
			}
			if got != want {
				t.Errorf("%s: the paced node gets %d requests of batch %d, want %d", name, got, batch, want)
			}
		}
	}
}

func TestLastNodeGetsAllRequestsAlthoughItIsPaced(t *testing.T) {
	p := pool(t, shared, 1, 1)
	p.Nodes[0].Paced = true
	setShare(p, 1, 0)
	if hang(p, key("k"), 20); p.Nodes[0].Live.InFlight.Load() != 20 {
		t.Errorf("the node has %d of 20 requests, want all", p.Nodes[0].Live.InFlight.Load())
	}
}

func TestPacedNodeKeepsItsSessionsAndGetsNewOnes(t *testing.T) {
	p := pool(t, shared, equal(4)...)
	p.Settings.Keeps = core.KeepsSessions
	p.Settings.NoSpread = true
	p.Settings.Remember = time.Hour
	p.Seal()
	keymemory.Configure(p.Live, time.Hour, false, now)
	before, _ := nodesOfKeys(p, "old", 400)
	p.Nodes[0].Paced = true
	if after, _ := nodesOfKeys(p, "old", 400); !slices.Equal(after, before) {
		t.Error("sessions left a paced node, want them to stay")
	}
	// A pause would split the first requests of a session. Without new sessions, the node could not show its recovery.
	if _, got := nodesOfKeys(p, "new", 400); got < 0.2 {
		t.Errorf("the node gets %.3f of new sessions, want about a quarter", got)
	}
}

// hang begins n attempts that get no response.
func hang(p *core.PoolView, k *core.Key, n int) (attempts []core.Attempt) {
	for i := range uint64(n) {
		if a, obstacle := pick.Begin(p, k, &pick.Request{}, i*0x9e3779b97f4a7c15, now); obstacle == core.NoObstacle {
			attempts = append(attempts, a)
		}
	}
	return attempts
}

func TestKeyEarnsNodesByGoodResponses(t *testing.T) {
	p := pool(t, shared, equal(8)...)
	k := key("page")
	pass := control(p)
	var all []core.Attempt
	wantNodes := func(when string, want int) {
		t.Helper()
		burst := hang(p, k, 100)
		all = append(all, burst...)
		if got := len(nodesOf(burst)); (got > 3) != (want > 3) || got < 3 {
			t.Fatalf("%s, a burst reached %d nodes, want %d", when, got, want)
		}
	}
	wantNodes("before any response", 3)
	pass(20)
	wantNodes("after 20 s without a response", 3)
	for i := range all {
		pick.HeadArrived(&all[i], 200, int64(20*time.Second))
		pick.Release(&all[i])
	}
	pass(900)
	wantNodes("long after good responses that took 20 s", 8)
	pass(120)
	wantNodes("when the responses are overdue", 3)
}

func TestOnlyAFailingKeyIsRefusedBesideNodesWithRoom(t *testing.T) {
	for status, want := range map[uint16]int{200: 28, 504: 8} {
		p := pool(t, shared, equal(8)...)
		p.Settings.MaxInFlight = 4
		k := key("k")
		a := hang(p, k, 5)[0]
		pick.Finish(p, &a, &core.Outcome{Stage: core.StageDone, Status: status}, core.Replay{}, &pick.Request{}, now)
		if got := len(hang(p, k, 100)); got != want {
			t.Errorf("after a %d, %d more requests got a node, want %d", status, got, want)
		}
	}
}

func TestPinHoldsUpToTheHardLimit(t *testing.T) {
	p := pool(t, shared, equal(8)...)
	in := place.Input{Pool: "p", Hash: p.Table.Hash, Policy: shared, Pins: []core.PinIntent{{Key: "k", Nodes: []core.NodeID{"n002", "n005"}}}}
	for _, n := range p.Nodes {
		in.Nodes = append(in.Nodes, core.Node{ID: n.ID, Weight: core.WeightOne})
	}
	var err error
	p.Table, err = place.Build(p.Table, in)
	if err != nil {
		t.Fatal(err)
	}
	p.Settings.MaxInFlight = 50
	if got := nodesOf(open(t, p, key("k"), 101)); got[2] != 50 || got[5] != 50 {
		t.Errorf("requests by node = %v, want 50 each at the pinned nodes 2 and 5", got)
	}
}

// callWithRetries sends a request to nodes of which some refuse it.
func callWithRetries(p *core.PoolView, k *core.Key, at mono.Time, refuses func(core.NodeRef) bool) (attempts int, served bool) {
	var tried pick.Request
	for {
		a, _ := pick.Begin(p, k, &tried, 1, at)
		o := core.Outcome{Stage: core.StageHead, Status: 200, Sent: true}
		if refuses(a.Node) {
			o.Status = 503
			o.Busy = true
		}
		if pick.Finish(p, &a, &o, replays[get], &tried, at) != core.StepRetry {
			return int(tried.History.NodesTried()), !o.Busy
		}
	}
}

func TestRefusalsAreRetriedFreelyOnlyWhileANodeAccepts(t *testing.T) {
	turn := 0
	for name, c := range map[string]struct {
		refuses                func(core.NodeRef) bool
		maxFailed, maxAttempts int
	}{
		"six of eight are full":    {func(ref core.NodeRef) bool { return ref < 6 }, 1, 3600},
		"all are full":             {func(core.NodeRef) bool { return true }, 2000, 2250},
		"all refuse most requests": {func(core.NodeRef) bool { turn++; return turn%3 != 0 }, 2000, 2250},
	} {
		p := pool(t, shared, equal(8)...)
		var failed, attempts int
		for i := range int64(2000) {
			n, served := callWithRetries(p, key(fmt.Sprint(i)), mono.Time(now+i*5e6), c.refuses)
			attempts += n
			if !served {
				failed++
			}
		}
		if failed > c.maxFailed || attempts > c.maxAttempts {
			t.Errorf("%s: %d of 2000 requests failed in %d attempts, want at most %d in %d", name, failed, attempts, c.maxFailed, c.maxAttempts)
		}
	}
}
