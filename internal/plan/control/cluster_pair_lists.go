package control

import (
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// A node stays in a table while any voter lists it. In a pair, an absent partner's file would then overrule the only file
// that an operator can still edit. So the absent partner cedes the nodes that this balancer lists too, or still listed
// when the partner failed: its entries for them are ignored. Nodes that only the partner lists stay for voterSilence, as in
// any cluster. The partner's own settings for a node, such as a drain, stay equally long, unless an operator edits that node here.

// unnoticedFailure is more than the time that it takes to find a balancer unreachable.
const unnoticedFailure = 10 * time.Second

// ceded is the part of a peer's lists that no longer counts.
type ceded struct {
	nodes map[nodeKey]bool
	all   bool
}

// isAbsentPartner reports whether a balancer is one of two voters, and unreachable.
func (c *clusterState) isAbsentPartner(id core.MemberID) bool {
	return c.hasTwoVoters() && c.isVoter(id) && !c.isReachable(id)
}

// updateCeded updates the nodes that an absent partner cedes. It must be called before the configuration or the listings
// change. cfg and listings are still in effect, and next is the coming configuration. cfg is nil if next is the first.
func (c *clusterState) updateCeded(now mono.Time, cfg, next *core.Config, listings []core.Listing) {
	c.noteOwnNodes(now, cfg, next, listings)
	for _, id := range votersAndRetired(c.manifest) {
		p := c.peers[id]
		switch {
		case p == nil || cfg == nil:
		case c.isAbsentPartner(id):
			p.ceded.add(c.listedAt, c.ownSettingsOf(p, cfg))
			p.ceded.all = p.ceded.all || c.hasExpired(now, id)
		case !p.reachable || p.ceded.nodes == nil:
		case now.Sub(p.since) < syncTimeout: // it may be about to send new lists
			c.setTimer(p.since.Add(syncTimeout))
		default:
			p.ceded = ceded{}
		}
	}
}

// noteOwnNodes records the nodes that this balancer lists, and the nodes that next changes or removes. The records last for
// unnoticedFailure, so that a change also counts if it is made after the partner has failed, but before gossip notices.
func (c *clusterState) noteOwnNodes(now mono.Time, cfg, next *core.Config, listings []core.Listing) {
	if cfg == nil || !c.hasTwoVoters() {
		c.listedAt = nil
		c.editedAt = nil
		return
	}
	if c.listedAt == nil {
		c.listedAt = map[nodeKey]mono.Time{}
		c.editedAt = map[nodeKey]mono.Time{}
	}
	isOld := func(_ nodeKey, at mono.Time) bool { return now.Sub(at) > unnoticedFailure }
	maps.DeleteFunc(c.listedAt, isOld)
	maps.DeleteFunc(c.editedAt, isOld)
	if next != cfg {
		coming := entriesOf(next.Pools)
		for key, e := range entriesOf(cfg.Pools) {
			if coming[key] != e {
				c.editedAt[key] = now
			}
		}
	}
	note := func(pool core.PoolID, nodes []core.Node) {
		for i := range nodes {
			c.listedAt[nodeKey{pool, nodes[i].ID}] = now
		}
	}
	for i := range cfg.Pools {
		note(cfg.Pools[i].ID, cfg.Pools[i].Intent.Nodes)
	}
	for i := range listings {
		note(listings[i].Pool, listings[i].Nodes)
	}
}

// fileEntry is the part of a node's entry in a file that decides which keys it gets.
type fileEntry struct {
	addr   string
	weight uint32
	state  core.AdminState
}

func entryOf(n *core.Node) fileEntry { return fileEntry{n.Addr, n.Weight, core.AdminStateOf(n.Holds)} }

func entriesOf(pools []core.Pool) map[nodeKey]fileEntry {
	entries := map[nodeKey]fileEntry{}
	for i := range pools {
		for _, n := range pools[i].Intent.Nodes {
			entries[nodeKey{pools[i].ID, n.ID}] = entryOf(&n)
		}
	}
	return entries
}

// ownSettingsOf returns the nodes whose entries differ between the partner's file and cfg, except for nodes that were
// just edited here. The partner does not cede them.
func (c *clusterState) ownSettingsOf(partner *peer, cfg *core.Config) map[nodeKey]bool {
	if partner.lists == nil || partner.ceded.all {
		return nil
	}
	differ := map[nodeKey]bool{}
	own := entriesOf(cfg.Pools)
	for _, pool := range partner.lists.Pools {
		for _, n := range pool.Intent.Nodes {
			key := nodeKey{pool.ID, n.ID}
			_, wasEdited := c.editedAt[key]
			if mine, ok := own[key]; ok && mine != entryOf(&n) && !wasEdited {
				differ[key] = true
			}
		}
	}
	return differ
}

func (d *ceded) add(listed map[nodeKey]mono.Time, except map[nodeKey]bool) {
	if d.nodes == nil {
		d.nodes = map[nodeKey]bool{}
	}
	if d.all { // the set would grow with every new node, for weeks
		return
	}
	for key := range listed {
		if !except[key] {
			d.nodes[key] = true
		}
	}
}

// validLists returns the lists of a peer without the ceded part, or nil if they are unknown.
func (p *peer) validLists() *Lists {
	switch {
	case p.ceded.all:
		return &Lists{}
	case p.lists == nil || p.ceded.nodes == nil:
		return p.lists
	}
	rest := func(pool core.PoolID, nodes []core.Node) []core.Node {
		return slices.DeleteFunc(slices.Clone(nodes), func(n core.Node) bool { return p.ceded.nodes[nodeKey{pool, n.ID}] })
	}
	valid := *p.lists
	valid.Pools = slices.Clone(valid.Pools)
	for i, pool := range valid.Pools {
		valid.Pools[i].Intent.Nodes = rest(pool.ID, pool.Intent.Nodes)
	}
	valid.Listings = slices.Clone(valid.Listings)
	for i, l := range valid.Listings {
		if l.Scope == "" { // within a scope, only the newest listing counts, and it must be complete
			valid.Listings[i].Nodes = rest(l.Pool, l.Nodes)
		}
	}
	return &valid
}

// awaitsVoter reports whether a voter is unreachable and may still be serving. Unlike missesVoter, it ignores a partner
// that has been absent for so long that a larger cluster would have removed it.
func (c *clusterState) awaitsVoter() bool {
	isGivenUp := func(id core.MemberID) bool {
		return c.isAbsentPartner(id) && c.peers[id] != nil && c.peers[id].ceded.all
	}
	return c.missesVoter() && !slices.ContainsFunc(c.manifest.Voters, isGivenUp)
}
