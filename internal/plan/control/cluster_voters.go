package control

import (
	"hash/fnv"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// The list of voters changes only with the consent of a majority of the current list. A voter that
// has shut down is retired: it leaves Manifest.Voters, and stays in Manifest.Unreachable for as long
// as its node lists are valid. cluster_seat.go keeps a majority available for that change. ADR 19 has the
// reasons.

const (
	// voterSilence is how long a voter may be unreachable before it is removed. Rebooting or
	// upgrading a machine takes less.
	voterSilence = 10 * time.Minute
	// lastStateDelay is how long after a balancer has left its last State may arrive.
	lastStateDelay = time.Second
	// minVoters is the size of the smallest list that tolerates the failure of any voter.
	minVoters = 3
)

func (c *clusterState) isVoter(id core.MemberID) bool {
	return c.manifest != nil && slices.Contains(c.manifest.Voters, id)
}

func (c *clusterState) isReachable(id core.MemberID) bool { return slices.Contains(c.balancers, id) }

// isRetired reports whether a balancer has lost its vote by shutting down.
func (c *clusterState) isRetired(id core.MemberID) bool {
	return c.manifest != nil && slices.Contains(c.manifest.Unreachable, id) && !c.isVoter(id)
}

// isDraining reports whether a balancer's last known state is a shutdown. An upgrade does not count as a shutdown.
func (c *clusterState) isDraining(id core.MemberID) bool {
	if id == c.self.ID {
		return c.condition.Draining
	}
	p := c.peers[id]
	return p != nil && p.state.Draining
}

func (c *clusterState) hasStopped(id core.MemberID) bool {
	return !c.isReachable(id) && c.isDraining(id)
}

// votersAndRetired returns the balancers whose node lists count for m, which may be nil.
func votersAndRetired(m *core.Manifest) []core.MemberID {
	if m == nil {
		return nil
	}
	all := slices.Clone(m.Voters)
	for _, id := range m.Unreachable {
		if !slices.Contains(all, id) {
			all = append(all, id)
		}
	}
	return all
}

// trackVoters adds a peer for each balancer in the manifest that this process has never seen. Its
// timeout then runs on every balancer, and does not start again with each new leader.
func (c *clusterState) trackVoters(now mono.Time) {
	if c.self.ID == "" {
		return
	}
	for _, id := range votersAndRetired(c.manifest) {
		if c.peers[id] == nil {
			c.peers[id] = &peer{member: core.Member{ID: id}, since: now}
		}
		if p := c.peers[id]; c.isVoter(id) {
			p.voted = p.member.Incarnation
		}
	}
	c.noteCaughtUp()
}

// noteCaughtUp marks the reachable balancers whose votes may count: their State has arrived, and they have no later term
// of our tables. Until then a peer may have lent its vote, or have a later list of voters in which its vote or ours is missing.
func (c *clusterState) noteCaughtUp() {
	for _, id := range c.balancers {
		p := c.peers[id]
		if p.state != (State{}) && (p.state.Store != c.store || p.state.Epoch.Term <= c.epoch().Term) {
			p.caughtUp = true
		}
	}
}

// isPresent reports whether a balancer can vote on this side of a partition.
func (c *clusterState) isPresent(id core.MemberID) bool {
	return id == c.self.ID || (c.isReachable(id) && c.peers[id].caughtUp)
}

// stays reports whether a balancer is present, and not shutting down.
func (c *clusterState) stays(id core.MemberID) bool { return c.isPresent(id) && !c.isDraining(id) }

// hasMajority reports whether a majority of voters is reachable, so that this side of a partition
// may decide for the cluster.
func (c *clusterState) hasMajority() bool { return c.mostVoters(c.isPresent) }

// majorityConfirmed reports whether a majority of voters agree on which voters are unreachable. A
// balancer that is being cut off loses its peers one by one, so hasMajority alone would stay true
// for a while.
func (c *clusterState) majorityConfirmed() bool {
	unreachableHash := c.unreachableVoters()
	return c.mostVoters(func(id core.MemberID) bool {
		return id == c.self.ID || (c.isPresent(id) && c.peers[id].state.UnreachableVoters == unreachableHash)
	})
}

// mostVoters reports whether the balancers that match cast a majority of the votes.
func (c *clusterState) mostVoters(match func(core.MemberID) bool) bool {
	if c.manifest == nil {
		return true
	}
	cast := func(id core.MemberID) bool { return match(c.castBy(id)) }
	voters := slices.DeleteFunc(slices.Clone(c.manifest.Voters), func(id core.MemberID) bool { return c.willNotReturn(id) && !cast(id) })
	return isMajority(voters, cast)
}

// isMajority reports whether more than half of the voters match. The first voter breaks a tie.
func isMajority(voters []core.MemberID, match func(core.MemberID) bool) bool {
	n := 0
	for _, id := range voters {
		if match(id) {
			n++
		}
	}
	return 2*n > len(voters) || (2*n == len(voters) && (len(voters) == 0 || match(voters[0])))
}

// unreachableVoters returns a hash of the unreachable voters, or 0 if there are none.
func (c *clusterState) unreachableVoters() uint64 {
	if c.manifest == nil || !slices.ContainsFunc(c.manifest.Voters, func(id core.MemberID) bool { return !c.isReachable(id) }) {
		return 0
	}
	h := fnv.New64a()
	for _, id := range slices.Sorted(slices.Values(c.manifest.Voters)) {
		if !c.isReachable(id) {
			h.Write([]byte(id))
			h.Write([]byte{0})
		}
	}
	return h.Sum64()
}

// missesVoter reports whether a voter is unreachable, and may still be serving.
func (c *clusterState) missesVoter() bool {
	missing := func(id core.MemberID) bool { return !c.isReachable(id) && !c.willNotReturn(id) }
	return c.manifest != nil && slices.ContainsFunc(c.manifest.Voters, missing)
}

// missesNonVoter reports whether a balancer that was retired, or stopped before its admission, is unreachable
// and may have restarted. With a shared store it could then hold the lease on the other side of a partition.
func (c *clusterState) missesNonVoter(now mono.Time) bool {
	missing := false
	for id, p := range c.peers {
		sharesStore := p.member.Roles&core.Balancer != 0 && id == id.Name() && p.state.Store == c.store
		neverAdmitted := sharesStore && !c.isVoter(id) && p.state.Draining
		if (c.isRetired(id) || neverAdmitted) && !p.reachable && !c.hasExpired(now, id) {
			missing = true // the loop goes on, because hasExpired sets timers
		}
	}
	return missing
}

// hasExpired reports whether an unreachable balancer is no longer awaited. If it still is,
// hasExpired sets a timer for the end of the wait.
func (c *clusterState) hasExpired(now mono.Time, id core.MemberID) bool {
	p := c.peers[id]
	if p == nil {
		return false // trackVoters has not run since the manifest arrived
	}
	if now.Sub(p.since) >= voterSilence || c.willNotReturn(id) || c.currentName(id) != id {
		return true
	}
	c.setTimer(p.since.Add(voterSilence))
	return false
}

// nextVoters returns the Voters and Unreachable of the next manifest.
func (c *clusterState) nextVoters(now mono.Time, prev *core.Manifest) (voters, unreachable []core.MemberID) {
	if c.staysPair(now) {
		return c.nextOfPair(now, prev)
	}
	awaited := slices.DeleteFunc(votersAndRetired(prev), func(id core.MemberID) bool { return !c.isReachable(id) && c.hasExpired(now, id) })
	voters = slices.DeleteFunc(slices.Clone(prev.Voters), func(id core.MemberID) bool { return !slices.Contains(awaited, id) })
	voters = c.admit(now, voters)
	if c.mayRetire() {
		voters = c.retire(voters)
	}
	if len(voters) == 0 { // an empty list would give every side a majority
		return prev.Voters, prev.Unreachable
	}
	return voters, c.unreachableOf(awaited, voters)
}

// unreachableOf returns the balancers in awaited that are unreachable or are not in voters, sorted. It modifies awaited.
func (c *clusterState) unreachableOf(awaited, voters []core.MemberID) []core.MemberID {
	unreachable := slices.DeleteFunc(awaited, func(id core.MemberID) bool { return slices.Contains(voters, id) && c.isReachable(id) })
	slices.Sort(unreachable)
	return unreachable
}

// admit adds the balancers that may join to voters.
//
// A newcomer may shut down before it receives the new list, and would then not lend its vote. The voters
// that know of their vote must therefore remain a majority. Voters that are shutting down are removed to keep
// that majority, and further newcomers wait until the earlier ones have the list.
func (c *clusterState) admit(now mono.Time, voters []core.MemberID) []core.MemberID {
	undecided := func(id core.MemberID) bool { return c.isUndecided(now, id) }
	for _, id := range c.balancers {
		if !c.mayJoin(id) || slices.Contains(voters, id) {
			continue
		}
		next := append(slices.Clone(voters), id)
		if c.manifest != nil && !c.hasStore() {
			next = c.makeRoom(next)
			// If only crashed voters are missing, waiting would not help.
			if !isMajority(next, c.knowsItsVote) && slices.ContainsFunc(voters, undecided) {
				continue
			}
		}
		voters = next
	}
	return voters
}

// makeRoom removes voters that are shutting down, until the voters that know of their vote are a majority.
func (c *clusterState) makeRoom(voters []core.MemberID) []core.MemberID {
	for c.mayRetire() && !isMajority(voters, c.knowsItsVote) {
		i := slices.IndexFunc(voters, c.isDraining)
		if i < 0 {
			break
		}
		voters = slices.Delete(voters, i, i+1)
	}
	return voters
}

// mayRetire reports whether voters that shut down may be removed. While they have most votes, they may
// still lend them, or all may be stopping.
func (c *clusterState) mayRetire() bool { return c.hasStore() || c.mostVoters(c.stays) }

// knowsItsVote reports whether a balancer stays, and has a list of voters that names it. Each change of the
// list raises the term.
func (c *clusterState) knowsItsVote(id core.MemberID) bool {
	return id == c.self.ID || (c.stays(id) && c.isVoter(id) && c.peers[id].state.Epoch.Term == c.epoch().Term)
}

// isUndecided reports whether a voter is about to receive the current list, or has gone so recently that the
// news of its shutdown may still arrive.
func (c *clusterState) isUndecided(now mono.Time, id core.MemberID) bool {
	p := c.peers[id]
	switch {
	case p == nil || c.knowsItsVote(id) || c.isDraining(id):
		return false
	case p.reachable:
		return p.state.Store == c.store
	case now.Sub(p.since) < lastStateDelay:
		c.setTimer(p.since.Add(lastStateDelay))
		return true
	}
	return false
}

// hasApplicants reports whether a balancer is waiting to become a voter.
func (c *clusterState) hasApplicants() bool {
	return slices.ContainsFunc(c.balancers, func(id core.MemberID) bool { return c.mayJoin(id) && !c.isVoter(id) })
}

// mayJoin reports whether a reachable balancer may become a voter. A standalone balancer has no name,
// and one with a duplicate name has no vote.
func (c *clusterState) mayJoin(id core.MemberID) bool {
	return id != "" && id == id.Name() && c.seatOf(id).Delegate == "" && !c.isDraining(id)
}

// retire removes the voters that have lent their vote or have shut down. A list of at most minVoters keeps its
// stopped voters while the others are a majority, so that a voter that restarts can make up for another that
// fails meanwhile.
func (c *clusterState) retire(voters []core.MemberID) []core.MemberID {
	voters = slices.DeleteFunc(voters, func(id core.MemberID) bool { return c.seatOf(id).Delegate != "" })
	remains := func(id core.MemberID) bool { return c.isReachable(id) && (c.hasStore() || !c.isDraining(id)) }
	for {
		lacksMajority := !isMajority(voters, remains)
		i := slices.IndexFunc(voters, c.hasStopped)
		if i < 0 && lacksMajority && !c.hasStore() { // the majority rested on lent votes
			i = slices.IndexFunc(voters, func(id core.MemberID) bool { return !remains(id) })
		}
		if i < 0 || (!lacksMajority && len(voters) <= minVoters) {
			return voters
		}
		voters = slices.Delete(voters, i, i+1)
	}
}
