package serve

import (
	"slices"

	"roost/internal/config/changes"
	"roost/internal/core"
)

// remapPolicy decides whether a reload may give the tenants of a pool that keeps data other nodes.
type remapPolicy uint8

const (
	refuseRemaps remapPolicy = iota
	allowRemaps
)

// judge returns each change that gives tenants other nodes, as an error or as a line for the list of changes.
func (policy remapPolicy) judge(was, now *core.Config) (refused []core.Mistake, accepted []string) {
	for _, r := range changes.Remaps(was, now) {
		if policy == allowRemaps {
			accepted = append(accepted, r.Text)
			continue
		}
		m := core.Mistake{Path: "pools." + string(r.Pool), Code: codeRemap, Message: "with this file, " + r.Text,
			Fix: "undo the change, or check your tenants with 'roost keys compare' and then run 'roost reload --remap'"}
		if r.Setting != "" {
			m.Path += "." + r.Setting
		}
		if len(now.Files) > 0 {
			m.File = now.Files[0]
		}
		refused = append(refused, m)
	}
	return refused, accepted
}

// logRemapsAtStart warns about each pool whose shards differ from those of its stored table. A start is not refused,
// because the file alone must be enough to serve.
func (b *Balancer) logRemapsAtStart(cfg *core.Config, stored []*core.Table) {
	configured := make(map[core.PoolID][]core.NodeID, len(cfg.Pools))
	for i := range cfg.Pools {
		configured[cfg.Pools[i].ID] = cfg.Pools[i].Intent.Shards
	}
	for _, t := range stored {
		if shards, known := configured[t.Pool]; known && !slices.Equal(shards, t.Shards()) {
			b.log.Warn("the shards differ from those of the stored table, so tenants without a pin may have another node now",
				"pool", string(t.Pool), "shards", shards, "stored", t.Shards())
		}
	}
}
