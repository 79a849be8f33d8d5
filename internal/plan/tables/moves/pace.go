package moves

import (
	"slices"
	"time"

	"roost/internal/core/mono"
)

// These limits keep moves from overloading the nodes:
//
//  1. A step waits while the connections of earlier steps need more than a second to move.
//  2. Each node earns credit at MoveSettings.Rate, and saves at most the credit for one step. Every connection that is
//     moved to the node costs credit, whatever the cause.
//  3. Rebalances and moves that free memory share the limit MoveSettings.PerMinute.
//  4. A group has a cooldown after such a move.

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

type batch struct {
	at    mono.Time
	conns int
}

// awaitsEarlierSteps reports whether the next step must wait, because the connections of earlier steps need more than a
// second to move (rule 1). The wait ends after maxStepDelay.
func (p *Planner) awaitsEarlierSteps() bool {
	backlog := p.pool.Census.Strays + p.pool.Census.Waiting
	return backlog > p.pool.Settings.Rate*max(1, p.receivers()) && p.now.Sub(p.lastAt) < maxStepDelay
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

// renewLimits adds the credit that each node has earned since the last step, and drops moves older than a minute from
// the per-minute limit (rules 2 and 3).
func (p *Planner) renewLimits() {
	passed := p.now.Sub(p.lastAt)
	p.lastAt = p.now
	p.recent = slices.DeleteFunc(p.recent, func(b batch) bool { return p.now.Sub(b.at) >= time.Minute })
	for _, n := range p.nodes {
		n.credit = min(n.credit+float64(p.pool.Settings.Rate)*passed.Seconds(), p.fullCredit())
	}
}

func (p *Planner) fullCredit() float64 {
	return float64(p.pool.Settings.Rate) * p.stepEvery().Seconds()
}

// hasCredit reports whether the rate limit allows moving a unit to a node now. A unit that takes
// more than a second to move needs the node's full credit and goes alone. Otherwise the engines
// might admit it ahead of the rest of a half-moved group.
func (p *Planner) hasCredit(to *node, u *unit) bool {
	return to.credit > 0 && (u.size <= p.pool.Settings.Rate || to.credit >= p.fullCredit())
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

func (p *Planner) inCooldown(u *unit) bool { return p.now < u.cooldownUntil }
