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
		if pool := s.Pool(conf.ID); pool != nil && conf.GuessedSessions {
			a.Overloaded = findLoneOverload(pool, now)
		}
		if pool := s.Pool(conf.ID); pool != nil && conf.KeyWritten && len(addresses) > 0 {
			a.SharedName, a.Addresses = findSharedName(pool, addresses)
		}
		if keeps := conf.Settings.Keeps; (keeps == core.KeepsSessions || keeps == core.KeepsRooms) && recent[conf.ID].First > 0 {
			counts := m.opts.Warm.Counts(conf.ID)
			a.NewKeys = counts.First
			a.KnownKeys = counts.Home + counts.Busy + counts.Gone + counts.Moved
		}
		if a.Overloaded != "" || a.NewKeys > 0 || a.SharedName != "" {
			all[conf.ID] = a
		}
	}
	return all
}

const (
	// minOverload is the number of requests in flight from which a node without a hard limit may be overloaded.
	minOverload = 16
	// overloadRatio is how many times more requests an overloaded node has than the mean of the others.
	overloadRatio = 4
)

// findLoneOverload returns the busiest node if it is overloaded while the others have room, or else "".
func findLoneOverload(pool *core.PoolView, now mono.Time) core.NodeID {
	var busiest core.NodeID
	var most, all, nodes int64
	for i := range pool.Nodes {
		n := &pool.Nodes[i]
		if !n.InService(now) {
			continue
		}
		load := n.Live.InFlight.Load()
		all += load
		nodes++
		if load > most {
			busiest = n.ID
			most = load
		}
	}
	isBusy := most >= minOverload || pool.Live.Waiting.Load() > 0
	othersHaveRoom := nodes > 1 && (all-most)*overloadRatio <= most*(nodes-1)
	if !isBusy || !othersHaveRoom {
		return ""
	}
	return busiest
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
