package intent

import (
	"fmt"
	"testing"

	"roost/internal/core"
)

// largePool returns a pool of a thousand nodes with a hundred edits. fnlb's table also lists half of the nodes.
func largePool() (*core.Config, *core.Edits, []core.Listing) {
	var names []string
	for i := range 1000 {
		names = append(names, fmt.Sprintf("n%d=10.0.%d.%d:80", i, i>>8, i&255))
	}
	p := core.PoolEdits{Weights: map[core.NodeID]uint32{}, Holds: map[core.NodeID]core.Hold{}}
	for i := range 50 {
		p.Weights[core.NodeID(fmt.Sprintf("n%d", i))] = 500
		p.Holds[core.NodeID(fmt.Sprintf("n%d", i))] = core.Hold{Kind: core.Draining}
	}
	return onePool(names...), edits(p), []core.Listing{listing("lb_nodes", names[500:]...)}
}

func BenchmarkMergeOf1000Nodes(b *testing.B) {
	cfg, e, listed := largePool()
	for b.Loop() {
		Merge(cfg, e, listed, nil)
	}
}

func BenchmarkApplyAmong1000Nodes(b *testing.B) {
	cfg, e, listed := largePool()
	for b.Loop() {
		if _, err := Apply(cfg, e, listed, core.SetWeight{Pool: "fn", Node: "n77", Weight: 2000}); err != nil {
			b.Fatal(err)
		}
	}
}
