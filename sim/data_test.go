package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/traffic/pick"
)

func TestData(t *testing.T) { testSeeds(t, RunData, seedCount()) }

// RunData plays a history in which the pool devices keeps data.
func RunData(seed uint64, transcript bool) Result {
	return playHistory(seed, transcript, func(sim *simulation) {
		sim.tenancy = &tenancy{simulation: sim}
		sim.tenancy.run()
	})
}

// The files list n0 to n2. The fourth shard and the spare node come from a source.
const (
	discoveredShard = core.NodeID("n3")
	spareNode       = core.NodeID("n4")
)

type tenancy struct {
	*simulation
	tenants    []*tenant
	pins       []core.PinIntent // in the file that each balancer reads at its next start or reload
	discovered []core.NodeID    // what the source lists now
}

// tenant is a key with stored data.
type tenant struct {
	name   string
	node   core.NodeID // has its data; "" until its first request
	former core.NodeID // its node before it was moved, or ""
}

func (t *tenancy) troubles() []trouble {
	own := func(f func(*tenancy) func()) func(*simulation) func() {
		return func(sim *simulation) func() { return f(sim.tenancy) }
	}
	all := []trouble{
		{"split", 4, (*simulation).split},
		{"one way", 1, (*simulation).oneWay},
		{"crash", 6, own((*tenancy).crashOne)},
		{"power cut", 2, own((*tenancy).crashAll)},
		{"crash loop", 1, own((*tenancy).crashInIsolation)},
		{"pause", 1, (*simulation).pause},
		{"node down", 4, own((*tenancy).failNode)},
		{"node out of reach", 2, (*simulation).nodeUnreachable},
		{"loss", 1, (*simulation).loseMessages},
		{"unlisted", 3, own((*tenancy).unlist)},
		{"drain", 2, own((*tenancy).drain)},
		{"join", 1, own((*tenancy).join)},
		{"reload", 1, (*simulation).reload},
		{"move", 2, own((*tenancy).moveOne)},
	}
	if len(t.stores) > 0 {
		all = append(all, trouble{"database", 3, own((*tenancy).failDatabase)})
	}
	return all
}

func (t *tenancy) run() {
	t.setUp(1+t.rnd.IntN(4), 8, t.chance(0.3), false)
	t.pins = []core.PinIntent{{Key: "filed", Nodes: []core.NodeID{spareNode}}}
	t.stores = t.stores[:min(1, len(t.stores))]
	for _, b := range t.balancers {
		b.listed = b.listed[:3]
		if b.store != nil {
			b.store = t.stores[0]
		}
		t.after(t.randomTime(0, 6*time.Second), b.boot)
	}
	t.discovered = []core.NodeID{discoveredShard, spareNode}
	t.tenants = []*tenant{{name: "filed", node: spareNode}}
	for range 20 {
		t.tenants = append(t.tenants, &tenant{name: fmt.Sprint("org", t.rnd.Uint32())})
	}
	t.wait(15 * time.Second)
	t.checkAllServed()
	t.keepRequesting()
	t.moveWhileCalm()

	begin := time.Duration(t.now) + 5*time.Second
	t.end = begin + t.randomTime(10*time.Second, 90*time.Second)
	for range 2 + t.rnd.IntN(10) {
		t.after(t.randomTime(begin, t.end-time.Second)-time.Duration(t.now), func() { t.startTrouble(t.troubles()) })
	}
	t.runUntil(t.end)
	t.logf("all faults have ended")
	t.loss = 0 // overlapping faults restore each other's values
	t.extraLatency = 0
	t.wait(30 * time.Second)
	t.undrainAll()
	t.reloadSome(1)
	t.wait(10 * time.Second)
	t.checkAllServed()
}

// adapt leaves only the pool devices in a configuration, and lets it keep data.
func (t *tenancy) adapt(c *core.Config) {
	c.Pools = slices.DeleteFunc(c.Pools, func(p core.Pool) bool { return p.ID != devices })
	p := &c.Pools[0]
	p.Settings.Keeps = core.KeepsData
	p.Intent.Policy.HoldFor = 3 * time.Second
	p.Intent.Shards = []core.NodeID{"n0", "n1", "n2", discoveredShard}
	p.Intent.Pins = slices.Clone(t.pins)
}

func (t *tenancy) balancerBooted(b *balancer) {
	t.pollSource(b)
	b.every(2*time.Second, time.Second, func() { t.pollSource(b) })
}

func (t *tenancy) pollSource(b *balancer) {
	listing := core.Listing{Source: core.Source{Kind: "dns"}, Pool: devices}
	for _, id := range t.discovered {
		listing.Nodes = append(listing.Nodes, listed(id))
	}
	b.step(control.Listed{Listing: listing})
}

// crashOne ends a balancer, which often returns without its state.
func (t *tenancy) crashOne() func() { return t.crashAndRestart(t.someBalancer()) }

// crashAll ends all balancers. They return one by one.
func (t *tenancy) crashAll() func() {
	for _, b := range t.balancers {
		if restart := t.crashAndRestart(b); restart != nil {
			t.after(t.randomTime(0, t.end-time.Duration(t.now)), restart)
		}
	}
	return nil
}

// crashInIsolation lets a balancer crash several times while it reaches no other.
func (t *tenancy) crashInIsolation() func() {
	b := t.someBalancer()
	var links [][2]int
	for _, o := range t.balancers {
		if o != b {
			links = append(links, [2]int{b.site, o.site}, [2]int{o.site, b.site})
		}
	}
	for range 3 {
		t.after(t.randomTime(0, t.end-time.Duration(t.now)), func() {
			if restart := t.crashAndRestart(b); restart != nil {
				restart()
			}
		})
	}
	return t.block(links)
}

