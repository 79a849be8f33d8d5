package pick_test

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/pick/admit"
)

// conversations is like remembering, for a pool that keeps conversations and has a hard limit.
func conversations(t testing.TB, slots int) (*core.PoolView, *core.Key, []core.NodeRef) {
	p, k, o := remembering(t)
	p.Settings.Keeps = core.KeepsConversations
	p.Seal()
	p.Settings.MaxInFlight = slots
	p.Settings.QueueLen = 10
	p.Settings.QueueTimeout = 2 * time.Minute
	return p, k, o
}

// generation returns the state of a generation that has been queued for some time.
func generation(waited time.Duration) *pick.Request {
	t := &pick.Request{Kind: core.Generation}
	if waited > 0 {
		t.QueuedAt = mono.Time(now - int64(waited))
	}
	return t
}

// atFullNode is like conversations, but the key is placed on the first node of its order, and that node is full.
func atFullNode(t *testing.T, size uint32) (*core.PoolView, *core.Key, []core.NodeRef) {
	p, k, o := conversations(t, 2)
	k.Size = size
	turn(t, p, k, o[0], core.WhyLeastBusy)
	load(p, o[0], 2)
	return p, k, o
}

func waitsFor(t *testing.T, p *core.PoolView, k *core.Key, tried *pick.Request, want core.NodeRef) {
	t.Helper()
	refused(t, p, k, tried, core.PoolFull)
	if tried.Awaited != want {
		t.Fatalf("the request waits for node %d, want %d", tried.Awaited, want)
	}
}

func TestPatienceGrowsWithTheCostOfAMove(t *testing.T) {
	for _, c := range []struct {
		name     string
		size     uint32
		others   int64 // requests at each other node
		patience time.Duration
	}{
		{"short history", 100, 0, 3 * time.Second},
		{"long history", 100 << 10, 0, 13 * time.Second},
		{"long history that would delay another request", 100 << 10, 1, 23 * time.Second},
		{"history longer than the timeout allows", 4 << 20, 0, 108 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			p, k, o := atFullNode(t, c.size)
			for _, ref := range o[1:] {
				load(p, ref, c.others)
			}
			waitsFor(t, p, k, generation(0), o[0])
			waitsFor(t, p, k, generation(c.patience-time.Millisecond), o[0])
			a := begin(t, p, k, generation(c.patience), o[1], core.WhyLeastBusy)
			pick.Release(&a)
			turn(t, p, k, o[1], core.WhyRemembered)
		})
	}
}

func TestRequestPassesAnotherQueueOnlyIfItHasWaitedLonger(t *testing.T) {
	p, k, o := atFullNode(t, 0)
	load(p, o[2], 2)
	load(p, o[3], 2)
	other := key("other")
	pick.Bind(p, p.Table.Hash.Sum(other.Bytes), o[1], now)
	a := begin(t, p, other, generation(20*time.Second), o[1], core.WhyRemembered)
	pick.Release(&a)
	var ticket admit.Ticket
	ticket.WaitFor(p, o[1])

	waitsFor(t, p, k, generation(22*time.Second), o[0])
	begin(t, p, k, generation(23*time.Second), o[1], core.WhyLeastBusy)
	ticket.Drop()
	if n := p.Nodes[o[1]].Live.Waiting.Load(); n != 0 {
		t.Errorf("%d requests wait for the node after Drop, want 0", n)
	}
}

func TestNewConversationJoinsTheShortestQueue(t *testing.T) {
	p, k, o := conversations(t, 1)
	for _, ref := range o[1:] {
		load(p, ref, 1)
	}
	tickets := make([]admit.Ticket, len(o))
	tickets[0].WaitFor(p, o[0])
	waitsFor(t, p, k, generation(time.Second), core.NoNode)
	for i, ref := range o {
		tickets[i].WaitFor(p, ref)
	}
	begin(t, p, k, generation(time.Second), o[0], core.WhyLeastBusy)
}

func TestRecentNewConversationsCountAsQueued(t *testing.T) {
	p, k, o := conversations(t, 1)
	for _, ref := range o[1:] {
		load(p, ref, 1)
	}
	turn(t, p, key("between turns"), o[0], core.WhyLeastBusy)
	tickets := make([]admit.Ticket, len(o))
	for i, ref := range o {
		tickets[i].WaitFor(p, ref)
	}
	waitsFor(t, p, k, generation(time.Second), core.NoNode)
}

