package control

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// While a shared store fails, pools must still follow their node sources. An interim leader then installs tables at once,
// and its peers fetch them, as in a cluster without a store:
//
//  1. The holder of the lease is the interim leader if its writes fail. While no reachable balancer holds the lease,
//     the usual choice without a store applies (see leader), provided that the store fails for that balancer.
//  2. The interim leader first installs its own unconfirmed proposal, which the store may have committed.
//  3. It keeps the term and the voters. Unless it is the only voter, it also keeps the tables with strict owners,
//     because it would notice a partition only after some seconds.
//  4. Otherwise it plans like any leader.
//  5. The next holder of the lease waits until the interim leader has stopped, and stores that leader's last tables.
//
// Both sides of a partition may then make manifests in one term; see stride. A side without a voter waits for the store.

const (
	// handBackTimeout is how long a new holder of the lease waits for the interim leader to stop.
	handBackTimeout = 2 * time.Second

	majorityStride = 1000
	leaseStride    = 1000 * majorityStride
)

// doesWithoutStore reports whether the store fails, and this balancer may use an interim leader meanwhile. That requires gossip
// and a reachable voter. Otherwise the holder of the lease may not know of this balancer, and the holder's tables would not
// replace the interim ones.
func (c *clusterState) doesWithoutStore() bool {
	if !c.condition.StoreFails || c.self.ID == "" {
		return false
	}
	return c.manifest == nil || slices.ContainsFunc(c.manifest.Voters, c.isReachable)
}

// isInterimLeader reports whether this balancer leads while the store fails. The holder of the lease does. If no reachable
// balancer holds the lease, the leader is chosen as in a cluster without a store (rule 1).
func (c *clusterState) isInterimLeader(now mono.Time) bool {
	switch {
	case !c.doesWithoutStore() || c.manifest == nil:
		return false
	case c.leaseTerm != 0:
		return c.holdsLease() && !c.awaitsHandBack(now)
	case c.peerThat(reportsLease) != "" || c.isRejoining(now):
		return false
	case c.awaitsAuthor(now):
		return false
	}
	return c.leader() == c.self.ID
}

// needsStore reports whether t may be changed only through the store, because it has strict owners and another balancer may be
// serving it. An interim leader would notice a partition only after some seconds (rule 3). t may be nil.
func (c *clusterState) needsStore(t *core.Table) bool {
	hasOthers := len(c.balancers) > 1 || c.missesVoter()
	return t != nil && t.Policy.Owner == core.Strict && hasOthers
}

// leadsFor reports whether this balancer may change the table t: it leads, and t is not frozen.
func (c *clusterState) leadsFor(now mono.Time, t *core.Table) bool {
	return c.leads(now) && !c.isFrozen(t)
}

// isFrozen reports whether this balancer is the interim leader, and must leave t unchanged until the store works again.
func (c *clusterState) isFrozen(t *core.Table) bool { return c.interim && c.needsStore(t) }

// peerThat returns a reachable balancer with the same store whose State matches, or "".
func (c *clusterState) peerThat(matches func(*State) bool) core.MemberID {
	for _, id := range c.balancers {
		if p := c.peers[id]; c.hasState(p) && matches(&p.state) {
			return id
		}
	}
	return ""
}

func reportsLease(s *State) bool   { return s.Lease }
func reportsInterim(s *State) bool { return s.Interim }

// adoptUnconfirmed queues this balancer's unconfirmed proposal for installation (rule 2). The store may have committed the
// proposal, which could otherwise return with the store and undo the interim tables. A proposal that changes a table that
// needs the store stays unconfirmed.
func (c *clusterState) adoptUnconfirmed(now mono.Time) {
	u := c.unconfirmed
	c.proposed = nil
	if u == nil || u.manifest.Epoch.Compare(c.epoch()) <= 0 {
		c.unconfirmed = nil
		return
	}
	for id, t := range c.tables {
		if c.needsStore(t) && u.manifest.Tables[id] != t.Digest {
			return
		}
	}
	c.hold(now, u.manifest, u.tables)
	c.unconfirmed = nil
}

// awaitsHandBack reports whether this balancer, as the new holder of the lease, still waits for a peer to stop being the interim
// leader. The wait lasts at most handBackTimeout (rule 5).
func (c *clusterState) awaitsHandBack(now mono.Time) bool {
	until := c.leasedAt.Add(handBackTimeout)
	if now >= until || c.peerThat(reportsInterim) == "" {
		return false
	}
	c.setTimer(until)
	return true
}

// interimUnreachable returns the balancers that an interim manifest lists as unreachable. A minority without the lease keeps the
// current list, so that being cut off does not by itself cause a new manifest.
func (c *clusterState) interimUnreachable() []core.MemberID {
	if c.leaseTerm == 0 && !c.majorityConfirmed() {
		return c.manifest.Unreachable
	}
	return c.unreachableOf(votersAndRetired(c.manifest), c.manifest.Voters)
}

// stride returns by how much the sequence number of m grows. An unreachable balancer may be an interim leader, so
// a side with a better claim takes longer strides, and its tables prevail when the partition heals. Without a store,
// the term decides which tables prevail.
func (c *clusterState) stride(m *core.Manifest) uint64 {
	switch {
	case !c.hasStore() || len(m.Unreachable) == 0:
		return 1
	case c.leaseTerm != 0:
		return leaseStride
	case c.majorityConfirmed():
		return majorityStride
	}
	return 1
}

// updateInterim records whether this balancer is the interim leader, and reports whether that has changed.
func (c *clusterState) updateInterim(now mono.Time) (changed bool) {
	was := c.interim
	c.interim = c.isInterimLeader(now)
	return c.interim != was
}
