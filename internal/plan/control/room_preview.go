package control

import (
	"fmt"
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/moves"
	"roost/internal/plan/tables/preview"
)

// inventory returns a copy of the state of a pool's groups. It is empty if the pool has no moves.
func (w *World) inventory(id core.PoolID) *moves.Inventory {
	p := w.poolOf(id)
	if p == nil || p.mover == nil {
		return &moves.Inventory{}
	}
	return p.mover.Inventory()
}

// rebalanceFork is a copy of the state needed to try a rebalance. It shares no mutable data with the World.
type rebalanceFork struct {
	now     mono.Time
	planner moves.Planner
	pool    moves.Pool
	names   core.GroupNames
	err     error // why there is no preview
}

func (w *World) forkRebalance(now mono.Time, id core.PoolID) *rebalanceFork {
	if err := w.checkRebalance(id); err != nil {
		return &rebalanceFork{err: err}
	}
	if now < w.censusBy {
		return &rebalanceFork{err: &core.ChangeError{Code: core.CodeShuttingDown, Text: fmt.Sprintf("the connections of pool %q are not counted yet: try again in a moment", id)}}
	}
	p := w.poolOf(id)
	m := *p.mover // groupsUnder caches its sum in the mover
	return &rebalanceFork{now: now, planner: p.mover.Clone(), pool: w.groupsUnder(p, &m, p.table), names: w.groupNames}
}

// checkRebalance returns the reason why a pool cannot be rebalanced, or nil.
func (w *World) checkRebalance(id core.PoolID) *core.ChangeError {
	switch p := w.poolOf(id); {
	case p == nil:
		return &core.ChangeError{Code: core.CodeNoPool, Text: fmt.Sprintf("there is no pool %q", id)}
	case p.mover == nil:
		return &core.ChangeError{Code: core.CodeBadChange, Text: fmt.Sprintf("cannot rebalance pool %q: it needs the owner setting, with moves enabled", id)}
	}
	return nil
}

// try plays the rebalance. It does not use the World, so it may run on any goroutine.
func (f *rebalanceFork) try(canceled func() bool) (*preview.Rebalance, error) {
	if f.err != nil {
		return nil, f.err
	}
	f.planner.Observe(f.now, f.pool)
	r := &preview.Rebalance{Groups: f.planner.Inventory().Groups(f.names), Dead: f.pool.Dead, Settings: f.pool.Settings}
	r.Underway = slices.ContainsFunc(f.planner.Loads(), func(n core.NodeLoad) bool {
		ref := slices.IndexFunc(f.pool.Table.Roster, func(r core.RosterNode) bool { return r.ID == n.ID })
		return n.Returning > 0 || (n.Groups > 0 && f.pool.Nodes[ref].Draining)
	})
	r.After, r.Complete = f.planner.Forecast(canceled)
	return r, nil
}
