package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// tableOf returns a table with a node for each letter. The letters also serve as its digest and encoding.
func tableOf(nodes string) *core.Table {
	t := &core.Table{Pool: "fleet", Policy: core.Policy{Owner: core.Available}}
	copy(t.Digest[:], nodes)
	for _, id := range nodes {
		t.Roster = append(t.Roster, core.RosterNode{ID: core.NodeID(id), Weight: core.WeightOne})
	}
	return t
}

func letters(t *core.Table) string { return strings.TrimRight(string(t.Digest[:]), "\x00") }

func letterTables() Tables {
	return Tables{
		Encode: func(t *core.Table) []byte { return []byte(letters(t)) },
		Decode: func(b []byte) (*core.Table, error) { return tableOf(string(b)), nil },
		Delta:  func(old, next *core.Table) []byte { return []byte(letters(old) + ">" + letters(next)) },
		Patch: func(old *core.Table, b []byte) (*core.Table, error) {
			if next, ok := strings.CutPrefix(string(b), letters(old)+">"); ok {
				return tableOf(next), nil
			}
			return nil, errors.New("of another table")
		},
	}
}

func fleet(nodes string) *core.Snapshot {
	p := core.PoolView{ID: "fleet", Table: tableOf(nodes), Liveness: &core.Liveness{}, Live: &core.PoolLive{}, Pace: core.Pace{Rate: 100}}
	for _, r := range p.Table.Roster {
		p.Nodes = append(p.Nodes, core.NodeView{ID: r.ID, Addr: string(r.ID) + ":1", Live: &core.Live{}})
	}
	p.Seal()
	return &core.Snapshot{Pools: []core.PoolView{p}}
}

func holding(s *core.Snapshot) *atomic.Pointer[core.Snapshot] {
	p := new(atomic.Pointer[core.Snapshot])
	p.Store(s)
	return p
}

func replacedWith(s *core.Snapshot, census ...core.Census) *Replaced {
	return &Replaced{Snapshot: holding(s), Listeners: func() []core.ListenerStatus { return nil }, Census: func() []core.Census { return census },
		StopPlan: func() {}, Tables: letterTables(), Log: slog.New(slog.DiscardHandler)}
}

// pair simulates an older process and the latest one, without a link or a real clock.
type pair struct {
	older *Replaced
	peer  olderProcess
	now   time.Time
}

func pairOf(s *core.Snapshot) *pair {
	return &pair{older: replacedWith(s), peer: olderProcess{sent: map[core.PoolID]*sentPool{}}, now: time.Unix(1, 0)}
}

func (p *pair) updates(s *core.Snapshot) []Placement {
	p.now = p.now.Add(PollInterval)
	open := p.older.open(nil)
	return p.peer.placements(s, &open, nil, letterTables(), p.now)
}

func (p *pair) deliver(updates []Placement) *core.PoolView {
	p.older.place(updates)
	p.older.Snapshot.Store(applyNodeStates(p.older.placed, nil, 1))
	return &p.older.Snapshot.Load().Pools[0]
}

func TestOnlyChangesOfAPlacementAreSent(t *testing.T) {
	p := pairOf(fleet("ab"))
	for _, c := range []struct{ nodes, delta string }{{"ab", ""}, {"abc", "ab>abc"}} {
		updates := p.updates(fleet(c.nodes))
		if len(updates) != 1 || updates[0].Table != nil || string(updates[0].Delta) != c.delta || letters(p.deliver(updates).Table) != c.nodes {
			t.Fatalf("placements for table %s = %+v, want one with only the delta %q, which yields that table", c.nodes, updates, c.delta)
		}
		for range 100 {
			if updates := p.updates(fleet(c.nodes)); updates != nil {
				t.Fatalf("placements without a change = %+v, want nil", updates)
			}
		}
	}
	if updates := p.peer.placements(fleet("x"), openMessage(1).Open, nil, letterTables(), p.now); updates != nil {
		t.Errorf("placements for a process that reports no pools = %+v, want nil", updates)
	}
}

