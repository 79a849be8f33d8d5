package control

import (
	"slices"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

// frozenTable returns the table whose homes a frozen pool keeps, or nil if there is none. The cluster's table comes first, so
// that balancers which began with different tables agree again.
func (w *World) frozenTable(id core.PoolID) *core.Table {
	if t := w.cluster.tables[id]; t.CanFreeze() {
		return t
	}
	if last := w.plans[id]; last != nil && last.table.CanFreeze() {
		return last.table
	}
	return nil
}

// withFrozenShards returns cfg, in which the shards of each frozen pool are the nodes that have its keys.
func (w *World) withFrozenShards(cfg *core.Config) *core.Config {
	if !slices.ContainsFunc(cfg.Pools, func(p core.Pool) bool { return p.Intent.Frozen }) {
		return cfg
	}
	all := *cfg
	all.Pools = slices.Clone(cfg.Pools)
	for i := range all.Pools {
		in := &all.Pools[i].Intent
		if !in.Frozen {
			continue
		}
		// A balancer does not serve such a pool without a table, but commands that read only the file need one.
		in.Shards = []core.NodeID{"unknown"}
		if t := w.frozenTable(all.Pools[i].ID); t != nil {
			in.Shards = place.Holders(t)
		}
	}
	return &all
}
