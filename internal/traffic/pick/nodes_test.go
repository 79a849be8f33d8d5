package pick_test

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/pick/admit"
)

// setState puts a node into each of the named states.
func setState(p *core.PoolView, ref core.NodeRef, states ...string) {
	defer p.Seal()
	n := &p.Nodes[ref]
	listed := &p.Table.Roster[ref]
	for _, state := range states {
		switch state {
		case "up":
		case "ejected": // by this balancer
			out(p, ref)
			n.Health = core.Unhealthy
		case "dead": // by the agreement of all balancers
			p.Liveness.Dead[ref>>6] |= 1 << (ref & 63)
		case "relayed":
			n.Via = &core.RelayPath{Member: "lb2"}
		case "in backoff":
			n.Live.BackoffUntil.Store(now + 1)
		case "declines":
			n.Declines = true
		case "connects":
			n.Connects = true
		case "may return":
			n.MayReturn = true
		case "in grace":
			n.InGrace = true
		case "draining":
			out(p, ref)
			n.AdminState = core.AdminDraining
		case "closed":
			out(p, ref)
			listed.Closed = true
		case "down":
			out(p, ref)
			n.AdminState = core.AdminDown
		case "removed":
			out(p, ref)
			listed.Weight = 0
		case "unannounced":
			out(p, ref)
			n.Unannounced = true
		case "no address":
			out(p, ref)
			n.Addr = ""
		default:
			panic("unknown state " + state)
		}
	}
}

func TestRequestForAllNodesSkipsOnlyUnlistedNodes(t *testing.T) {
	states := []string{"down", "up", "removed", "draining", "unannounced", "no address", "ejected"}
	p := pool(t, shared, equal(len(states))...)
	for i, state := range states {
		setState(p, core.NodeRef(i), state)
	}
	var got []core.NodeRef
	for turns := (pick.Turns{}); turns.Current(p) != core.NoNode; turns.Advance() {
		got = append(got, turns.Current(p))
	}
	if want := []core.NodeRef{1, 3, 6}; !slices.Equal(got, want) {
		t.Errorf("Turns visits %v, want %v", got, want)
	}
}

func TestRequestForAllNodesIgnoresTheHardLimitAndIsCounted(t *testing.T) {
	p := pool(t, shared, 1, 1)
	p.Settings.MaxInFlight = 1
	load(p, 1, 1)
	l := p.Nodes[1].Live
	var tried pick.Request
	a := pick.BeginAt(p, 1, &tried)
	if a.Node != 1 || a.Why != core.WhyAll || l.InFlight.Load() != 2 || p.Live.InFlight.Load() != 2 {
		t.Errorf("BeginAt = node %d (%v) with %d in flight and %d in the pool, want node 1 (all), 2 and 2", a.Node, a.Why, l.InFlight.Load(), p.Live.InFlight.Load())
	}
	again := pick.FinishAt(p, &a, &core.Outcome{Stage: core.StageDone, Status: 200}, true, &tried, now)
	if again || tried.History.Tried(1) || l.InFlight.Load() != 1 || l.Requests.Load() != 1 {
		t.Errorf("FinishAt = %t with %d in flight, %d requests and %+v; want false, 1, 1 and no node to avoid", again, l.InFlight.Load(), l.Requests.Load(), tried)
	}
	a = pick.BeginAt(p, 1, &tried)
	if pick.FinishAt(p, &a, &core.Outcome{Stage: core.StageHead, Fault: core.FaultReset, Reused: true}, false, &tried, now) {
		t.Error("FinishAt = true for a request that may not be repeated, want false")
	}
}

func TestFallbackServesOnlyWithoutAHealthyNode(t *testing.T) {
	for _, c := range []struct {
		policy   core.Policy
		states   []string
		fallback core.PoolID
		want     core.PoolID
	}{
		{shared, []string{"up"}, "spare", "p"},
		{shared, []string{"ejected"}, "spare", "spare"},
		{shared, []string{"dead"}, "spare", "spare"},
		{shared, []string{"ejected"}, "", "p"},
		{shared, []string{"ejected"}, "missing", "p"},
		{shared, []string{"ejected", "relayed"}, "spare", "p"},
		{owned, []string{"ejected"}, "spare", "p"},
		{owned, []string{"ejected", "dead"}, "spare", "spare"},
		{owned, []string{"closed"}, "spare", "spare"},
		{owned, []string{"removed"}, "spare", "spare"},
	} {
		p := pool(t, c.policy, 1, 1)
		p.Settings.Fallback = c.fallback
		kill(p, 0)
		setState(p, 1, c.states...)
		s := &core.Snapshot{Pools: []core.PoolView{{ID: "spare"}, *p}}
		if got := pick.Pool(s, &core.Route{Pool: 1}).ID; got != c.want {
			t.Errorf("owner %v, last node %v, fallback %q: Pool = %q, want %q", c.policy.Owner, c.states, c.fallback, got, c.want)
		}
	}
}

