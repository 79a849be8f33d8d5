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

// These histories leave out what no rule for two can get right; docs/adr/0038-pairs.md names it.

func TestPairs(t *testing.T) { testSeeds(t, RunPairs, seedCount()) }

// RunPairs plays a history of two balancers, of which one has a floating address, and so all clients.
func RunPairs(seed uint64, transcript bool) Result {
	return playHistory(seed, transcript, func(sim *simulation) {
		sim.fleet = &fleet{simulation: sim, owner: core.Available, rate: 500, grace: time.Hour, disrupted: true}
		p := &pair{fleet: sim.fleet, homes: map[*group]*node{}}
		p.run()
	})
}

const (
	// lossNoticed is how long gossip may take to miss a balancer.
	lossNoticed = 7 * time.Second
	// changeTime is how long a change may take, including a new node's share.
	changeTime = 8 * time.Second
	// reunionTime is the manual's bound for the end of a split.
	reunionTime = 10 * time.Second
	// partnerExpiry is longer than the nodes of an absent balancer are kept.
	partnerExpiry = 10*time.Minute + changeTime
)

type pair struct {
	*fleet
	active, standby *balancer

	inFile, inSource, byCommand []core.NodeID
	unused                      []*node
	tenants                     []*group
	homes                       map[*group]*node
}

func (p *pair) run() {
	p.setUpPair()
	p.addTenants()
	p.keepRequesting()
	for episodes := 1 + p.rnd.IntN(3); episodes > 0 && p.check.failure == ""; episodes-- {
		if p.chance(0.7) { // otherwise the standby fails
			p.active, p.standby = p.standby, p.active
		}
		bringBack := p.loseStandby()
		p.wait(lossNoticed)
		p.serveAlone()
		bringBack()
		p.wait(reunionTime)
		p.checkNodes(p.active)
		p.checkNodes(p.standby)
		if p.standby.serves() {
			p.checkHomes(p.standby, p.standby.devicePool())
		}
	}
}

func (p *pair) setUpPair() {
	const nodes = 20
	p.setUp(2, nodes, false, false)
	p.active = p.balancers[0]
	p.standby = p.balancers[1]
	p.unused = p.nodes
	p.inFile = []core.NodeID{p.newNode(), p.newNode()}
	p.inSource = []core.NodeID{p.newNode()}
	p.adaptPool = func(pool *core.Pool) { pool.Settings.Moves.WhenIdle = true }
	p.onBoot = func(b *balancer) {
		b.listed = p.inFile
		p.pollSource(b)
		b.every(saveHistoryEvery, 0, func() { b.disk.peers = b.world.SavedPeers() })
	}
	p.onSnapshot = func(b *balancer, pool *core.PoolView) {
		if b == p.active {
			p.checkHomes(b, pool)
		}
	}
	for _, b := range p.balancers {
		p.after(p.randomTime(0, 6*time.Second), b.boot)
	}
	p.wait(12 * time.Second)
}

func (p *pair) newNode() core.NodeID {
	n := p.unused[0]
	p.unused = p.unused[1:]
	return n.id
}

func (p *pair) pollSource(b *balancer) {
	listing := core.Listing{Source: core.Source{Kind: "dns"}, Pool: devices}
	for _, id := range p.inSource {
		n := listed(id)
		n.Sources = nil
		listing.Nodes = append(listing.Nodes, n)
	}
	b.step(control.Listed{Listing: listing})
}

// update gives a running balancer the current file and listing.
func (p *pair) update(b *balancer) {
	b.listed = p.inFile
	b.configure()
	p.pollSource(b)
}

// loseStandby takes the balancer without clients away, and returns a function that brings it back.
func (p *pair) loseStandby() (bringBack func()) {
	b := p.standby
	var heal func()
	switch p.rnd.IntN(5) {
	case 0:
		heal = p.cutAllLinks([]*balancer{b})
	case 1:
		p.logf("the balancers lose each other")
		heal = p.block([][2]int{{0, 1}, {1, 0}})
	case 2:
		p.stop(b)
		return p.bootStandby
	default:
		b.end(false)
		return p.bootStandby
	}
	return func() {
		p.update(b)
		p.wait(p.randomTime(0, 5*time.Second))
		heal()
	}
}

func (p *pair) stop(b *balancer) {
	b.shutDown()
	for b.up && p.check.failure == "" {
		p.wait(tickEvery)
	}
}

