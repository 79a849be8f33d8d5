package sim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/traffic/pick"
)

func TestStoreOutages(t *testing.T) { testSeeds(t, RunStoreOutages, seedCount()) }

// RunStoreOutages plays a history in which a registry replaces, adds or restarts nodes while the shared store fails.
// It must move no more keys than the same history with a working store.
func RunStoreOutages(seed uint64, transcript bool) Result {
	r, moved := playRegistryChanges(seed, transcript, true)
	if r.Failure != "" || restartsBalancers(seed) {
		return r
	}
	control, usual := playRegistryChanges(seed, transcript, false)
	if control.Failure != "" {
		return control
	}
	if moved > usual {
		r.Failure = fmt.Sprintf("%d keys have left nodes that are still listed, but only %d without the outage", moved, usual)
	}
	return r
}

// restartsBalancers selects the histories in which balancers restart too. They have no equal with a working store,
// where the next leader must wait for the lease, and so sees the changes at other times.
func restartsBalancers(seed uint64) bool { return seed%3 == 0 }

func playRegistryChanges(seed uint64, transcript, storeFails bool) (r Result, moved int) {
	r = playHistory(seed, transcript, func(sim *simulation) {
		sim.fleet = &fleet{simulation: sim, owner: core.Available, rate: 500, backOff: time.Second, grace: 30 * time.Second, disrupted: true}
		o := &storeOutage{fleet: sim.fleet, script: rand.New(rand.NewPCG(seed, 3)), places: map[*group]*node{}}
		o.restarts = restartsBalancers(seed)
		moved = o.run(storeFails)
	})
	return r, moved
}

const (
	cachedKeys keyKind = "cached key"
	sessions   keyKind = "session" // is not remembered, and so depends on the table

	// followTime is how long the balancers may take to follow the registry.
	followTime = 2 * time.Second
	// takeoverTime is how long they may take to notice that the store or the leader has failed.
	takeoverTime = 12 * time.Second
)

// storeOutage is such a history. check_store_outages_test.go has its invariants.
type storeOutage struct {
	*fleet
	kind       keyKind
	keys       []*group
	old, fresh []*node
	registry   []*node
	version    uint64
	surges     bool // each new node joins before an old one leaves
	restarts   bool
	script     *rand.Rand // draws the changes, which must not depend on the outage

	places map[*group]*node // at the last check
}

// run returns the number of keys that end up away from their first node, although that is listed.
func (o *storeOutage) run(storeFails bool) (moved int) {
	o.chooseCluster()
	for _, b := range o.balancers {
		o.after(o.randomTime(0, time.Second), b.boot)
	}
	o.wait(8 * time.Second)
	o.addKeys()
	o.wait(learnTime + o.randomTime(0, 2*time.Second))
	o.checkRoutes()
	o.onSnapshot = o.checkStays

	first := maps.Clone(o.places)

	repair := func() {}
	if storeFails {
		repair = o.breakStore()
	}
	o.wait(o.scriptTime(2*storeTimeout, takeoverTime))
	o.changeNodes()
	o.wait(learnTime) // lets the last node become steady
	repair()
	o.wait(takeoverTime)
	o.checkRoutes()
	o.checkStored()
	o.checkAllNodesHaveSlots()
	for g, n := range first {
		if o.isListed(n) && o.places[g] != n {
			moved++
		}
	}
	return moved
}

func (o *storeOutage) scriptTime(from, to time.Duration) time.Duration {
	return from + time.Duration(o.script.Int64N(int64(to-from)))
}

// changeNodes replaces nodes, or adds one and then restarts others.
func (o *storeOutage) changeNodes() {
	scalesOut := o.script.IntN(3) == 0
	if scalesOut {
		o.toggle(o.fresh[0])
	}
	count := len(o.old)
	if o.script.IntN(2) == 0 {
		count = 1 + o.script.IntN(count)
	}
	for i, old := range o.old[:count] {
		switch {
		case scalesOut:
			o.toggle(old, old)
		case o.surges:
			o.toggle(o.fresh[i], old)
		default:
			o.toggle(old, o.fresh[i])
		}
		old.up = scalesOut
	}
}

