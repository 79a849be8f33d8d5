package control

import (
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Most pools are quiet most of the time: their nodes are healthy and have no requests. A tick skips
// the quiet pools, and Loop stops ticking while the whole World is quiet.

// activity tracks the pools that a tick must examine. The zero value selects all pools.
type activity struct {
	known   bool    // no event has changed pools since busy was computed
	busy    []*pool // the pools with pool.busy set
	watches []watch
	uses    []useWatch
	restEnd mono.Time // no later than the first RestsUntil of a quiet pool
}

// watch detects new outcomes of a node's requests. Comparing a list of these is much faster than
// visiting every pool.
type watch struct {
	live     *core.Live
	outcomes uint64
	pool     *pool
}

// useWatch detects the first keys of a pool with groups.
type useWatch struct {
	used *core.KeyRangeSet
	pool *pool
}

// outcomes returns a number that grows with each outcome. A request whose host stops acknowledging
// data is counted as a failed connect before it ends.
func (c counters) outcomes() uint64 { return c.requests + c.connectFail }

func (a *activity) add(p *pool) {
	if p.mover != nil {
		p.mover.rests = false
	}
	if !p.busy {
		p.busy = true
		a.busy = append(a.busy, p)
	}
}

// busyPools returns the pools that may not be quiet.
func (w *World) busyPools() []*pool {
	if !w.activity.known {
		return w.pools
	}
	return w.activity.busy
}

// findBusyPools adds the pools that have had requests to the busy ones. It begins a tick.
func (w *World) findBusyPools(now mono.Time) {
	a := &w.activity
	if !a.known {
		*a = activity{known: true, watches: make([]watch, 0, len(a.watches)), restEnd: never}
		for _, p := range w.pools {
			p.busy = false
			a.add(p)
			if p.mover != nil {
				a.uses = append(a.uses, useWatch{p.live.Used.Load(), p})
			}
			for _, n := range p.nodes {
				a.watches = append(a.watches, watch{n.live, n.counters.outcomes(), p})
			}
		}
	}
	if now >= a.restEnd {
		a.endRests(now)
	}
	for _, u := range a.uses {
		if !u.used.IsEmpty() {
			a.add(u.pool)
		}
	}
	for i := range a.watches {
		w := &a.watches[i]
		if n := readCounters(w.live).outcomes(); n != w.outcomes || !w.live.Samples.Empty() || w.live.HasTrouble() { // an abandoned request is only a sample
			w.outcomes = n
			a.add(w.pool)
		}
	}
}

// endRests adds the pools in which a sleeping group expires.
func (a *activity) endRests(now mono.Time) {
	a.restEnd = never
	for _, u := range a.uses {
		if end := u.pool.mover.RestsUntil(); now >= end {
			a.add(u.pool)
		} else {
			a.restEnd = min(a.restEnd, end)
		}
	}
}

// dropQuietPools removes the quiet pools from the busy ones. It ends a tick.
func (w *World) dropQuietPools() {
	w.activity.busy = slices.DeleteFunc(w.activity.busy, func(p *pool) bool {
		p.busy = !w.isQuietPool(p)
		if !p.busy && p.mover != nil {
			w.activity.restEnd = min(w.activity.restEnd, p.mover.RestsUntil())
		}
		return !p.busy
	})
}

// QuietUntil returns the time before which a Tick has no effect, unless there is an event or a
// request first. It returns 0 if ticks are needed now.
func (w *World) QuietUntil() mono.Time {
	c := &w.cluster
	switch {
	case w.cfg == nil, c.condition != Condition{}:
		return 0 // starting or stopping
	case !w.activity.known, len(w.activity.busy)+len(w.removedPools)+len(w.census)+len(w.transfers)+len(c.reported) > 0:
		return 0
	case w.reportsPending, w.groupsPending, !w.loads.Resting():
		return 0 // peers await a message
	}
	return min(c.timer, w.nextDrainEnd, w.activity.restEnd)
}

// groupsRest reports whether ticks would change neither the groups of p nor their pace.
func (w *World) groupsRest(p *pool) bool {
	published := &w.cluster.peers[w.cluster.self.ID].groups
	return p.mover.rests && !p.view.Pace.Paused && p.view.Tentative == nil && !published.has(p.conf.ID)
}

// isQuietPool reports whether ticks would not change p.
func (w *World) isQuietPool(p *pool) bool {
	if p.mover != nil && !w.groupsRest(p) {
		return false
	}
	return !p.needsUpdate() && len(p.allNodes) == len(p.nodes) &&
		!slices.ContainsFunc(p.nodes, func(n *node) bool { return n.listed && !w.isQuietNode(p, n) })
}

func (p *pool) needsUpdate() bool { return p.stale || p.confirmed || p.facts == nil || p.urgent }

// isQuietNode reports whether n is in full service, with nothing left over from a failure.
func (w *World) isQuietNode(p *pool, n *node) bool {
	isSteady := n.health.Steady() && n.trouble == nil && n.outlier.Steady()
	isAgreedAlive := !n.dead && !n.reported.serving && n.via == nil && !n.outage.HasFailedForAll()
	keepsAll := n.live.Lost.Load() == 0 && p.view.Nodes[n.ref].Dismissed == nil
	if !isSteady || !isAgreedAlive || !keepsAll {
		return false
	}
	return n.reported.reach == n.reach(p) && !w.cluster.isReported(nodeKey{p.conf.ID, n.conf.ID})
}
