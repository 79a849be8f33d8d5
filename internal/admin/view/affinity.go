package view

import (
	"roost/internal/admin/problems"
	"roost/internal/core"
	"roost/internal/core/mono"
)

// affinity collects the evidence that keys do not keep their clients on one node. m.mu must be held.
func (m *Monitor) affinity(s *core.Snapshot, recent map[core.PoolID]problems.Pool, now mono.Time) map[core.PoolID]problems.Affinity {
	all := map[core.PoolID]problems.Affinity{}
	for _, r := range m.opts.Warm.KeylessRoutes(now) {
		a := all[r.Route.PoolID]
		a.Keyless = append(a.Keyless, r)
		all[r.Route.PoolID] = a
	}
	if m.opts.Config == nil {
		return all
	}
	addresses := m.opts.AddressCounts()
	cfg := m.opts.Config()
	for i := range cfg.Pools {
		conf := &cfg.Pools[i]
		a := all[conf.ID]
		if pool := s.Pool(conf.ID); pool != nil && conf.KeyWritten && len(addresses) > 0 {
			a.SharedName, a.Addresses = findSharedName(pool, addresses)
		}
		if keeps := conf.Settings.Keeps; (keeps == core.KeepsSessions || keeps == core.KeepsRooms) && recent[conf.ID].First > 0 {
			counts := m.opts.Warm.Counts(conf.ID)
			a.NewKeys = counts.First
			a.KnownKeys = counts.Home + counts.Busy + counts.Gone + counts.Moved
		}
		if a.NewKeys > 0 || a.SharedName != "" {
			all[conf.ID] = a
		}
	}
	return all
}

// findSharedName returns the address of a node whose host name is in addresses, and its value there.
func findSharedName(pool *core.PoolView, addresses map[string]int) (string, int) {
	for i := range pool.Nodes {
		n := &pool.Nodes[i]
		if host, _ := core.SplitHostName(n.Addr); n.Listed && addresses[host] > 0 {
			return n.Addr, addresses[host]
		}
	}
	return "", 0
}