func (o *storeOutage) chooseCluster() {
	nodes := 3 + o.rnd.IntN(2)
	o.setUp([]int{1, 2, 3, 3}[o.rnd.IntN(4)], 2*nodes, true, false)
	o.old = o.nodes[:nodes]
	o.fresh = o.nodes[nodes:]
	o.registry = slices.Clone(o.old)
	o.version = 1
	for _, b := range o.balancers {
		b.listed = nil
	}
	o.onBoot = o.sendListing
	o.kind = []keyKind{cachedKeys, sessions, plainRooms, connectedRooms, idleTenants}[o.rnd.IntN(5)]
	o.surges = o.chance(0.6)
	if o.chance(0.2) && len(o.balancers) == 1 { // several would wait for the store
		o.owner = core.Strict
	}
	o.adaptPool = func(p *core.Pool) {
		p.Settings.Moves.WhenIdle = o.kind == idleTenants
		if o.kind == idleTenants {
			p.Settings.Moves.Grace = 0 // or they would wait for the nodes that were replaced
		}
		if o.kind == cachedKeys || o.kind == sessions {
			p.Intent.Policy.Owner = core.Shared
			p.Settings.Moves = core.MoveSettings{}
		}
		if o.kind == sessions {
			p.Settings.Keeps = core.KeepsSessions
		}
	}
	o.logf("%d balancers, %d nodes, %ss, surges: %v", len(o.balancers), nodes, o.kind, o.surges)
}

func (o *storeOutage) addKeys() {
	for i := range 60 {
		g := &group{key: core.Key{Bytes: fmt.Append(nil, "org", o.rnd.Uint32())}}
		if o.kind == connectedRooms {
			o.addGroup(1)
			g = o.groups[i]
		}
		o.keys = append(o.keys, g)
		b := o.someBalancer()
		b.hadRequest = true
		if a, obstacle := pick.Begin(b.devicePool(), &g.key, &pick.Request{}, 0, b.clock()); obstacle == core.NoObstacle {
			pick.Release(&a)
		}
	}
}

// breakStore begins the outage, and returns a function that ends it.
func (o *storeOutage) breakStore() (repair func()) {
	s := o.stores[0]
	switch {
	case len(o.balancers) > 1 && o.chance(0.2):
		b := o.mostlyLeader()
		o.logf("%s is cut off from the store", b.id)
		return o.block([][2]int{{b.site, s.site}})
	case o.chance(0.2):
		o.logf("the store is full")
		s.full = true
		for _, b := range o.balancers {
			b.writeFailed = b.lease.Term > 0 // as after a refused command
		}
	default:
		o.logf("the store is down")
		s.down = true
	}
	return func() {
		o.logf("the store works again")
		s.down = false
		s.full = false
	}
}

// toggle removes or adds each node in turn.
func (o *storeOutage) toggle(nodes ...*node) {
	for _, n := range nodes {
		wait := followTime * time.Duration(1+o.script.IntN(2)) // clearly within the replacement window, or clearly not
		if o.kind == connectedRooms && !o.restarts {
			wait += takeoverTime // the result of an interrupted rebalance depends on the leader's ticks
		}
		if o.restarts && o.script.IntN(4) == 0 {
			wait += o.restartBalancer()
		}
		if i := slices.Index(o.registry, n); i >= 0 {
			o.registry = slices.Delete(o.registry, i, i+1)
		} else {
			o.registry = append(o.registry, n)
		}
		o.publishRegistry()
		o.wait(wait)
		o.checkRoutes()
	}
}

// restartBalancer stops or crashes a balancer at about the time of the next step, and returns how long the recovery may take.
func (o *storeOutage) restartBalancer() time.Duration {
	b := o.mostlyLeader()
	away := o.scriptTime(0, 10*time.Second)
	isGraceful := o.script.IntN(2) == 0
	o.after(o.scriptTime(0, 400*time.Millisecond), func() {
		b.end(isGraceful)
		o.after(away, b.boot)
	})
	return away + takeoverTime
}

func (o *storeOutage) publishRegistry() {
	o.version++
	o.allowGroupMoves()
	o.logf("the registry lists %v", idsOf(o.registry))
	for _, b := range o.balancers {
		b.after(o.randomTime(0, 200*time.Millisecond), func() { o.sendListing(b) })
	}
}

func (o *storeOutage) sendListing(b *balancer) {
	l := core.Listing{Source: core.Source{Kind: "consul:app", Rev: o.version}, Pool: devices, Exact: true, Scope: "registry", Version: o.version}
	for _, n := range o.registry {
		l.Nodes = append(l.Nodes, listed(n.id))
	}
	b.step(control.Listed{Listing: l})
}

func idsOf(nodes []*node) (ids []core.NodeID) {
	for _, n := range nodes {
		ids = append(ids, n.id)
	}
	return ids
}
