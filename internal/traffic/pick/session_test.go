package pick_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/pick/sticky"
)

// sessionPool returns an idle pool of sessions on a lone balancer, and its memory.
func sessionPool(t testing.TB, newKeys core.NewKeys, weights ...int) (*core.PoolView, keymemory.Memory) {
	p := pool(t, shared, weights...)
	p.Settings.Keeps = core.KeepsSessions
	p.Seal()
	p.Settings.NoSpread = true
	p.Settings.Remember = time.Minute
	p.Settings.NewKeys = newKeys
	for i := range p.Nodes {
		p.Nodes[i].Tag = p.Table.CookieTag(p.Nodes[i].ID)
	}
	keymemory.Configure(p.Live, time.Minute, false, now)
	m, _ := keymemory.Of(p)
	return p, m
}

func chosenKey(name string) *core.Key { return &core.Key{Bytes: []byte(name), MayBeNew: true} }

func cookieOf(p *core.PoolView, node core.NodeRef, rnd uint64) *core.Key {
	return &core.Key{Bytes: sticky.AppendValue(nil, p, node, rnd, now), Cookie: true}
}

// visit runs a request that ends at once, and returns its node.
func visit(t testing.TB, p *core.PoolView, k *core.Key, rnd uint64, at mono.Time) core.NodeRef {
	a, obstacle := pick.Begin(p, k, &pick.Request{}, rnd, at)
	if obstacle != core.NoObstacle {
		t.Errorf("Begin refused with %v, want a node", obstacle)
		return core.NoNode
	}
	pick.Release(&a)
	return a.Node
}

// loadAllBut makes one node the least busy.
func loadAllBut(p *core.PoolView, idle core.NodeRef) {
	for i := range p.Nodes {
		if core.NodeRef(i) != idle {
			load(p, core.NodeRef(i), 1)
		}
	}
}

func TestRequestWithoutAKeyBeginsASessionOnTheLeastBusyNode(t *testing.T) {
	for idle := range core.NodeRef(8) {
		p, _ := sessionPool(t, core.NewKeysAuto, equal(8)...)
		loadAllBut(p, idle)
		begin(t, p, nil, &pick.Request{}, idle, core.WhyBalance)
	}
}

func TestUnknownKeyIsPlacedByLoadOnlyWhereThatIsSafe(t *testing.T) {
	for _, c := range []struct {
		name    string
		setting core.NewKeys
		prepare func(p *core.PoolView, m keymemory.Memory, k *core.Key)
		byLoad  bool
	}{
		{"allowed", core.NewKeysByLoad, nil, true},
		{"no cluster", core.NewKeysAuto, nil, false},
		{"issued by a node", core.NewKeysByLoad, func(_ *core.PoolView, _ keymemory.Memory, k *core.Key) { k.MayBeNew = false }, false},
		{"partition", core.NewKeysByLoad, func(_ *core.PoolView, m keymemory.Memory, _ *core.Key) { m.SetByTable(true) }, false},
		{"a peer has asked", core.NewKeysByLoad, func(p *core.PoolView, m keymemory.Memory, k *core.Key) {
			m.Reveal([]core.KeyHash{p.Table.Hash.Sum(k.Bytes)}, now)
		}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			p, m := sessionPool(t, c.setting, equal(4)...)
			k := chosenKey("job")
			o := order(p, k)
			loadAllBut(p, o[3])
			if c.prepare != nil {
				c.prepare(p, m, k)
			}
			if !c.byLoad {
				begin(t, p, k, &pick.Request{}, o[0], core.WhyHome)
				return
			}
			begin(t, p, k, &pick.Request{}, o[3], core.WhyLeastBusy)
			load(p, o[3], 100)
			begin(t, p, k, &pick.Request{}, o[3], core.WhyRemembered)
		})
	}
}

func TestConcurrentFirstRequestsOfASessionAgree(t *testing.T) {
	p, m := sessionPool(t, core.NewKeysByLoad, equal(4)...)
	k := chosenKey("job")
	o := order(p, k)
	m.Propose(p.Table.Hash.Sum(k.Bytes), o[2]) // by a thread that has not yet bound the key
	begin(t, p, k, &pick.Request{}, o[2], core.WhyLeastBusy)

	var nodes [4][500]core.NodeRef
	var threads sync.WaitGroup
	for i := range nodes {
		threads.Go(func() {
			for n := range nodes[i] {
				nodes[i][n] = visit(t, p, chosenKey(fmt.Sprint(n)), 0, now)
			}
		})
	}
	threads.Wait()
	for i := range nodes {
		if nodes[i] != nodes[0] {
			t.Errorf("threads 0 and %d chose different nodes for a key", i)
		}
	}
}

