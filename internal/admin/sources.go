package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"roost/internal/core"
)

var (
	sourceUpDesc    = newDesc("source_up", "0 when a node source is failing and its last node list is still in use, else 1.", "pool", "source")
	sourceNodesDesc = newDesc("source_nodes", "Nodes that a source lists.", "pool", "source")
)

func collectSources(ch chan<- prometheus.Metric, pools []core.PoolStatus) {
	for i := range pools {
		for _, s := range pools[i].Sources {
			up := 0.0
			if s.Answered != nil && s.SilentSince == nil {
				up = 1
			}
			gauge(ch, sourceUpDesc, up, string(pools[i].ID), s.Source)
			gauge(ch, sourceNodesDesc, float64(s.Nodes), string(pools[i].ID), s.Source)
		}
	}
}
