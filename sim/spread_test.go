package sim

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/place"
)

// TestNewTableReachesAllBalancersQuickly measures the time from a leader's decision until the balancers use the
// new table, on a network with a round-trip time of 1 ms and 1 % packet loss.
func TestNewTableReachesAllBalancersQuickly(t *testing.T) {
	const balancers, changes = 50, 40
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	sim := newSimulation(1)
	sim.setUp(balancers, 10, false, false)
	sim.loss = 0.01
	sim.fixedLatency = 500 * time.Microsecond
	for _, b := range sim.balancers {
		sim.after(sim.randomTime(0, time.Second), b.boot)
	}
	sim.runUntil(30 * time.Second)
	var took []time.Duration
	for i := range changes {
		begin := time.Duration(sim.now)
		sim.drainNode(sim.balancers[i%balancers], functions, "n0", i%2 == 0)
		served := map[*balancer]time.Duration{}
		decided := time.Duration(0)
		for sim.now < mono.Time(begin+5*time.Second) && len(served) < balancers {
			sim.runUntil(time.Duration(sim.now) + time.Millisecond/4)
			for _, b := range sim.balancers {
				if table := b.snap.Pools[0].Table; served[b] == 0 && table.Roster[0].Closed == (i%2 == 0) {
					served[b] = time.Duration(sim.now)
					if decided == 0 {
						decided = served[b]
					}
				}
			}
		}
		for _, b := range sim.balancers {
			if served[b] == 0 {
				t.Fatalf("%s does not use the new table 5 s after the change", b.id)
			}
			took = append(took, served[b]-decided)
		}
	}
	if sim.check.failure != "" {
		t.Fatal(sim.check.failure)
	}
	slices.Sort(took)
	at := func(part float64) time.Duration { return took[int(part*float64(len(took)-1))] }
	t.Logf("a table of %d bytes: half of %d balancers after %v, 95 %% after %v, 99.9 %% after %v, all after %v",
		size(sim.balancers[0].snap.Pools[0].Table), balancers, at(.5), at(.95), at(.999), at(1))
	if at(.95) > 200*time.Millisecond || at(.999) > time.Second {
		t.Errorf("a new table reaches 95 %% of balancers after %v and 99.9 %% after %v, want at most 200 ms and 1 s", at(.95), at(.999))
	}
}

func size(t *core.Table) int { return len(place.Encode(t)) }
