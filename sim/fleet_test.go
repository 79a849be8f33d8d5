package sim

import (
	"math"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/control"
)

// fleet adds long connections to a simulation.
type fleet struct {
	*simulation
	owner    core.Ownership
	rate     int
	backOff  time.Duration // longest delay before devices reconnect
	byAgent  bool          // an agent reports the memory, not the probes
	gentle   bool          // no faults of balancers, stores or the network
	stays    bool          // groups move only when required; otherwise also when needed
	onDisk   bool          // the nodes are independent brokers
	grace    time.Duration
	groups   []*group
	sleepers []*group

	adaptPool  func(*core.Pool)                // changes further settings, or is nil
	onBoot     func(*balancer)                 // prepares a new process, or is nil
	onSnapshot func(*balancer, *core.PoolView) // an additional check, or nil
	onArrival  func(*group, *node)             // an additional check of devices that connect, or nil

	disrupted  bool // the network broke, or a disk was lost: any group may move
	rebalanced bool // a rebalance may have run
	lostDisks  int
	grownAt    mono.Time // when a balancer last got a table with more slots

	causes   int                  // events so far for which groups may move
	agreedAt map[[2]int]mono.Time // when each pair of balancers last was not accepting devices on both sides of a partition
}

// RunGroups plays another history of a seed, in which devices hold long connections.
func RunGroups(seed uint64, transcript bool) Result {
	return playHistory(seed, transcript, func(sim *simulation) {
		sim.fleet = &fleet{simulation: sim, owner: core.Available, agreedAt: map[[2]int]mono.Time{}}
		sim.fleet.run()
	})
}

// RunStayingGroups is like RunGroups, for a pool whose groups move only when required.
func RunStayingGroups(seed uint64, transcript bool) Result {
	return playHistory(seed, transcript, func(sim *simulation) {
		sim.fleet = &fleet{simulation: sim, owner: core.Available, stays: true, onDisk: sim.chance(0.6), agreedAt: map[[2]int]mono.Time{}}
		sim.fleet.run()
	})
}

// gentleTroubles are the routine events of a fleet.
var gentleTroubles = []trouble{
	{"node down", 3, (*simulation).nodeDown},
	{"node restarts", 3, (*simulation).restartNode},
	{"node pauses", 3, (*simulation).pauseNode},
	{"node full", 3, (*simulation).fillNode},
	{"drain", 4, (*simulation).drain},
	{"join", 4, (*simulation).join},
	{"memory", 4, (*simulation).fillMemory},
	{"rebalance", 2, (*simulation).rebalance},
	{"slow fetches", 3, (*simulation).slowFetches},
}

func (f *fleet) run() {
	const sleepersAt, connectAt, begin = 6 * time.Second, 9 * time.Second, 17 * time.Second
	f.setUp(1+f.rnd.IntN(5), 6+f.rnd.IntN(3), f.chance(0.4), f.chance(0.3))
	f.chooseSettings()
	for _, b := range f.balancers {
		f.after(f.randomTime(0, 2*time.Second), b.boot)
	}
	f.after(connectAt, f.addGroups)
	for range 20 {
		f.after(sleepersAt, f.addSleeper)
	}
	f.after(time.Second, f.watch)
	f.after(begin, f.watchGroups)
	kinds := gentleTroubles
	if !f.gentle {
		kinds = slices.Concat(kinds, troubles)
	}
	f.end = begin + f.randomTime(5*time.Second, 60*time.Second)
	for range 1 + f.rnd.IntN(1+f.rnd.IntN(8)) { // often few, so that one fault cannot excuse another's moves
		f.after(f.randomTime(begin, f.end-time.Second), func() { f.startTrouble(kinds) })
	}
	if f.owner == core.Strict && !f.gentle {
		f.after(f.randomTime(begin, f.end-time.Second), func() { f.after(f.end-time.Duration(f.now), f.split()) })
	}
	if f.gentle && f.chance(0.3) { // by chance alone, a move rarely meets a balancer that lags
		f.after(begin, func() { f.after(f.end-begin, f.slowFetches()) })
	}
	f.runTrouble(begin)
	f.checkSettled()
	f.runQuiet()
}

func (f *fleet) chooseSettings() {
	f.rate = []int{50, 100, 500}[f.rnd.IntN(3)]
	f.backOff = []time.Duration{20 * time.Millisecond, time.Second, time.Second, 8 * time.Second}[f.rnd.IntN(4)]
	f.byAgent, f.gentle = f.chance(0.3), f.chance(0.25)
	if f.chance(0.3) {
		f.owner = core.Strict
	}
	f.grace = []time.Duration{0, 20 * time.Second, 30 * time.Second}[f.rnd.IntN(3)]
	f.onDisk = f.onDisk && f.grace > 0
	f.logf("%d balancers, %d stores, strict: %v, gentle: %v, %d moves a second, devices return within %v, grace %v",
		len(f.balancers), len(f.stores), f.owner == core.Strict, f.gentle, f.rate, f.backOff, f.grace)
}

// addGroups makes many small groups, some of tens, and up to two that are large enough to move alone.
func (f *fleet) addGroups() {
	for range 20 + f.rnd.IntN(20) {
		f.addGroup(1 + f.rnd.IntN(1+f.rnd.IntN(50)))
	}
	for range f.rnd.IntN(3) {
		f.addGroup(100 + f.rnd.IntN(150))
	}
}

