package loads_test

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"roost/internal/cluster/messages"
	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
	"roost/internal/plan/loads"
	"roost/internal/testkit/budgettest"
)

// balancer is a Tracker with its pools.
type balancer struct {
	id core.Incarnation
	loads.Tracker
	pools []core.PoolView
	cut   bool // its reports are lost
}

type cluster struct {
	t       *testing.T
	now     mono.Time
	all     []*balancer
	packets []int // sizes
}

func newCluster(t *testing.T, balancers, pools, nodes int) *cluster {
	c := &cluster{t: t}
	for i := range balancers {
		b := &balancer{id: core.Incarnation{byte(i)}}
		for p := range pools {
			b.pools = append(b.pools, core.PoolView{ID: core.PoolID(fmt.Sprint("p", p)), Live: &core.PoolLive{}})
		}
		b.change(func(p *core.PoolView) {
			for range nodes {
				addNode(p)
			}
		})
		c.all = append(c.all, b)
	}
	return c
}

func addNode(p *core.PoolView) {
	p.Nodes = append(p.Nodes, core.NodeView{ID: core.NodeID(fmt.Sprint("n", len(p.Nodes))), EffectiveWeight: core.WeightOne, Live: &core.Live{}})
}

// change publishes new views and tables of all pools.
func (b *balancer) change(change func(*core.PoolView)) {
	b.pools = slices.Clone(b.pools)
	for i := range b.pools {
		p := &b.pools[i]
		p.Nodes = slices.Clone(p.Nodes)
		p.Table = &core.Table{}
		change(p)
		for _, n := range p.Nodes {
			p.Table.Roster = append(p.Table.Roster, core.RosterNode{ID: n.ID, Weight: core.WeightOne})
		}
		p.Seal()
	}
	b.Follow(b.pools)
}

// set sets the number of requests in flight on the first nodes of each pool.
func (b *balancer) set(inFlight ...int64) {
	for _, p := range b.pools {
		for i, n := range inFlight {
			p.Live.InFlight.Add(n - p.Nodes[i].Live.InFlight.Swap(n))
		}
	}
}

func (c *cluster) pass(d time.Duration) {
	for range d / loads.TickEvery {
		c.now = c.now.Add(loads.TickEvery)
		for _, from := range c.all {
			for _, r := range from.Tick(c.now, true) {
				c.send(from, messages.EncodeLoads(r))
			}
		}
	}
}

func (c *cluster) send(from *balancer, packet []byte) {
	c.packets = append(c.packets, len(packet))
	r, err := messages.DecodeLoads(packet)
	if err != nil {
		c.t.Fatal(err)
	}
	for _, to := range c.all {
		if to != from && !from.cut {
			to.Receive(from.id, r, c.now)
		}
	}
}

// wantPeerLoad checks the peers' load that the first balancer sees on the first nodes of each pool.
func (c *cluster) wantPeerLoad(when string, want ...float64) {
	c.t.Helper()
	for _, p := range c.all[0].pools {
		for i, w := range want {
			if got := float64(p.Nodes[i].Live.PeerInFlight.Load()) / 1000; math.Abs(got-w) > 0.05*w {
				c.t.Fatalf("%s: node %d of pool %s has %v requests of other balancers, want %v", when, i, p.ID, got, w)
			}
		}
	}
}

func TestBalancersAddUpTheLoadsOfTheOthers(t *testing.T) {
	c := newCluster(t, 3, 1, 3)
	c.all[0].set(100, 100, 100)
	c.all[1].set(10, 1, 0)
	c.all[2].set(20, 0, 0)
	c.pass(20 * time.Second)
	c.wantPeerLoad("steady", 30, 1, 0)
	if got := c.all[0].pools[0].Live.PeerInFlight.Load(); got < 30_500 || got > 31_500 {
		t.Errorf("the pool's PeerInFlight = %d thousandths, want 30500 to 31500", got)
	}
}

func TestStaleReportsAreDropped(t *testing.T) {
	c := newCluster(t, 3, 1, 2)
	c.all[1].set(10, 1)
	c.all[2].set(20, 2)
	c.pass(20 * time.Second)
	c.all[2].cut = true
	c.pass(3 * time.Second)
	c.wantPeerLoad("two reports are lost", 30, 3)
	c.pass(time.Second)
	c.wantPeerLoad("one balancer is cut off", 10, 1)
	c.all[1].cut = true
	c.pass(4 * time.Second)
	c.wantPeerLoad("both are cut off", 0, 0)
}

func TestIdleClusterSendsNothingAndAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	c := newCluster(t, 2, 3, 10)
	c.all[0].set(1000, 1)
	c.pass(10 * time.Second)
	c.all[0].set(0, 0)
	c.pass(4 * time.Second)
	c.packets = nil
	if c.pass(time.Minute); len(c.packets) > 0 {
		t.Errorf("an idle cluster sent %d load reports in a minute, want 0", len(c.packets))
	}
	for _, b := range c.all {
		if p := b.pools[0]; p.Live.PeerInFlight.Load() != 0 || p.Nodes[0].Live.PeerInFlight.Load() != 0 || p.Nodes[0].Live.Overloaded.Load() {
			t.Error("PeerInFlight or Overloaded is still set in an idle cluster")
		}
	}
	if n := testing.AllocsPerRun(10, func() { c.pass(time.Second) }); n != 0 {
		t.Errorf("an idle cluster allocates %v times a second, want 0", n)
	}
}

