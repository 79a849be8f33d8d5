package outlier

import (
	"math"

	"roost/internal/core/mono"
)

// A node that fails some requests still serves the others, and without it the remaining nodes may collapse.
// A pool is crowded while those cannot keep up. It then needs its failing nodes, except for one that fails
// everything, which adds no capacity.

const (
	// Nodes have queues if they take twice their usual time, and most of them have several requests. A single slow
	// node is no reason to use a failing one.
	crowdedLag      = 1
	crowdedInFlight = 2
	// A backlog exceeds the usual load by this many standard deviations of random arrivals.
	backlogDeviations = 3
	// usualLoadSteps is the number of steps over which the usual load is averaged.
	usualLoadSteps = 60
	// brokenAfter is the number of errors in a row after which a node is taken to fail everything.
	brokenAfter = 12
)

// crowding follows the load of the nodes in good standing.
type crowding struct {
	crowded   bool
	lag       float32 // in the last step in which they responded
	usualLoad float64 // requests in flight or queued
	steps     int     // at most usualLoadSteps
}

// update takes the figures of one step. queued is Pool.Queued.
func (c *crowding) update(nodes []*Node, lag, inFlight mean, queued int64) {
	if lag.count > 0 {
		c.lag = lag.value()
	}
	queuesAtNodes := c.lag > crowdedLag && 2*countBusy(nodes) > inFlight.count
	// With limits.in_flight, the queue is here instead. At this length, it doubles the response time too.
	queuesHere := inFlight.sum > 0 && float32(queued) > inFlight.sum

	// Varied response times, open streams and batch jobs look like queues all the time, but their load does not grow.
	load := float64(inFlight.sum) + float64(queued)
	c.steps = min(c.steps+1, usualLoadSteps)
	c.usualLoad += (load - c.usualLoad) / float64(c.steps)
	hasBacklog := load > c.usualLoad+backlogDeviations*math.Sqrt(c.usualLoad)

	c.crowded = hasBacklog && (queuesAtNodes || queuesHere)
}

func countBusy(nodes []*Node) (busy int) {
	for _, n := range nodes {
		if n.isModel() && n.inFlight >= crowdedInFlight {
			busy++
		}
	}
	return busy
}

// errorRun holds a node's errors since its last good response.
type errorRun struct {
	count       int
	first, last mono.Time
}

func (r *errorRun) add(now mono.Time) {
	if r.count == 0 {
		r.first = now
	}
	r.count++
	r.last = now
}

// Needs reports whether a failing node should get its keys anyway, because the pool is crowded.
func (p *Pool) Needs(n *Node, now mono.Time) bool {
	run := &n.errorRun
	switch {
	case !p.crowding.crowded:
		return false
	case run.count < brokenAfter:
		return true
	case p.Queued > 0:
		return false // it would fail the whole queue at once
	}
	// It may have recovered. The pauses between tries grow with the length of the fault.
	return now.Sub(run.last) >= max(stepEvery, run.last.Sub(run.first)/2)
}
