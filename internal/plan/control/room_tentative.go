package control

import (
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/moves"
)

// This file connects the tentative slots of the planner (moves/tentative.go) to the views and to the other balancers.

// ownChange identifies a table that this balancer has planned, and the one from which it was built.
type ownChange struct {
	before, after core.Digest
	plannedAt     mono.Time
}

func (c *ownChange) is(before, after *core.Table) bool {
	return c.before == before.Digest && c.after == after.Digest
}

// noteOwnChange records a table that this balancer has planned. With a shared store, it takes effect only later.
func (b *tableBase) noteOwnChange(now mono.Time, t *core.Table) {
	if b.groups == nil || b.current == nil || t.Digest == b.current.Digest {
		return
	}
	if own := &b.groups.ownChange; !own.is(b.current, t) {
		*own = ownChange{before: b.current.Digest, after: t.Digest, plannedAt: now}
	}
}

// beginTentative tells the planner that t replaces the pool's table. It must be called before the pool gets t.
func (w *World) beginTentative(now mono.Time, p *pool, t *core.Table) {
	m := p.mover
	if m == nil || p.table == nil {
		return
	}
	change := moves.Change{Before: p.table, After: t, Dead: p.view.Liveness, ReportEvery: w.groupsGap}
	if m.ownChange.is(p.table, t) {
		change.PlannedAt = m.ownChange.plannedAt
		m.ownChange = ownChange{}
	}
	if m.NoteChange(now, change) {
		m.reportAt = now.Add(moves.ReportTentativeAfter)
	}
}

func (p *pool) tentative(now mono.Time) *core.Tentative {
	if p.mover == nil {
		return nil
	}
	return p.mover.Tentative(now)
}

// hurryCensus lifts the pause between Groups messages once after slots have become tentative. In a large pool, that pause is
// longer than the leader can wait.
func (w *World) hurryCensus(now mono.Time, m *mover) {
	if m.reportAt != 0 && now >= m.reportAt {
		m.reportAt = 0
		w.nextGroups = 0
	}
}
