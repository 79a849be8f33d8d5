package play

import (
	"slices"

	"roost/sim/scenes/scene"
)

// Nobody is stranded: while a node could serve, no key fails, and no connection stays on a dead machine, for longer than the
// manual's table says. A key that waits for a busy node is not stranded; the promise of recovery covers overload.

const (
	// longestFailover is the longest time in the table, that of a connection which times out.
	longestFailover = 45
	// leastFailures keeps a few unlucky calls from counting as a key that fails.
	leastFailures = 5
)

type strandedCheck struct {
	servableFrom float64 // since when some node has been sound
	healthyFrom  float64 // likewise, and has passed its checks
	declinedAt   float64 // when the only sound nodes last failed their checks with a bad status
	mostFailedAt float64 // see mostNodesFail
	runs         map[int]*failureRun
}

// failureRun holds the tries of a key since it last reached a sound node.
type failureRun struct {
	at    *node // of the first try; may be nil
	from  float64
	tries int
	late  int // those that began after longestFailover
}

func (o *observer) checkLinks() {
	// With fallback: refuse, the operator has asked not to use a node that fails its check.
	couldServe := func(n *node) bool {
		return n.isSound() && (o.Scene.Fallback != scene.Refuse || o.check(n) == checkPasses)
	}
	if !slices.ContainsFunc(o.listed, couldServe) {
		o.stranded.servableFrom = o.now
	}
	if !slices.ContainsFunc(o.listed, func(n *node) bool { return n.isSound() && o.check(n) == checkPasses }) {
		o.stranded.healthyFrom = o.now
		if slices.ContainsFunc(o.listed, func(n *node) bool { return n.isSound() && o.check(n) == checkFails }) {
			o.stranded.declinedAt = o.now
		}
	}
	if o.mostNodesFail() {
		o.stranded.mostFailedAt = o.now
	}
	for _, l := range o.links {
		if p := l.process; p != nil && !p.alive() && o.now-max(p.ended, o.stranded.servableFrom) > longestFailover {
			o.violate(NoStranding, "", "a connection is still open to n%d, which died at %.0f s", p.node.number, p.ended)
		}
	}
}

func (o *observer) checkKey(t *try) {
	at := t.node()
	flaps := at != nil && at.flapping > 0 && !o.Scene.HasOwners() // rooms wait anew each time
	isDelayed := o.now-t.sentAt > t.work+1
	isFailing := func(n *node) bool { return !n.isSound() }
	waitsByChoice := o.Scene.Kind == scene.Tenants && slices.ContainsFunc(o.listed, isFailing)
	switch {
	case waitsByChoice, at != nil && at.isSound(), t.succeeded && !flaps:
		delete(o.stranded.runs, t.key)
		return
	case t.succeeded && !isDelayed, t.patience < o.Scene.Patience, t.reached == nil && o.soundNodesAreFull():
		return
	}
	run := o.stranded.runs[t.key]
	// State that moves to another failing node waits for that one's grace too.
	hasMoved := run != nil && o.Scene.HasSessions() && t.reached != nil && t.reached != run.at
	if run == nil || run.from < o.couldLeaveFrom(at) || hasMoved {
		run = &failureRun{at: at, from: o.now}
		o.stranded.runs[t.key] = run
	}
	run.tries++
	if t.sentAt-run.from > o.longestWait(at) {
		run.late++
	}
	if run.late >= leastFailures {
		o.violate(NoStranding, o.exceptionForKey(at), "key %d has had %d failed or delayed tries since %.0f s, the last with %s", t.key, run.tries, run.from, statusName(t.status))
	}
}

// longestWait returns how long the keys of a node, which may be nil, may fail. A room may get a next owner that has failed later, and
// then waits for its grace too. No request shows that, because none arrives.
func (o *observer) longestWait(at *node) float64 {
	const grace = 30
	hasFailedLater := func(n *node) bool { return !n.isReachable() && o.historyOf(n).unwellFrom > o.historyOf(at).unwellFrom }
	if o.Scene.HasOwners() && at != nil && slices.ContainsFunc(o.listed, hasFailedLater) {
		return longestFailover + grace
	}
	return longestFailover
}

// couldLeaveFrom returns since when the keys of a node, which may be nil, have had a better one. By the manual, a node
// that fails its check is better only than a dead one.
func (o *observer) couldLeaveFrom(n *node) float64 {
	suspects := o.listed
	if n != nil {
		suspects = []*node{n}
	}
	failsButLives := func(n *node) bool { return !n.isSound() && (n.isReachable() || n.flapping > 0) }
	if slices.ContainsFunc(suspects, failsButLives) {
		return o.stranded.healthyFrom
	}
	return o.stranded.servableFrom
}

// soundNodesAreFull reports whether a request may have waited for a slot at a sound node.
func (o *observer) soundNodesAreFull() bool {
	const queueTimeout = 5
	hasRoom := func(n *node) bool {
		return n.isSound() && o.now-o.historyOf(n).queuedAt > queueTimeout && n.process.calls < o.Scene.InFlight
	}
	return o.Scene.InFlight > 0 && !slices.ContainsFunc(o.listed, hasRoom)
}
