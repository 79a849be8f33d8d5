package control

import (
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// IsCutOff reports whether another balancer would probably serve better. That is the case if all listed nodes are unhealthy and
// silent here, none has a relay, and either no other balancer is reachable or a peer reaches one of the nodes. Fallback pools
// do not count, because they often run on this machine.
func (w *World) IsCutOff(now mono.Time) bool {
	fallbacks := map[core.PoolID]bool{}
	for _, p := range w.pools {
		if id := p.conf.Settings.Fallback; id != "" {
			fallbacks[id] = true
		}
	}
	c := &w.cluster
	cutOff := false
	for _, p := range w.pools {
		for _, n := range p.nodes {
			if !n.listed || fallbacks[p.conf.ID] {
				continue
			}
			if n.health.State != core.Unhealthy || !n.isSilent(now) {
				return false
			}
			reachesNode := func(id core.MemberID) bool {
				return c.peers[id].reports[nodeKey{p.conf.ID, n.conf.ID}].Reach == Reached
			}
			cutOff = cutOff || len(c.balancers) == 1 || slices.ContainsFunc(c.balancers, reachesNode)
		}
	}
	return cutOff
}
