package control

// Most pools are quiet most of the time: their nodes are healthy and have no requests. A tick skips
// the quiet nodes, and Loop stops ticking while the whole World is quiet.

// QuietUntil returns the time before which a Tick has no effect, unless there is an event or a
// request first. It returns 0 if ticks are needed now.
func (w *World) QuietUntil() int64 {
	if !w.quiet {
		return 0
	}
	return min(w.cluster.timer, w.nextDrainEnd)
}

// isQuiet reports whether further ticks would change nothing. It is called at the end of a tick.
func (w *World) isQuiet() bool {
	c := &w.cluster
	if w.cfg == nil || c.condition != (Condition{}) || len(c.suspects) > 0 || w.reportsPending || len(w.removedPools) > 0 || !w.loads.Resting() {
		return false
	}
	for _, p := range w.pools {
		if !p.isQuiet() || len(p.allNodes) > len(p.nodes) {
			return false
		}
		for _, n := range p.nodes {
			if n.listed && !w.isQuietNode(p, n) {
				return false
			}
		}
	}
	return true
}

// isQuiet reports whether the pool's view and facts are current and will stay so. A pool with moves
// is never quiet, because its planner has timers of its own.
func (p *pool) isQuiet() bool { return p.mover == nil && !p.stale && p.facts != nil && !p.urgent }

// isQuietNode reports whether n is in full service, with nothing left over from a failure.
func (w *World) isQuietNode(p *pool, n *node) bool {
	return n.health.Steady() && !n.dead && !n.serving && n.via == nil && n.failure.kept == "" && n.live.Lost.Load() == 0 &&
		n.lastReach == n.reach(p) && !w.cluster.isSuspect(nodeKey{p.conf.ID, n.conf.ID})
}
