package control

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Two voters cannot tell a crash from a split, and a majority would make one of them indispensable. So a pair
// without a shared store has rules of its own; ADR 38 has the reasons.
//
//  1. Both keep their votes until one leaves or is forgotten, or a third balancer joins. A voter that lends its vote at a
//     shutdown becomes the second voter, so that its partner breaks ties from then on.
//  2. Neither raises the term, and each decides by itself while they are apart.
//  3. Meanwhile, each adds its time of service to the sequence number. The tables that clients have used more
//     therefore prevail when the two meet, whoever has restarted in between.
//
// With strict owners, only the first rule applies: the voter that breaks ties serves those keys, so its tables must prevail.
// cluster_pair_lists.go has the rule for the nodes of an absent partner.

const (
	// servedSecond is the credit for a second in which clients got data from a node. Any other second counts as 1, which
	// decides if no traffic passes through Roost.
	servedSecond = 1000
	// A served second counts once for each request and open connection, up to maxUses. A standby that serves only a monitor thus
	// earns less than its partner, and a short burst of clients does not outweigh a long service.
	maxUses = 10
	// The credit goes into a manifest whenever it has grown by one part in creditParts.
	creditParts = 4
)

// credit measures a balancer's service since it lost its partner. It is added to the sequence number of the
// balancer's manifests, so that the tables that clients have used more prevail (rule 3).
type credit struct {
	countedAt        mono.Time
	requests         uint64 // of all nodes, at countedAt
	newRequests      uint64 // since the partner was lost
	earned, recorded uint64
}

func (c *credit) isDue() bool { return c.earned-c.recorded > c.recorded/creditParts }

// take returns the credit that no manifest includes yet, and marks it as recorded.
func (c *credit) take() uint64 {
	part := c.earned - c.recorded
	c.recorded = c.earned
	return part
}

// hasTwoVoters reports whether there are two voters, of which neither is gone for good or has a new name.
func (c *clusterState) hasTwoVoters() bool {
	isGone := func(id core.MemberID) bool { return c.willNotReturn(id) || c.currentName(id) != id }
	return c.self.ID != "" && c.manifest != nil && len(c.manifest.Voters) == 2 && !slices.ContainsFunc(c.manifest.Voters, isGone)
}

// staysPair reports whether the next manifest keeps the same two voters, even if one is unreachable (rule 1). A third
// balancer that waits for a vote ends the pair, but not during the settling time after a split.
func (c *clusterState) staysPair(now mono.Time) bool {
	switch {
	case !c.hasTwoVoters() || c.hasStore():
		return false
	case c.hasApplicants() && now < c.settledAt:
		// The partner's State may still be from before the split. An admission raises the term, which would outweigh its credit.
		c.setTimer(c.settledAt)
		return true
	}
	return !c.hasApplicants()
}

// isHalfOfPair reports whether this balancer decides by itself, without a majority, because one of the two voters is
// unreachable (rule 2). A shared store or a pool with strict owners rules that out.
func (c *clusterState) isHalfOfPair() bool {
	return c.hasTwoVoters() && !c.hasStore() && !c.wantsStrict && c.missesVoter()
}

// decides reports whether this side of a partition may act for a cluster without a shared store.
func (c *clusterState) decides() bool { return c.hasMajority() || c.isHalfOfPair() }

// nextOfPair returns the Voters and Unreachable of a pair's next manifest. Both voters stay. If only the first has lent
// its vote to its partner, they change places, so that the partner breaks ties (rule 1).
func (c *clusterState) nextOfPair(now mono.Time, prev *core.Manifest) (voters, unreachable []core.MemberID) {
	voters = prev.Voters
	if c.seatOf(voters[0]).Delegate == voters[1] && c.seatOf(voters[1]).Delegate == "" {
		voters = []core.MemberID{voters[1], voters[0]}
	}
	awaited := slices.DeleteFunc(votersAndRetired(prev), func(id core.MemberID) bool {
		if c.isVoter(id) {
			return !c.wantsStrict // omit an absent partner, so that adding a pool with strict owners lists it and raises the term
		}
		return !c.isReachable(id) && c.hasExpired(now, id)
	})
	return voters, c.unreachableOf(awaited, voters)
}

// usage measures how much clients have used this balancer.
type usage interface {
	// countUses returns the requests so far, and the open long connections.
	countUses() (requests, conns uint64)
	// hasServedSince reports whether a client has got data from a node since t.
	hasServedSince(t mono.Time) bool
}

// earnCredit adds this balancer's time of service while its partner is absent (rule 3). It reports whether the credit has
// grown enough for a new manifest.
func (c *clusterState) earnCredit(now mono.Time, isConfigured bool, used usage) (isDue bool) {
	switch {
	case !isConfigured || !c.isHalfOfPair() || c.isRejoining(now):
		c.credit = credit{}
		return false
	case c.credit.countedAt == 0:
		c.credit.countedAt = now
		c.credit.requests, _ = used.countUses()
	}
	seconds := now.Sub(c.credit.countedAt) / time.Second
	if seconds == 0 {
		return false
	}
	c.credit.earned += uint64(seconds)
	requests, conns := used.countUses()
	if used.hasServedSince(c.credit.countedAt) {
		recent := requests - min(c.credit.requests, requests) // the sum falls when a node leaves
		c.credit.newRequests += recent
		// A balancer that is cut off from its clients keeps their connections for minutes, and nodes go on
		// sending to them. Only new requests show that clients still reach it.
		uses := recent + min(conns, c.credit.newRequests)
		c.credit.earned += servedSecond*min(max(uses, 1), maxUses) - 1
	}
	c.credit.requests = requests
	c.credit.countedAt = now
	return c.credit.isDue()
}