func TestUrgencyOfAStrayConnection(t *testing.T) {
	for _, c := range []struct {
		owner, current   []string
		paused, minority bool
		want             pick.Urgency
	}{
		{want: pick.MovePaced},
		{paused: true, want: pick.MoveLater},
		{minority: true, want: pick.MoveLater},
		{current: []string{"dead"}, paused: true, want: pick.MoveNow},
		{owner: []string{"ejected"}, want: pick.MoveLater},
		{owner: []string{"ejected", "relayed"}, want: pick.MovePaced},
		{owner: []string{"unannounced"}, want: pick.MoveLater},
		{owner: []string{"no address"}, want: pick.MoveLater},
		{owner: []string{"dead"}, want: pick.AtHome},
		{owner: []string{"removed"}, current: []string{"removed"}, want: pick.AtHome},
	} {
		p := pool(t, owned, 1, 1)
		k := key("room")
		o := order(p, k)
		setState(p, o[0], c.owner...)
		setState(p, o[1], c.current...)
		p.Pace.Paused = c.paused
		p.Minority = c.minority
		want := o[0]
		if c.want == pick.AtHome {
			want = o[1]
		}
		if got, urgency := pick.Stray(p, p.Table.Hash.Sum(k.Bytes), o[1]); got != want || urgency != c.want {
			t.Errorf("%+v: Stray = node %d, urgency %d; want node %d", c, got, urgency, want)
		}
	}
}

func TestConnectionWithoutAKeyLeavesOnlyADrainingNode(t *testing.T) {
	for _, c := range []struct {
		own, other       string
		paused, whenIdle bool
		want             pick.Urgency
	}{
		{own: "up", other: "up", want: pick.AtHome},
		{own: "draining", other: "up", want: pick.MovePaced},
		{own: "closed", other: "up", want: pick.MovePaced},
		{own: "draining", other: "up", whenIdle: true, want: pick.AtHome},
		{own: "draining", other: "up", paused: true, want: pick.MoveLater},
		{own: "draining", other: "draining", want: pick.MoveLater},
		{own: "draining", other: "removed", want: pick.MoveLater},
		{own: "draining", other: "dead", want: pick.MoveLater},
		{own: "draining", other: "ejected", want: pick.MoveLater},
	} {
		p := pool(t, shared, 1, 1)
		setState(p, 0, c.own)
		setState(p, 1, c.other)
		p.Pace.Paused = c.paused
		p.Settings.Moves.WhenIdle = c.whenIdle
		if got := pick.StrayWithoutKey(p, 0); got != c.want {
			t.Errorf("%+v: StrayWithoutKey = %d", c, got)
		}
	}
	if got := pick.StrayWithoutKey(pool(t, shared, 1), 1); got != pick.AtHome {
		t.Errorf("StrayWithoutKey for a node that the view lacks = %d, want AtHome", got)
	}
}

func TestRoomForQueuedRequests(t *testing.T) {
	for _, c := range []struct {
		states             []string
		limit              int
		inFlight, promised int64
		room, slot, open   bool
	}{
		{limit: 0, inFlight: 9, room: true, slot: true, open: true},
		{limit: 2, inFlight: 3, room: true, slot: true, open: true}, // the weight is 2
		{limit: 2, inFlight: 4},
		{limit: 2, inFlight: 3, promised: 1, room: true},
		{states: []string{"removed"}, limit: 2},
		{states: []string{"ejected"}, limit: 2, room: true, slot: true},
		{states: []string{"in backoff"}, limit: 2, room: true, slot: true},
		{states: []string{"in backoff", "relayed"}, limit: 2, room: true, slot: true, open: true},
	} {
		p := pool(t, shared, 2)
		p.Settings.MaxInFlight = c.limit
		load(p, 0, c.inFlight)
		setState(p, 0, c.states...)
		room := pick.HasRoom(p)
		slot := pick.HasSlot(p, 0, c.promised)
		open := admit.HasOpenSlot(p, 0, c.promised, now)
		if room != c.room || slot != c.slot || open != c.open {
			t.Errorf("%+v: HasRoom = %t, HasSlot = %t, HasOpenSlot = %t", c, room, slot, open)
		}
	}
}

