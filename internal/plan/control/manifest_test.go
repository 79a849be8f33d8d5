package control

import (
	"testing"

	"roost/internal/core"
	"roost/internal/plan/place"
)

// After a partition, the winning side's table may lack a node that was added here.
func TestProbeOfANodeThatLeftTheRosterIsIgnored(t *testing.T) {
	w := NewWorld(newOrigin(1))
	w.Step(0, Configured{twoNodes(1)})
	p := w.poolOf("fn")
	shorter, err := place.Build(nil, place.Input{Pool: "fn", Hash: p.table.Hash, Policy: p.table.Policy, Nodes: p.conf.Intent.Nodes[:1]})
	if err != nil {
		t.Fatal(err)
	}
	gone := p.conf.Intent.Nodes[1]
	w.cluster.tables["fn"] = shorter
	w.updatePools(1, nil, nil)
	w.Step(2, Probed{core.ProbeResult{Pool: "fn", Node: gone.ID, Addr: gone.Addr, Reason: "timeout"}})
	if nodes := p.view.Nodes; len(nodes) != 1 || nodes[0].Health == core.Unhealthy {
		t.Errorf("nodes = %+v, want one that the failed probe of %s has not affected", nodes, gone.ID)
	}
}
