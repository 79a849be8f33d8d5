package moves

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

const (
	// moveCooldown is the cooldown of a group after an optional move.
	moveCooldown = time.Minute
	// minPerMinute is the floor of the per-minute limit on moved connections. A small fleet needs
	// no such protection.
	minPerMinute = 1000
	// maxStepDelay is the longest that a step waits for the connections of earlier steps to move.
	// Without a limit, unrelated connections could delay steps forever.
	maxStepDelay = 5 * time.Second
)

// Scope selects the kinds of move that a step may make in addition to drains.
type Scope struct {
	Relieve bool // relieve nodes that are short of memory, and return displaced groups
	Even    bool
}

type batch struct {
	at    mono.Time
	conns int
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
	for k, u := range p.keys {
		if !u.occupied() && p.now.Sub(u.seenAt) >= keepException {
			p.step.Keys[k] = core.NoNode
		}
	}
	p.moveEmptySlots()
	p.step.SlotBits = p.growTo(scope)
	if p.pool.Settings.WhenIdle {
		return p.step, scope.Even
	}
	if p.step.SlotBits != 0 && p.mixesSleepers() {
		return p.step, false // divide the slots first
	}
	rate, passed := p.pool.Settings.Rate, p.now.Sub(p.lastAt)
	if c := &p.pool.Census; c.Strays+c.Waiting > rate*max(1, p.receivers()) && passed < maxStepDelay {
		return p.step, false
	}
	p.lastAt = p.now
	p.recent = slices.DeleteFunc(p.recent, func(b batch) bool { return p.now.Sub(b.at) >= time.Minute })
	for _, n := range p.nodes {
		n.credit = min(n.credit+float64(rate)*passed.Seconds(), float64(rate)*p.stepEvery().Seconds())
	}
	for _, n := range p.nodes {
		if n.Draining {
			p.drain(n)
		} else if scope.Relieve {
			p.relieve(n)
		}
	}
	returning := scope.Relieve && p.returnGroups()
	return p.step, scope.Even && !returning && p.evenOut()
}

// receivers counts the nodes that received groups in the last step.
func (p *Planner) receivers() (count int) {
	for _, n := range p.nodes {
		if n.sentAt == p.lastAt {
			count++
		}
	}
	return count
}

// drain moves a node's connected groups to their homes, or else to the least loaded other node. The
// largest go first, so that small ones fill the gaps. Sleeping groups leave when the node is
// closed.
func (p *Planner) drain(from *node) {
	for i := len(from.units) - 1; i >= 0; i-- {
		to := p.leastLoaded(func(n *node) bool { return n.open() && !n.Doubted && p.fits(from.units[i], from, n) })
		if p.canReturnHome(from.units[i]) {
			to = from.units[i].home
		}
		if to == nil {
			to = p.leastLoaded(func(n *node) bool { return !n.Doubted && n.Memory <= relieveAbove })
		}
		if to == nil {
			to = p.leastLoaded(func(*node) bool { return true })
		}
		if to == nil || !p.hasCredit(to, from.units[i]) {
			return
		}
		p.move(from, i, to)
	}
}

// hasCredit reports whether the rate limit allows moving a unit to a node now. A unit that takes
// more than a second to move needs the node's full credit and goes alone. Otherwise the engines
// might admit it ahead of the rest of a half-moved group.
func (p *Planner) hasCredit(to *node, u *unit) bool {
	rate := p.pool.Settings.Rate
	return to.credit > 0 && (u.size <= rate || to.credit >= float64(rate)*p.stepEvery().Seconds())
}

// leastLoaded returns the suitable node with the lowest load per weight among those that serve and
// are not draining, or nil.
func (p *Planner) leastLoaded(suitable func(*node) bool) (best *node) {
	for _, n := range p.nodes {
		if n.serves && !n.Draining && (best == nil || int64(n.load)*int64(best.weight) < int64(best.load)*int64(n.weight)) && suitable(n) {
			best = n
		}
	}
	return best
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
	if u.key != 0 {
		p.step.Keys[u.key] = to.ref
	} else {
		p.step.Slots[u.slot] = to.ref
	}
}

// charge counts an optional move against the per-minute limit.
func (p *Planner) charge(u *unit) {
	if len(p.recent) == 0 || p.recent[len(p.recent)-1].at != p.now {
		p.recent = append(p.recent, batch{at: p.now})
	}
	p.recent[len(p.recent)-1].conns += u.size
}

// capped reports whether the per-minute limit on moved connections has been reached.
func (p *Planner) capped() bool {
	moved := 0
	for _, b := range p.recent {
		moved += b.conns
	}
	return moved >= max(minPerMinute, p.total*int(p.pool.Settings.PerMinute)/100)
}