func TestFreeSlotBelongsToAQueuedRequest(t *testing.T) {
	for name, c := range map[string]struct {
		tried pick.Request
		keeps core.Keeps
		want  core.Obstacle
	}{
		"new":                              {pick.Request{}, core.KeepsSessions, core.PoolFull},
		"queued":                           {pick.Request{QueuedAt: now - 1}, core.KeepsSessions, core.NoObstacle},
		"queued, but the slot is promised": {pick.Request{QueuedAt: now - 1}, core.KeepsCache, core.PoolFull},
		"retry":                            {rested(), core.KeepsCache, core.NoObstacle},
		"query":                            {pick.Request{Kind: core.Query}, core.KeepsCache, core.NoObstacle},
	} {
		p := pool(t, shared, 1)
		p.Settings.Keeps = c.keeps
		p.Seal()
		p.Settings.MaxInFlight = 1
		p.Nodes[0].Live.Waiting.Store(100)
		if _, got := pick.Begin(p, key("k"), &c.tried, 1, now); got != c.want {
			t.Errorf("%s: refusal = %v, want %v", name, got, c.want)
		}
	}
}

func TestTicketCountsAtOneNode(t *testing.T) {
	p := pool(t, shared, 1, 1)
	var ticket admit.Ticket
	for _, c := range []struct {
		ref  core.NodeRef
		want [2]int64
	}{{0, [2]int64{1, 0}}, {0, [2]int64{1, 0}}, {1, [2]int64{0, 1}}, {core.NoNode, [2]int64{}}, {1, [2]int64{0, 1}}} {
		ticket.WaitFor(p, c.ref)
		if got := [2]int64{p.Nodes[0].Live.Waiting.Load(), p.Nodes[1].Live.Waiting.Load()}; got != c.want {
			t.Fatalf("Waiting after Hold(%d) = %v, want %v", c.ref, got, c.want)
		}
	}
	ticket.Drop()
	ticket.Drop()
	if got := p.Nodes[1].Live.Waiting.Load(); got != 0 {
		t.Errorf("Waiting after two calls of Drop = %d, want 0", got)
	}
}

func TestOwnerIsNotChosenInAMinorityOrWithoutHealth(t *testing.T) {
	p := pool(t, owned, 1)
	k := key("room")
	p.Minority = true
	refused(t, p, k, &pick.Request{}, core.OwnerUnreachable)
	p.AwaitsMajority = true
	refused(t, p, k, &pick.Request{}, core.OwnerUndecided)
	p.Minority = false
	p.Settings.RefuseUnhealthy = true
	turn(t, p, k, 0, core.WhyHome)
	p.Nodes[0].Unannounced = true
	refused(t, p, k, &pick.Request{}, core.OwnerUnreachable)
	kill(p, 0)
	refused(t, p, k, &pick.Request{}, core.PoolEmpty)
}

func TestOwnerInBackoffIsUndecidedUnlessRelayed(t *testing.T) {
	p := pool(t, core.Policy{Homes: 1, Owner: core.Available, HoldFor: time.Second}, 1, 1)
	k := key("room")
	owner := order(p, k)[0]
	p.Settings.MaxInFlight = 1
	load(p, owner, 1)
	waitsFor(t, p, k, &pick.Request{}, owner)
	setState(p, owner, "in backoff")
	refused(t, p, k, &pick.Request{}, core.OwnerUndecided)
	setState(p, owner, "relayed")
	waitsFor(t, p, k, &pick.Request{}, owner)
}