func TestOnlyLastingLoadCountsAsOverload(t *testing.T) {
	c := newCluster(t, 2, 1, 4)
	overloaded := c.all[0].pools[0].Nodes[0].Live.Overloaded.Load
	c.all[0].set(5, 5, 5, 5)
	c.all[1].set(5, 5, 5, 5)
	c.pass(20 * time.Second)
	c.all[0].set(30)
	if c.pass(500 * time.Millisecond); overloaded() {
		t.Error("Overloaded = true after a peak of 500 ms, want false")
	}
	c.all[0].set(5)
	c.all[1].set(30)
	if c.pass(3 * time.Second); !overloaded() {
		t.Error("Overloaded = false after 3 s of high load from another balancer, want true")
	}
	c.all[0].change(func(p *core.PoolView) { p.Nodes[0].EffectiveWeight *= 3 })
	if c.pass(10 * time.Second); overloaded() {
		t.Error("Overloaded = true for a node whose load fits its triple weight, want false")
	}
}

func TestNewAndReturningNodesDoNotLookIdle(t *testing.T) {
	for name, steps := range map[string][2]func(*core.PoolView){
		"joins":   {func(*core.PoolView) {}, addNode},
		"returns": {func(p *core.PoolView) { addNode(p); p.Nodes[2].EffectiveWeight = 0 }, func(p *core.PoolView) { p.Nodes[2].EffectiveWeight = core.WeightOne }},
	} {
		c := newCluster(t, 2, 1, 2)
		c.all[1].set(10, 10)
		for _, step := range steps {
			c.pass(20 * time.Second)
			c.all[0].change(step)
			c.all[1].change(step)
		}
		c.wantPeerLoad("a node "+name, 10, 10, 10)
		c.pass(time.Minute)
		c.wantPeerLoad("a node "+name+", and gets no requests", 10, 10, 0)
	}
}

func TestReportsForAnotherRosterAreIgnored(t *testing.T) {
	c := newCluster(t, 2, 1, 2)
	swap := func(p *core.PoolView) { slices.Reverse(p.Nodes) }
	c.all[1].set(10, 1)
	c.pass(20 * time.Second)
	c.all[0].change(swap)
	c.wantPeerLoad("the roster has changed", 1, 10)
	c.pass(5 * time.Second)
	c.wantPeerLoad("the rosters differ", 0, 0)
	c.all[1].change(swap)
	c.pass(2 * time.Second)
	c.wantPeerLoad("the rosters agree again", 1, 10)
}

func TestSwitchingSpreadOffClearsTheLoads(t *testing.T) {
	c := newCluster(t, 2, 1, 2)
	live := c.all[0].pools[0].Live
	c.all[0].set(2)
	live.Keys.Add(1)
	counter, _ := live.Keys.Add(1)
	c.all[1].set(10, 1)
	for range 20 {
		counter.Answered(1)
		c.pass(time.Second)
	}
	if live.Keys.Get(1).Homes < 2 || c.all[1].pools[0].Live.Keys.Get(1).Homes != 1 {
		t.Fatal("the hot key's homes are wrong: want at least 2 on the balancer with its requests, and 1 on the peer")
	}
	c.all[0].change(func(p *core.PoolView) { p.Settings.NoSpread = true })
	c.pass(2 * time.Second)
	c.wantPeerLoad("spread is off", 0, 0)
	if live.PeerInFlight.Load() != 0 || c.all[0].pools[0].Nodes[0].Live.Overloaded.Load() || live.Keys.Get(1) != (keyload.Load{InFlight: 2}) {
		t.Error("peer load, overload or the key's extra homes remain after spread was switched off")
	}
}

func TestReportsFitPackets(t *testing.T) {
	for _, size := range []struct{ pools, nodes, packets int }{{1, 1000, 1}, {1, 10_000, 10}, {300, 2, 6}} {
		c := newCluster(t, 2, size.pools, size.nodes)
		want := make([]float64, size.nodes)
		inFlight := make([]int64, size.nodes)
		for i := range want {
			want[i] = float64(1 + i%50)
			inFlight[i] = int64(1 + i%50)
		}
		c.all[1].set(inFlight...)
		c.pass(20 * time.Second)
		c.wantPeerLoad(fmt.Sprint(size), want...)
		c.packets = nil
		if c.pass(time.Second); len(c.packets) != size.packets || slices.Max(c.packets) > 1100 {
			t.Errorf("%+v: one second's packets have the sizes %v, want %d of at most 1100 bytes", size, c.packets, size.packets)
		}
	}
}
