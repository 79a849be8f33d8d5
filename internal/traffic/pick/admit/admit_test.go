package admit_test

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
	"roost/internal/traffic/engine/enginetest"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/pick/admit"
)

const (
	now = mono.Time(time.Hour)
	ms  = time.Millisecond
	key = core.KeyHash(1 << 31) // a warming node admits it from half of its weight
)

// pool returns three nodes with two slots each. Every key has them in the same order.
func pool() *core.PoolView {
	set := enginetest.Setup{Pool: core.PoolSettings{MaxInFlight: 2, QueueLen: 8, QueueTimeout: 5 * time.Second}}
	return &enginetest.Snapshot(&set, "a:80", "b:80", "c:80").Pools[0]
}

func respond(p *core.PoolView, times int, why core.Why, status uint16, took time.Duration) {
	for range times {
		admit.Observe(p, why, &pick.Request{}, &core.Outcome{Status: status, Nanos: int64(took)})
	}
}

func TestPatienceFollowsTheCostOfAMiss(t *testing.T) {
	for name, c := range map[string]struct {
		then        func(*core.PoolView)
		least, most time.Duration
	}{
		"no request was away":  {func(*core.PoolView) {}, 0, 0},
		"a miss costs nothing": {func(p *core.PoolView) { respond(p, 200, core.WhySpill, 200, 51*ms) }, 0, 0},
		"a miss costs 100 ms":  {func(p *core.PoolView) { respond(p, 200, core.WhyNextHome, 200, 150*ms) }, 250 * ms, 350 * ms},
		"a miss costs minutes": {func(p *core.PoolView) { respond(p, 200, core.WhySpill, 200, time.Hour) }, time.Second, time.Second},
		"one slow request":     {func(p *core.PoolView) { respond(p, 1, core.WhySpill, 200, time.Hour) }, 0, 0},
		"a third of them are slow": {func(p *core.PoolView) {
			for range 100 {
				respond(p, 1, core.WhySpill, 200, time.Second)
				respond(p, 2, core.WhySpill, 200, 50*ms)
			}
		}, 0, 0},
		"slow errors":              {func(p *core.PoolView) { respond(p, 200, core.WhySpill, 504, time.Second) }, 0, 0},
		"slow failures to connect": {func(p *core.PoolView) { respond(p, 200, core.WhySpill, 0, time.Second) }, 0, 0},
		"a miss costs 2 ms": {func(p *core.PoolView) {
			respond(p, 200, core.WhyHome, 200, ms)
			respond(p, 200, core.WhySpill, 200, 3*ms)
		}, 0, 0},
		"a hot key is as slow at home": {func(p *core.PoolView) {
			respond(p, 200, core.WhyHot, 200, time.Second)
			respond(p, 200, core.WhySpill, 200, time.Second)
		}, 0, 0},
		"a reload has removed the limit": {func(p *core.PoolView) {
			respond(p, 200, core.WhySpill, 200, time.Second)
			p.Settings.MaxInFlight = 0
		}, 0, 0},
		"the queue is nearly full": {func(p *core.PoolView) {
			respond(p, 200, core.WhySpill, 200, time.Second)
			p.Live.Waiting.Store(6)
		}, 0, 0},
		"the pool has max_nodes": {func(p *core.PoolView) {
			respond(p, 200, core.WhySpill, 200, time.Second)
			p.Settings.MaxNodes = 2
		}, 0, 0},
		"the pool keeps sessions": {func(p *core.PoolView) {
			respond(p, 200, core.WhySpill, 200, time.Second)
			p.Settings.Keeps = core.KeepsSessions
			p.Seal()
		}, 0, 0},
	} {
		p := pool()
		respond(p, 10, core.WhyHome, 200, 50*ms)
		c.then(p)
		if got := admit.Patience(p); got < c.least || got > c.most {
			t.Errorf("%s: Patience = %v, want %v to %v", name, got, c.least, c.most)
		}
	}
}

func TestHomesOmitNodesThatTheKeyCannotUse(t *testing.T) {
	for name, c := range map[string]struct {
		then func(*core.PoolView)
		want []core.NodeRef
	}{
		"a healthy pool":         {func(*core.PoolView) {}, []core.NodeRef{0}},
		"the home is out":        {func(p *core.PoolView) { p.Nodes[0].EffectiveWeight = 0 }, []core.NodeRef{1}},
		"the home is in backoff": {func(p *core.PoolView) { p.Nodes[0].Live.BackoffUntil.Store(now + 1) }, []core.NodeRef{1}},
		"keys are remembered":    {func(p *core.PoolView) { p.Settings.Remember = time.Minute }, nil},
		"the pool has max_nodes": {func(p *core.PoolView) { p.Settings.MaxNodes = 2 }, nil},
		"the home is warming up": {func(p *core.PoolView) { p.Nodes[0].EffectiveWeight = core.WeightOne / 10 }, []core.NodeRef{1}},
		"all nodes are out": {func(p *core.PoolView) {
			for i := range p.Nodes {
				p.Nodes[i].EffectiveWeight = 0
			}
		}, nil},
		"the key is pinned": {func(p *core.PoolView) {
			p.Table.Pages[0].SetExceptions([]core.Exception{{Key: key, Cause: core.Pin, Homes: []core.NodeRef{2}}})
		}, nil},
		"a burst": {func(p *core.PoolView) {
			for range core.DefaultWalkFloor {
				p.Live.Keys.Add(keyload.Tag(key))
			}
		}, nil},
	} {
		p := pool()
		c.then(p)
		p.Seal()
		if got := admit.HomesOf(p, key, now); !slices.Equal(got.All(), c.want) {
			t.Errorf("%s: homes = %v, want %v", name, got.All(), c.want)
		}
	}
}

