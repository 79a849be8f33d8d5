package control

import (
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// largeCluster returns the world of one of fifty balancers, with a pool of a thousand healthy nodes.
func largeCluster(tb testing.TB) (w *World, now mono.Time, others []core.Member) {
	cfg := twoNodes(1)
	p := &cfg.Pools[0]
	p.Intent.Nodes = nil
	p.Intent.Policy.Owner = core.Available
	for i := range 1000 {
		p.Intent.Nodes = append(p.Intent.Nodes, core.Node{ID: core.NodeID(fmt.Sprintf("n%d", i)), Addr: fmt.Sprintf("10.0.%d.%d:80", i>>8, i&255), Weight: core.WeightOne})
	}
	for i := range 50 {
		others = append(others, core.Member{ID: core.MemberID(fmt.Sprintf("lb%02d", i)), Incarnation: core.Incarnation{byte(i + 1)}, Roles: core.Balancer})
	}
	w = NewWorld(Origin{Self: others[0]})
	now = mono.Time(time.Hour)
	w.Step(now, MembersChanged{others})
	w.Step(now, Configured{cfg})
	for _, m := range others[1:] {
		w.Step(now, PeerMessage{m, w.cluster.ownLists(cfg, nil, nil)})
	}
	for _, n := range p.Intent.Nodes {
		w.Step(now, Probed{core.ProbeResult{Pool: "fn", Node: n.ID, Addr: n.Addr, OK: true}})
	}
	now = now.Add(time.Minute)
	w.Step(now, Tick{})
	return w, now, others
}

// failAllProbes fails the probes of all nodes, and returns how many node reports the world publishes.
func failAllProbes(w *World, now mono.Time) (reports int) {
	for _, n := range w.pools[0].nodes {
		for range w.pools[0].conf.Health.Fall {
			for _, a := range w.Step(now, Probed{core.ProbeResult{Pool: "fn", Node: n.conf.ID, Addr: n.conf.Addr, Reason: "no answer"}}) {
				if t, ok := a.(PublishTopic); ok {
					if _, ok := t.Body.([]NodeReport); ok {
						reports++
					}
				}
			}
		}
	}
	return reports
}

func TestThousandNodeFailuresAreReportedTogether(t *testing.T) {
	w, now, _ := largeCluster(t)
	if reports := failAllProbes(w, now); reports != 1 {
		t.Errorf("1,000 failures within one tick published %d reports, want 1", reports)
	}
	for _, a := range w.Step(now.Add(tickEvery), Tick{}) {
		if topic, ok := a.(PublishTopic); ok && len(topic.Body.([]NodeReport)) == 1000 {
			return
		}
	}
	t.Error("the next tick did not publish a report with all 1,000 failed nodes")
}

func TestFailureReportsOfFiftyBalancersAreMergedOnce(t *testing.T) {
	w, now, others := largeCluster(t)
	w.Step(now, MembersChanged{others[:49]})
	updates := 0
	for _, m := range others[1:49] {
		for _, a := range w.Step(now, PeerMessage{m, State{Epoch: w.cluster.epoch(), UnreachableVoters: w.cluster.unreachableVoters()}}) {
			if _, ok := a.(Targets); ok {
				updates++
			}
		}
	}
	if updates > 1 || len(w.cluster.manifest.Unreachable) != 1 {
		t.Errorf("probe targets were set %d times, unreachable voters %v; want at most once, and one voter", updates, w.cluster.manifest.Unreachable)
	}
}

// Balancers with another store or without the pool do not report on its nodes. If probes were left
// to them, failures would go unnoticed.
func TestProbesAreNotLeftToPeersThatDoNotReport(t *testing.T) {
	for _, message := range []any{State{Store: core.StoreID{1}}, Lists{}} {
		w, now, others := largeCluster(t)
		before, after := len(w.probeTargets()), 0
		for _, m := range others[1:] {
			for _, a := range w.Step(now, PeerMessage{m, message}) {
				if targets, ok := a.(Targets); ok {
					after = len(targets.Nodes)
				}
			}
		}
		if before > 200 || after != 1000 {
			t.Errorf("%T: %d probe targets with reporting peers and %d without, want at most 200 and 1000", message, before, after)
		}
	}
}

// BenchmarkAllNodesFailAmong50Balancers measures a network failure as one of fifty balancers sees it.
func BenchmarkAllNodesFailAmong50Balancers(b *testing.B) {
	for b.Loop() {
		b.StopTimer()
		w, now, _ := largeCluster(b)
		b.StartTimer()
		failAllProbes(w, now)
	}
}
