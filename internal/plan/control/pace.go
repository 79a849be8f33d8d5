package control

import (
	"slices"
	"time"

	"roost"
)

const (
	// tableWait is how long moves wait for a balancer that lacks the table. It would send the clients back to where they came from.
	tableWait = 2 * time.Second
	// calmTime is how long they wait after a lost balancer is heard again. Tables and verdicts settle meanwhile, or the network fails again.
	calmTime = 5 * time.Second
	// standbyPart: balancers without connections have one such part of the rate together, until they tell of their first ones.
	standbyPart = 20
)

// checkPace marks the view if its Pace or Minority is out of date.
func (w *World) checkPace(now int64, p *pool) {
	if p.view.Pace.Paused {
		p.mover.pausedAt = now
	}
	p.urgent = p.urgent || p.view.Pace != w.pace(now, p) || p.view.Minority != w.inMinority(p)
}

// pace returns what the engine may do with the long connections of a pool now.
func (w *World) pace(now int64, p *pool) roost.Pace {
	rate, c := p.conf.Settings.Moves.Rate, &w.cluster
	if rate == 0 {
		return roost.Pace{}
	}
	self, paused := c.peers[c.self.ID], now < c.calmAt
	busy, standby := 0, 0
	count := func(b *peer) {
		if b.groups.has(p.conf.ID) {
			busy++
		} else {
			standby++
		}
	}
	count(self) // by what it has told, so that all divide alike
	for peer := range c.partners(p.conf.ID) {
		if !peer.state.Draining {
			count(peer)
		}
		paused = paused || peer.state.Epoch.Compare(p.table.Epoch) < 0 && now-p.tableAt < int64(tableWait)
	}
	switch {
	case busy == 0 || standby == 0:
		rate /= busy + standby
	case self.groups.has(p.conf.ID):
		rate = (rate - rate/standbyPart) / busy
	default:
		rate /= standbyPart * standby
	}
	return roost.Pace{Rate: max(1, rate), Paused: paused}
}

func (c *clusterState) hasStrictOwners() bool {
	for _, t := range c.tables {
		if t.Policy.Owner == roost.Strict {
			return true
		}
	}
	return false
}

// inMinority reports whether a pool has strict owners, and another side of a split may be routing its keys.
func (w *World) inMinority(p *pool) bool {
	c := &w.cluster
	switch {
	case p.table.Policy.Owner != roost.Strict || c.self.ID == "":
		return false
	case c.manifest == nil:
		return c.lacksFirstTables()
	case !c.hasStore():
		return !c.hasMajority()
	case c.leaseTerm != 0 || slices.ContainsFunc(c.balancers, func(id roost.MemberID) bool { return c.peers[id].state.Lease && c.peers[id].state.Store == c.store }):
		return false
	}
	// Nobody here has the lease. If all are here, it is the store that is away.
	return slices.ContainsFunc(c.manifest.Voters, func(id roost.MemberID) bool { return !slices.Contains(c.balancers, id) && !c.willNotReturn(id) })
}

// lacksFirstTables reports whether this balancer has strict owners and started without state. It may replace a member of a cluster
// that it cannot reach, so it makes no tables before it hears another balancer.
func (c *clusterState) lacksFirstTables() bool {
	return c.manifest == nil && c.wantsStrict && c.hasSeeds && !c.hasStore()
}
