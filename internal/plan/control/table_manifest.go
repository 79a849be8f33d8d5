package control

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// A table takes effect in these steps:
//
//	rebuild           the configuration, edits, listings or members have changed
//	planTables        the leader builds tables; the others use the current ones
//	installOrPropose  the leader installs its tables or proposes them to the shared store
//	receive           a manifest arrives from another balancer or from the store
//	installHeld       the manifest waits until the addresses of its nodes are known
//	install           the manifest takes effect here, and rebuild publishes it
//	keepManifest      the manifest is stored for the next process
//
// While a shared store is unavailable, the rules of cluster_interim_leader.go apply. Node failures
// and recoveries need no new table; see node_deaths.go. Without a shared store, tables take effect
// before they are stored, so a full disk blocks operators' changes but nothing else.

const (
	// proposeRetry is the leader's backoff after a failed proposal.
	proposeRetry = 2 * time.Second
	// maxUnusedTables is the maximum number of tables kept for pools that are no longer configured,
	// in case the pools return.
	maxUnusedTables = 256
)

// installOrPropose installs the planned tables if this balancer leads and they differ from the
// current ones. With a working shared store it only proposes them, and they arrive through receive once the
// store has accepted them.
func (w *World) installOrPropose(now mono.Time, plans map[core.PoolID]*plan) {
	w.plans = plans
	c := &w.cluster
	if !c.leads(now) || c.proposed != nil || c.held != nil { // one manifest at a time
		return
	}
	tables := make(map[core.PoolID]*core.Table, len(plans))
	for id, p := range plans {
		tables[id] = c.tableForPeers(p.table)
	}
	for _, t := range c.unusedTables(tables) {
		tables[t.Pool] = t
	}
	m := c.nextManifest(now, tables)
	if m == nil {
		return
	}
	var changed []*core.Table
	for id, t := range tables {
		if current := c.tables[id]; current != nil && current.Digest == t.Digest {
			tables[id] = current
			if c.storeBehind() {
				changed = append(changed, current) // the store may have lost it
			}
			continue
		}
		stamped := *t // copy, since t itself may be in use from before there was a leader
		stamped.Epoch = m.Epoch
		tables[id] = &stamped
		changed = append(changed, &stamped)
	}
	if c.hasStore() && !c.interim {
		c.propose(m, tables)
		w.do(Propose{m, changed})
		return
	}
	w.install(m, tables)
}

// nextManifest returns the successor of the current manifest, or nil if none is needed. A manifest is needed when
// tables or voters have changed, when the store is behind, and when half of a split pair has credit to record (see cluster_pair.go).
// A new holder of the store's lease always creates a manifest, because its epoch identifies the leader to the others.
func (c *clusterState) nextManifest(now mono.Time, tables map[core.PoolID]*core.Table) *core.Manifest {
	prev := c.manifest
	if prev == nil {
		prev = &core.Manifest{Epoch: core.Epoch{Era: 1}}
	}
	m := &core.Manifest{Epoch: prev.Epoch, Voters: prev.Voters, Unreachable: prev.Unreachable, Tables: map[core.PoolID]core.Digest{}}
	for id, t := range tables {
		m.Tables[id] = t.Digest
	}
	newTerm := c.manifest == nil
	switch {
	case c.interim:
		m.Unreachable = c.interimUnreachable()
	case c.hasStore():
		m.Voters, m.Unreachable = c.nextVoters(now, prev)
		newTerm = m.Epoch.Term != c.leaseTerm
	case c.self.ID == "": // a standalone balancer has no voters
		m.Voters = nil
		m.Unreachable = nil
	case c.staysPair(now) && !c.wantsStrict:
		m.Voters, m.Unreachable = c.nextOfPair(now, prev)
	case c.majorityConfirmed():
		m.Voters, m.Unreachable = c.nextVoters(now, prev)
		newTerm = newTerm || !slices.Equal(m.Voters, prev.Voters) || slices.ContainsFunc(m.Unreachable, func(id core.MemberID) bool { return !slices.Contains(prev.Unreachable, id) })
	}
	same := maps.Equal(m.Tables, prev.Tables) && slices.Equal(m.Voters, prev.Voters) && slices.Equal(m.Unreachable, prev.Unreachable)
	refillsStore := c.storeBehind() && !c.interim
	if same && !newTerm && !refillsStore && !c.credit.isDue() {
		return nil
	}
	if newTerm {
		m.Epoch.Term = c.maxTerm + 1
		m.Epoch.Seq = 0
		if c.manifest == nil {
			// Start at a higher term with more voters, so that a balancer that started alone gives
			// way to a group that started together. Ignore maxTerm: a term that only peers have reported
			// belongs to existing tables, which must prevail over this first manifest.
			m.Epoch.Term = uint64(max(1, len(m.Voters)))
		}
		if c.leaseTerm != 0 {
			m.Epoch.Term = c.leaseTerm
		}
	}
	if u := c.unconfirmed; u != nil && u.manifest.Epoch.Term == m.Epoch.Term {
		m.Epoch.Seq = max(m.Epoch.Seq, u.manifest.Epoch.Seq) // the store may have committed that proposal, so skip its epoch
	}
	m.Epoch.Seq += c.stride(m) + c.credit.take()
	m.Epoch.Leader = c.self.Incarnation
	return m
}

// unusedTables returns the current tables of pools that are no longer configured, limited to the
// newest maxUnusedTables. They are kept in case the pools return.
func (c *clusterState) unusedTables(plan map[core.PoolID]*core.Table) []*core.Table {
	var left []*core.Table
	for id, t := range c.tables {
		if plan[id] == nil {
			left = append(left, t)
		}
	}
	slices.SortFunc(left, func(a, b *core.Table) int {
		return cmp.Or(b.Epoch.Compare(a.Epoch), cmp.Compare(a.Pool, b.Pool))
	})
	return left[:min(len(left), maxUnusedTables)]
}

