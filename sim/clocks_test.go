package sim

import (
	"math"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/control"
	"roost/internal/plan/edits/replica"
)

// Each process has a monotonic clock with its own origin. The times of day agree, unless a fault sets one.

const (
	// firstDay is the time of day at the start of a history.
	firstDay = 1_800_000_000 * time.Second
	// drainDeadline is longer than any history, so no drain may reach it.
	drainDeadline  = 30 * time.Minute
	longestHistory = 5 * time.Minute
	largestStep    = 365 * 24 * time.Hour
)

// clock returns the monotonic time as the process reads it.
func (b *balancer) clock() mono.Time { return b.sim.now.Add(b.clockOrigin) }

func (b *balancer) offset() mono.Offset { return mono.Offset(firstDay + b.clockError - b.clockOrigin) }

// timeOfDay never returns the same time twice, so that changes in one instant have an order.
func (b *balancer) timeOfDay() time.Time {
	b.sim.clockReads++
	return b.offset().UTC(b.clock()).Add(time.Duration(b.sim.clockReads))
}

// noticeClockStep does what control.Loop does before each event.
func (b *balancer) noticeClockStep() {
	if offset := b.offset(); offset != b.knownOffset {
		b.knownOffset = offset
		b.step(control.ClockSet{Offset: offset})
	}
}

// planClockSteps sets the time of day of up to two balancers forward or back, by a second to a year, and
// corrects it before the faults end.
func (sim *simulation) planClockSteps(begin time.Duration) {
	rnd := sim.clockRnd
	between := func(from, to time.Duration) time.Duration { return from + time.Duration(rnd.Int64N(int64(to-from)+1)) }
	for range rnd.IntN(3) {
		b := sim.balancers[rnd.IntN(len(sim.balancers))]
		step := time.Duration(math.Pow(largestStep.Seconds(), rnd.Float64())) * time.Second
		// A drain that is misdated by a little less than its deadline would rightly end while the cluster must be idle.
		if step < drainDeadline && step > drainDeadline-longestHistory {
			step = drainDeadline
		}
		if rnd.IntN(2) == 0 {
			step = -step
		}
		at := between(begin, sim.end)
		lasts := between(0, sim.end-at)
		sim.after(at-time.Duration(sim.now), func() {
			if !b.clockWasWrong {
				sim.after(lasts, b.stepClock(step))
			}
		})
	}
}

// stepClock sets the time of day, and returns a function that corrects it as the manual says.
func (b *balancer) stepClock(step time.Duration) (correct func()) {
	b.sim.logf("the clock of %s steps by %v", b.id, step)
	b.clockError = step
	b.clockWasWrong = true
	b.sim.check.wrongClocks++
	return func() {
		b.sim.logf("the clock of %s is corrected", b.id)
		b.clockError = 0
		b.mend(step)
	}
}

// mend mends the balancer's edits, and retries until the result is stored.
func (b *balancer) mend(step time.Duration) {
	if b.store == nil && step > replica.MaxAhead {
		if !b.up || b.paused {
			b.sim.after(time.Second, func() { b.mend(step) })
			return
		}
		if _, _, err := b.ledger.Mend(); err != nil {
			b.sim.after(time.Second, func() { b.mend(step) })
			return
		}
		b.sim.logf("the edits of %s are mended", b.id)
	}
	b.clockWasWrong = false
	b.sim.check.wrongClocks--
}

// checkDeadlines fails if a drain has reached its deadline. A step during a drain is no excuse, but the deadline is a
// time of day, so the clocks must be right when it is written and when it is read.
func (c *checker) checkDeadlines(b *balancer, p *core.PoolView) {
	for i := range p.Nodes {
		n := &p.Nodes[i]
		hold, held := b.edits.Pools[p.ID].Holds[n.ID]
		if !held || n.AdminState != core.AdminDown || !n.Cut {
			continue
		}
		if !c.misdated[hold.Since] {
			c.fail("%s ends the drain of %s before its deadline", b.id, n.ID)
		}
	}
}

// noteDrains records the drains that a balancer with a wrong clock reads for the first time.
func (c *checker) noteDrains(b *balancer) {
	for id, pool := range b.edits.Pools {
		for node, hold := range pool.Holds {
			if b.clockError != 0 && b.drains[nodeKey{id, node}] != hold.Since {
				c.misdated[hold.Since] = true
			}
		}
	}
	if b.ready {
		clear(b.drains)
		for id, pool := range b.edits.Pools {
			for node, hold := range pool.Holds {
				b.drains[nodeKey{id, node}] = hold.Since
			}
		}
	}
}
