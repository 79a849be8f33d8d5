package moves

import (
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
)

func TestMemoryPressureMovesGroupsAndDivertsNewOnes(t *testing.T) {
	for _, c := range []struct {
		name         string
		own, others  float64 // memory in use; half of it depends on connections
		below        float64 // limit after a minute; 0 means that nothing may move
		getsNewGroup bool
	}{
		{"room", 0.74, 0.4, 0, true},
		{"full", 0.84, 0.4, 0, false},
		{"short", 0.90, 0.4, 0.85, false},
		{"urgent", 0.98, 0.4, 0.85, false},
		{"short beside full ones", 0.90, 0.76, 0, true},
		{"urgent beside full ones", 0.98, 0.76, 0.951, true},
		{"all are short", 0.98, 0.9, 0, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFleet(t, 1, 4, append(times(600, 5), times(40, 50)...)...)
			at := f.loads()
			f.memory = func(node, conns int) float64 {
				return []float64{c.own, c.others}[min(node, 1)] * (0.5 + 0.5*float64(conns)/float64(at[node]))
			}
			f.run(time.Minute)
			if got := f.Nodes[0].Memory; (c.below == 0 && len(f.moves) > 0) || (c.below > 0 && (got > c.below || got < 0.79)) || f.newGroups(0) > 0 != c.getsNewGroup {
				t.Errorf("%d groups moved, node 0 uses %.3f of its memory and gets %.2f of new groups; want 0.79 to %v (no moves if that is 0), and new groups = %t",
					len(f.moves), got, f.newGroups(0), c.below, c.getsNewGroup)
			}
			for k, n := range f.moves {
				if n > 1 || f.groups[k] > 5 {
					t.Errorf("a group of %d moved %d times, want only groups of 5 to move, and only once", f.groups[k], n)
				}
			}
			f.memory = func(int, int) float64 { return 0.3 }
			if f.run(2 * time.Second); f.newGroups(0) < 0.18 {
				t.Errorf("with free memory again, node 0 gets %.2f of new groups, want at least 0.18", f.newGroups(0))
			}
		})
	}
}

func TestShedGroupsGoOnlyToANodeThatCanHoldThem(t *testing.T) {
	for name, c := range map[string]struct {
		memory       float64
		light, heavy Node
		to           int
	}{
		"least loaded":                {0.9, Node{}, Node{}, 1},
		"with memory for the group":   {0.9, Node{Memory: 0.74}, Node{Memory: 0.1}, 2},
		"none has the memory":         {0.9, Node{Memory: 0.74}, Node{Memory: 0.74}, 0},
		"not impaired":                {0.9, Node{Impaired: true}, Node{}, 2},
		"no outlier":                  {0.9, Node{Outlier: true}, Node{Outlier: true}, 0},
		"urgent, open first":          {0.96, Node{Outlier: true}, Node{}, 2},
		"urgent, not impaired":        {0.96, Node{Impaired: true}, Node{Outlier: true}, 2},
		"urgent, none has the memory": {0.96, Node{Memory: 0.74}, Node{Memory: 0.8}, 0},
	} {
		f := fleetWith(t, layout{{20, 80}, {10}, {50}})
		f.Nodes = []Node{{Memory: c.memory}, c.light, c.heavy}
		f.oneStep()
		want(t, name+": owner", f.owner(f.added[0]), c.to)
	}
}

func TestNodeShedsAgainOnlyOnceItsReportShowsTheEffect(t *testing.T) {
	f := fleetWith(t, layout{times(10, 10), {}})
	f.Nodes[0].Memory = 0.86
	f.run(memoryLag)
	f.wantLoads("while the report may be old", 90, 10)
	f.oneStep()
	f.wantLoads("afterwards", 80, 20)
}

func TestSheddingKeepsTheRateAndEndsWithItsReason(t *testing.T) {
	for name, c := range map[string]struct {
		node  Node
		moved int
	}{
		"still short": {Node{Memory: 0.82}, 450},
		"relieved":    {Node{Memory: 0.79}, 250},
		"failed":      {Node{Memory: 0.9, Unhealthy: core.UnhealthyInGrace}, 250},
		"unchanged":   {Node{Memory: 0.9}, 450},
	} {
		f := fleetWith(t, layout{times(80, 50), {}})
		f.Nodes[0].Memory = 0.9
		f.oneStep()
		f.wantLoads("first step", 3750, 250)
		f.Nodes[0] = c.node
		f.wait(memoryLag)
		f.run(time.Second)
		f.wantLoads(name, 4000-c.moved, c.moved)
	}
}