// propose records that m has been sent to the shared store.
func (c *clusterState) propose(m *core.Manifest, tables map[core.PoolID]*core.Table) {
	c.proposed = m
	c.unconfirmed = &heldManifest{manifest: m, tables: tables}
}

// confirmProposal ends the wait for the store, if e is the epoch of the pending proposal.
func (c *clusterState) confirmProposal(e core.Epoch) {
	if c.proposed != nil && e == c.proposed.Epoch {
		c.proposed = nil
		c.unconfirmed = nil
		c.storeEpoch = e
	}
}

// dropProposal drops a rejected proposal. If this balancer still leads, it proposes again after
// proposeRetry.
func (c *clusterState) dropProposal(now mono.Time, e core.Epoch) {
	if c.proposed != nil && c.proposed.Epoch == e {
		c.proposed = nil
		c.unconfirmed = nil
		c.setTimer(now.Add(proposeRetry))
	}
}

// proposalUnconfirmed puts a proposal into effect without the store's confirmation. A balancer that must wait for the store
// drops it instead.
func (w *World) proposalUnconfirmed(now mono.Time, e core.Epoch) {
	c := &w.cluster
	if c.unconfirmed != nil && c.unconfirmed.manifest.Epoch == e {
		condition := c.condition
		condition.StoreFails = true // the next Tick would report the failure too late to prevent another proposal
		w.conditionChanged(now, condition)
		c.dropProposal(now, e)
	}
}

// storeBehind reports whether the store's manifest is older than the one in effect, which means
// that it has missed interim tables, or that a backup was restored.
func (c *clusterState) storeBehind() bool {
	return c.leaseTerm != 0 && c.storeEpoch.Compare(c.epoch()) < 0
}

// epoch returns the epoch of the manifest in effect, or zero if there is none.
func (c *clusterState) epoch() core.Epoch {
	if c.manifest == nil {
		return core.Epoch{}
	}
	return c.manifest.Epoch
}

// newerPeers returns the balancers that have the newest manifest, if it is newer than ours.
func (c *clusterState) newerPeers() (newest []*peer) {
	at := c.epoch()
	for _, id := range c.balancers {
		p := c.peers[id]
		if p.state.Store != c.store {
			continue
		}
		if order := p.state.Epoch.Compare(at); order > 0 {
			newest = []*peer{p}
			at = p.state.Epoch
		} else if order == 0 && len(newest) > 0 {
			newest = append(newest, p)
		}
	}
	return newest
}

// receive handles a manifest from another balancer or from the store. The newer manifest wins as a
// whole.
func (w *World) receive(now mono.Time, m *core.Manifest, tables []*core.Table) {
	c := &w.cluster
	c.confirmProposal(m.Epoch)
	if c.manifest != nil && m.Epoch.Compare(c.manifest.Epoch) <= 0 {
		if m.Epoch == c.manifest.Epoch && !maps.Equal(m.Tables, c.manifest.Tables) {
			w.log(slog.LevelError, "two sets of tables have the same version: a machine was copied while roost ran, or this is a bug", slog.String("epoch", m.Epoch.String()))
		}
		return
	}
	all := make(map[core.PoolID]*core.Table, len(m.Tables))
	for _, t := range c.tables {
		all[t.Pool] = t
	}
	for _, t := range tables {
		all[t.Pool] = t
	}
	for id, t := range all {
		if m.Tables[id] != t.Digest {
			delete(all, id)
		}
	}
	if len(all) != len(m.Tables) {
		// The local tables changed after the fetch was sent. The fetch will be retried.
		w.log(slog.LevelDebug, "ignoring a manifest with missing tables", slog.String("epoch", m.Epoch.String()))
		return
	}
	c.hold(now, m, all)
}

// install puts m into effect on this balancer.
func (w *World) install(m *core.Manifest, tables map[core.PoolID]*core.Table) {
	w.cluster.setManifest(m, tables)
	w.facts = nil
}

// setManifest replaces the manifest and its tables, and drops the unreachable voters that m has removed.
func (c *clusterState) setManifest(m *core.Manifest, tables map[core.PoolID]*core.Table) {
	remaining := votersAndRetired(m)
	for _, id := range votersAndRetired(c.manifest) {
		if p := c.peers[id]; !slices.Contains(remaining, id) && (p == nil || !p.reachable) {
			delete(c.peers, id)
			c.timer = 0 // the voter was removed, so rebuild without its lists
		}
	}
	c.manifest = m
	c.tables = tables
	c.maxTerm = max(c.maxTerm, m.Epoch.Term)
}

// keepManifest emits a Keep action if this step installed a manifest. If the step installed
// several, only the last is stored.
func (w *World) keepManifest() {
	if k, ok := w.cluster.takeUnkept(); ok {
		w.do(k)
	}
}

// takeUnkept returns the manifest in effect and its new tables, for storing. It returns each manifest only once.
func (c *clusterState) takeUnkept() (k Keep, ok bool) {
	if c.manifest == c.lastKept {
		return k, false
	}
	var changed []*core.Table
	for _, id := range slices.Sorted(maps.Keys(c.tables)) {
		if t := c.tables[id]; c.lastKept == nil || c.lastKept.Tables[id] != t.Digest {
			changed = append(changed, t)
		}
	}
	c.lastKept = c.manifest
	return Keep{c.manifest, changed}, true
}