func TestOnlyAFirstAttemptWaitsForItsHome(t *testing.T) {
	p := pool()
	k := &core.Key{Hash: key}
	p.Live.AwayTime.Store(int64(100 * ms))
	if got := admit.AwaitedHome(p, k, &pick.Request{}, now); got != core.NoNode {
		t.Errorf("AwaitedHome = %d while the home has a slot, want none", got)
	}
	p.Nodes[0].Live.InFlight.Store(2)
	var retried pick.Request
	retried.History.Add(1, nil)
	for tried, want := range map[pick.Request]core.NodeRef{{}: 0, {QueuedAt: now.Add(-299 * ms)}: 0, {QueuedAt: now.Add(-300 * ms)}: core.NoNode, retried: core.NoNode} {
		if got := admit.AwaitedHome(p, k, &tried, now); got != want {
			t.Errorf("AwaitedHome after %+v = %d, want %d", tried, got, want)
		}
	}
	if n := testing.AllocsPerRun(10, func() { admit.AwaitedHome(p, k, &pick.Request{}, now) }); n != 0 {
		t.Errorf("AwaitedHome allocates %v times, want 0", n)
	}
}

func TestOrderReversesOnlyWhileQueuedRequestsAreWasted(t *testing.T) {
	p := pool()
	abandon := func(queuedAt mono.Time) {
		for range 4 {
			admit.Observe(p, core.WhyHome, &pick.Request{QueuedAt: queuedAt}, &core.Outcome{Fault: core.FaultClientGone})
		}
	}
	if abandon(0); admit.NewestFirst(p) {
		t.Error("NewestFirst = true after clients left that had not waited")
	}
	if abandon(now); !admit.NewestFirst(p) {
		t.Error("NewestFirst = false after four queued requests were abandoned at their nodes")
	}
	if respond(p, 8, core.WhyHome, 200, ms); admit.NewestFirst(p) {
		t.Error("NewestFirst = true after eight responses")
	}
}

func TestOnlyAbandonedRequestsCountAsWasted(t *testing.T) {
	for name, c := range map[string]struct {
		first, then core.Outcome
		reversed    bool
	}{
		"clients leave during responses":      {then: core.Outcome{Status: 200, Fault: core.FaultClientGone}},
		"attempts fail":                       {},
		"clients give up, then attempts fail": {first: core.Outcome{Fault: core.FaultClientGone}, reversed: true},
	} {
		p := pool()
		for _, o := range []core.Outcome{c.first, c.then} {
			for range 100 {
				admit.Observe(p, core.WhyHome, &pick.Request{QueuedAt: now}, &o)
			}
		}
		if got := admit.NewestFirst(p); got != c.reversed {
			t.Errorf("%s: NewestFirst = %v, want %v", name, got, c.reversed)
		}
	}
}

func TestRequestWithoutAKeyHasNoHomes(t *testing.T) {
	if got := admit.HomesOf(pool(), 0, now); len(got.All()) > 0 {
		t.Errorf("homes = %v, want none", got.All())
	}
}

func TestRememberedKeyWaitsForNoHome(t *testing.T) {
	p := pool()
	p.Settings.Remember = time.Minute
	p.Live.AwayTime.Store(int64(100 * ms))
	p.Nodes[0].Live.InFlight.Store(2)
	if got := admit.AwaitedHome(p, &core.Key{Hash: key}, &pick.Request{}, now); got != core.NoNode {
		t.Errorf("AwaitedHome = %d beside idle nodes, want none", got)
	}
}

func TestQueuedRequestIsOfferedNoFullOrUnreachableNode(t *testing.T) {
	p := pool()
	p.Nodes[0].Live.InFlight.Store(1) // its other slot is promised
	p.Nodes[1].Live.BackoffUntil.Store(now + 1)
	for ref, want := range []bool{false, false, true} {
		if got := admit.HasOpenSlot(p, core.NodeRef(ref), 1, now); got != want {
			t.Errorf("HasOpenSlot(node %d) = %v, want %v", ref, got, want)
		}
	}
}

func TestQueuedRequestIsOfferedOnlySlotsWithinMaxNodes(t *testing.T) {
	p := pool()
	p.Settings.MaxNodes = 2
	for _, c := range []struct {
		promised map[core.NodeRef]int64
		want     core.NodeRef
	}{
		{map[core.NodeRef]int64{0: 1}, 0},
		{map[core.NodeRef]int64{0: 2}, 1},
		{map[core.NodeRef]int64{0: 2, 1: 2}, core.NoNode}, // node 2 is idle, but outside the set
	} {
		if got := admit.OpenSlotInSet(p, key, c.promised, now); got != c.want {
			t.Errorf("OpenSlotInSet with %v promised = %d, want %d", c.promised, got, c.want)
		}
	}
}

