package control

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// A table that moves a room takes effect on each balancer at another moment. To keep the room from being open on
// two nodes, these steps are ordered:
//
//  1. Each balancer installs the table, and closes the room's connections. New requests for the room wait.
//  2. All reachable balancers report the table's epoch.
//  3. After storeTime, the requests go to the new owner.
//
// A balancer that does not report delays the requests by at most core.TransferWait. A failover needs no table, and does not wait.

// storeTime covers the tenth of a second in which an event loop notices a table, and the old owner's saving of the room.
const storeTime = 500 * time.Millisecond

// transfer is a change of a pool's table during which the requests for moved rooms still wait.
type transfer struct {
	core.Transfer
	pool   *pool
	epoch  core.Epoch
	endsAt mono.Time
}

// beginTransfer records the current owners of a pool with moves and long connections, so that requests wait if their room
// moves. It must be called before the pool gets its new table.
func (w *World) beginTransfer(now mono.Time, p *pool) {
	if p.mover == nil || p.view.Table == nil || !p.hasLongConnections() {
		return
	}
	until := now.Add(core.TransferWait)
	t := &transfer{Transfer: core.Transfer{Table: p.view.Table, Liveness: p.view.Liveness, Until: until}, pool: p, epoch: w.cluster.epoch(), endsAt: until}
	w.transfers = append(w.transfers, t)
}

// hasLongConnections reports whether any balancer has a long connection in a pool with moves.
func (p *pool) hasLongConnections() bool {
	return slices.ContainsFunc(p.nodes, func(n *node) bool { return n.live.Conns.Load() > 0 || p.mover.sum.Nodes[n.conf.ID] > 0 })
}

// advanceTransfers ends the transfers that are complete, and publishes each pool's oldest remaining transfer to the data path.
func (w *World) advanceTransfers(now mono.Time) {
	if len(w.transfers) == 0 {
		return
	}
	oldest := map[*pool]*core.Transfer{}
	for _, t := range w.transfers {
		if w.hasReachedAll(t) {
			t.endsAt = min(t.endsAt, now.Add(storeTime))
		}
		if now < t.endsAt && oldest[t.pool] == nil {
			oldest[t.pool] = &t.Transfer
		}
	}
	for _, t := range w.transfers {
		t.pool.live.Transfer.Store(oldest[t.pool])
	}
	w.transfers = slices.DeleteFunc(w.transfers, func(t *transfer) bool { return now >= t.endsAt })
}

func (w *World) hasReachedAll(t *transfer) bool {
	for peer := range w.cluster.partners(t.pool.conf.ID) {
		if peer.state.Epoch.Compare(t.epoch) < 0 {
			return false
		}
	}
	return true
}
