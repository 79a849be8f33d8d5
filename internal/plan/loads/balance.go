package loads

import (
	"math"

	"roost/internal/core"
)

// A remembered key stays on its node, so an imbalance can last as long as the keys do, for example
// after a rolling restart. A node that stays far above the others therefore gives up keys, one at a
// time. Package pick chooses a key whose body is at most Live.MoveUpTo bytes. Lower start factors cost cache hits in
// the replay of traces (bench/replay).
const (
	// lastingTicks is the time constant of the load by which an imbalance counts as lasting.
	lastingTicks = 20 * ticksPerSecond
	// leastGap is the least difference to another node, in requests, at which a move helps.
	leastGap = 1.5
	// smallestBound is the lowest value at which Live.MoveUpTo begins, in bytes, so that small keys move first.
	smallestBound = 1 << 10
	// The pause between two moves from a node is closeTicks divided by the difference to the least
	// loaded node, at most smoothTicks, times the number of balancers. Recent loads lag, so faster moves would overshoot.
	closeTicks = 4 * smoothTicks

	// A node begins to give up keys when its lasting load exceeds the start factors, and ends when its
	// recent load is within the stop factors. See exceeds.
	startHigh, startLow = 2, 0.3
	stopHigh, stopLow   = 1.2, 0.6
)

// shedding is the state of a node that may have to give up keys.
type shedding struct {
	lasting float64 // requests from all balancers, in flight or waiting, smoothed over lastingTicks
	active  bool
	pause   int // ticks until the next move
}

// extent holds the mean and the least of the nodes' loads, per unit of weight.
type extent struct{ mean, least float64 }

func (p *pool) extentOf(load func(*node) float64) extent {
	e := extent{least: math.Inf(1)}
	for i := range p.nodes {
		if weight := p.view.Nodes[i].EffectiveWeight; weight > 0 {
			e.mean += load(&p.nodes[i])
			e.least = min(e.least, load(&p.nodes[i])*core.WeightOne/float64(weight))
		}
	}
	e.mean *= core.WeightOne / float64(max(p.view.EffectiveWeight, 1))
	return e
}

// exceeds reports whether a load is above high times the mean. A node that is merely above the
// mean also counts if another is below low times the mean, as a new node in a large pool is.
func (e extent) exceeds(load, high, low float64) bool {
	return load-e.least >= leastGap && (load > high*e.mean || (load > e.mean && e.least < low*e.mean))
}

// balance decides which nodes give up keys.
func (p *pool) balance() {
	recentOf := func(n *node) float64 { return n.recent + n.elsewhere }
	lastingOf := func(n *node) float64 { return n.lasting }
	for i := range p.nodes {
		n := &p.nodes[i]
		n.lasting += (recentOf(n) - n.lasting) / float64(lastingTicks)
		if p.activeTicks == 0 && len(p.peers) == 0 {
			n.lasting = 0 // the pool rests, and takes no more samples
		}
	}
	recent := p.extentOf(recentOf)
	lasting := p.extentOf(lastingOf)
	for i := range p.nodes {
		n := &p.nodes[i]
		v := &p.view.Nodes[i]
		scale := core.WeightOne / float64(max(v.EffectiveWeight, 1))
		n.active = v.EffectiveWeight > 0 && recent.exceeds(recentOf(n)*scale, stopHigh, stopLow) &&
			(n.active || lasting.exceeds(n.lasting*scale, startHigh, startLow))
		gap := max(recentOf(n)*scale-recent.least, 1)
		n.offerMove(v.Live, min(int(float64(closeTicks)/gap), smoothTicks)*(1+len(p.peers)))
	}
}

// offerMove lets package pick move one more key off a node that is giving up keys, by making Live.MoveUpTo positive. pick negates
// the bound when a key has moved. pause is the number of ticks to wait after a move.
func (s *shedding) offerMove(l *core.Live, pause int) {
	bound := l.MoveUpTo.Load()
	switch {
	case !s.active:
		if bound != 0 {
			l.MoveUpTo.Store(0)
		}
	case bound > 0:
		s.pause = pause
	case s.pause > 0:
		s.pause--
	default: // begin below the last key that moved, in case smaller ones have come since
		l.MoveUpTo.Store(max(-bound/4, smallestBound))
		s.pause = pause
	}
}
