package control

import (
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/moves"
)

// This file connects the tentative slots of the planner (moves/tentative.go) to the views and to the other balancers.

// tableChange identifies a table and the one from which it was built.
type tableChange struct{ before, after core.Digest }

// noteOwnChange records a table that this balancer has planned. With a shared store, it takes effect only later.
func (b *tableBase) noteOwnChange(t *core.Table) {
	if b.groups != nil && b.current != nil && t.Digest != b.current.Digest {
		b.groups.ownChange = tableChange{b.current.Digest, t.Digest}
	}
}

// beginTentative tells the planner that t replaces the pool's table. It must be called before the pool gets t.
func (w *World) beginTentative(now mono.Time, p *pool, t *core.Table) {
	m := p.mover
	if m == nil || p.table == nil {
		return
	}
	isOwn := m.ownChange == tableChange{p.table.Digest, t.Digest}
	if m.NoteChange(now, moves.Change{Before: p.table, After: t, Dead: p.view.Liveness, IsOwn: isOwn, ReportEvery: w.groupsGap}) {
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
