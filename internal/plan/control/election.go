package control

import (
	"hash/fnv"
	"log/slog"
	"slices"
	"time"

	"roost"
)

// voterSilence is how long a voter may be silent before it is struck off. Restarts and upgrades of a machine take less.
const voterSilence = 10 * time.Minute

// leads reports whether this balancer may change tables now. It may not while the store or a peer has a later manifest: tables
// built without that one would move keys.
func (c *clusterState) leads(now int64) bool {
	if c.hasStore() {
		at := c.epoch()
		return c.leaseTerm != 0 && c.leaseTerm >= at.Term && c.storeEpoch.Compare(at) <= 0 && len(c.newerPeers()) == 0 && c.peersSynced(now)
	}
	if c.lacksFirstTables() && len(c.balancers) == 1 {
		return false
	}
	return len(c.newerPeers()) == 0 && c.leader() == c.self.ID && c.peersSynced(now)
}

// leader returns the balancer that may change tables, where they share no store: the one that made the manifest in force while it
// is heard, else the first voter that is heard, else the first balancer. It passes over those that take no changes, because their
// tables would lack them, and those that must yield. No clock is involved, and balancers that hear each other agree.
func (c *clusterState) leader() roost.MemberID {
	candidates := slices.DeleteFunc(slices.Clone(c.balancers), func(id roost.MemberID) bool { return c.readOnly(id) || c.yields(id) })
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

// readOnly reports whether a balancer takes no changes.
func (c *clusterState) readOnly(id roost.MemberID) bool {
	return id == c.self.ID && c.condition.ReadOnly || id != c.self.ID && c.peers[id].state.ReadOnly
}

// yields reports whether another balancer had this one's name first. That one leads, or may, unless it is about to end.
func (c *clusterState) yields(id roost.MemberID) bool {
	return c.peers[id].member.NameTaken && slices.ContainsFunc(c.balancers, func(other roost.MemberID) bool {
		p := c.peers[other]
		return other != id && other.Name() == id.Name() && !p.member.NameTaken && !c.readOnly(other) && !p.state.Draining
	})
}

// peersSynced reports whether every peer has sent its nodes and edits, or had five seconds to. Old data would move keys.
func (c *clusterState) peersSynced(now int64) bool {
	all := true
	for _, id := range c.balancers {
		p := c.peers[id]
		unsynced := p.lists == nil || p.listsSaved || p.state != (State{}) && p.state.Store == c.store && p.state.Edits != c.editsDigest
		if id != c.self.ID && unsynced && now-p.since < int64(syncTimeout) {
			c.setTimer(p.since + int64(syncTimeout))
			all = false
		}
	}
	return all
}

// hasStore reports whether balancers share a store, whose lease decides who leads.
func (c *clusterState) hasStore() bool { return c.store != (roost.StoreID{}) }

// leaseChanged records whether this balancer holds the store's lease.
func (w *World) leaseChanged(now int64, e LeaseChanged) {
	c := &w.cluster
	c.leaseTerm, c.storeEpoch, c.maxTerm, c.proposed, w.facts = e.Term, e.Epoch, max(c.maxTerm, e.Term, e.Epoch.Term), nil, nil
	if c.storeBehind() {
		w.log(slog.LevelError, "the store is behind what is in force: a backup was restored. Tables stay as they are and are stored anew",
			slog.String("epoch", c.manifest.Epoch.String()), slog.String("store", e.Epoch.String()))
	}
	w.rebuildSame(now)
}

// hasMajority reports whether this side of a split, if there is one, may decide for all.
func (c *clusterState) hasMajority() bool {
	return c.mostVoters(func(id roost.MemberID) bool { return slices.Contains(c.balancers, id) })
}

// majorityConfirmed reports whether most voters miss the same members. A balancer that is being cut off loses its peers one by
// one, and would believe for a while that it has a majority.
func (c *clusterState) majorityConfirmed() bool {
	unheard := c.unheardVoters()
	return c.mostVoters(func(id roost.MemberID) bool {
		return id == c.self.ID || slices.Contains(c.balancers, id) && c.peers[id].state.UnheardVoters == unheard
	})
}

// mostVoters reports whether more than half of the voters match, or half of them with the first one.
func (c *clusterState) mostVoters(match func(roost.MemberID) bool) bool {
	if c.manifest == nil {
		return true
	}
	voters := slices.DeleteFunc(slices.Clone(c.manifest.Voters), c.willNotReturn)
	n := 0
	for _, id := range voters {
		if match(id) {
			n++
		}
	}
	return 2*n > len(voters) || 2*n == len(voters) && (len(voters) == 0 || match(voters[0]))
}

// unheardVoters returns a hash of the voters that are not heard, or 0 if all are.
func (c *clusterState) unheardVoters() uint64 {
	if c.manifest == nil || !slices.ContainsFunc(c.manifest.Voters, func(id roost.MemberID) bool { return !slices.Contains(c.balancers, id) }) {
		return 0
	}
	h := fnv.New64a()
	for _, id := range slices.Sorted(slices.Values(c.manifest.Voters)) {
		if !slices.Contains(c.balancers, id) {
			h.Write([]byte(id))
			h.Write([]byte{0})
		}
	}
	return h.Sum64()
}

// nextVoters returns the voters from now on, and those of them that are silent. A balancer that is heard becomes a voter. One
// that has been silent for long, or will not return, is struck off.
func (c *clusterState) nextVoters(now int64, voters []roost.MemberID) (elected, silent []roost.MemberID) {
	for _, id := range voters {
		p := c.peers[id]
		if p == nil { // this process has not heard it
			p = &peer{member: roost.Member{ID: id}, since: now}
			c.peers[id] = p
		}
		if !slices.Contains(c.balancers, id) {
			if now-p.since >= int64(voterSilence) || c.willNotReturn(id) {
				if !p.heard { // an agent may have its name by now
					delete(c.peers, id)
				}
				continue
			}
			c.setTimer(p.since + int64(voterSilence))
			silent = append(silent, id)
		}
		elected = append(elected, id)
	}
	for _, id := range c.balancers {
		if id != "" && id == id.Name() && !slices.Contains(elected, id) { // without a name it is alone, and with a shared one it has no vote
			elected = append(elected, id)
		}
	}
	slices.Sort(silent)
	return elected, silent
}
