package control

import (
	"context"
	"slices"
	"time"

	"roost"
	"roost/internal/plan/moves"
)

// A new process cannot observe groups that are asleep, or where displaced groups came from. It gets that history from the process
// before it (Origin.Histories) and from the other balancers.

// Histories is what a balancer sends to those that it has just begun to hear.
type Histories struct {
	For   []roost.Incarnation `json:"For"` // gossip repeats a member's last message to later processes, for which it is out of date
	Pools []moves.History     `json:"Pools"`
}

// newcomerFor is how long a balancer counts as new. It stays among the receivers of histories that long, in case a later message
// replaces the one meant for it.
const newcomerFor = 15 * time.Second

// Histories returns the history of each pool that has groups, for the next process.
func (l *Loop) Histories(ctx context.Context) ([]moves.History, error) {
	return read(ctx, l, func(w *World) []moves.History { return w.Histories(l.now()) })
}

// Histories returns the history of each pool that has groups, including the connections that ended a moment ago.
func (w *World) Histories(now int64) (all []moves.History) {
	for _, p := range w.pools {
		if p.mover == nil {
			continue
		}
		w.observeGroups(now, p, p.table)
		if h, found := p.mover.History(); found {
			all = append(all, h)
		}
	}
	return all
}

func (w *World) tellHistories(now int64) {
	c := &w.cluster
	var h Histories
	for _, id := range c.balancers {
		if p := c.peers[id]; id != c.self.ID && now-p.since < int64(newcomerFor) {
			h.For = append(h.For, p.member.Incarnation)
		}
	}
	h.Pools = w.Histories(now)
	if len(h.For) > 0 && len(h.Pools) > 0 {
		w.do(Tell{h})
	}
}

// receiveHistories keeps a peer's histories for the planners. Only a new process takes the displaced groups: an older one has seen
// them move, and the peer may have been cut off, and have taken healthy nodes for dead.
func (w *World) receiveHistories(now int64, from *peer, h Histories) {
	if !slices.Contains(h.For, w.cluster.self.Incarnation) {
		return
	}
	from.histories = slices.Clone(h.Pools)
	for i := range from.histories {
		if now-w.startedAt >= int64(newcomerFor) {
			from.histories[i].Displaced = nil
		}
	}
}

// restoreHistories gives a pool's planner the histories that were saved or received for it.
func (w *World) restoreHistories(pool roost.PoolID, m *mover) {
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

func (w *World) dropHistories(pool roost.PoolID) {
	for _, id := range w.cluster.balancers {
		p := w.cluster.peers[id]
		if len(p.histories) > 0 {
			p.histories = slices.DeleteFunc(p.histories, func(h moves.History) bool { return h.Pool == pool })
		}
	}
}