func (p *pair) bootStandby() {
	b := p.standby
	if p.chance(0.25) {
		p.logf("%s is replaced with an empty machine", b.id)
		b.disk = disk{}
		p.check.addBalancer(b.id)
	}
	switch p.rnd.IntN(4) {
	case 0:
		b.boot()
	case 1: // both are off, and the wrong one boots first
		p.stop(p.active)
		b.boot()
		p.wait(p.randomTime(0, 20*time.Second))
		p.active.boot()
	default:
		heal := p.cutAllLinks([]*balancer{b})
		b.boot()
		p.wait(p.randomTime(time.Second, 20*time.Second))
		heal()
	}
	p.wait(configureAfter)
}

// serveAlone changes the nodes in each of the ways that an operator has.
func (p *pair) serveAlone() {
	b := p.active
	p.addTenants()
	for range p.rnd.IntN(4) {
		switch p.rnd.IntN(5) {
		case 0:
			b.end(false)
			b.boot()
		case 1:
			id := p.newNode()
			p.byCommand = append(p.byCommand, id)
			p.addNode(b, devices, id, true)
		case 2:
			p.inSource = append(slices.Clone(p.inSource), p.newNode())
			p.pollSource(b)
		default:
			p.inFile = append(slices.Clone(p.inFile[p.rnd.IntN(2):]), p.newNode())
			p.logf("the file lists %v", p.inFile)
			p.update(b)
		}
		p.wait(changeTime)
		p.checkNodes(b)
		p.addTenants()
	}
	if p.chance(0.02) {
		p.wait(partnerExpiry)
		p.checkNodes(b)
	}
}

// addTenants lets new tenants store their data, and waits until the balancers have saved that.
func (p *pair) addTenants() {
	for range 10 {
		g := &group{key: core.Key{Bytes: fmt.Append(nil, "org", p.rnd.Uint32())}}
		p.tenants = append(p.tenants, g)
		p.homes[g] = p.request(g)
	}
	p.wait(learnTime)
}

// keepRequesting uses the first tenant. The others sleep.
func (p *pair) keepRequesting() {
	p.after(p.randomTime(0, 2*time.Second), func() {
		p.request(p.tenants[0])
		p.keepRequesting()
	})
}

// request returns the node that has served a tenant, or nil while the address is down.
func (p *pair) request(g *group) *node {
	b := p.active
	if !b.serves() {
		return nil
	}
	b.hadRequest = true
	a, obstacle := pick.Begin(b.devicePool(), &g.key, &pick.Request{}, 0, b.clock())
	if obstacle != core.NoObstacle {
		p.check.fail("%s refuses the tenant %s: %v", b.id, g.key.Bytes, obstacle)
		return nil
	}
	a.Live.Requests.Add(1)
	a.Live.NoteData(b.clock())
	pick.Release(&a)
	return p.node(a.ID)
}

func (p *pair) wanted() []core.NodeID {
	return slices.Sorted(slices.Values(slices.Concat(p.inFile, p.inSource, p.byCommand)))
}

// checkHomes fails if a tenant has left a node that is still wanted.
func (p *pair) checkHomes(b *balancer, pool *core.PoolView) {
	wanted := p.wanted()
	for _, g := range p.tenants {
		home := p.homes[g]
		if owner := p.ownerIn(pool, g); home != nil && owner != nil && owner != home && slices.Contains(wanted, home.id) {
			p.check.fail("%s has moved the tenant %s from %s to %s", b.id, g.key.Bytes, home.id, owner.id)
		}
	}
}

// checkNodes fails unless exactly the wanted nodes are in a balancer's table, each with at least half of its share.
func (p *pair) checkNodes(b *balancer) {
	if p.check.failure != "" {
		return
	}
	t := b.devicePool().Table
	wanted := p.wanted()
	if got, want := describeTable(t), fmt.Sprint(wanted, 0, " pins"); got != want {
		p.check.fail("the table of %s has %s, want %s", b.id, got, want)
	}
	slots := map[core.NodeID]int{}
	for slot := range uint32(1) << t.SlotBits {
		slots[t.Roster[t.Row(slot)[0]].ID]++
	}
	for _, id := range wanted {
		if share := (1 << t.SlotBits) / len(wanted); slots[id] < share/2 {
			p.check.fail("%s gives %s %d slots, want about %d", b.id, id, slots[id], share)
		}
	}
}
