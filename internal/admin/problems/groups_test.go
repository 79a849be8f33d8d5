package problems_test

import (
	"strings"
	"testing"

	"roost/internal/admin/problems"
	"roost/internal/core"
)

func findInRooms(m core.MovesStatus) []core.Problem {
	s := healthy()
	s.Pools[0].Nodes = append(s.Pools[0].Nodes, node("n2", core.Healthy))
	s.Pools[0].Moves = &m
	return problems.Find(s, &problems.Traffic{}, testTime())
}

func wantBothWaysToMove(t *testing.T, found []core.Problem, wanted, cost string) {
	t.Helper()
	if summary(found) != wanted {
		t.Fatalf("problems = %+v, want %s", found, wanted)
	}
	for _, part := range []string{"'roost rebalance start'", "'moves: when_needed'", "only if the nodes share their state", cost} {
		if !strings.Contains(found[0].Fix, part) {
			t.Errorf("the fix of %s is %q, want it to contain %q", wanted, found[0].Fix, part)
		}
	}
}

func TestUnevenNodesAreReportedWithTheCostOfMoves(t *testing.T) {
	m := core.MovesStatus{WhenRequired: true, Surplus: 60, Nodes: []core.NodeLoad{{ID: "n1", Connections: 120, Share: 60}, {ID: "n2", Share: 60}}}
	found := findInRooms(m)
	wantBothWaysToMove(t, found, "warn groups_uneven", "moves about 60 connections once")
	if want := "The nodes of pool app are uneven: n1 has 120 connections for a share of 60, and n2 has 0."; found[0].Text != want {
		t.Errorf("text = %q, want %q", found[0].Text, want)
	}

	m.OnDisk = true
	m.Nodes[1].Filling = true
	wantBothWaysToMove(t, findInRooms(m), "info groups_uneven", "retained messages stay behind")

	m.Rebalance = "running"
	if found := findInRooms(m); len(found) > 0 {
		t.Errorf("during a rebalance, problems = %+v, want none", found)
	}
}

func TestLackOfMemoryNamesBothWaysToMoveGroups(t *testing.T) {
	for memory, cost := range map[float64]string{0.9: "or move groups", 0.8: "Above 85 %"} {
		m := core.MovesStatus{WhenRequired: true, Nodes: []core.NodeLoad{{ID: "n1", Connections: 9, Full: true, Memory: memory}}}
		wantBothWaysToMove(t, findInRooms(m), "warn node_full n1", cost)
	}
}

func TestAdviceNamesWhatABrokerWouldLose(t *testing.T) {
	for _, code := range []string{"requests_failing", "node_full", "groups_waiting"} {
		s := healthy()
		p := &s.Pools[0]
		p.Nodes = append(p.Nodes, node("n2", core.Healthy))
		p.Moves = &core.MovesStatus{}
		traffic := &problems.Traffic{}
		poolFaults()[code](p, traffic)
		p.Moves.OnDisk = true
		if found := problems.Find(s, traffic, testTime()); len(found) != 1 || !strings.Contains(found[0].Fix, "sessions and messages") {
			t.Errorf("%s: problems = %+v, want one whose fix mentions the sessions and messages", code, found)
		}
	}
}

func TestStoppedRebalanceIsNoProblemIfGroupsMoveOnlyWhenRequired(t *testing.T) {
	for whenRequired, want := range map[bool]string{false: "warn rebalance_stopped", true: ""} {
		if got := summary(findInRooms(core.MovesStatus{Rebalance: "stopped", WhenRequired: whenRequired})); got != want {
			t.Errorf("with WhenRequired %v, problems = %q, want %q", whenRequired, got, want)
		}
	}
}