func TestLostPlacementPausesMovesAndIsResent(t *testing.T) {
	p := pairOf(fleet("a"))
	p.deliver(p.updates(fleet("a")))
	p.updates(fleet("ab"))
	view := p.deliver(p.updates(fleet("abc")))
	if letters(view.Table) != "a" || !view.Pace.Paused {
		t.Fatalf("pool after a lost placement = %+v, want table a with moves paused", view)
	}
	for range confirmWithin / PollInterval {
		view = p.deliver(p.updates(fleet("abc")))
	}
	if letters(view.Table) != "abc" || view.Pace.Paused {
		t.Errorf("pool after the resend = %+v, want table abc with moves resumed", view)
	}
}

func TestResendsBackOffWhenTablesCannotBeDecoded(t *testing.T) {
	p := pairOf(fleet("a"))
	latest := fleet("ab")
	sent := 0
	p.older.Tables.Decode = func([]byte) (*core.Table, error) { return nil, errors.New("of another version") }
	for range 2 * time.Minute / PollInterval {
		updates := p.updates(latest)
		sent += len(updates)
		p.deliver(updates)
	}
	if sent != 7 {
		t.Errorf("%d placements were sent in two minutes, want 7", sent)
	}
}

func TestANodeThatLeftTheTableIsCountedAndMayReturn(t *testing.T) {
	own := fleet("ab")
	live := own.Pools[0].Nodes[0].Live
	live.Conns.Store(3)
	p := pairOf(own)
	if view := p.deliver(p.updates(fleet("cb"))); view.Nodes[0].Live == live {
		t.Error("the new node c took over the counters of the removed node a")
	}
	p.deliver(p.updates(fleet("cd")))
	want := []OpenNode{{Pool: "fleet", Node: "a", Address: "a:1", Connections: 3}}
	if got := p.older.open(nil).Nodes; !slices.Equal(got, want) || len(p.older.pools["fleet"].dropped) != 1 {
		t.Errorf("open nodes = %+v, pools = %+v; want %+v and 1 dropped node", got, p.older.pools, want)
	}
	if view := p.deliver(p.updates(fleet("cda"))); view.Nodes[2].Live != live || !slices.Equal(p.older.open(nil).Nodes, want) {
		t.Errorf("open after node a returned = %+v, want the nodes %+v with the original counters", p.older.open(nil), want)
	}
}

func TestAPoolIsPlacedIfEitherProcessHasOwners(t *testing.T) {
	for _, c := range [][2]core.Ownership{{core.Shared, core.Strict}, {core.Available, core.Shared}, {core.Shared, core.Shared}} {
		own := fleet("a")
		latest := fleet("ab")
		own.Pools[0].Nodes[0].Live.Conns.Store(1)
		own.Pools[0].Table.Policy.Owner = c[0]
		latest.Pools[0].Table.Policy.Owner = c[1]
		own.Pools[0].Seal()
		latest.Pools[0].Seal()
		if updates := pairOf(own).updates(latest); (updates != nil) != (c[0] != c[1]) {
			t.Errorf("placements with ownerships %v = %+v, want some unless both are shared", c, updates)
		}
	}
}

