package admit_test

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
	"roost/internal/traffic/admit"
	"roost/internal/traffic/enginetest"
	"roost/internal/traffic/pick"
)

const (
	now = mono.Time(time.Hour)
	ms  = time.Millisecond
	key = core.KeyHash(7)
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
		"slow errors": {func(p *core.PoolView) { respond(p, 200, core.WhySpill, 504, time.Second) }, 0, 0},
		"the queue is nearly full": {func(p *core.PoolView) {
			respond(p, 200, core.WhySpill, 200, time.Second)
			p.Live.Waiting.Store(6)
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
	p, k := pool(), &core.Key{Hash: key}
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
