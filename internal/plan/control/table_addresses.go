package control

import (
	"fmt"
	"log/slog"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/catchup"
	"roost/internal/plan/edits/intent"
)

// A table names nodes, but their addresses travel in edits and lists, which may arrive later or be
// rejected. A manifest with a new node is therefore held until that node is listed here, or until a
// peer that uses the manifest has lent its address.

// maxHold is how long a manifest is held if no peer supplies its addresses. Without a limit, a balancer
// that has lost contact with the only member that lists a node could never change tables again.
const maxHold = 5 * time.Second

// NodeNames lists nodes by pool.
type NodeNames map[core.PoolID][]core.NodeID

// Addresses holds nodes by pool, with their addresses and ports.
type Addresses map[core.PoolID][]core.Node

// heldManifest is a manifest that waits for the addresses of its nodes.
type heldManifest struct {
	manifest *core.Manifest
	tables   map[core.PoolID]*core.Table
	since    mono.Time
}

// hold makes m the held manifest, unless the held one is at least as new. A replacement does not restart the wait.
func (c *clusterState) hold(now mono.Time, m *core.Manifest, tables map[core.PoolID]*core.Table) {
	switch {
	case c.held == nil:
		c.held = &heldManifest{m, tables, now}
	case m.Epoch.Compare(c.held.manifest.Epoch) > 0:
		c.held = &heldManifest{m, tables, c.held.since}
	}
}

func (c *clusterState) dropHeld() { c.held = nil }

// installHeld installs the held manifest if it need not wait any longer.
func (w *World) installHeld(now mono.Time) {
	c := &w.cluster
	h := c.held
	if h == nil {
		return
	}
	if unknown := w.newUnknownNodes(); len(unknown) > 0 && w.mayGetAddresses() {
		if now.Sub(h.since) < maxHold {
			c.setTimer(h.since.Add(maxHold))
			return
		}
		w.log(slog.LevelWarn, "using tables with nodes whose addresses have not arrived", slog.String("nodes", fmt.Sprint(unknown)))
	}
	c.dropHeld()
	w.yieldToPartner()
	w.install(h.manifest, h.tables)
	c.noteAuthor(now)
	w.rebuildWithSameInputs(now)
}

// mayGetAddresses reports whether holding the manifest can help. It cannot if the balancers that use the
// manifest lack the addresses too.
func (w *World) mayGetAddresses() bool {
	c := &w.cluster
	toAsk, asked := c.lenders(w.addressVersion())
	return c.held.manifest.Epoch.Leader != c.self.Incarnation && (len(toAsk) > 0 || !asked || c.tableWants() != nil)
}

// borrowsAddresses reports whether p takes addresses from peers. An announcement is valid only if it comes from its
// agent. An absent shard never leaves the table, so the loan of its address would never end.
func (p *pool) borrowsAddresses() bool { return !p.conf.Announced && !p.conf.KeepsData() }

// newUnknownNodes returns the nodes that the held manifest adds, and that have no address here.
func (w *World) newUnknownNodes() NodeNames {
	unknown := NodeNames{}
	for _, p := range w.pools {
		t := w.cluster.held.tables[p.conf.ID]
		if t == nil || t.Digest == p.table.Digest || !p.borrowsAddresses() {
			continue
		}
		known := make(map[core.NodeID]bool, len(t.Roster))
		for _, n := range p.conf.Intent.Nodes {
			known[n.ID] = true
		}
		for _, r := range p.table.Roster {
			known[r.ID] = known[r.ID] || r.Weight > 0
		}
		for _, r := range t.Roster {
			if r.Weight > 0 && !known[r.ID] && p.borrowed[r.ID] == nil {
				unknown[p.conf.ID] = append(unknown[p.conf.ID], r.ID)
			}
		}
	}
	return unknown
}

// findUnknownNodes records the nodes of the installed tables that have no address. Tables can lack
// addresses after a start, or when maxHold has passed.
func (w *World) findUnknownNodes() {
	w.unknownNodes = nil
	for _, p := range w.pools {
		for _, n := range p.nodes {
			if n.conf.Addr != "" || p.table.Roster[n.ref].Weight == 0 || !p.borrowsAddresses() {
				continue
			}
			if w.unknownNodes == nil {
				w.unknownNodes = NodeNames{}
			}
			w.unknownNodes[p.conf.ID] = append(w.unknownNodes[p.conf.ID], n.conf.ID)
		}
	}
}

