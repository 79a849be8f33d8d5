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
		ref := core.NodeRef(i)
		// An owner keeps its keys until all balancers agree that it has failed. So does a node that
		// is reachable through a peer.
		agreed := p.Table.Policy.Owner != core.Shared || p.Nodes[i].Via != nil
		if takesRequests(p, ref) || agreed && i < len(p.Table.Roster) && p.Table.Roster[i].Weight > 0 && !p.Table.Roster[i].Closed && !p.Liveness.IsDead(ref) {
			return p
		}
	}
	if fallback := s.Pool(p.Settings.Fallback); fallback != nil {
		return fallback
	}
	return p
}
