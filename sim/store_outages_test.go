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

func TestStoreOutages(t *testing.T) { testSeeds(t, RunStoreOutages, seedCount()) }

// In these histories, a new node gets most slots of a vacancy that the restarted leader has forgotten, and all of another.
func TestVacancyOfAForgetfulLeaderMovesNoSessionLater(t *testing.T) {
	for _, seed := range []uint64{4727, 8433} {
		if r := RunStoreOutages(seed, false); r.Failure != "" {
			t.Errorf("seed %d: %s", seed, r.Failure)
		}
	}
}

// RunStoreOutages plays a history in which a registry replaces nodes while the shared store fails.
func RunStoreOutages(seed uint64, transcript bool) Result {
	return playHistory(seed, transcript, func(sim *simulation) {
		sim.fleet = &fleet{simulation: sim, owner: core.Available, rate: 500, backOff: time.Second, grace: 30 * time.Second, disrupted: true}
		o := &storeOutage{fleet: sim.fleet, places: map[*group]*node{}, lent: map[*group]bool{}}
		o.run()
	})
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
	forAll     bool // the store fails for all balancers
	restarted  bool

	places map[*group]*node // at the last check
	lent   map[*group]bool  // its node has left, and it is on an old one until a new one joins
	late   []*node          // have no slots when the store returns
}

func (o *storeOutage) run() {
	o.chooseCluster()
	for _, b := range o.balancers {
		o.after(o.randomTime(0, time.Second), b.boot)
	}
	o.wait(8 * time.Second)
	o.addKeys()
	o.wait(learnTime + o.randomTime(0, 2*time.Second))
	o.checkRoutes()
	o.onSnapshot = o.checkStays

	repair := o.breakStore()
	replaced := len(o.old)
	if o.chance(0.3) {
		replaced = 1 + o.rnd.IntN(replaced)
	}
	for i := range replaced {
		o.replace(o.old[i], o.fresh[i])
	}
	o.wait(learnTime) // lets the last node become steady
	o.noteLateNodes()
	repair()
	o.wait(takeoverTime)
	o.checkRoutes()
	o.checkStored()
}

func (o *storeOutage) chooseCluster() {
	nodes := 3 + o.rnd.IntN(2)
	o.setUp([]int{1, 2, 3, 3}[o.rnd.IntN(4)], 2*nodes, true, false)
	o.old, o.fresh = o.nodes[:nodes], o.nodes[nodes:]
	o.registry, o.version = slices.Clone(o.old), 1
	for _, b := range o.balancers {
		b.listed = nil
	}
	o.onBoot = o.sendListing
	o.kind = []keyKind{cachedKeys, sessions, plainRooms, connectedRooms, tenants}[o.rnd.IntN(5)]
	o.surges = o.chance(0.6)
	if o.chance(0.2) && len(o.balancers) == 1 { // several would wait for the store
		o.owner = core.Strict
	}
	o.adaptPool = func(p *core.Pool) {
		p.Settings.Moves.WhenIdle = o.kind == tenants
		if o.kind == cachedKeys || o.kind == sessions {
			p.Intent.Policy.Owner, p.Settings.Moves = core.Shared, core.MoveSettings{}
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
		if a, refusal := pick.Begin(b.devicePool(), &g.key, &pick.Request{}, 0, b.clock()); refusal == core.NotRefused {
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
		defer o.wait(o.randomTime(storeTimeout, takeoverTime))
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
	o.forAll = true
	o.wait(o.randomTime(2*storeTimeout, takeoverTime))
	return func() {
		o.logf("the store works again")
		s.down, s.full = false, false
	}
}

func (o *storeOutage) replace(old, fresh *node) {
	steps := []func(){
		func() { o.registry = slices.DeleteFunc(o.registry, func(n *node) bool { return n == old }) },
		func() { o.registry = append(o.registry, fresh) },
	}
	if o.surges {
		slices.Reverse(steps)
	}
	for _, step := range steps {
		wait := followTime + o.randomTime(0, 2*time.Second)
		if o.chance(0.08) {
			wait += o.restartBalancer()
		}
		step()
		o.publishRegistry()
		o.wait(wait)
		o.checkRoutes()
	}
	old.up = false
}

// restartBalancer stops or crashes a balancer at about the time of the next step, and returns how long the recovery may take.
func (o *storeOutage) restartBalancer() time.Duration {
	b, away := o.mostlyLeader(), o.randomTime(0, 10*time.Second)
	o.restarted = true
	o.after(o.randomTime(0, 400*time.Millisecond), func() {
		b.end(o.chance(0.5))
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
