package moves

import (
	"math"
	"slices"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

// A forecast plays a rebalance on a clone of the planner, under these assumptions:
//
//  1. No client connects or leaves, and connections follow each step at once.
//  2. A node's memory changes as the planner itself expects (memory.go).
//  3. The limits on the pace only delay moves. A large pool therefore moves faster than configured, which
//     saves observations.

const (
	// forecastSteps is the number of steps in which a forecast may move all connections of a pool.
	forecastSteps = 16
	// maxForecastSteps ends a forecast that does not converge.
	maxForecastSteps = 64
)

// Forecast returns the table at the end of a rebalance that starts now. complete is false if the rebalance
// had not ended after maxForecastSteps, or when canceled returned true. Forecast modifies p, so call it on a clone.
func (p *Planner) Forecast(canceled func() bool) (t *core.Table, complete bool) {
	pool := p.pool
	pool.Census.Strays = 0
	pool.Census.Waiting = 0
	pool.Settings.PerMinute = math.MaxUint8
	rate := pool.Settings.Rate
	for range maxForecastSteps {
		if canceled() {
			break
		}
		pool.Settings.Rate = max(rate, int(float64(p.total)/forecastSteps/p.stepEvery().Seconds()))
		p.pool.Settings = pool.Settings
		p.EndFilling()
		before := p.nodeLoads()
		step, even := p.Next(Scope{Relieve: true, Even: true})
		next := place.Divide(place.Move(pool.Table, step.Slots, step.Keys), step.SlotBits)
		if even {
			return next, true
		}
		if next.SlotBits != pool.Table.SlotBits {
			pool.Census.Slots = p.countsAfterGrowth(next)
		}
		pause := p.stepEvery()
		if next == pool.Table {
			pause = steadyAfter // the planner waits for a node or for a limit
		}
		pool.Table = next
		pool.Nodes = p.nodesAfterStep(before)
		p.smallMoves = nil
		p.moved = nil
		p.Observe(p.now.Add(pause), pool)
	}
	return pool.Table, false
}

func (p *Planner) nodeLoads() []int {
	loads := make([]int, len(p.nodes))
	for i, n := range p.nodes {
		loads[i] = n.load
	}
	return loads
}

// nodesAfterStep returns the nodes with the memory use that they would report after the step just
// planned (rule 2). before holds their loads before that step.
func (p *Planner) nodesAfterStep(before []int) []Node {
	nodes := slices.Clone(p.pool.Nodes)
	for i, n := range p.nodes {
		if n.load < before[i] {
			nodes[i].Memory *= float64(n.load) / float64(before[i])
		}
		nodes[i].Memory += n.expected
		n.expected = 0
	}
	return nodes
}

// countsAfterGrowth returns the counts by slot that the balancers would report for the larger table t.
func (p *Planner) countsAfterGrowth(t *core.Table) []uint32 {
	slotBits := min(t.SlotBits, core.CoarseRangeBits)
	counts := make([]uint32, 1<<slotBits)
	for g := range p.sharedInventory().Groups(nil) {
		counts[g.Hash>>(64-slotBits)] += uint32(g.Connections)
	}
	return counts
}
