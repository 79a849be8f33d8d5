package outlier

import (
	"math"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// A node that fails some requests still serves the rest, and without it the remaining nodes may collapse.
// A pool is crowded while the remaining nodes cannot keep up:
//
//  1. They have a backlog: clearly more requests than usual. Open streams and steady batch jobs are no backlog.
//  2. Most of them have a queue, which has doubled the response times.
//
// The pool then needs its failing nodes, except for one that fails everything, which adds no capacity. Such a
// node is only tried now and then. It is paced meanwhile, because it has no queue and would attract a whole batch.
//
// A pool with a hard limit is never crowded. There, a node whose fault has become
// total would have the only free slots, and fail the whole queue before the next step.

const (
	// A backlog exceeds the usual load by this many standard deviations of random arrivals.
	backlogDeviations = 3
	// usualSteps is the number of steps over which the usual load is averaged.
	usualSteps = 60
	// crowdedLag is twice the usual response time.
	crowdedLag = 1

	// A node has a queue if it has queueInFlight requests, and its last queueRun responses had more than delayedLag.
	// With varied response times and no queue, some are quick.
	queueInFlight = 2
	queueRun      = 8
	delayedLag    = 0.5

	// brokenAfter is the number of errors in a row after which a node is taken to fail everything.
	brokenAfter = 12
)

// crowding follows the nodes in good standing.
type crowding struct {
	crowded bool
	lag     float32 // in the last step in which they responded

	usualLoad float64 // requests in flight
	steps     int     // at most usualSteps
}

// updateCrowding takes one step's figures of the nodes in good standing.
func (p *Pool) updateCrowding(nodes []*Node, lag, inFlight mean) {
	c := &p.crowding
	if lag.count > 0 {
		c.lag = lag.value()
	}
	load := float64(inFlight.sum)
	c.steps = min(c.steps+1, usualSteps)
	c.usualLoad += (load - c.usualLoad) / float64(c.steps)

	hasBacklog := load > c.usualLoad+backlogDeviations*math.Sqrt(c.usualLoad)
	mostHadQueues := c.crowded || 2*countQueues(nodes) > int(inFlight.count) // the nodes that have returned since have none yet
	fallsBehind := hasBacklog && mostHadQueues && c.lag > crowdedLag
	c.crowded = fallsBehind && !p.Limited
}

func countQueues(nodes []*Node) (queues int) {
	for _, n := range nodes {
		if n.isModel() && n.inFlight >= queueInFlight && n.delayedRun >= queueRun {
			queues++
		}
	}
	return queues
}

func (n *Node) noteDelay(lag float32) {
	if lag > delayedLag {
		n.delayedRun = min(n.delayedRun+1, queueRun)
	} else {
		n.delayedRun = 0
	}
}

// errorRun holds a node's errors since its last good response.
type errorRun struct {
	count       int32
	paced       bool // the node gets only single requests, because it seems broken while the pool is crowded
	first, last mono.Time
	took        time.Duration // how long the last failed request took
	left        core.KeySet   // sessions that have failed here, and moved to another node
	sessions    *core.KeyList // the latest sessions that have had these errors
}

func (r *errorRun) add(now mono.Time, took time.Duration) {
	if r.count == 0 {
		r.first = now
	}
	r.count = min(r.count, math.MaxInt32-1) + 1
	r.last = now
	r.took = took
}

// seemsBroken reports whether a node's errors in a row would keep it out of a pool that is not crowded.
func (p *Pool) seemsBroken(n *Node) bool {
	if n.Ejected && n.errorRun.count > 0 {
		return true
	}
	return int(n.errorRun.count) >= p.minErrors() && p.AtFault(n)
}

// Needs reports whether a failing node should get its keys anyway, because the pool is crowded.
func (p *Pool) Needs(n *Node, now mono.Time) bool {
	run := &n.errorRun
	switch {
	case !p.crowding.crowded:
		return false
	case run.count >= minBad && run.took > stepEvery:
		return false // it would take many requests before its next error
	case run.count < brokenAfter:
		return true
	}
	// The node fails everything, but may have recovered since its last error. The pauses between tries grow with the length of the fault.
	return now.Sub(run.last) >= max(stepEvery, run.last.Sub(run.first)/2)
}