func TestIdlePoolSpreadsNewSessionsByWeight(t *testing.T) {
	const sessions = 3000
	for _, weights := range sized([][]int{{1, 2, 5}}, [][]int{equal(3), equal(20), {1, 2, 5}, {100, 100, 300}}) {
		for _, gap := range []time.Duration{time.Millisecond, time.Second, 10 * time.Second, 5 * time.Minute} {
			for _, keyed := range []bool{false, true} {
				p, _ := sessionPool(t, core.NewKeysByLoad, weights...)
				rnd := rand.New(rand.NewPCG(1, 2))
				counts := make([]float64, len(weights))
				for i := range sessions {
					var k *core.Key
					if keyed {
						k = chosenKey(fmt.Sprint(i))
					}
					counts[visit(t, p, k, rnd.Uint64(), mono.Time(now+int64(i)*int64(gap)))]++
				}
				for i, got := range counts {
					if want := sessions * float64(p.Nodes[i].EffectiveWeight) / float64(p.EffectiveWeight); math.Abs(got-want) > want/4 {
						t.Errorf("weights %v, a session every %v, keyed %t: node %d got %.0f, want about %.0f", weights, gap, keyed, i, got, want)
					}
				}
			}
		}
	}
}

func TestSessionsOfALeaverSpreadAlthoughOneNodeIsLeastBusy(t *testing.T) {
	const leaver, idle, sessions = 0, 1, 300
	p, _ := sessionPool(t, core.NewKeysAuto, equal(5)...)
	loadAllBut(p, idle) // each has one long request
	kill(p, leaver)
	counts := make([]int, 5)
	for i := range uint64(sessions) {
		counts[visit(t, p, cookieOf(p, leaver, i<<32), 0, now)]++
	}
	if counts[idle] != slices.Max(counts) || counts[idle] > sessions/2 || slices.Min(counts[1:]) < sessions/10 {
		t.Errorf("sessions by node = %v, want the most on node %d, but at most half, and a tenth on each other", counts, idle)
	}
}

func TestOnlyANewcomerWithRoomAdoptsSessions(t *testing.T) {
	const leaver, newcomer = 0, 1
	for name, c := range map[string]struct {
		change func(p *core.PoolView)
		adopts bool
	}{
		"slightly busier": {func(p *core.PoolView) { load(p, newcomer, 1) }, true},
		"unhealthy":       {func(p *core.PoolView) { kill(p, newcomer) }, false},
		"in slow start":   {func(p *core.PoolView) { p.Nodes[newcomer].EffectiveWeight = 1 }, false},
		"in backoff":      {func(p *core.PoolView) { p.Nodes[newcomer].Live.BackoffUntil.Store(now + 1) }, false},
		"much busier": {func(p *core.PoolView) {
			load(p, newcomer, 20)
			load(p, 2, 10)
			load(p, 3, 10)
		}, false},
	} {
		p, _ := sessionPool(t, core.NewKeysAuto, equal(4)...)
		out(p, leaver)
		p.Nodes[leaver].AdminState = core.AdminDown
		p.Nodes[newcomer].Newcomer = true
		c.change(p)
		p.Seal()
		if got := visit(t, p, cookieOf(p, leaver, 1), 0, now); (got == newcomer) != c.adopts {
			t.Errorf("%s: the session went to node %d; want adoption by node %d = %t", name, got, newcomer, c.adopts)
		}
	}
}

func TestSessionTriesANodeInGraceThatHasJustRefusedAnother(t *testing.T) {
	const own = 2
	p, _ := sessionPool(t, core.NewKeysAuto, equal(4)...)
	kill(p, own)
	p.Nodes[own].InGrace = true
	begin(t, p, cookieOf(p, own, 1), &pick.Request{}, own, core.WhyCookie)
	p.Nodes[own].Live.BackoffUntil.Store(now + 1)
	p.Nodes[own].Live.DialError.Store(&core.DialError{Rejected: true})
	if got := visit(t, p, cookieOf(p, own, 1), 0, now); got != own {
		t.Errorf("the session went to node %d, want its own node %d, which may have restarted", got, own)
	}
}

