package e2e

import (
	"flag"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// The fault test treats a cluster as a black box: it uses only signals, firewalls, disks, the API and client traffic. Its files are:
//
//	faults_linux_test.go          the plan of a seed
//	faults_round_linux_test.go    the course of a round
//	faults_kinds_linux_test.go    the faults
//	faults_outages_linux_test.go  the faults in which nodes keep their sessions and tenants
//	faults_cluster_linux_test.go  the network, nodes, agents, database and certificate authority
//	faults_machine_linux_test.go  one balancer's processes and disk
//	faults_traffic_linux_test.go  the clients, and the failures that the documentation allows
//	faults_edits_linux_test.go    the operator
//	faults_checks_linux_test.go   the conditions that must hold after a repair
//	faults_scripts_linux_test.go  fixed scenarios for the failure table of docs/reference/clusters.md
var (
	faultSeed   = flag.Uint64("faults.seed", 0, "the `seed` of the fault test; default: the short run of CI")
	faultStores = flag.String("faults.stores", "gossip,etcd,postgres", "with -faults.seed: the `stores` to test")
	faultRounds = flag.Int("faults.rounds", 0, "with -faults.seed: the `number` of rounds; default: until each fault has occurred")
	faultNames  = flag.String("faults.only", "", "with -faults.seed: the `faults` to choose from, separated by commas; default: all")
)

func TestClusterKeepsItsPromisesUnderFaults(t *testing.T) {
	t.Parallel()
	seed := *faultSeed
	stores := *faultStores
	names := *faultNames
	limit := agreementTime + 5*time.Second // the stores share the machine
	if seed == 0 {
		// Three short rounds, in which no check depends on the machine's speed.
		seed = 869
		stores = "gossip"
		names = "upgrade,full-disk,isolate,empty-disk,agent-crash"
		limit = promptly
	}
	for store := range strings.SplitSeq(stores, ",") {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			plan := planFaults(seed, faultsFor(t, store, names), *faultRounds)
			t.Logf("seed %d, %d rounds", seed, len(plan))
			begun := 1
			t.Cleanup(func() {
				if t.Failed() {
					t.Logf("to repeat: make faults SEED=%d STORES=%s ROUNDS=%d FAULTS=%s", seed, store, begun, names)
				}
			})
			c := startFaultCluster(t, store, limit)
			for i, r := range plan {
				begun = i + 1
				c.play(r)
			}
		})
	}
}

// planFaults deals the faults from a shuffled deck, so that each occurs once before any occurs again. With rounds == 0 it deals one
// deck. A shorter plan is a prefix of a longer one.
func planFaults(seed uint64, kinds []fault, rounds int) (plan []faultRound) {
	rnd := rand.New(rand.NewPCG(seed, 0))
	var deck []fault
	for len(plan) < max(rounds, 1) || (rounds == 0 && len(deck) > 0) {
		if len(deck) == 0 {
			deck = slices.Clone(kinds)
			rnd.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
		}
		n := 1
		if len(deck) > 1 && rnd.IntN(2) == 0 && deck[0].combinesWith(deck[1]) {
			n = 2
		}
		seconds := []time.Duration{2, 5, 8, 8, 12, 20}[rnd.IntN(6)] // around the timeouts of gossip and of the lease
		plan = append(plan, faultRound{deck[:n], rnd.Perm(3)[:n], seconds * time.Second, rnd.IntN(3) == 0, rnd.Uint64()})
		deck = deck[n:]
	}
	return plan
}
