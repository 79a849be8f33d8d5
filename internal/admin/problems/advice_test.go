package problems_test

import (
	"regexp"
	"slices"
	"testing"

	"roost/internal/admin/problems"
	"roost/internal/core"
	"roost/internal/traffic/observe/hitrate"
)

// poolFaults returns ways to break the node n1 of a pool, or the pool, by the code that each must cause in some kind of pool.
func poolFaults() map[string]func(*core.PoolStatus, *problems.Traffic) {
	withLoad := func(load core.NodeLoad) func(*core.PoolStatus, *problems.Traffic) {
		return func(p *core.PoolStatus, _ *problems.Traffic) {
			p.Nodes[0] = node("n1", core.Unhealthy)
			p.Moves = &core.MovesStatus{Nodes: []core.NodeLoad{load}}
		}
	}
	withTraffic := func(pool problems.Pool) func(*core.PoolStatus, *problems.Traffic) {
		return func(_ *core.PoolStatus, t *problems.Traffic) { t.Pools = map[core.PoolID]problems.Pool{"app": pool} }
	}
	return map[string]func(*core.PoolStatus, *problems.Traffic){
		"requests_failing": withTraffic(problems.Pool{Requests: 100, Failed: 17, FailingNode: "n1"}),
		"key_failing":      withTraffic(problems.Pool{Keys: []problems.Key{{FailingKey: hitrate.FailingKey{Isolated: true, Requests: 9, Errors: 9}}}}),
		"key_dominant":     withTraffic(problems.Pool{Dominant: "k"}),
		"homes_busy":       withTraffic(problems.Pool{Repeated: 200, Busy: 100}),
		"node_full":        withLoad(core.NodeLoad{ID: "n1", Unhealthy: core.UnhealthyServing}),
		"groups_waiting":   withLoad(core.NodeLoad{ID: "n1", Unhealthy: core.UnhealthyInGrace, Groups: 2}),
		"node_unhealthy":   func(p *core.PoolStatus, _ *problems.Traffic) { p.Nodes[0] = node("n1", core.Unhealthy) },
		"node_degraded":    func(p *core.PoolStatus, _ *problems.Traffic) { p.Nodes[0] = node("n1", core.Degraded) },
		"node_suspect":     func(p *core.PoolStatus, _ *problems.Traffic) { p.Nodes[0].Suspicion = "it is slow" },
		"node_relayed":     func(p *core.PoolStatus, _ *problems.Traffic) { p.Nodes[0].Via = "lb2" },
		"no_healthy_node": func(p *core.PoolStatus, _ *problems.Traffic) {
			p.Nodes = []core.NodeStatus{node("n1", core.Unhealthy), node("n2", core.Unhealthy)}
		},
		"node_has_several_addresses": func(p *core.PoolStatus, t *problems.Traffic) {
			p.Nodes[0].Address = "db:80"
			t.Affinity = map[core.PoolID]problems.Affinity{"app": {SharedName: "db:80", Addresses: 2}}
		},
	}
}

func TestAdviceNeverTakesANodeFromKeysThatHaveNoOther(t *testing.T) {
	takesNodeAway := regexp.MustCompile(`roost nodes (drain|down|rm|weight)|roost keys pin|write dns:|key: none`)
	for code, fault := range poolFaults() {
		caused := false
		for _, keeps := range []core.Keeps{core.KeepsCache, core.KeepsSessions, core.KeepsConversations, core.KeepsRooms, core.KeepsData} {
			s := healthy()
			p := &s.Pools[0]
			p.Keeps = keeps.String()
			p.Nodes = append(p.Nodes, node("n2", core.Healthy))
			if keeps == core.KeepsData {
				p.Data = &core.DataStatus{Shards: []core.NodeID{"n1", "n2"}}
			}
			traffic := &problems.Traffic{}
			fault(p, traffic)
			found := problems.Find(s, traffic, testTime())
			caused = caused || slices.ContainsFunc(found, func(p core.Problem) bool { return p.Code == code })
			for _, problem := range found {
				if p.Data != nil && takesNodeAway.MatchString(problem.Fix) {
					t.Errorf("in a pool of data, %s advises: %s", problem.Code, problem.Fix)
				}
			}
		}
		if !caused {
			t.Errorf("the fault for %s causes that code in no kind of pool", code)
		}
	}
}

func TestAdviceIsNoDrainIfNoOtherNodeIsHealthy(t *testing.T) {
	for other, want := range map[core.Health]string{
		core.Healthy:   "Check that node, or run 'roost nodes drain n1'.",
		core.Unhealthy: "Check that node. No other node is healthy, so a drain would not help.",
	} {
		s := healthy()
		s.Pools[0].Nodes = append(s.Pools[0].Nodes, node("n2", other))
		traffic := &problems.Traffic{}
		poolFaults()["requests_failing"](&s.Pools[0], traffic)
		if found := problems.Find(s, traffic, testTime()); !slices.ContainsFunc(found, func(p core.Problem) bool { return p.Fix == want }) {
			t.Errorf("beside a node that is %v, the problems are %+v; want the advice %q", other, found, want)
		}
	}
}
