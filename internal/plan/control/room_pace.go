package control

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

const (
	// tableWait is how long moves pause for a balancer that lacks the current table. That balancer
	// would send reconnecting clients back to their old node.
	tableWait = 2 * time.Second
	// settleTime is how long moves pause after a lost balancer becomes reachable again. It lets
	// tables and node health settle, and the network may fail again.
	settleTime = 5 * time.Second
	// Balancers without long connections share 1/standbyPart of the move rate until they report
	// their first connections.
	standbyPart = 20
)

// checkPace marks the view for an urgent update if its Pace, Minority or Tentative is out of date.
func (w *World) checkPace(now mono.Time, p *pool) {
	if p.view.Pace.Paused {
		p.mover.pausedAt = now
	}
	isStale := p.view.Pace != w.pace(now, p) || p.view.Minority != w.inMinority(now, p) || p.view.Tentative != p.tentative(now)
	p.urgent = p.urgent || isStale
}

// pace returns this balancer's share of a pool's move rate, and whether moves are paused.
func (w *World) pace(now mono.Time, p *pool) core.Pace {
	rate := p.conf.Settings.Moves.Rate
	c := &w.cluster
	if rate == 0 {
		return core.Pace{}
	}
	self := c.peers[c.self.ID]
	paused := now < c.settledAt
	busy := 0
	standby := 0
	count := func(b *peer) {
		if b.groups.has(p.conf.ID) {
			busy++
		} else {
			standby++
		}
	}
	count(self) // use our published counts, so that all balancers divide the rate alike
	for peer := range c.partners(p.conf.ID) {
		if !peer.state.Draining {
			count(peer)
		}
		paused = paused || (peer.state.Epoch.Compare(p.table.Epoch) < 0 && now.Sub(p.tableAt) < tableWait)
	}
	switch {
	case busy == 0 || standby == 0:
		rate /= busy + standby
	case self.groups.has(p.conf.ID):
		rate = (rate - rate/standbyPart) / busy
	default:
		rate /= standbyPart * standby
	}
	return core.Pace{Rate: int32(max(1, rate)), Paused: paused}
}

// inMinority reports whether a pool has strict owners and the other side of a partition may be
// routing its keys.
func (w *World) inMinority(now mono.Time, p *pool) bool {
	c := &w.cluster
	switch {
	case p.conf.KeepsData(), p.table.Policy.Owner != core.Strict || c.self.ID == "":
		return false
	case c.manifest == nil:
		return c.lacksFirstTables()
	case !c.hasStore():
		return !c.hasMajority()
	case c.leaseTerm != 0 || c.peerThat(reportsLease) != "":
		return false
	}
	// No reachable balancer holds the lease. If all voters are reachable, the store is unavailable
	// and there is no partition.
	return c.missesVoter() || c.missesNonVoter(now)
}

// lacksFirstTables reports whether this balancer has a pool with strict owners and started without
// saved state. It may be replacing a member of a cluster that it cannot reach, so it installs no
// tables until it reaches another balancer.
func (c *clusterState) lacksFirstTables() bool {
	return c.manifest == nil && c.wantsStrict && c.hasSeeds && !c.hasStore()
}
