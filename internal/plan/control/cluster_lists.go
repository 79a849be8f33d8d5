package control

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Lists holds the pools and nodes from one member's configuration and node sources. The leader
// builds tables from the lists of all members.
type Lists struct {
	Pools    []PoolList     `json:"Pools"`
	Listings []core.Listing `json:"Listed"`
	// OwnListeners holds the listed addresses at which the balancer itself listens.
	OwnListeners []string `json:"OwnListeners,omitempty"`
	// OwnHosts holds the addresses of the balancer's machine that agents have, or name.
	OwnHosts []netip.Addr `json:"OwnHosts,omitempty"`
	// AgentNodes holds the nodes that the balancer has received from agents.
	AgentNodes AgentNodes `json:"AgentNodes,omitempty"`

	byID map[core.PoolID]*PoolList // index of Pools, built by pool
}

// pool returns the element of Pools with the given name, or nil.
func (l *Lists) pool(id core.PoolID) *PoolList {
	if l.byID == nil {
		l.byID = make(map[core.PoolID]*PoolList, len(l.Pools))
		for i := range l.Pools {
			l.byID[l.Pools[i].ID] = &l.Pools[i]
		}
	}
	return l.byID[id]
}

// PoolList is a pool as defined in one balancer's configuration.
type PoolList struct {
	ID     core.PoolID `json:"ID"`
	Intent core.Intent `json:"Intent"`
	// NoAgents is as in core.Pool.
	NoAgents bool `json:"NoAgents,omitempty"`
	// Tenants is set if the pool keeps data. Intent then has no pins.
	Tenants *TenantList `json:"Tenants,omitempty"`
}

// ownLists returns the Lists for this balancer's configuration and node sources. They lack the pools that are held, so
// that a mistake in this balancer's file does not affect its peers.
func (c *clusterState) ownLists(cfg *core.Config, listings []core.Listing, tenants map[core.PoolID]*TenantList) Lists {
	l := Lists{OwnListeners: slices.Sorted(maps.Keys(c.ownListeners)), OwnHosts: c.ownHosts, AgentNodes: c.agentNodes}
	isHeld := map[core.PoolID]bool{}
	room := maxTenantLists
	for i := range cfg.Pools {
		p := &cfg.Pools[i]
		if p.Held {
			isHeld[p.ID] = true
			continue
		}
		list := PoolList{ID: p.ID, Intent: p.Intent, NoAgents: p.NoAgents}
		list.Intent.Nodes = nodesFrom(p.Intent.Nodes, c.self.ID)
		if p.KeepsData() {
			list.Intent.Pins = nil
			list.Tenants = tenants[p.ID].within(&room)
		}
		l.Pools = append(l.Pools, list)
	}
	for _, o := range listings {
		if !isHeld[o.Pool] {
			l.Listings = append(l.Listings, listingFrom(o, c.self.ID))
		}
	}
	return l
}

// ClusterConfig returns the configuration extended by the pools that only other balancers have, and
// the listings of all members.
func (w *World) ClusterConfig() (*core.Config, []core.Listing) {
	all, listings, _ := w.currentLists(w.cfg, w.listings)
	listings, notes := w.cluster.withoutListeners(all, listings, w.cluster.ownListeners)
	listings = w.admitAgents(all, listings, notes)
	return all, listings
}

// currentLists returns the result of addPeerLists as it takes effect: with the shards of frozen pools, and without superseded
// listings and unconfirmed nodes. It also returns the next value of w.places.
func (w *World) currentLists(cfg *core.Config, listings []core.Listing) (*core.Config, []core.Listing, map[placeKey]*listedPlace) {
	if cfg == nil {
		return nil, listings, nil
	}
	all, listings := w.cluster.addPeerLists(cfg, listings)
	places := w.listedPlaces(all, listings)
	if w.cluster.self.ID != "" {
		listings = newestListings(listings)
	}
	return w.withFrozenShards(all), withoutUnconfirmed(listings, places), places
}