func TestOnlyUrgentSheddingExceedsTheLimitPerMinute(t *testing.T) {
	for memory, moved := range map[float64]int{0.94: 1000, 0.96: 1700} {
		f := fleetWith(t, layout{times(200, 50), {}})
		f.Settings.PerMinute = 1
		f.Nodes[0].Memory = memory
		f.run(5 * time.Second)
		f.wantLoads(fmt.Sprint("memory ", memory), 10_000-moved, moved)
	}
}

func TestShedGroupIsNotPassedOnAtOnce(t *testing.T) {
	for name, c := range map[string]struct {
		first, second float64
		after         time.Duration
		stays         bool
	}{
		"just shed":            {0.8, 0.9, 0, true},
		"urgent":               {0.8, 0.96, 0, false},
		"after the cooldown":   {0.8, 0.9, moveCooldown, false},
		"moved by a rebalance": {0, 0.9, 0, false},
	} {
		f := fleetWith(t, layout{{10}, {20, 20}, {}})
		f.Nodes[0].Memory = c.first
		f.moveTo(1, f.added[0])
		f.Nodes[1].Memory = c.second
		f.wait(c.after)
		f.oneStep()
		want(t, name+": the group stays", f.owner(f.added[0]) == 1, c.stays)
	}
}

func TestFullNodeOpensAgainOnlyWellBelowTheThreshold(t *testing.T) {
	f := fleetWith(t, layout{{10}})
	for _, c := range []struct {
		memory float64
		full   bool
	}{{0.72, false}, {0.75, true}, {0.72, true}, {0.69, false}} {
		f.Nodes[0].Memory = c.memory
		f.count()
		want(t, fmt.Sprint("Full at ", c.memory), f.Loads()[0].Full, c.full)
	}
}

func TestMovedGroupsReserveMemoryUntilReportsIncludeThem(t *testing.T) {
	f := fleetWith(t, layout{times(10, 10), {}})
	f.Nodes = []Node{{Memory: 0.6}, {Memory: 0.7}}
	f.rebalance()
	f.rebalance()
	f.wantLoads("while the report may be old", 80, 20)
	f.Nodes[1].Memory = 0.73
	f.wait(memoryLag)
	f.rebalance()
	f.wantLoads("after a report with room for another group", 70, 30)
}

func TestNodeThatFewConnectionsFilledIsNotFilledAgain(t *testing.T) {
	type report struct {
		conns  int
		memory float64
	}
	for name, c := range map[string]struct {
		reports []report
		gets    int
	}{
		"never full":                 {[]report{{20, 0.7}, {10, 0.4}}, 100},
		"full at 20 connections":     {[]report{{20, 0.8}, {10, 0.4}}, 10},
		"a report is missing":        {[]report{{20, 0.8}, {10, 0}, {10, 0.4}}, 10},
		"no longer reports":          {[]report{{20, 0.8}, {10, 0}}, 100},
		"slow to free memory":        {[]report{{20, 0.8}, {2, 0.8}, {2, 0.4}}, 10},
		"connections became cheaper": {[]report{{20, 0.8}, {10, 0.2}}, 30},
		"full without connections":   {[]report{{0, 0.8}, {10, 0.4}}, 100},
	} {
		f := fleetWith(t, layout{times(21, 10), {0}})
		for _, r := range c.reports {
			f.groups[f.added[21]] = r.conns
			f.count()
			f.Nodes[1].Memory = r.memory
			f.count()
		}
		f.rebalance()
		want(t, name+": connections moved", 210-f.loads()[0], c.gets)
	}
}

func TestScopeWithoutRelieveNeitherShedsNorReturns(t *testing.T) {
	f := fleetWith(t, layout{{10}, {20}})
	f.displaceTo(1, f.added[0])
	f.scope.Relieve = false
	f.Nodes[1].Memory = 0.9
	f.oneStep()
	f.wantLoads("after a step", 0, 30)
}

func TestNodeShedsAllGroupsButItsPins(t *testing.T) {
	f := fleetWith(t, layout{{5}, {}})
	f.pin("vip", 0, 95)
	f.Nodes[0].Memory = 0.9
	f.oneStep()
	f.wantLoads("after a step", 95, 5)
}
