package control

import "roost/internal/core"

// findRelay returns the peer through which to relay to n while this balancer cannot reach it, or
// nil if no relay is needed or available. It chooses among the balancers that reach n by rendezvous
// hashing, so that all connections to one node go through one balancer while different nodes are
// spread over all of them.
func (w *World) findRelay(p *pool, n *node) *core.RelayPath {
	mayRelay := p.conf.Settings.Relay != core.RelayOff && !p.isBarred(n)
	if !mayRelay || n.dead || !n.reach(p).isFailure() {
		return nil
	}
	c := &w.cluster
	var best core.MemberID
	for _, id := range c.balancers {
		if c.peers[id].reports[nodeKey{p.conf.ID, n.conf.ID}].Reach != Reached || c.peers[id].state.Draining {
			continue
		}
		if best == "" || score(n.conf.ID, id) > score(n.conf.ID, best) {
			best = id
		}
	}
	switch {
	case best == "":
		return nil
	case n.via != nil && n.via.Member == best:
		return n.via // keep the pointer, which is the key for idle connections
	}
	return &core.RelayPath{Member: best, Pool: p.conf.ID, Node: n.conf.ID}
}