func TestRequestThatCannotQueueTakesAnotherNode(t *testing.T) {
	p, k, o := atFullNode(t, 100<<10)
	p.Live.Waiting.Store(int64(p.Settings.QueueLen))
	begin(t, p, k, generation(0), o[1], core.WhyLeastBusy)

	p, k, o = atFullNode(t, 100<<10)
	begin(t, p, k, &pick.Request{}, o[1], core.WhyLeastBusy) // a raw connection has no queue
}

func TestQueriesExceedTheHardLimitByABoundedNumber(t *testing.T) {
	p, _, o := conversations(t, 2)
	for _, ref := range o {
		load(p, ref, 2)
	}
	for i := range 16 * len(o) {
		if _, obstacle := pick.Begin(p, nil, &pick.Request{Kind: core.Query}, uint64(i)<<40, now); obstacle != core.NoObstacle {
			t.Fatalf("Begin refused query %d with %v, want a node", i, obstacle)
		}
	}
	refused(t, p, nil, &pick.Request{Kind: core.Query}, core.PoolFull)
}

func TestOutageOfAllNodesDoesNotMoveAConversation(t *testing.T) {
	p, k, o := conversations(t, 0)
	pick.Bind(p, p.Table.Hash.Sum(k.Bytes), o[2], now)
	up := append([]core.NodeView(nil), p.Nodes...)
	tried := generation(0)
	for range o {
		a, obstacle := pick.Begin(p, k, tried, 1, now)
		if obstacle != core.NoObstacle {
			t.Fatalf("Begin refused attempt %d with %v, want a node", tried.History.NodesTried(), obstacle)
		}
		if step := pick.Finish(p, &a, &core.Outcome{Fault: core.FaultRefused}, core.Replay{}, tried, now); step != core.StepRetry {
			t.Fatalf("Finish after a refused connection = %v, want StepRetry", step)
		}
	}
	refused(t, p, k, tried, core.PoolEmpty)
	out(p, o...)
	refused(t, p, k, generation(time.Second), core.PoolEmpty) // all nodes are in backoff

	p.Nodes = up
	p.Seal()
	for _, n := range p.Nodes {
		n.Live.BackoffUntil.Store(0)
	}
	begin(t, p, k, generation(2*time.Second), o[2], core.WhyRemembered)
}

func TestTurnWaitsBehindSideRequestsButNotBehindAParallelAgent(t *testing.T) {
	for name, c := range map[string]struct {
		inFlight []uint32 // KiB; the first one takes the only slot of the conversation's node
		turn     uint32
		waits    bool
	}{
		"title":                  {[]uint32{1}, 200, true},
		"title and topic":        {[]uint32{3, 1}, 200, true},
		"agent of the same size": {[]uint32{200}, 200, false},
		"agent that just began":  {[]uint32{20}, 200, false},
		"two short chats":        {[]uint32{2}, 6, false},
	} {
		t.Run(name, func(t *testing.T) {
			p, k, o := conversations(t, 1)
			k.Size = c.turn << 10
			turn(t, p, k, o[0], core.WhyLeastBusy)
			for _, kib := range c.inFlight {
				k.Size = kib << 10
				if _, obstacle := pick.Begin(p, k, generation(0), 1, now); obstacle != core.NoObstacle {
					t.Fatalf("the request of %d KiB was refused with %v", kib, obstacle)
				}
			}
			k.Size = c.turn << 10
			if c.waits {
				waitsFor(t, p, k, generation(0), o[0])
			} else {
				begin(t, p, k, generation(0), o[1], core.WhyLeastBusy)
			}
		})
	}
}

func TestTurnStopsWaitingBehindAShortPromptWithALongResponse(t *testing.T) {
	p, k, o := conversations(t, 1)
	k.Size = 2 << 10
	begin(t, p, k, generation(0), o[0], core.WhyLeastBusy)
	k.Size = 100 << 10
	waitsFor(t, p, k, generation(2*time.Second), o[0])
	begin(t, p, k, generation(3*time.Second), o[1], core.WhyLeastBusy)
}
