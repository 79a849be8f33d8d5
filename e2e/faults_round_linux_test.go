package e2e

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// faultRound is one or two simultaneous faults.
type faultRound struct {
	faults   []fault
	victims  []int // for each fault, the index of a balancer; 0 is the leader
	duration time.Duration
	newName  bool   // a host is added to the configuration, and needs a certificate
	seed     uint64 // of the operator's edits
}

// has reports whether a fault of the round has one of the traits.
func (r faultRound) has(traits faultTraits) bool {
	return slices.ContainsFunc(r.faults, func(f fault) bool { return f.traits&traits != 0 })
}

// play injects the faults of a round, makes edits while they last, repairs them, and checks the cluster.
func (c *faultCluster) play(r faultRound) {
	c.round = r
	c.operator.rnd = rand.New(rand.NewPCG(r.seed, 0))
	machines := c.leaderFirst()
	var title []string
	for i, f := range r.faults {
		title = append(title, fmt.Sprintf("%s (%s)", f.name, machines[r.victims[i]].name))
	}
	c.logf("%s for %v; %s leads; new certificate: %v", strings.Join(title, " and "), r.duration, machines[0].name, r.newName)

	if r.has(removesBalancer | cutsBalancers) {
		// Without a shared store, the two other balancers keep the majority, and so must serve strict pools.
		var refusing *faultMachine
		if c.database == nil && len(r.faults) == 1 && r.has(removesBalancer) {
			refusing = machines[r.victims[0]]
		}
		c.traffic.allow(strictRefusal, refusing)
	}
	orders := c.authority.Orders()
	var repairs []func()
	for i, f := range r.faults {
		repairs = append(repairs, f.inject(c, machines[r.victims[i]]))
	}
	if r.newName {
		c.addName()
	}
	c.operator.work(r.duration)
	if !r.has(cutsBalancers | cutsNodes) {
		c.expect("routing during the fault", c.limit, c.routesDiffer)
	}
	c.logf("repairing")
	for _, repair := range repairs {
		repair()
	}
	c.checkRepaired()
	c.checkOrders(c.authority.Orders() - orders)
}
