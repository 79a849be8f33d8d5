package moves

import (
	"testing"

	"roost/internal/core"
)

func TestStatusShowsTheLoadAndShareOfEachNode(t *testing.T) {
	f := fleetWith(t, layout{{10, 10}, {500}, {30}, {40}, {}, {}})
	f.Nodes[2].Draining = true
	f.Nodes[3].Unhealthy = core.UnhealthyServing
	f.Census.Nodes = map[core.NodeID]int{"n0004": 3}
	f.setWeight(4, 0)
	f.setWeight(5, 0)
	want(t, "Loads", f.Loads(), []core.NodeLoad{
		{ID: "n0000", Connections: 20, Share: 50, Groups: 2},
		{ID: "n0001", Connections: 500, Share: 500, Groups: 1},
		{ID: "n0002", Connections: 30, Groups: 1},
		{ID: "n0003", Connections: 40, Share: 40, Groups: 1, Full: true, Unhealthy: core.UnhealthyServing},
		{ID: "n0004", Open: 3},
	})
	want(t, "Counted", f.Counted(), 590)
}