func TestKeyWithMaxNodesDominatesOnlyItsOwnNodes(t *testing.T) {
	for name, c := range map[string]struct {
		key    core.KeyHash
		own    int
		byNode [3]int64 // requests in flight; the first two nodes are the key's
		want   bool
	}{
		"the only request on its nodes": {key, 1, [3]int64{1, 0, 2}, true},
		"most of their requests":        {key, 2, [3]int64{2, 1, 2}, true},
		"half of them":                  {key, 2, [3]int64{2, 2, 0}, false},
		"requests without a key":        {0, 2, [3]int64{2, 0, 0}, false},
	} {
		p := pool()
		p.Settings.MaxNodes = 2
		for ref, n := range c.byNode {
			p.Nodes[ref].Live.InFlight.Store(n)
			p.Live.InFlight.Add(n)
		}
		for range c.own {
			p.Live.Keys.Add(keyload.Tag(c.key))
		}
		if got := admit.Dominates(p, c.key, now); got != c.want {
			t.Errorf("%s: Dominates = %v, want %v", name, got, c.want)
		}
	}
}

func TestNodeFloodsAQueueWithOverTwiceAsManyRequests(t *testing.T) {
	for name, c := range map[string]struct {
		waiting   [3]int64
		own, want core.NodeRef
		keeps     core.Keeps
	}{
		"twice as many":               {[3]int64{1, 4, 0}, 0, core.NoNode, core.KeepsSessions},
		"over twice as many":          {[3]int64{1, 5, 0}, 0, 1, core.KeepsSessions},
		"the longer of two floods":    {[3]int64{0, 7, 5}, 0, 1, core.KeepsSessions},
		"a request for any node":      {[3]int64{0, 7, 0}, core.NoNode, core.NoNode, core.KeepsSessions},
		"a request of a conversation": {[3]int64{0, 7, 0}, 0, core.NoNode, core.KeepsConversations},
	} {
		p := pool()
		p.Settings.Keeps = c.keeps
		p.Settings.Remember = time.Minute
		p.Seal()
		for ref, n := range c.waiting {
			p.Nodes[ref].Live.Waiting.Store(n)
		}
		if got := admit.FloodingNode(p, c.own); got != c.want {
			t.Errorf("%s: FloodingNode = %d, want %d", name, got, c.want)
		}
	}
}

func TestFullQueueRefusesADominantKeyFirst(t *testing.T) {
	for name, c := range map[string]struct {
		key      core.KeyHash
		own, all int64
		want     bool
	}{
		"most of the requests":   {key, 4, 6, true},
		"half of them":           {key, 3, 6, false},
		"the only request":       {key, 1, 1, false},
		"requests without a key": {0, 4, 6, false},
	} {
		p := pool()
		p.Live.InFlight.Store(c.all)
		for range c.own {
			p.Live.Keys.Add(keyload.Tag(c.key))
		}
		if got := admit.RefusedFirst(p, c.key, now); got != c.want {
			t.Errorf("%s: RefusedFirst = %v, want %v", name, got, c.want)
		}
	}
}

func TestKeyThatGaveWayIsRefusedFirstForASecond(t *testing.T) {
	p := pool()
	admit.GaveWay(p, key, now)
	for after, want := range map[time.Duration]bool{999 * ms: true, time.Second: false} {
		if got := admit.RefusedFirst(p, key, now.Add(after)); got != want {
			t.Errorf("RefusedFirst after %v = %v, want %v", after, got, want)
		}
	}
	if admit.RefusedFirst(p, key+1, now) {
		t.Error("RefusedFirst = true for another key")
	}
}

func TestKeyThatHasOutgrownItsRowWaitsForNoHome(t *testing.T) {
	p := pool()
	tag := keyload.Tag(key)
	const requests = 100
	var counter *keyload.Counter
	for range requests {
		counter, _ = p.Live.Keys.Add(tag)
	}
	var meter keyload.Meter
	for range time.Minute / keyload.SampleEvery {
		meter.Sample(&p.Live.Keys, keyload.Pool{Nodes: 50, Busy: true, Own: 2, All: 2, Balancers: 1})
	}
	for range requests {
		counter.Remove(tag)
	}
	if got := admit.HomesOf(p, key, now); len(got.All()) > 0 {
		t.Errorf("homes = %v with the load %+v, want none", got.All(), p.Live.Keys.Get(tag))
	}
}

func TestHeadStartDoesNotGrowWithALongQueueTimeout(t *testing.T) {
	for timeout, want := range map[time.Duration]time.Duration{time.Second: 500 * ms, 5 * time.Second: 2500 * ms, time.Minute: 2500 * ms} {
		p := pool()
		p.Settings.QueueTimeout = timeout
		if got := admit.HeadStart(p); got != want {
			t.Errorf("HeadStart with a timeout of %v = %v, want %v", timeout, got, want)
		}
	}
}
