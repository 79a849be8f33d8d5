package control

import (
	"log/slog"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// In an upgrade, a balancer is missing from gossip for a moment, and the lease may have no reachable holder. Neither the
// new process nor its peers can tell this gap from a partition. They do not route strict keys meanwhile,
// but requests wait instead of failing. Waiting needs no help from the old process.
// If the old process handed over its view of the cluster instead, the view could be stale, and would not help the peers.

// rejoinTimeout is how long the new process of an upgrade waits for its peers before it judges nodes
// alone. The old process releases the gossip port within a second.
const rejoinTimeout = 1500 * time.Millisecond

// TookOver reports that the old process of an upgrade has begun to leave gossip.
type TookOver struct{}

func (TookOver) event() {}

// takeOver starts the timeouts that could not run while the old process had the gossip port.
func (w *World) takeOver(now mono.Time) {
	w.cluster.beginRejoin(now)
	if w.censusBy == never {
		w.censusBy = now.Add(censusWait)
	}
	for _, p := range w.pools {
		p.majorityWaitEnd = now.Add(core.MajorityWait)
	}
	w.rebuildWithSameInputs(now)
}

// beginRejoin starts the wait for the peers, once the replaced process has left gossip.
func (c *clusterState) beginRejoin(now mono.Time) {
	c.replacing = false
	c.rejoinBy = now.Add(rejoinTimeout)
	for key := range c.reported {
		c.reported[key] = c.rejoinBy // the peers' reports may take until then
	}
}

// isRejoining reports whether this process has just replaced another, and expects to reach its peers
// soon. They may reach a node that this balancer does not.
func (c *clusterState) isRejoining(now mono.Time) bool {
	if (!c.replacing && now >= c.rejoinBy) || len(c.balancers) > 1 || !c.missesVoter() {
		return false
	}
	if !c.replacing {
		c.setTimer(c.rejoinBy)
	}
	return true
}

// updateMinority records in a pool's new view whether this balancer must not route its keys. Requests first wait for
// core.MajorityWait, because the cause may be an upgrade, and are then refused. It logs when the refusal begins and ends.
func (w *World) updateMinority(now mono.Time, p *pool, before *core.PoolView) {
	c := &w.cluster
	v := &p.view
	v.Minority = w.inMinority(now, p)
	if v.Minority && !before.Minority {
		p.majorityWaitEnd = now.Add(core.MajorityWait)
	}
	v.AwaitsMajority = v.Minority && (c.replacing || now < p.majorityWaitEnd)
	if v.AwaitsMajority && !c.replacing {
		c.setTimer(p.majorityWaitEnd)
	}
	switch refuses, refused := v.Minority && !v.AwaitsMajority, before.Minority && !before.AwaitsMajority; {
	case refuses == refused:
	case refused:
		w.log(slog.LevelInfo, "keys with strict owners are served again", slog.String("pool", string(p.conf.ID)))
	case c.lacksFirstTables():
		w.log(slog.LevelWarn, "started without state: keys with strict owners are refused until another balancer is reached. To start the first one alone, leave out gossip.join and gossip.seeds",
			slog.String("pool", string(p.conf.ID)))
	default:
		w.log(slog.LevelError, "this balancer has neither a majority nor the lease: keys with strict owners are refused", slog.String("pool", string(p.conf.ID)))
	}
}