func TestLastResortSkipsNodesThatWereTakenAway(t *testing.T) {
	for _, state := range []string{"closed", "removed", "unannounced"} {
		for _, path := range []string{"ejected", "relayed"} {
			p := pool(t, shared, 1)
			setState(p, 0, state, path)
			refused(t, p, key("k"), &pick.Request{}, core.PoolEmpty)
		}
	}
	p := pool(t, shared, 1)
	setState(p, 0, "ejected")
	p.Settings.RefuseUnhealthy = true
	refused(t, p, key("k"), &pick.Request{}, core.PoolEmpty)
}

func TestNodeThatDeclinesItsCheckIsTriedOnlyForReads(t *testing.T) {
	sessions, memory := sessionPool(t, core.NewKeysAuto, 1)
	memory.Put(pick.HashOf(sessions, key("k")), 0, 0, now)
	for _, p := range []*core.PoolView{pool(t, shared, 1), pool(t, core.Policy{Homes: 1, Owner: core.Available}, 1), sessions} {
		setState(p, 0, "ejected", "dead")
		begin(t, p, key("k"), &pick.Request{}, 0, core.WhyLastResort)
		setState(p, 0, "declines")
		begin(t, p, key("k"), &pick.Request{OnlyReads: true}, 0, core.WhyLastResort)
		refused(t, p, key("k"), &pick.Request{}, core.PoolEmpty)
		refused(t, p, nil, &pick.Request{}, core.PoolEmpty)
	}
}

func TestWriteWaitsForTheFirstCheckOfItsNode(t *testing.T) {
	p := pool(t, shared, 1)
	p.Nodes[0].Live.WritesFrom.Store(now + 1)
	begin(t, p, key("k"), &pick.Request{OnlyReads: true}, 0, core.WhyHome)
	refused(t, p, key("k"), &pick.Request{}, core.IssuerAway)
}

func TestPinnedOrUnspreadKeyHasNoSpread(t *testing.T) {
	for name, change := range map[string]func(*core.PoolView, *core.Key){
		"pinned":    func(p *core.PoolView, k *core.Key) { with(p, k, core.Pin, 0) },
		"no spread": func(p *core.PoolView, _ *core.Key) { p.Settings.NoSpread = true },
	} {
		p := pool(t, shared, equal(4)...)
		k := key("hot")
		open(t, p, k, 12)
		change(p, k)
		if got := pick.SpreadOf(p, k.Hash, now).Homes; got != nil {
			t.Errorf("%s: homes = %v, want none", name, got)
		}
	}
}

func TestHotKeyReplacesADeadHomeWithTheNextNode(t *testing.T) {
	p := pool(t, shared, equal(10)...)
	k := key("hot")
	o := order(p, k)
	kill(p, o[1])
	open(t, p, k, 8)
	if got, want := pick.SpreadOf(p, k.Hash, now).Homes, []core.NodeRef{o[0], o[2], o[3]}; !slices.Equal(got, want) {
		t.Errorf("homes = %v, want %v", got, want)
	}
}

func TestHotKeyPrefersAnIdleHomeWithItsFullShare(t *testing.T) {
	p := pool(t, shared, equal(10)...)
	k := key("hot")
	o := order(p, k)
	open(t, p, k, 4)
	setShare(p, o[1], 100)
	begin(t, p, k, &pick.Request{}, o[0], core.WhyHot)
}

func TestRequestWithoutAKeyIsServedIfAllSharesAreReduced(t *testing.T) {
	p := pool(t, shared, 1)
	setShare(p, 0, 1)
	if a, _ := pick.Begin(p, nil, &pick.Request{}, 0x9e3779b97f4a7c15, now); a.Why != core.WhyBalance {
		t.Errorf("Why = %v, want WhyBalance", a.Why)
	}
}

func TestRequestWithoutAKeyFindsTheIdleNodeOfALightlyLoadedPool(t *testing.T) {
	for others, want := range map[int64][2]int{1: {100, 100}, 10: {10, 45}} {
		p := pool(t, shared, equal(8)...)
		found := 0
		for ref := range core.NodeRef(7) {
			load(p, ref, others)
		}
		for i := range uint64(100) {
			a, _ := pick.Begin(p, nil, &pick.Request{}, i*0x9e3779b97f4a7c15, now)
			if pick.Release(&a); a.Node == 7 {
				found++
			}
		}
		if found < want[0] || found > want[1] {
			t.Errorf("beside nodes with %d requests, the idle one got %d of 100, want %d to %d", others, found, want[0], want[1])
		}
	}
}