// addPeerLists adds the nodes that other members list, and the pools that only they have. Local
// entries are tagged with this balancer's name, so that all balancers compute the same result.
func (c *clusterState) addPeerLists(cfg *core.Config, listings []core.Listing) (*core.Config, []core.Listing) {
	if c.self.ID == "" {
		return cfg, listings
	}
	all := *cfg
	all.Pools = make([]core.Pool, len(cfg.Pools))
	known := map[core.PoolID]bool{}
	announced := map[core.PoolID]bool{}
	for i := range cfg.Pools {
		all.Pools[i] = cfg.Pools[i]
		all.Pools[i].Intent.Nodes = nodesFrom(cfg.Pools[i].Intent.Nodes, c.self.ID)
		known[cfg.Pools[i].ID] = true
		announced[cfg.Pools[i].ID] = cfg.Pools[i].Announced
	}
	var sources []core.Listing
	for _, l := range listings {
		sources = append(sources, listingFrom(l, c.self.ID))
	}
	for _, id := range c.knownMembers() {
		p := c.peers[id]
		if id == c.self.ID || p.lists == nil {
			continue
		}
		lists := p.validLists()
		if p.listsSaved {
			lists = c.stillListed(lists)
		}
		for _, l := range lists.Pools {
			if !known[l.ID] {
				known[l.ID] = true
				all.Pools = append(all.Pools, core.Pool{ID: l.ID, Intent: l.Intent})
				continue
			}
			if announced[l.ID] {
				continue
			}
			byKind := map[string][]core.Node{}
			for _, n := range l.Intent.Nodes {
				for _, s := range n.Sources {
					byKind[s.Kind] = append(byKind[s.Kind], n)
				}
			}
			for kind, nodes := range byKind {
				sources = append(sources, core.Listing{Source: core.Source{Kind: kind, From: id}, Pool: l.ID, Nodes: nodes})
			}
		}
		for _, l := range lists.Listings {
			if !announced[l.Pool] {
				sources = append(sources, l)
			}
		}
	}
	return &all, sources
}

// nodesFrom returns a copy of nodes with their sources attributed to the given balancer.
func nodesFrom(nodes []core.Node, by core.MemberID) []core.Node {
	nodes = slices.Clone(nodes)
	for i := range nodes {
		nodes[i].Sources = slices.Clone(nodes[i].Sources)
		for j := range nodes[i].Sources {
			nodes[i].Sources[j].From = by
		}
	}
	return nodes
}

// listingFrom attributes a listing to the given balancer, unless it already names a member.
func listingFrom(l core.Listing, by core.MemberID) core.Listing {
	if l.Source.From == "" {
		l.Source.From = by
	}
	return l
}

// SavedPeer holds the last lists that the previous process received from another member. They are
// saved because agents list nodes that are in no configuration, and a balancer starts serving
// before it reaches the agents again.
type SavedPeer struct {
	Member  core.Member `json:"Member"`
	Leaving bool        `json:"Leaves"` // the member will not return after it shuts down
	Lists   Lists       `json:"Lists"`

	Announced []core.Announcement `json:"Announced,omitempty"`
}

// SavedPeers returns the other members' current lists, to be saved for the next process.
func (w *World) SavedPeers() (all []SavedPeer) {
	for _, id := range w.cluster.knownMembers() {
		if p := w.cluster.peers[id]; id != w.cluster.self.ID && (p.validLists() != nil || len(p.announced) > 0) {
			all = append(all, SavedPeer{p.member, p.state.Leaving, *cmp.Or(p.validLists(), &Lists{}), p.announced})
		}
	}
	return all
}

// restorePeers restores the lists that the previous process saved. They expire as if their members
// had become unreachable just now, because those members may have been down for as long as this
// balancer.
func (c *clusterState) restorePeers(now mono.Time) {
	for _, f := range c.savedPeers {
		if f.Member.ID != c.self.ID {
			c.peers[f.Member.ID] = &peer{member: f.Member, since: now, state: State{Leaving: f.Leaving}, lists: &f.Lists, listsSaved: true,
				announced: f.Announced, announcedBy: f.Member.Incarnation}
			c.setTimer(now.Add(voterSilence))
		}
	}
	c.savedPeers = nil
}

// stillListed filters a saved list down to the nodes in the current table, which reflects later
// additions and removals.
func (c *clusterState) stillListed(l *Lists) *Lists {
	filter := func(pool core.PoolID, nodes []core.Node) (kept []core.Node) {
		known := map[core.NodeID]core.Node{}
		if t := c.tables[pool]; t != nil {
			for _, r := range t.Roster {
				known[r.ID] = fromRoster(&r)
			}
		}
		for _, n := range nodes {
			if k := known[n.ID]; k.Weight > 0 {
				n.Weight = k.Weight
				n.Holds = k.Holds
				kept = append(kept, n)
			}
		}
		return kept
	}
	filtered := Lists{OwnHosts: l.OwnHosts}
	for _, p := range l.Pools {
		p.Intent.Nodes = filter(p.ID, p.Intent.Nodes)
		filtered.Pools = append(filtered.Pools, p)
	}
	for _, o := range l.Listings {
		o.Nodes = filter(o.Pool, o.Nodes)
		o.Unready = nil
		o.Version = 0 // the filtered copy must not supersede a complete listing
		filtered.Listings = append(filtered.Listings, o)
	}
	return &filtered
}