// adapt reduces a configuration to one pool, whose connections follow their owners.
func (f *fleet) adapt(c *core.Config) {
	c.Pools = slices.DeleteFunc(c.Pools, func(p core.Pool) bool { return p.ID != devices })
	p := &c.Pools[0]
	p.Intent.Policy.Owner = f.owner
	p.Settings.Moves = core.MoveSettings{Rate: f.rate, Every: 5 * time.Minute, PerMinute: 25, Grace: f.grace, Remember: 24 * time.Hour,
		WhenRequired: f.stays, OnDisk: f.onDisk}
	if f.adaptPool != nil {
		f.adaptPool(p)
	}
	if !f.byAgent {
		p.Health.Kind = core.HealthHTTP
	}
}

func (f *fleet) balancerBooted(b *balancer) {
	f.witnessChanged()
	b.startEngine()
	if f.onBoot != nil {
		f.onBoot(b)
	}
	b.every(saveHistoryEvery, 0, func() {
		if b.snap != nil {
			b.disk.histories = b.world.Histories(b.clock())
		}
	})
	if !f.byAgent {
		return
	}
	agent := core.Member{ID: "agent", Roles: core.Agent, Incarnation: core.Incarnation{1}}
	b.agents = []core.Member{agent}
	b.agentsReported = 0
	b.every(2*time.Second, time.Second, func() {
		var reports []core.MemoryReport
		for _, n := range f.nodes {
			if ok, _ := f.probe(b, n); ok {
				reports = append(reports, core.MemoryReport{Pool: devices, Node: n.id, Used: n.memory()})
			}
		}
		b.step(control.PeerMessage{From: agent, Body: reports})
	})
}

const (
	// A node without a leak has room for the whole fleet.
	idleMemory, deviceMemory = 0.1, 0.0003
	saveHistoryEvery         = 5 * time.Second // as in package serve
	// mostMemory bounds a leak: a running process cannot hold more than its memory and as much swap.
	mostMemory = 2
	// fullNoticed is how long a full node may still get new groups.
	fullNoticed = 6 * time.Second
)

// memory returns the fraction of its memory that a node uses.
func (n *node) memory() float64 {
	return math.Round(100*min(1, idleMemory+float64(n.devices)*max(deviceMemory, n.leak))) / 100
}

// fillMemory makes a node's devices use nearly all its memory, possibly for good. New groups arrive meanwhile.
func (sim *simulation) fillMemory() func() {
	n := sim.nodes[sim.rnd.IntN(len(sim.nodes)-3)]
	if n.devices == 0 || slices.ContainsFunc(sim.nodes, func(o *node) bool { return o.leak > 0 }) {
		return nil
	}
	n.leak = ([]float64{0.8, 0.9, 0.98}[sim.rnd.IntN(3)] - idleMemory) / float64(n.devices)
	sim.logf("%s uses %.2f of its memory for %d devices", n.id, n.memory(), n.devices)
	sim.allowGroupMoves()
	for range 4 {
		sim.after(sim.randomTime(0, sim.end-time.Duration(sim.now)), func() { sim.fleet.addGroup(2) })
	}
	if sim.chance(0.5) {
		return nil
	}
	return func() {
		sim.logf("%s has memory again", n.id)
		n.leak = 0
		sim.allowGroupMoves()
	}
}

// restartNode stops a node's process for a few seconds.
func (sim *simulation) restartNode() func() {
	n := sim.someNode()
	if n.up {
		n.silent = false
		sim.interruptNode(n, "restarts", sim.randomTime(time.Second, 8*time.Second), func(on bool) { n.up = !on })
	}
	return nil
}

func (sim *simulation) pauseNode() func() {
	if n := sim.someNode(); !n.paused {
		sim.interruptNode(n, "pauses", sim.randomTime(time.Second, 10*time.Second), func(on bool) { n.paused = on })
	}
	return nil
}

// fillNode makes a node reach its connection limit, often for longer than the grace time.
func (sim *simulation) fillNode() func() {
	if n := sim.someNode(); !n.full {
		sim.interruptNode(n, "is full", sim.randomTime(time.Second, time.Minute), func(on bool) { n.full = on })
	}
	return nil
}

func (sim *simulation) interruptNode(n *node, how string, lasts time.Duration, set func(on bool)) {
	lasts = min(lasts, sim.end-time.Duration(sim.now))
	sim.logf("%s %s for %v", n.id, how, lasts)
	set(true)
	sim.allowGroupMoves()
	sim.after(lasts, func() {
		sim.logf("%s works again", n.id)
		set(false)
		sim.allowGroupMoves()
	})
}

func (sim *simulation) drain() func() {
	n := sim.nodes[sim.rnd.IntN(2)]
	sim.drainNode(sim.someBalancer(), devices, n.id, true)
	if sim.chance(0.6) {
		return nil
	}
	return func() { sim.drainNode(sim.someBalancer(), devices, n.id, false) }
}

func (sim *simulation) join() func() {
	sim.addNode(sim.someBalancer(), devices, sim.nodes[len(sim.nodes)-1-sim.rnd.IntN(2)].id, true)
	return nil
}

func (sim *simulation) rebalance() func() {
	if b := sim.someBalancer(); b.serves() {
		sim.allowGroupMoves()
		sim.fleet.rebalanced = true
		b.step(control.RebalanceAsked{Pool: devices})
	}
	return nil
}
