package control

import "roost"

// findRelay returns how n is reached through another balancer while this one cannot reach it. Nil: there is no way, or no
// need. Of the balancers that reach n it takes the first by rendezvous hashing. So connections to one node meet at one
// balancer, and those to many nodes spread over all.
func (w *World) findRelay(p *pool, n *node) *roost.Way {
	if p.conf.Settings.Relay == roost.RelayOff || n.dead || !n.reach(p).unreachable() {
		return nil
	}
	c := &w.cluster
	var best roost.MemberID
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
		return n.via // the same pointer: idle connections are kept for each
	}
	return &roost.Way{Member: best, Pool: p.conf.ID, Node: n.conf.ID}
}
