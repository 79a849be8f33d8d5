package moves

import (
	"slices"

	"roost/internal/core"
)

// A step is built in this order, so that the more urgent moves get the nodes' credit first (pace.go):
//
//  1. The groups of dead and closed nodes are recorded at their successors (failure.go), and slots that were not
//     empty after all are taken back (tentative.go).
//  2. Moved groups that are no longer remembered lose their exceptions.
//  3. Empty slots go to the nodes that should get new groups (empty.go), and a crowded table grows (crowded.go).
//     With MoveSettings.WhenIdle, the step ends here.
//  4. Groups leave the nodes that are draining (drain.go) or short of memory (memory.go). With
//     MoveSettings.WhenRequired, they leave the latter only during a rebalance.
//  5. Displaced groups return to their nodes (returns.go).
//  6. If no return is pending, a rebalance continues (rebalance.go).

// Scope selects the kinds of move that a step may make in addition to drains.
type Scope struct {
	Relieve bool // relieve nodes that are short of memory, and return displaced groups
	Even    bool // continue a rebalance
}

// Next returns the next step, and whether the nodes are as even as the planner can make them. Call
// Observe before each call.
func (p *Planner) Next(scope Scope) (step Step, even bool) {
	p.step = p.Keep(p.pool.Table)
	if p.now < p.nextAt {
		return p.step, false
	}
	step, even = p.plan(scope)
	if wait := p.stepEvery(); wait > StepEvery && len(step.Slots)+len(step.Keys) > 0 {
		p.nextAt = p.now.Add(wait - StepEvery/2)
	}
	return step, even
}

func (p *Planner) plan(scope Scope) (step Step, even bool) {
	p.expireExceptions()
	p.moveEmptySlots()
	p.step.SlotBits = p.growTo(scope)
	if p.pool.Settings.WhenIdle {
		return p.step, scope.Even
	}
	if p.step.SlotBits != 0 && p.mixesSleepers() {
		return p.step, false // divide the slots first
	}
	if p.awaitsEarlierSteps() {
		return p.step, false
	}
	p.renewLimits()
	mayShed := scope.Relieve && (scope.Even || p.pool.Settings.Rebalances())
	shedding := false
	for _, n := range p.nodes {
		switch {
		case n.Draining:
			p.drain(n)
		case mayShed:
			shedding = p.relieve(n) || shedding
		case p.pool.Settings.WhenRequired:
			n.owed = 0
		}
	}
	returning := scope.Relieve && p.returnGroups()
	even = scope.Even && !returning && p.evenOut()
	mustGoOn := shedding && p.pool.Settings.WhenRequired // the end of the rebalance would end the shedding
	return p.step, even && !mustGoOn
}

func (p *Planner) expireExceptions() {
	for k, u := range p.keys {
		if !u.occupied() && p.now.Sub(u.seenAt) >= keepException {
			p.step.Keys[k] = core.NoNode
		}
	}
}

// move adds the move of from.units[i] to the step.
func (p *Planner) move(from *node, i int, to *node) *unit {
	u := from.units[i]
	p.assign(u, to)
	to.expected += memoryFor(u, from, to)
	from.units = slices.Delete(from.units, i, i+1)
	from.load -= u.size
	to.load += u.size
	to.credit -= float64(u.size)
	to.sentAt = p.now
	return u
}

func (p *Planner) assign(u *unit, to *node) {
	u.appearedAt = 0 // this move must not be taken back
	if u.key != 0 {
		p.step.Keys[u.key] = to.ref
	} else {
		p.step.Slots[u.slot] = to.ref
	}
}