// UnknownNodes returns the nodes whose addresses this balancer wants.
func (w *World) UnknownNodes() NodeNames {
	if w.cluster.held == nil {
		return w.unknownNodes
	}
	all := w.newUnknownNodes()
	for pool, ids := range w.unknownNodes {
		all[pool] = append(all[pool], ids...)
	}
	return all
}

// addressVersion identifies the addresses that this balancer wants, or is "" if it wants none.
func (w *World) addressVersion() string {
	unknown := w.UnknownNodes()
	if len(unknown) == 0 {
		return ""
	}
	return fmt.Sprint(w.cluster.newestEpoch(), unknown)
}

// newestEpoch returns the epoch of the held manifest, or else of the installed one.
func (c *clusterState) newestEpoch() core.Epoch {
	if c.held != nil {
		return c.held.manifest.Epoch
	}
	return c.epoch()
}

// lenders returns the peers to ask for the wanted addresses, which version identifies. These peers have a configuration and
// the newest manifest, and have not answered this request yet. asked reports whether any such peer has already answered it.
func (c *clusterState) lenders(version string) (ids []core.MemberID, asked bool) {
	for _, id := range c.balancers {
		switch p := c.peers[id]; {
		case !c.hasState(p) || p.state.Config == "" || p.state.Epoch.Compare(c.newestEpoch()) < 0:
		case p.lent == loan{version, p.state.Epoch}:
			asked = true
		default:
			ids = append(ids, id)
		}
	}
	return ids, asked
}

// loan identifies the last request for addresses that a peer has answered.
type loan struct {
	version string
	at      core.Epoch // the peer's epoch when its answer arrived
}

func (w *World) addressWants() []catchup.Want {
	version := w.addressVersion()
	if version == "" {
		return nil
	}
	from, _ := w.cluster.lenders(version)
	if len(from) == 0 {
		return nil
	}
	return []catchup.Want{{Version: version, From: from}}
}

// Lend returns those of the named nodes whose addresses this balancer has.
func (w *World) Lend(names NodeNames) Addresses {
	found := Addresses{}
	for id, nodes := range names {
		for _, name := range nodes {
			if p := w.poolOf(id); p != nil && p.allNodes[name] != nil && p.allNodes[name].conf.Addr != "" && !p.isGone(p.allNodes[name]) {
				n := *p.allNodes[name].conf
				n.Sources = nil
				n.Holds = nil
				found[id] = append(found[id], n)
			}
		}
	}
	return found
}

// borrow takes the addresses of unknown nodes from a peer. A borrowed address is used until its node is listed here,
// and never puts a node into a table.
func (w *World) borrow(now mono.Time, e AddressesReceived) {
	if p := w.cluster.peers[e.From]; p != nil {
		p.noteLoan(e.Version)
	}
	borrowed := false
	for id, names := range w.UnknownNodes() {
		p := w.poolOf(id)
		for _, n := range e.Nodes[id] {
			if !slices.Contains(names, n.ID) || !intent.Usable(&n, &p.conf) {
				continue
			}
			if p.borrowed == nil {
				p.borrowed = map[core.NodeID]*core.Node{}
			}
			p.borrowed[n.ID] = &n
			borrowed = true
		}
	}
	if borrowed {
		w.rebuildWithSameInputs(now)
	}
}

// addBorrowed adds a pool's borrowed nodes to the listed nodes. It drops the loans that are no
// longer needed, unless a held manifest may need them.
func (p *pool) addBorrowed(listed map[core.NodeID]*core.Node, holding bool) {
	for id, n := range p.borrowed {
		inTable := slices.ContainsFunc(p.table.Roster, func(r core.RosterNode) bool { return r.ID == id && r.Weight > 0 })
		switch {
		case p.conf.KeepsData(): // a reload has made the pool keep data, and such pools borrow no addresses
			delete(p.borrowed, id)
		case inTable && listed[id] == nil:
			listed[id] = n
		case inTable || !holding:
			delete(p.borrowed, id)
		}
	}
}
