package moves

import (
	"maps"
	"slices"
	"time"

	"roost/internal/core/mono"
)

// maxSkip is the longest time without an observation of a pool in use. It may delay the expiry of groups and exceptions.
const maxSkip = time.Minute

// Skip replaces a call of Observe and returns true if a large or unused pool is unchanged and no short timeout
// is pending. If the last step was empty, the next step would then be empty too, except in a rebalance.
func (p *Planner) Skip(now mono.Time, pool Pool) bool {
	if !p.MaySkip(now) || !p.pool.equal(&pool) {
		return false
	}
	p.skippedAt = now
	return true
}

// MaySkip reports whether Skip would accept an unchanged pool.
func (p *Planner) MaySkip(now mono.Time) bool {
	if now < p.restsUntil {
		return true
	}
	return len(p.seen) > smallPool && now.Sub(p.now) < min(maxSkip, p.ageStep()) && p.isSettled()
}

// RestsUntil returns the time before which an unchanged pool needs no call at all, not even of Skip. It returns
// 0 if the pool is in use.
func (p *Planner) RestsUntil() mono.Time { return p.restsUntil }

// endOfRest returns when the first sleeping group or exception of an unused pool expires.
func (p *Planner) endOfRest() mono.Time {
	c := &p.pool.Census
	if inUse := p.total+c.Waiting+len(c.Nodes)+len(c.Ranges) > 0; inUse || !p.isSettled() {
		return 0
	}
	end := mono.Never
	for _, s := range p.seen {
		end = min(end, s.at.Add(p.pool.Settings.Remember))
	}
	for _, u := range p.keys {
		if !u.occupied() {
			end = min(end, u.seenAt.Add(keepException))
		}
	}
	return end
}

// unchangedUntil returns the last time before now at which the pool was as last observed.
func (p *Planner) unchangedUntil(now mono.Time) mono.Time {
	if p.restsUntil != 0 {
		return max(p.skippedAt, now.Add(-StepEvery))
	}
	return p.skippedAt
}

// isSettled reports whether no short timeout is pending.
func (p *Planner) isSettled() bool {
	unsettled := func(n *node) bool { return p.inTransition(n) || p.awaitsMoves(n) }
	return !p.reconnecting && p.now >= p.nextAt && !slices.ContainsFunc(p.nodes, unsettled)
}

// inTransition reports whether time alone may change the state of a node.
func (p *Planner) inTransition(n *node) bool {
	becomingSteady := n.healthy() && !p.steady(n)
	outageEnding := n.outage != "" && n.outageAt != p.now
	reportsLag := n.expected != 0 || p.justFailed(n)
	return becomingSteady || outageEnding || reportsLag
}

// awaitsMoves reports whether groups may leave or reach the node as soon as the limits allow.
func (p *Planner) awaitsMoves(n *node) bool {
	needsMemory := n.short && !p.pool.Settings.WhenRequired
	shedding := len(n.units) > 0 && (n.Draining || needsMemory)
	awaitsShare := n.arrived && n.open()
	return shedding || awaitsShare || n.returning > 0
}

func (p *Pool) equal(o *Pool) bool {
	sameSettings := p.Settings == o.Settings && p.Raw == o.Raw
	sameNodes := p.Table == o.Table && slices.Equal(p.Nodes, o.Nodes) && slices.Equal(p.Dead.Dead, o.Dead.Dead)
	if !sameSettings || !sameNodes {
		return false
	}
	return p.Census.Equal(o.Census) && maps.Equal(p.Census.Names, o.Census.Names)
}
