package control

import (
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// In a pool that keeps data, the node of a key follows from the shards and the pins. Each balancer therefore builds
// that table itself, and neither a leader nor a stored table can overrule it. The leader's copy is in the manifest
// only so that all balancers usually number the nodes alike.
//
// Pins set by command are the only input that a balancer can lose. Without a shared store, a balancer that starts without its
// state refuses the pool's keys until it has merged the edits of:
//
//   - a balancer that has all pins, or
//   - all balancers, once each address in gossip.join has responded. That is how a new cluster begins.

// tableForPeers returns the table that the leader puts into the manifest, which is usually the planned one. While a pool switches
// to keeping data, it returns the current table as long as a balancer may still have the previous configuration. That balancer
// could not build the current table again.
func (c *clusterState) tableForPeers(planned *core.Table) *core.Table {
	current := c.tables[planned.Pool]
	if !planned.Sharded || current == nil || current.Sharded {
		return planned
	}
	lacksShards := func(l PoolList) bool { return l.ID == planned.Pool && len(l.Intent.Shards) == 0 }
	needsCurrent := func(id core.MemberID) bool {
		p := c.peers[id]
		return id != c.self.ID && p.member.Roles&core.Balancer != 0 && p.lists != nil && slices.ContainsFunc(p.lists.Pools, lacksShards)
	}
	if !c.allVotersListed() || slices.ContainsFunc(c.knownMembers(), needsCurrent) {
		return current
	}
	return planned
}

// SeedsChecked reports which addresses in gossip.join do not respond. The World needs this event while it waits for
// the pins of other balancers; see [Loop.LacksPins].
type SeedsChecked struct {
	Missing []string
	Members []core.MemberID // the members that gossip reached at that time
}

func (SeedsChecked) event() {}

// startsWithoutPins reports whether other balancers may have pins that a process with this origin lacks.
func startsWithoutPins(o *Origin) bool {
	lostState := o.Manifest == nil || o.Seat.LacksPins
	return o.KeepsData && lostState && o.HasSeeds && o.Self.ID != "" && o.Store == (core.StoreID{})
}

func (w *World) noteSeeds(e SeedsChecked) {
	c := &w.cluster
	if c.seeds == nil || !slices.Equal(c.seeds.Missing, e.Missing) {
		w.facts = nil
	}
	c.setSeeds(&e)
}

func (c *clusterState) setSeeds(e *SeedsChecked) { c.seeds = e }

// endWaitForPins ends the refusal of keys once this balancer has all pins.
func (w *World) endWaitForPins(now mono.Time) {
	if w.cluster.checkPins() {
		w.rebuildWithSameInputs(now)
	}
}

// checkPins reports whether the last missing pins have just arrived.
func (c *clusterState) checkPins() (arrived bool) {
	arrived = c.lacksPins && c.hasReceivedAllPins()
	if arrived {
		c.lacksPins = false
	}
	return arrived
}

// hasReceivedAllPins reports whether this balancer has the same edits as a peer that has all pins. In a new cluster no peer has
// them, so it is also enough to have the same edits as all balancers, once every seed has responded.
func (c *clusterState) hasReceivedAllPins() bool {
	isMerged := func(id core.MemberID) bool {
		p := c.peers[id]
		return c.hasState(p) && p.state.Edits == c.editsDigest && c.editsDigest != core.Digest{}
	}
	allMerged := true
	for _, id := range c.balancers {
		switch {
		case id == c.self.ID:
		case !isMerged(id):
			allMerged = false
		case !c.peers[id].state.LacksPins:
			return true
		}
	}
	if !allMerged || c.seeds == nil || len(c.seeds.Missing) > 0 {
		return false
	}
	return !slices.ContainsFunc(c.seeds.Members, func(id core.MemberID) bool { return !c.isReachable(id) })
}

// LacksPins reports whether the World waits for the pins of other balancers. Once the wait has ended, it never begins again.
func (w *World) LacksPins() bool { return w.cluster.lacksPins }

// describeShards completes the status of the members with the pools in which their shards differ from ours.
func (w *World) describeShards(s *core.MembersStatus) {
	c := &w.cluster
	if c.lacksPins && c.seeds != nil {
		s.MissingSeeds = c.seeds.Missing
	}
	for i := range s.Members {
		m := &s.Members[i]
		peer := c.peers[m.ID]
		if m.ID == c.self.ID || !peer.reachable || peer.lists == nil || peer.listsSaved || peer.member.Roles&core.Balancer == 0 {
			continue
		}
		for j := range peer.lists.Pools {
			theirs := &peer.lists.Pools[j]
			if p := w.poolOf(theirs.ID); p != nil && !slices.Equal(p.conf.Intent.Shards, theirs.Intent.Shards) {
				m.OtherShards = append(m.OtherShards, core.PoolShards{Pool: theirs.ID, Shards: append([]core.NodeID{}, theirs.Intent.Shards...)})
			}
		}
	}
}

// pinnedNodes returns the nodes of the pool's pins, sorted.
func (p *pool) pinnedNodes() (ids []core.NodeID) {
	for _, pin := range p.conf.Intent.Pins {
		ids = append(ids, pin.Nodes...)
	}
	slices.Sort(ids)
	return slices.Clone(slices.Compact(ids))
}