func TestTwoGenerationsFollowTheLatest(t *testing.T) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	start := func(_ string, run func(context.Context) error) func() {
		ctx, stop := context.WithCancel(t.Context())
		running.Go(func() { run(ctx) })
		return stop
	}
	census := core.Census{Pool: "fleet", Slots: []uint32{1, 2}, Strays: 1}
	parent := replacedWith(fleet("ab"), census)
	first := replacedWith(fleet("b"), census)
	own := first.Snapshot.Load().Pools[0]
	own.Live.Moved.Store(50)
	parentEnd, toParent := twoEnds(t)
	firstEnd, toFirst := twoEnds(t)
	open := parent.open(parent.Census())
	parentEnd.Send(Message{Open: &open, Older: []Open{first.open(first.Census())}})

	s := fleet("abc")
	want := &s.Pools[0]
	want.Minority = true
	want.Liveness.Dead = []uint64{1}
	want.Settings.Moves = core.MoveSettings{Rate: 300, LimitsNew: true}
	want.Nodes[2].Ports = &core.NodePorts{Public: "c.example", Addrs: map[string]string{"mqtt": "c:1883"}}
	var o OlderProcesses
	o.Attach([]*Link{toParent, toFirst}, start)
	<-o.parent.firstMessage
	if sum := o.AddCensus([]core.Census{census}); len(sum) != 1 || sum[0].Strays != 3 || !slices.Equal(sum[0].Slots, []uint32{3, 6}) {
		t.Errorf("AddCensus before TakeOver = %+v, want one pool with 3 strays and the slots [3 6]", sum)
	}
	o.TakeOver(InForce{Snapshot: holding(s), Tables: letterTables()})
	endParent := start("", func(ctx context.Context) error { return parent.Follow(ctx, parentEnd) })
	endFirst := start("", func(ctx context.Context) error { return first.Follow(ctx, firstEnd) })
	for _, r := range []*Replaced{parent, first} {
		waittest.For(t, "the table arrives", func() bool { return letters(r.Snapshot.Load().Pools[0].Table) == "abc" })
		got := r.Snapshot.Load().Pools[0]
		if c := got.Nodes[2]; !got.Minority || got.Pace.Rate != 50 || got.Settings.Moves != want.Settings.Moves || !got.Liveness.IsDead(0) ||
			c.Addr != "c:1" || c.AddrOf("mqtt") != "c:1883" || c.Ports.Public != "c.example" || (r == first && got.Nodes[1].Live != own.Nodes[0].Live) {
			t.Errorf("pool in the older process = %+v, want half the rate, its own counters, and otherwise the state of %+v", got, *want)
		}
	}
	endParent()
	waittest.For(t, "the remaining older process has the full move rate", func() bool { return first.Snapshot.Load().Pools[0].Pace.Rate == 100 })
	own.Live.Moved.Add(4)
	endFirst()
	waittest.For(t, "the census of the older processes is empty", func() bool { return o.AddCensus(nil) == nil })
	pools := []core.PoolStatus{{ID: "fleet", Moves: &core.MovesStatus{Moved: 1}}}
	if o.AddMoves(pools); pools[0].Moves.Moved != 5 {
		t.Errorf("Moved after AddMoves = %d, want 5", pools[0].Moves.Moved)
	}
}

func FuzzPlacements(f *testing.F) {
	seed, _ := json.Marshal(pairOf(fleet("ab")).updates(fleet("bcd")))
	f.Add(seed)
	f.Fuzz(func(t *testing.T, text []byte) {
		var updates []Placement
		json.Unmarshal(text, &updates)
		if view := pairOf(fleet("ab")).deliver(updates); len(view.Nodes) != len(view.Table.Roster) {
			t.Errorf("the pool has %d nodes, want %d as in its table", len(view.Nodes), len(view.Table.Roster))
		}
	})
}

// Without the relay path the node would count as unreachable, and no connection would move to it.
func TestOlderProcessReceivesRelayRouteToNode(t *testing.T) {
	p := pairOf(fleet("ab"))
	p.deliver(p.updates(fleet("ab")))
	latest := fleet("ab")
	way := core.RelayPath{Member: "lb2", Pool: "fleet", Node: "b"}
	latest.Pools[0].Nodes[1].Via = &way
	if got := p.deliver(p.updates(latest)).Nodes[1].Via; got == nil || *got != way {
		t.Errorf("Via in the older process = %+v, want %+v", got, way)
	}
	if got := p.deliver(p.updates(fleet("ab"))).Nodes[1].Via; got != nil {
		t.Errorf("Via once the node is reachable again = %+v, want nil", got)
	}
}

func TestOlderProcessKeepsItsViewUntilTheNewOneHasJoined(t *testing.T) {
	p := &olderProcess{sent: map[core.PoolID]*sentPool{}}
	open := Open{Pools: []OpenPool{{Pool: "fleet", Owners: true}}}
	placements := func(minority, awaits bool) []Placement {
		s := fleet("ab")
		s.Pools[0].Minority = minority
		s.Pools[0].AwaitsMajority = awaits
		return p.placements(s, &open, nil, letterTables(), time.Now())
	}
	if got := placements(true, true); len(got) != 0 {
		t.Errorf("placements before joining = %+v, want none", got)
	}
	if got := placements(false, false); len(got) != 1 || got[0].Minority {
		t.Errorf("placements after joining = %+v, want one without Minority", got)
	}
	if got := placements(true, true); len(got) != 1 || !got[0].Minority || !got[0].AwaitsMajority {
		t.Errorf("placements after losing the majority = %+v, want one with Minority and AwaitsMajority", got)
	}
}
