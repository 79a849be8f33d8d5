package pick

import (
	"math"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Pool returns a route's pool, or that pool's fallback if the pool has no healthy node.
func Pool(s *core.Snapshot, rt *core.Route) *core.PoolView {
	p := &s.Pools[rt.Pool]
	if p.Settings.Fallback == "" {
		return p
	}
	return PoolOrFallback(s, p, afterAllBackoffs)
}

const afterAllBackoffs mono.Time = math.MaxInt64

// PoolOrFallback returns the fallback of p if p has no healthy node, and otherwise p. A node in backoff does not count as
// healthy, so a request that has discovered the failure of the last node need not wait for the next snapshot.
func PoolOrFallback(s *core.Snapshot, p *core.PoolView, now mono.Time) *core.PoolView {
	for i := range p.Nodes {
		n := &p.Nodes[i]
		// An owner keeps its keys until all balancers agree that it has failed. So does a node that
		// is reachable through a peer.
		needsAgreement := p.HasOwners() || n.Via != nil
		if (n.TakesKeys && !n.InBackoff(now)) || (needsAgreement && n.MayOwn) {
			return p
		}
	}
	if fallback := s.Pool(p.Settings.Fallback); fallback != nil {
		return fallback
	}
	return p
}

// LeavePool prepares the request for attempts in another pool.
func (r *Request) LeavePool() {
	r.History.LeavePool()
	*r = Request{History: r.History, Kind: r.Kind, OnlyReads: r.OnlyReads}
}
