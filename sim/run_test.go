package sim

import (
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Result is the outcome of one history.
type Result struct {
	Seed       uint64
	Digest     uint64 // covers every decision and its time
	Failure    string // the first violated invariant, or ""
	Transcript string // only if requested
	Lasted     time.Duration
	Settled    time.Duration // from the last fault until all balancers agreed
	Moved      float64       // largest share of the key space that a balancer moved between live nodes
}

const (
	// settleTimeout is the time after the last fault within which all balancers must agree.
	settleTimeout = 60 * time.Second
	// quietFor is how long the cluster must then stay idle.
	quietFor = 10 * time.Second
)

// Run plays the history of a seed.
func Run(seed uint64, transcript bool) Result {
	return playHistory(seed, transcript, (*simulation).run)
}

func playHistory(seed uint64, transcript bool, run func(*simulation)) (r Result) {
	sim := newSimulation(seed)
	sim.verbose = transcript
	r.Seed = seed
	defer func() {
		if e := recover(); e != nil {
			r.Failure = fmt.Sprint("panic: ", e)
			if transcript {
				sim.logf("%s", debug.Stack())
			}
		}
		r.Digest, r.Transcript, r.Lasted = sim.digest, sim.transcript(), time.Duration(sim.now)
		r.Settled, r.Moved = sim.check.settled, sim.check.maxMoved()
	}()
	run(sim)
	r.Failure = sim.check.failure
	return r
}

func newSimulation(seed uint64) *simulation {
	sim := &simulation{rnd: rand.New(rand.NewPCG(seed, 0)), loadRnd: rand.New(rand.NewPCG(seed, 1)), clockRnd: rand.New(rand.NewPCG(seed, 2))}
	sim.check = newChecker(sim)
	return sim
}

// setUp creates the balancers, nodes, stores and clients. If differ is set, the balancers list different nodes.
func (sim *simulation) setUp(balancers, nodes int, shared, differ bool) {
	sites := balancers + nodes + 2
	sim.cut = make([][]int, sites)
	for i := range sim.cut {
		sim.cut[i] = make([]int, sites)
	}
	for i := range nodes {
		sim.nodes = append(sim.nodes, &node{id: core.NodeID(fmt.Sprint("n", i)), site: balancers + i, up: true})
	}
	if shared {
		sim.addStore(sites - 1)
	}
	if shared && sim.fleet == nil && sim.chance(0.1) { // a misconfigured cluster with two stores
		sim.addStore(sites - 2)
	}
	for i := range balancers {
		b := &balancer{sim: sim, id: core.MemberID(rune('a' + i)), site: i}
		for j, n := range sim.nodes[:nodes-3] {
			if !differ || j%balancers == i || sim.chance(0.5) {
				b.listed = append(b.listed, n.id)
			}
		}
		if shared {
			b.store = sim.stores[i%len(sim.stores)]
		}
		sim.balancers = append(sim.balancers, b)
		sim.check.addBalancer(b.id)
	}
	for i := range 4 {
		sim.clients = append(sim.clients, &client{pool: i % 2, key: core.Key{Bytes: fmt.Append(nil, "key", i)}})
	}
}

func (sim *simulation) addStore(site int) {
	id := core.StoreID{byte(len(sim.stores) + 1)}
	sim.stores = append(sim.stores, &sharedStore{sim: sim, id: id, site: site, tables: map[core.Digest]*core.Table{}, edits: &core.Edits{}})
}

func (sim *simulation) balancer(id core.MemberID) *balancer {
	return sim.balancers[slices.IndexFunc(sim.balancers, func(b *balancer) bool { return b.id == id })]
}

// run plays the history: startup, faults, and time to converge.
func (sim *simulation) run() {
	sim.setUp(1+sim.rnd.IntN(5), 6+sim.rnd.IntN(3), sim.chance(0.4), sim.chance(0.3))
	apart := 2 * time.Second
	if sim.chance(0.3) {
		apart = 20 * time.Second
	}
	for _, b := range sim.balancers {
		sim.after(sim.randomTime(0, apart), b.boot)
	}
	for _, c := range sim.clients {
		sim.after(sim.randomTime(0, time.Second), func() { sim.sendRequest(c) })
	}
	sim.after(time.Second, sim.watch)
	sim.after(time.Second, sim.sendLongRequests)
	begin := apart + 15*time.Second
	sim.end = begin + sim.randomTime(10*time.Second, 150*time.Second)
	for range sim.rnd.IntN(12) {
		sim.after(sim.randomTime(begin, sim.end-time.Second), func() { sim.startTrouble(troubles) })
	}
	sim.runTrouble(begin)
	sim.runQuiet()
}

// runTrouble runs until the settle deadline, and checks the final state.
func (sim *simulation) runTrouble(begin time.Duration) {
	sim.planClockSteps(begin)
	sim.runUntil(begin)
	sim.check.started = true
	for _, b := range sim.balancers {
		b.backup = b.disk.copy()
	}
	for time.Duration(sim.now) < sim.end && sim.check.failure == "" {
		sim.runUntil(sim.end) // some faults postpone the end
	}
	end := sim.end
	sim.logf("all faults have ended")
	sim.troubleEnded = mono.Time(end)
	sim.runUntil(end + settleTimeout)
	sim.check.allAgree(true)
	sim.check.checkChanges()
}

func (sim *simulation) runQuiet() {
	sim.check.quiet = true
	sim.runUntil(time.Duration(sim.now) + quietFor)
	sim.checkIdle()
}

// watch checks the balancers' verdicts once a second.
func (sim *simulation) watch() {
	sim.check.checkVerdicts()
	sim.after(time.Second, sim.watch)
}
