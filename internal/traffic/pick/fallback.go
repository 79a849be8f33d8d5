package pick

import "roost/internal/core"

// Pool returns a route's pool, or that pool's fallback if the pool has no healthy node.
func Pool(s *core.Snapshot, rt *core.Route) *core.PoolView {
	p := &s.Pools[rt.Pool]
	if p.Settings.Fallback == "" {
		return p
	}
	return fallbackOf(s, p)
}

func fallbackOf(s *core.Snapshot, p *core.PoolView) *core.PoolView {
	for i := range p.Nodes {
		n := &p.Nodes[i]
		// An owner keeps its keys until all balancers agree that it has failed. So does a node that
		// is reachable through a peer.
		needsAgreement := p.HasOwners() || n.Via != nil
		if n.TakesKeys || (needsAgreement && n.MayOwn) {
			return p
		}
	}
	if fallback := s.Pool(p.Settings.Fallback); fallback != nil {
		return fallback
	}
	return p
}
