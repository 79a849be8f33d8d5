package moves

import (
	"slices"
	"time"

	"roost"
)

const (
	// restTime is how long a group stays after a move that could have waited.
	restTime = time.Minute
	// minPerMinute is how many connections may move in a minute in any case: a small fleet need not be spared.
	minPerMinute = 1000
	// maxHoldUp is how long steps wait for connections of earlier ones. Others may keep the nodes busy for ever.
	maxHoldUp = 5 * time.Second
)

// Scope says what a step may do beside drains.
type Scope struct {
	Relieve bool // nodes that are short of memory, and return groups to nodes that are back
	Even    bool
}

type batch struct {
	at    int64
	conns int
}

// Next returns the next step, and whether the nodes are as even as it can make them. Observe must be called before each.
func (p *Planner) Next(scope Scope) (step Step, even bool) {
	p.step = p.Keep(p.pool.Table)
	for k, u := range p.keys {
		if !u.occupied() && p.now-u.seenAt >= int64(keepException) {
			p.step.Keys[k] = roost.NoNode
		}
	}
	p.moveEmptySlots()
	p.step.SlotBits = p.growTo()
	if p.pool.Settings.WhenIdle {
		return p.step, scope.Even
	}
	rate, passed := p.pool.Settings.Rate, time.Duration(p.now-p.lastAt)
	if c := &p.pool.Census; c.Strays+c.Waiting > rate*max(1, p.receivers()) && passed < maxHoldUp {
		return p.step, false
	}
	p.lastAt = p.now
	p.recent = slices.DeleteFunc(p.recent, func(b batch) bool { return p.now-b.at >= int64(time.Minute) })
	for _, n := range p.nodes {
		n.credit = min(n.credit+float64(rate)*passed.Seconds(), float64(rate)*StepEvery.Seconds())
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

// receivers counts the nodes that the last step sent something to.
func (p *Planner) receivers() (count int) {
	for _, n := range p.nodes {
		if n.sentAt == p.lastAt {
			count++
		}
	}
	return count
}

// drain gives a node's connected groups to their homes, or else to the least loaded of the others. The largest go first, so that small
// ones fill the gaps. Sleeping groups leave when the node is closed.
func (p *Planner) drain(from *node) {
	for i := len(from.units) - 1; i >= 0; i-- {
		to := p.leastLoaded(func(n *node) bool { return n.open() && !n.Doubted && p.fits(from.units[i], from, n) })
		if p.homeTakes(from.units[i]) {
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

// hasCredit reports whether a node may be sent a unit now. One that takes over a second goes alone: in the engines' order it might come
// before the rest of a group that has half left.
func (p *Planner) hasCredit(to *node, u *unit) bool {
	rate := p.pool.Settings.Rate
	return to.credit > 0 && (u.size <= rate || to.credit >= float64(rate)*StepEvery.Seconds())
}

// leastLoaded returns nil if no node that serves and stays is suitable.
func (p *Planner) leastLoaded(suitable func(*node) bool) (best *node) {
	for _, n := range p.nodes {
		if n.serves && !n.Draining && (best == nil || int64(n.load)*int64(best.weight) < int64(best.load)*int64(n.weight)) && suitable(n) {
			best = n
		}
	}
	return best
}

// move adds the i-th unit of a node to the step.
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

// charge counts a move that could have waited.
func (p *Planner) charge(u *unit) {
	if len(p.recent) == 0 || p.recent[len(p.recent)-1].at != p.now {
		p.recent = append(p.recent, batch{at: p.now})
	}
	p.recent[len(p.recent)-1].conns += u.size
}

// capped reports whether as many connections as allowed have moved in the last minute.
func (p *Planner) capped() bool {
	moved := 0
	for _, b := range p.recent {
		moved += b.conns
	}
	return moved >= max(minPerMinute, p.total*p.pool.Settings.PerMinute/100)
}
