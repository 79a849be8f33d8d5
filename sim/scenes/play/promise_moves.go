package play

import "roost/sim/scenes/scene"

// No needless move: a session, room or tenant stays on a node that has its state, unless the manual's table or an operator moves it.

// verdictLasts is how long a node may still be out after its failure: the manual's first ejection, and two checks.
const verdictLasts = 15

func (o *observer) checkMove(t *try) {
	from, to := t.holder, t.server
	if !t.succeeded || from == nil || from != t.user.process || to.node == from.node || to.node.isSpare {
		return
	}
	if !o.mayMove(t.user, from, to) {
		o.violate(NoMove, o.exceptionForMove(t.user), "key %d has moved to n%d from n%d, which it had used from %.1f to %.1f s",
			t.key, to.node.number, from.node.number, t.user.movedAt, t.user.servedAt)
	}
}

func (o *observer) mayMove(u *user, from, to *process) bool {
	if o.Scene.Kind == scene.Tenants { // their grace outlasts the scene
		return from.node.leaving
	}
	forfeitedAt := o.historyOf(from.node).forfeitedAt
	if !from.alive() || from.closing || (forfeitedAt > 0 && forfeitedAt+verdictLasts > u.servedAt) {
		return true
	}
	// Rooms return to a node that has lost them.
	return o.Scene.Kind == scene.Rooms && o.historyOf(to.node).forfeitedAt > 0
}