func (t *tenancy) crashAndRestart(b *balancer) func() {
	if !b.up {
		return nil
	}
	b.end(false)
	if t.chance(0.4) {
		t.logf("the disk of %s is lost", b.id)
		b.disk = disk{}
		t.check.addBalancer(b.id)
	}
	return func() { t.restart(b) }
}

// restart boots a balancer. Like serve.AwaitStore, it waits for the shared database if there is no local copy.
func (t *tenancy) restart(b *balancer) {
	if b.store != nil && b.disk.edits == nil && !(&editStore{balancer: b}).reachable() {
		t.after(time.Second, func() { t.restart(b) })
		return
	}
	b.boot()
}

func (t *tenancy) failNode() func() {
	n := t.nodes[t.rnd.IntN(5)]
	if !n.up {
		return nil
	}
	t.logf("%s crashes", n.id)
	n.up = false
	n.silent = t.chance(0.5)
	return func() { n.up = true }
}

func (t *tenancy) unlist() func() {
	if len(t.discovered) == 0 {
		return nil
	}
	i := t.rnd.IntN(len(t.discovered))
	id := t.discovered[i]
	t.logf("the source no longer lists %s", id)
	t.discovered = slices.Delete(t.discovered, i, i+1)
	return func() { t.discovered = append(t.discovered, id) }
}

func (t *tenancy) drain() func() {
	t.drainNode(t.someBalancer(), devices, t.nodes[t.rnd.IntN(5)].id, true)
	return nil
}

func (t *tenancy) undrainAll() {
	for _, n := range t.nodes[:5] {
		t.drainNode(t.balancers[0], devices, n.id, false)
	}
}

func (t *tenancy) join() func() {
	t.addNode(t.someBalancer(), devices, t.nodes[6+t.rnd.IntN(2)].id, t.chance(0.7))
	return nil
}

func (t *tenancy) failDatabase() func() {
	s := t.stores[0]
	t.logf("the database is down")
	s.down = true
	return func() { s.down = false }
}

// pin gives a tenant that has no pin another node in the file, and returns it. It may return nil.
func (t *tenancy) pin() *tenant {
	moved := t.tenants[1+t.rnd.IntN(len(t.tenants)-1)]
	to := t.nodes[t.rnd.IntN(5)].id
	if moved.former != "" || moved.node == to {
		return nil
	}
	t.logf("the tenant %s moves to %s", moved.name, to)
	moved.former = moved.node
	moved.node = to
	t.pins = append(t.pins, core.PinIntent{Key: moved.name, Nodes: []core.NodeID{to}})
	return moved
}

// moveOne pins a tenant, and lets some balancers reload.
func (t *tenancy) moveOne() func() {
	t.pin()
	t.reloadSome(0.5)
	return nil
}

func (t *tenancy) reloadSome(chance float64) {
	for _, b := range t.balancers {
		if b.up && b.ready && !b.paused && t.chance(chance) {
			b.configure()
		}
	}
}

// moveWhileCalm pins a tenant on one balancer. No balancer may serve it until the others have reloaded too.
func (t *tenancy) moveWhileCalm() {
	moved := t.pin()
	t.balancers[0].configure()
	t.wait(3 * time.Second)
	for _, b := range t.balancers {
		if moved != nil && len(t.balancers) > 1 && t.request(b, moved) {
			t.check.fail("%s serves the tenant %s, although the balancers give it different nodes", b.id, moved.name)
		}
	}
	t.reloadSome(1)
}

func (t *tenancy) keepRequesting() {
	t.after(t.randomTime(0, 200*time.Millisecond), func() {
		if b := t.someBalancer(); b.serves() {
			t.request(b, t.tenants[t.rnd.IntN(len(t.tenants))])
		}
		t.keepRequesting()
	})
}

// request tries a tenant's request as often as the pool allows, and reports whether a node has served it.
func (t *tenancy) request(b *balancer, n *tenant) bool {
	p := b.snap.Pool(devices)
	b.hadRequest = true
	var tried pick.Request
	for range p.Settings.MaxTries {
		a, obstacle := pick.Begin(p, &core.Key{Bytes: []byte(n.name)}, &tried, t.rnd.Uint64(), b.clock())
		if obstacle != core.NoObstacle {
			return false
		}
		pick.Release(&a)
		t.checkNode(b, p, n, a.ID)
		a.Live.Requests.Add(1)
		if ok, _ := t.probe(b, t.node(a.ID)); ok {
			return true
		}
		a.Live.ConnectFail.Add(1)
	}
	return false
}

// checkNodes checks the first choice of a new snapshot for every tenant.
func (t *tenancy) checkNodes(b *balancer, p *core.PoolView) {
	for _, n := range t.tenants {
		a, obstacle := pick.Begin(p, &core.Key{Bytes: []byte(n.name)}, &pick.Request{}, 0, b.clock())
		if obstacle == core.NoObstacle {
			pick.Release(&a)
			t.checkNode(b, p, n, a.ID)
		}
	}
}

func (t *tenancy) checkNode(b *balancer, p *core.PoolView, n *tenant, got core.NodeID) {
	switch {
	case n.node == "":
		n.node = got
	case got == n.node:
	case got == n.former && p.Table.Exception(p.Table.Hash.Sum([]byte(n.name))) == nil: // its file is old
	default:
		t.check.fail("%s sends the tenant %s to %s, want %s", b.id, n.name, got, n.node)
	}
}

func (t *tenancy) checkAllServed() {
	for _, b := range t.balancers {
		for _, n := range t.tenants {
			if t.check.failure == "" && (!b.serves() || !t.request(b, n)) {
				t.check.fail("%s does not serve the tenant %s of %s, although nothing fails", b.id, n.name, n.node)
			}
		}
	}
}