func TestOnlyAnIssuedIDWaitsForANodeThatMayReturn(t *testing.T) {
	const own, other = 2, 1
	p, m := sessionPool(t, core.NewKeysAuto, equal(3)...)
	id := func(name string) *core.Key { return &core.Key{Bytes: []byte(name), MayBeID: true} }
	hash := func(name string) core.KeyHash { return pick.HashOf(p, key(name)) }
	m.Learn(hash("issued"), own, now)
	m.Put(hash("issued"), own, 0, now)
	m.Put(hash("chosen"), own, 0, now)
	m.Put(hash("moved"), other, 0, now)
	m.Put(hash("moved"), own, 0, now)
	m.Put(hash("moved"), own, 0, now)

	r := &pick.Request{}
	begin(t, p, id("issued"), r, own, core.WhyRemembered)
	refused(t, p, id("issued"), r, core.IssuerAway) // its attempt has failed
	setState(p, own, "ejected", "may return")
	refused(t, p, id("issued"), r, core.IssuerAway)
	for _, k := range []*core.Key{id("chosen"), id("moved"), key("issued")} { // the last is a cookie
		if got := visit(t, p, k, 0, now); got == own {
			t.Errorf("%+v went to its failed node, want another", k)
		}
	}
	p.Nodes[own].MayReturn = false
	if got := visit(t, p, id("issued"), 0, now); got == own {
		t.Error("after the grace, the ID went to its failed node, want another")
	}
}

func TestNewSessionReadsOnlyOneRowOfNodes(t *testing.T) {
	const rnd = 0x1234_5678_9abc_def0
	p, _ := sessionPool(t, core.NewKeysByLoad, equal(sized(20, 1000))...)
	row := p.Table.Row(p.Table.SlotOf(rnd))
	loadAllBut(p, row[core.RowLen-1])
	for i := range p.Nodes {
		if !slices.Contains(row[:], core.NodeRef(i)) {
			p.Nodes[i].Live = nil // a scan would panic
		}
	}
	for _, k := range []*core.Key{nil, {Hash: rnd, MayBeNew: true}} {
		if got := visit(t, p, k, rnd, now); !slices.Contains(row[:], got) {
			t.Errorf("the session went to node %d, want one of %v", got, row)
		}
	}
}

func TestNewSessionDoesNotAllocate(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	p, _ := sessionPool(t, core.NewKeysByLoad, equal(sized(20, 1000))...)
	var tried pick.Request
	k := &core.Key{Hash: 1, MayBeNew: true}
	allocs := testing.AllocsPerRun(100, func() {
		k.Hash += 0x9e37_79b9_7f4a_7c15
		for _, k := range [...]*core.Key{nil, k} {
			tried = pick.Request{}
			a, _ := pick.Begin(p, k, &tried, 1, now)
			pick.Release(&a)
		}
	})
	if allocs != 0 {
		t.Errorf("two new sessions allocate %v times, want 0", allocs)
	}
}

// Just after a node has died, the other balancers still offer to relay to it.
func TestRelayedSessionMovesOnlyIfItsNodeHasFailed(t *testing.T) {
	for _, nodeFailed := range []bool{true, false} {
		p, m := sessionPool(t, core.NewKeysAuto, equal(3)...)
		k := key("login")
		first := order(p, k)[0]
		pick.Bind(p, pick.HashOf(p, k), first, now)
		p.Nodes[first].Via = &core.RelayPath{}

		var r pick.Request
		begin(t, p, k, &r, first, core.WhyRemembered)
		r.PeerDialFailed = nodeFailed
		second, _ := pick.Begin(p, k, &r, 1, now)
		pick.Accepted(p, &second, &r, now)
		if moved := m.Get(k.Hash, now).Node != first; moved != nodeFailed {
			t.Errorf("with PeerDialFailed = %t, the session has moved: %t", nodeFailed, moved)
		}
	}
}

// After an outage of the network, the first requests of a session may be under way to different nodes.
func TestNewSessionStaysOnTheNodeThatRespondedFirst(t *testing.T) {
	p, m := sessionPool(t, core.NewKeysAuto, equal(2)...)
	k := chosenKey("job")
	var r pick.Request
	a, _ := pick.Begin(p, k, &r, 0, now)
	first := 1 - a.Node
	pick.Bind(p, a.Key, first, now)
	p.Nodes[first].Live.BackoffUntil.Store(mono.Time(now).Add(pick.Backoff))
	pick.Accepted(p, &a, &r, now)
	if got := m.Get(a.Key, now).Node; got != first {
		t.Errorf("the session is on node %d, want %d", got, first)
	}
}
