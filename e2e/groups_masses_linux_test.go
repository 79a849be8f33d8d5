package e2e

import (
	"testing"
	"time"
)

const massGroups, massGroupSize = 300, 20

// startMasses is like startGroups, but first checks that the file limit allows 6,000 devices.
func startMasses(t testing.TB, setup groupsSetup) *deviceSite {
	t.Helper()
	if masses(t) < massGroups*massGroupSize {
		missing(t, "the limit of open files is too low for 6,000 devices")
	}
	return startGroups(t, setup)
}

// checkMoveRate checks that no node's average connection rate exceeded 1.1 times moveRate, and returns when the last device connected.
// The peak second is only measured, because a server that was descheduled accepts its backlog all at once.
func checkMoveRate(t testing.TB, r roll, since time.Time) time.Time {
	t.Helper()
	const limit = 1.1 * moveRate
	peak, last := r.arrivals(since)
	measure(t, "peak-conns/s", float64(peak), limit)
	arrived := map[string]int{}
	for _, d := range r {
		for _, s := range d.stays {
			if s.from.After(since) {
				arrived[s.node]++
			}
		}
	}
	took := max(last.Sub(since), time.Second)
	for node, n := range arrived {
		if float64(n) > limit*took.Seconds() {
			t.Errorf("%s got %d connections in %v, want at most %v per second", node, n, took, limit)
		}
	}
	return last
}

func TestAFifthNodeTakesAFifthOf6000Devices(t *testing.T) {
	addFifthNode(t)
}

func BenchmarkGroupsOfNewNode(b *testing.B) { benchmark(b, addFifthNode) }

func addFifthNode(t testing.TB) {
	s := startMasses(t, groupsSetup{nodes: 4, spares: 1, when: "needed"})
	s.startDevices(t, groupNames(0, massGroups), massGroupSize, goClients)
	before := s.settle(t)
	t.Logf("devices by node: %v, after %d refusals", before.loads(), before.refusals())
	began := time.Now()
	s.join(t, "n5")
	after := s.settle(t)
	if moved := reconnects(t, before, after, ifMoved(1)); moved > massGroups*22/100 || moved < massGroups*15/100 {
		t.Errorf("%d of %d groups moved, want 15 to 22 %%", moved, massGroups)
	}
	t.Logf("the last device moved %v after the join", checkMoveRate(t, after, began).Sub(began).Round(time.Millisecond))
	measureTime(t, "longest-split", after.longestSplit(), 2*time.Second+massGroupSize*time.Second/moveRate)
}

// TestThe3000DevicesOfADeadNodeAreServedAgain leaves one node to take all devices, so the move rate determines the recovery time.
func TestThe3000DevicesOfADeadNodeAreServedAgain(t *testing.T) {
	for _, death := range []string{"killed", "silent"} {
		t.Run(death, func(t *testing.T) { killNodeWithDevices(t, death) })
	}
}

func BenchmarkGroupsOfDeadNode(b *testing.B) {
	for _, death := range []string{"killed", "silent"} {
		b.Run(death, func(b *testing.B) { benchmark(b, func(t testing.TB) { killNodeWithDevices(t, death) }) })
	}
}

func killNodeWithDevices(t testing.TB, death string) {
	s := startMasses(t, groupsSetup{nodes: 2})
	s.startDevices(t, s.evenGroups(t, massGroups/2), massGroupSize, goClients)
	before := s.settle(t)
	lost := before.loads()["n1"]
	wanted := time.Duration(lost)*time.Second/moveRate*11/10 + clientDelay
	began := time.Now()
	if death == "silent" {
		wanted += 6 * time.Second
		s.partSides([]string{"n1"}, []string{"lb1", "lb2", "lb3"})
	}
	s.killServer("n1")
	after := s.settle(t)
	reconnects(t, before, after, ifMoved(2))
	measureTime(t, "recovery", checkMoveRate(t, after, began).Sub(began), wanted)
}
