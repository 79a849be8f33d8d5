package cli

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/admin/problems"
	"roost/internal/core"
)

// inTurn returns a function that returns the given responses in order, and then repeats the last.
func inTurn(answers ...any) func() any {
	var asked atomic.Int64
	return func() any { return answers[min(int(asked.Add(1)), len(answers))-1] }
}

func TestMovesAreShown(t *testing.T) {
	t.Parallel()
	s := healthy()
	p := &s.Pools[0]
	p.Minority = true
	p.Nodes[0].Ports = map[string]string{"web": "[fd00::1]:8080", "mqtt": "[fd00::1]:1883"}
	p.Nodes[0].Public = "a.example"
	p.Moves = &core.MovesStatus{Rebalance: "stopped", Connections: 6000, Strays: 40, SplitGroups: 2, Waiting: 7, Moved: 1200, Paused: true,
		Nodes: []core.NodeLoad{{ID: "a", Open: 4040, Connections: 4000, Share: 3000, Memory: 0.91, Full: true}, {ID: "b", Open: 1960, Connections: 2000, Share: 3000}}}
	m := api.PoolMoves{Pool: "fn", MovesStatus: *p.Moves}
	socket := recorded{"GET /status": s, "GET /pools/fn/rebalance": m, "POST /pools/fn/rebalance/stop": m}.serve(t)
	var all strings.Builder
	for _, args := range []string{"status", "rebalance", "rebalance --pool fn -o json", "rebalance stop", "rebalance stat", "rebalance start --timeout 1s"} {
		all.WriteString("$ roost " + args + "\n" + call(t.Context(), withSocket(socket, strings.Fields(args)...)...).String())
	}
	golden(t, "rebalance.txt", all.String())
}

func TestOrdinaryMovesAreNoProblem(t *testing.T) {
	t.Parallel()
	s := healthy()
	s.Pools[0].Moves = &core.MovesStatus{Rebalance: "running", Waiting: 3, Paused: true, Nodes: []core.NodeLoad{{ID: "a", Memory: 0.5}}}
	if found, notes := problems.Find(s, &problems.Traffic{}, time.Now()), problems.Notes(s, time.Now()); len(found) != 0 || len(notes) != 2 {
		t.Errorf("got the problems %v and the notes %q, want no problems and 2 notes", found, notes)
	}
}

func TestRebalanceWaitsUntilNoGroupIsSplit(t *testing.T) {
	t.Parallel()
	moves := func(state string, strays int) api.PoolMoves {
		return api.PoolMoves{Pool: "fn", MovesStatus: core.MovesStatus{Rebalance: state, Strays: strays, SplitGroups: min(strays, 1)}}
	}
	socket := recorded{"POST /pools/fn/rebalance/start": moves("running", 0),
		"GET /pools/fn/rebalance": inTurn(moves("running", 0), moves("idle", 3), moves("idle", 0), moves("stopped", 0))}.serve(t)
	args := withSocket(socket, "rebalance", "start", "--pool", "fn", "--wait")
	want := "waiting for the rebalance of fn\nwaiting for 1 split group, with 3 connections still to move\nevery group is on one node, after "
	if got := call(t.Context(), args...); got.code != exitOK || !strings.HasPrefix(got.err, want) {
		t.Errorf("roost rebalance start --wait: want exit 0 and the progress %q, got %s", want, got)
	}
	if got := call(t.Context(), args...); got.code != exitFail || !strings.Contains(got.err, "stopped by another command") {
		t.Errorf("waiting for a stopped rebalance: want exit %d and \"stopped by another command\", got %s", exitFail, got)
	}
}

func TestDrainWaitsForAllBalancers(t *testing.T) {
	t.Parallel()
	pool := func(open, owns int) core.PoolStatus {
		return core.PoolStatus{Moves: &core.MovesStatus{Nodes: []core.NodeLoad{{ID: "b", Open: 9}, {ID: "a", Open: open, Connections: owns}}}}
	}
	rec, _ := waits(0)
	rec["GET /pools/fn"] = inTurn(pool(0, 5), pool(0, 5), pool(2, 0), pool(0, 0)) // the first is read before the drain
	closing := core.NodeStatus{ID: "a", AdminState: "draining", Closing: true}
	rec["GET /pools/fn/nodes/a"] = inTurn(closing, closing, closing, core.NodeStatus{ID: "a", AdminState: "draining"})
	want := "waiting for 5 connections across all balancers\nwaiting for 2 connections across all balancers\nwaiting for the leader to close the node\na is drained"
	if got := call(t.Context(), withSocket(rec.serve(t), "nodes", "drain", "a", "--wait")...); got.code != exitOK || !strings.HasPrefix(got.err, want) {
		t.Errorf("roost nodes drain --wait: want exit 0 and the progress %q, got %s", want, got)
	}
}
