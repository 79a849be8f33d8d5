package control

import (
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// A list is stale while its source fails, or while the member that it comes from is unreachable. Its nodes stay in use, but a
// node whose connection fails may have given up its address. In a pool that keeps data, its tenants could then reach
// another store, so the node is left out until a current list has it again.

// placeKey identifies a node at one address.
type placeKey struct {
	nodeKey
	addr string
}

// listedPlace is what this balancer knows about a place that a source or an agent lists for a pool that keeps data.
type listedPlace struct {
	confirmed bool // a current list has it
	failed    bool // a connection has failed, and none has succeeded while the place was confirmed
}

// noteConnection records whether a connection to n has succeeded.
func (w *World) noteConnection(now mono.Time, p *pool, n *node, ok bool) {
	switch at := w.places[placeKey{nodeKey{p.conf.ID, n.conf.ID}, n.conf.Addr}]; {
	case at == nil:
	case at.confirmed:
		at.failed = !ok
	case !ok && !at.failed:
		at.failed = true
		w.cluster.setTimer(now) // for a rebuild without the node
	}
}

// isCurrent reports whether the source of l still vouches for it.
func (c *clusterState) isCurrent(l *core.Listing) bool {
	p := c.peers[l.Source.From]
	return !l.Stale && (p == nil || l.Source.From == c.self.ID || (p.reachable && !p.listsSaved))
}

// listedPlaces returns the places in all listings. Superseded ones count too, because a stale listing may be newer than
// a current one with the same nodes.
func (w *World) listedPlaces(cfg *core.Config, listings []core.Listing) map[placeKey]*listedPlace {
	keepsData := map[core.PoolID]bool{}
	for i := range cfg.Pools {
		if cfg.Pools[i].KeepsData() {
			keepsData[cfg.Pools[i].ID] = true
		}
	}
	places := map[placeKey]*listedPlace{}
	for i := range listings {
		l := &listings[i]
		if !keepsData[l.Pool] || isConfigured(*l) {
			continue
		}
		note := func(n *core.Node) {
			key := placeKey{nodeKey{l.Pool, n.ID}, n.Addr}
			if places[key] == nil {
				places[key] = &listedPlace{failed: w.places[key] != nil && w.places[key].failed}
			}
			places[key].confirmed = places[key].confirmed || w.cluster.isCurrent(l)
		}
		for j := range l.Nodes {
			note(&l.Nodes[j])
		}
		for j := range l.Unready {
			note(&l.Unready[j].Node)
		}
	}
	return places
}

// withoutUnconfirmed moves the nodes whose places have failed, and that only stale lists have, to Listing.Unconfirmed.
func withoutUnconfirmed(listings []core.Listing, places map[placeKey]*listedPlace) []core.Listing {
	if len(places) == 0 {
		return listings
	}
	listings = slices.Clone(listings)
	for i := range listings {
		l := &listings[i]
		drop := func(n core.Node) bool {
			at := places[placeKey{nodeKey{l.Pool, n.ID}, n.Addr}]
			isLost := at != nil && at.failed && !at.confirmed && !isConfigured(*l)
			if isLost {
				l.Unconfirmed = append(l.Unconfirmed, n)
			}
			return isLost
		}
		l.Nodes = slices.DeleteFunc(slices.Clone(l.Nodes), drop)
		l.Unready = slices.DeleteFunc(slices.Clone(l.Unready), func(u core.UnreadyNode) bool { return drop(u.Node) })
	}
	return listings
}
