package control

import (
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// leads reports whether this balancer may change tables now. It may not while the store or a peer
// has a newer manifest, because tables built without that manifest would move keys.
func (c *clusterState) leads(now mono.Time) bool {
	if c.hasStore() {
		return (c.interim || c.mayPropose(now)) && len(c.newerPeers()) == 0 && c.peersSynced(now)
	}
	if c.lacksFirstTables() && len(c.balancers) == 1 {
		return false
	}
	return len(c.newerPeers()) == 0 && c.leader() == c.self.ID && !c.awaitsAuthor(now) && c.peersSynced(now)
}

// noteAuthor records whether the manifest that has just been installed has come from the other side of a partition.
func (c *clusterState) noteAuthor(now mono.Time) {
	isAuthor := func(id core.MemberID) bool { return c.peers[id].member.Incarnation == c.manifest.Epoch.Leader }
	wasMissed := c.isVoter(c.self.ID) && slices.Contains(c.manifest.Unreachable, c.self.ID)
	c.missedAuthorAt = 0
	if (wasMissed || c.condition.StoreFails) && !slices.ContainsFunc(c.balancers, isAuthor) {
		c.missedAuthorAt = now
	}
}

// awaitsAuthor reports whether the unreachable author of the manifest probably still leads. Two leaders would undo each
// other's tables until they have exchanged their lists. A manifest that came through a peer shows that the partition is healing.
// A manifest that came through the store does not show that, so a minority waits longer.
func (c *clusterState) awaitsAuthor(now mono.Time) bool {
	if c.missedAuthorAt == 0 {
		return false
	}
	until := c.missedAuthorAt.Add(syncTimeout)
	if c.hasStore() && !c.hasMajority() {
		until = c.missedAuthorAt.Add(freezeTimeout)
	}
	if now < until {
		c.setTimer(until)
	}
	return now < until
}

// mayPropose reports whether this balancer may submit manifests to the shared store. It must hold the lease, have a manifest at
// least as new as the store's, and not be waiting for an interim leader to stop.
func (c *clusterState) mayPropose(now mono.Time) bool {
	return c.holdsLease() && c.storeEpoch.Compare(c.epoch()) <= 0 && !c.awaitsHandBack(now)
}

// holdsLease reports whether this balancer has the store's lease, and its manifest is not from a later term.
func (c *clusterState) holdsLease() bool { return c.leaseTerm != 0 && c.leaseTerm >= c.epoch().Term }

// leader returns the balancer that may change tables when no shared store decides. That is the
// author of the current manifest if it is reachable, otherwise the first reachable voter, otherwise
// the first balancer. It skips balancers that must yield, and read-only balancers, whose tables
// would lack new changes. No clock is involved, so balancers that can reach each other agree.
func (c *clusterState) leader() core.MemberID {
	candidates := slices.DeleteFunc(slices.Clone(c.balancers), func(id core.MemberID) bool { return c.readOnly(id) || c.yields(id) })
	if len(candidates) == 0 {
		candidates = c.balancers
	}
	if c.manifest != nil {
		for _, id := range candidates {
			if c.peers[id].member.Incarnation == c.manifest.Epoch.Leader {
				return id
			}
		}
		for _, id := range c.manifest.Voters {
			if slices.Contains(candidates, id) {
				return id
			}
		}
	}
	return candidates[0]
}

// readOnly reports whether a balancer accepts no changes or, with a shared store, declines to be the interim leader.
func (c *clusterState) readOnly(id core.MemberID) bool {
	if c.hasStore() && c.isDraining(id) {
		return true
	}
	return (id == c.self.ID && c.condition.ReadOnly) || (id != c.self.ID && c.peers[id].state.ReadOnly)
}

// yields reports whether a balancer must not lead because another balancer had its name first and
// is not shutting down.
func (c *clusterState) yields(id core.MemberID) bool {
	return c.peers[id].member.NameTaken && slices.ContainsFunc(c.balancers, func(other core.MemberID) bool {
		p := c.peers[other]
		return other.Name() == id.Name() && !p.member.NameTaken && !c.readOnly(other) && !p.state.Draining
	})
}

// peersSynced reports whether every peer has sent its nodes and edits, or has had syncTimeout to do
// so. Building tables from stale data would move keys.
func (c *clusterState) peersSynced(now mono.Time) bool {
	all := true
	for _, id := range c.balancers {
		p := c.peers[id]
		unsynced := p.lists == nil || p.listsSaved || (p.state != (State{}) && p.state.Store == c.store && p.state.Edits != c.editsDigest)
		if id != c.self.ID && unsynced && now.Sub(p.since) < syncTimeout {
			c.setTimer(p.since.Add(syncTimeout))
			all = false
		}
	}
	return all
}

// hasStore reports whether the balancers share a store, whose lease determines the leader.
func (c *clusterState) hasStore() bool { return c.store != (core.StoreID{}) }

// setLease records whether this balancer holds the store's lease.
func (c *clusterState) setLease(now mono.Time, e LeaseChanged) {
	if e.Term != c.leaseTerm {
		c.leasedAt = now
	}
	c.leaseTerm = e.Term
	c.storeEpoch = e.Epoch
	c.maxTerm = max(c.maxTerm, e.Term, e.Epoch.Term)
	c.proposed = nil
}

// setCondition records a new Condition of this balancer, which may decide whether it leads.
func (c *clusterState) setCondition(now mono.Time, to Condition) {
	c.condition = to
	if c.doesWithoutStore() {
		c.adoptUnconfirmed(now)
	}
}
