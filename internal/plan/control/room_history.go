package control

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/catchup"
	"roost/internal/plan/tables/moves"
)

// A new process cannot observe sleeping groups or the original nodes of displaced groups. It gets
// that history from the previous process (Origin.Histories) and from the other balancers.

// newcomerFor is how long a balancer counts as new.
const newcomerFor = 15 * time.Second

// Histories returns the history of each pool that has groups, including connections that have just
// closed.
func (w *World) Histories(now mono.Time) (all []moves.History) {
	for _, p := range w.pools {
		if p.mover == nil {
			continue
		}
		if rests := p.mover.rests && p.live.Used.Load().IsEmpty(); !rests && !w.skipsObservation(now, p) {
			w.observeGroups(now, p, p.table)
		}
		if h, found := p.mover.History(now); found {
			all = append(all, h)
		}
	}
	return all
}

// historyWants lists the peers to fetch histories from, if a pool has groups: the peers that have become reachable. It skips
// peers without a configuration, which have not restored their own history yet.
func (w *World) historyWants() (wants []catchup.Want) {
	c := &w.cluster
	for _, id := range c.balancers {
		if p := c.peers[id]; p.historyWanted && c.hasState(p) && p.state.Config != "" && w.hasGroups {
			wants = append(wants, catchup.Want{Subject: string(id), From: []core.MemberID{id}})
		}
	}
	return wants
}

// receiveHistories stores a peer's histories for the planners. Only a newly started process accepts
// the displaced groups. A process that has run longer saw the moves itself, and the peer may have
// been cut off and mistaken working nodes for failed ones.
func (w *World) receiveHistories(now mono.Time, e HistoriesReceived) {
	from := w.cluster.peers[e.From]
	if from == nil {
		return
	}
	from.noteHistoriesFetched()
	for _, h := range e.Pools {
		if now.Sub(w.startedAt) >= newcomerFor {
			h.Displaced = nil
		}
		from.setHistory(h)
		if p := w.poolOf(h.Pool); p != nil && p.mover != nil {
			p.mover.reported = false
		}
	}
}

// restoreHistories gives a pool's planner the histories that were saved or received for it.
func (w *World) restoreHistories(pool core.PoolID, m *mover) {
	c := &w.cluster
	for _, id := range c.balancers {
		p := c.peers[id]
		for _, h := range p.histories {
			if h.Pool == pool && (id == c.self.ID || p.state == State{} || p.state.Store == c.store) {
				m.Restore(h)
			}
		}
	}
}

func (w *World) dropHistories(pool core.PoolID) {
	for _, id := range w.cluster.balancers {
		w.cluster.peers[id].dropHistory(pool)
	}
}
