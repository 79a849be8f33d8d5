package upgrade

import (
	"reflect"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Node states exported from the latest process's snapshot have the same effect in an older process.
func TestOlderProcessesApplyCurrentNodeStates(t *testing.T) {
	table := &core.Table{Pool: "fn"}
	for _, id := range []core.NodeID{"up", "draining", "down", "dead", "agreed", "removed"} {
		table.Roster = append(table.Roster, core.RosterNode{ID: id, Weight: core.WeightOne})
	}
	snapshot := func(change func(n *core.NodeView)) *core.Snapshot {
		p := core.PoolView{ID: "fn", Table: table, Liveness: &core.Liveness{Dead: []uint64{1 << 4}}}
		for _, r := range table.Roster {
			n := core.NodeView{ID: r.ID, Addr: "a:1", EffectiveWeight: core.WeightOne, Health: core.Healthy, Live: &core.Live{}}
			change(&n)
			p.Nodes = append(p.Nodes, n)
		}
		p.Seal()
		return &core.Snapshot{Seq: 7, Pools: []core.PoolView{p}}
	}
	latest := snapshot(func(n *core.NodeView) {
		switch n.ID {
		case "draining":
			n.AdminState = core.AdminDraining
			n.EffectiveWeight = 0
		case "down":
			n.AdminState = core.AdminDown
			n.EffectiveWeight = 0
			n.Cut = true
		case "dead":
			n.Health = core.Unhealthy
			n.EffectiveWeight = 0
		case "removed":
			n.AdminState = core.AdminDown
			n.EffectiveWeight = 0
		}
	})
	deadline := time.Unix(100, 0)
	status := func() core.Status {
		return core.Status{Pools: []core.PoolStatus{{ID: "fn", Nodes: []core.NodeStatus{{ID: "draining", Held: &core.Held{Deadline: &deadline}}}}}}
	}
	states := NodeStates(latest, status)
	older := snapshot(func(n *core.NodeView) {
		n.EffectiveWeight = 0
		n.Health = core.Unhealthy
		n.Paced = true
	}) // differs from latest in every node
	got := applyNodeStates(older, states, 8)
	p := got.Pools[0]
	if got.Seq != 8 || p.EffectiveWeight != 2*core.WeightOne || p.ActiveNodes != 2 || !reflect.DeepEqual(p.Liveness.Dead, []uint64{1 << 4}) {
		t.Errorf("pool after applyNodeStates = %+v with Seq %d, want Seq 8, 2 active nodes of weight 1, and node 4 dead", p, got.Seq)
	}
	for i, n := range p.Nodes {
		want := latest.Pools[0].Nodes[i]
		want.Live = older.Pools[0].Nodes[i].Live
		if n.ID == "removed" { // in both states a node gets no new work and keeps its connections
			want.AdminState = core.AdminDraining
			want.Listed = true
			want.KeepsSessions = true
			want.Draining = true
		}
		if n != want {
			t.Errorf("node after applyNodeStates = %+v\nwant %+v", n, want)
		}
	}

	// A lost node is marked in the older process only if that process gets no data from it either.
	latest.Pools[0].Nodes[3].Live.Lost.Store(1)
	states = NodeStates(latest, status)
	silent := p.Nodes[3].Live
	lastData := mono.Of(time.Unix(90, 0))
	silent.LastData.Store(lastData)
	for _, x := range []struct {
		at   mono.Time
		lost bool
	}{{lastData.Add(lostAfter) - 1, false}, {lastData.Add(lostAfter), true}} {
		markLost(got, states, x.at)
		if (silent.Lost.Load() != 0) != x.lost || p.Nodes[0].Live.Lost.Load() != 0 {
			t.Errorf("markLost at %v: silent node lost = %v, healthy node lost = %v; want %v and false", x.at, silent.Lost.Load() != 0, p.Nodes[0].Live.Lost.Load() != 0, x.lost)
		}
	}
	if markLost(got, nil, lastData.Add(time.Hour)); silent.Lost.Load() != 0 {
		t.Error("a node stays marked as lost after the latest process stopped reporting it")
	}

	// The drain deadline applies without a further message.
	for _, x := range []struct {
		at  mono.Time
		cut bool
	}{{mono.Time(deadline.UnixNano() - 1), false}, {mono.Of(deadline), true}} {
		if n := applyNodeStates(older, cutDue(states, 0, x.at), 9).Pools[0].Nodes[1]; n.Cut != x.cut {
			t.Errorf("Cut of the draining node at %v = %v, want %v", x.at, n.Cut, x.cut)
		}
	}
}

func TestCountsOfOlderProcessesAreAddedToStatus(t *testing.T) {
	o := OlderProcesses{all: []*olderProcess{{open: Open{
		Listeners: []OpenListener{{Name: "web", Address: "a:80", Connections: 3}, {Name: "gone", Address: "a:81", Connections: 1}},
		Nodes: []OpenNode{{Pool: "fn", Node: "n", InFlight: 1, Connections: 2}, {Pool: "fn", Node: "gone", Address: "b:1", Connections: 1},
			{Pool: "no more", Node: "n", Connections: 1}},
	}}, {open: Open{Nodes: []OpenNode{{Pool: "fn", Node: "n", Connections: 4}}}}}}
	pools := []core.PoolStatus{{ID: "fn", InFlight: 5, Nodes: []core.NodeStatus{{ID: "n", InFlight: 5, Connections: 6}}}}
	o.AddNodes(pools)
	if p := pools[0]; p.InFlight != 6 || p.Nodes[0].InFlight != 6 || p.Nodes[0].Connections != 12 || len(p.Nodes) != 2 || p.Nodes[1].ID != "gone" || p.Nodes[1].Connections != 1 {
		t.Errorf("pool after AddNodes = %+v, want n with 6 requests and 12 connections, and gone with 1 connection", p)
	}
	ls := o.AddListeners([]core.ListenerStatus{{Name: "web", Address: "a:80", Connections: 1}})
	if len(ls) != 2 || ls[0].Connections != 4 || ls[1].Name != "gone" || !ls[1].Retired || ls[1].Connections != 1 {
		t.Errorf("AddListeners = %+v, want web with 4 connections, and gone retired with 1", ls)
	}
}
