// Package outlier judges the responses of a pool's nodes. It decides whether errors are the fault of a node,
// and lowers the share of its keys that a failing or slow node gets.
//
// Each node has a score for errors and one for slowness (score.go). Both compare it with the other nodes
// in the same time, so a fault of all nodes makes none suspect. A key counts against a node once, and again
// only after it has done well elsewhere (observe.go). If that leaves too little evidence, keys are tried on
// other nodes (trial.go).
//
// A failing node rests, and then returns gradually. A slow node may only have a queue, so it loses keys
// only while the other nodes respond clearly faster. state.go lists the states, and budget.go limits how
// many nodes are taken out.
//
// The constants were chosen with sim/scenes.
package outlier

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Shares are in thousandths.
const (
	fullShare  = core.WeightOne
	leastShare = 63 // leaves a few keys that show whether the node has recovered
)

const (
	// minBad is the number of bad responses that a verdict takes, unless Pool.Burst is higher.
	minBad = 5
	// At least these parts of a node's responses must be bad. The part is larger for slowness, because any busy node has slow responses.
	minFailedPart = 1.0 / 7
	minSlowPart   = 0.5
	// The surprise must be higher for slowness, because one queue delays many responses. Both bounds rise with
	// the logarithm of the number of runs that have ended within about noiseTime.
	minFailedSurprise = 6
	minSlowSurprise   = 10
	noiseTime         = float64(5 * time.Minute)
	// slowFor lets a burst or a pause pass.
	slowFor = 2 * time.Second

	// probation is the number of good responses with which a failing node begins after its rest. It needs
	// as many again to end its run.
	probation    = 12
	maxDoublings = 5

	stepEvery = time.Second
	// blindStep is the time after which a share rises without evidence. Four steps restore it.
	blindStep = 5 * time.Second
	// A suspect's share falls while its lag exceeds that of the others by fallsAbove, and rises below risesBelow.
	fallsAbove = 1
	risesBelow = 0.6
)

// Pool compares the nodes of one pool. The zero value is ready for use.
type Pool struct {
	Burst int           // health.burst
	Rest  time.Duration // the length of a failing node's first rest, in which it gets no keys
	// IgnoreSlow is set for conversations, whose times depend on the prompts ahead of them.
	IgnoreSlow bool
	// KeysStay is set for remembered sessions, which do not return to a node that they have left.
	KeysStay bool
	// Limited is set if the nodes have a hard limit of requests in flight.
	Limited bool

	keys      keyMemory
	served    recentKeys
	nodesSeen uint
	typical   float32    // the level below which most keys of most nodes respond
	noise     [2]float64 // the number of runs that have ended within about noiseTime, by kind
	steppedAt mono.Time
	budget    budget
	crowding  crowding
}

// A kind of bad response is an index of the scores.
const (
	failed = iota
	slow
)

// Node holds the evidence about one node. The zero value has its full share.
type Node struct {
	// Evidence explains to operators why the node is suspect. It is only for display; see Suspect.
	Evidence string
	// Out is set by the caller while the node takes no new keys anyway.
	Out bool
	// Ejected is set together with Out if the only reason is the node's responses.
	Ejected bool
	// LateChecks is set by the caller while the node accepts its checks, but does not answer them in time.
	LateChecks bool

	wasOut    bool
	failing   bool // its errors stand out
	state     state
	rests     uint8            // the number of recent rests, at most maxDoublings
	cut       uint32           // fullShare minus the share
	avoids    core.AvoidedKeys // the keys that are being tried on other nodes
	changedAt mono.Time        // time of the share's last change
	restUntil mono.Time

	observed
	scores    [2]score
	keyTrials *keyTrials // nil until the first trial of a key, which most nodes never have
	slowTrial slowTrial
}

// Share returns the part of its keys that the node should get, in thousandths.
func (n *Node) Share() uint32 { return fullShare - n.cut }

// Avoids returns the keys that should go to another node.
func (n *Node) Avoids() core.AvoidedKeys { return n.avoids }

// Paced reports whether the node should get only single requests, until one succeeds or the pool is no longer crowded.
func (n *Node) Paced() bool { return n.errorRun.paced }

// Steady reports whether time alone changes none of Share, Avoids and Paced.
func (n *Node) Steady() bool {
	return n.state == trusted && n.avoids == core.AvoidedKeys{} && !n.Paced()
}

// FailsAlone reports whether the node's errors stand out from those of the other nodes.
func (n *Node) FailsAlone() bool { return n.failing }

// FailingSessions returns the sessions that have had a node's consecutive errors. It returns nil unless there are at least
// Burst such errors, from several sources.
func (p *Pool) FailingSessions(n *Node) *core.KeyList {
	run := &n.errorRun
	isBurst := p.Burst > 0 && int(run.count) >= p.Burst
	if !isBurst || n.sources.Len() < 2 {
		return nil
	}
	return run.sessions
}

// AtFault reports whether a node's consecutive errors are its own fault. Unless its errors stand out from those of the other
// nodes, they must have Burst sources (keys or clients), or more sources than the node has recent keys without errors.
// A single source suffices only if the pool has no other key.
func (p *Pool) AtFault(n *Node) bool {
	sources := min(n.sources.Len(), n.failedKeys.Len())
	switch {
	case n.failing:
		return true
	case sources > 1:
		spared := n.served.all() &^ (n.failedKeys | n.errorRun.left)
		return sources >= p.Burst || sources > spared.Len()
	}
	return n.failedKeys.Len() == 1 && p.served.all()&^n.failedKeys == 0
}

// Judge updates the scores and shares with the responses that Collect has taken.
func (p *Pool) Judge(nodes []*Node, now mono.Time) {
	p.keys.setLimit(len(nodes))
	p.addToScores(nodes, now)
	if now.Sub(p.steppedAt) >= stepEvery {
		p.step(nodes, now)
	}
	p.budget = budgetOf(nodes)
	for _, n := range nodes {
		stillRuns := n.Ejected || n.LateChecks
		if mayRestart := n.Out && !n.wasOut && !stillRuns; mayRestart {
			p.forgetKeysOf(n, nodes)
		}
		p.budget.count(n, -1)
		p.decide(n, !n.Out && p.budget.allowsSuspect(), now)
		p.budget.count(n, 1)
	}
}

// isModel reports whether other nodes are compared with n.
func (n *Node) isModel() bool { return !n.Out && !n.Suspect() }

// asModel returns the responses of n with which other nodes are compared. They include relapses, which do not count against n
// but show how common errors are.
func (n *Node) asModel(kind int) tally {
	switch {
	case !n.isModel():
		return tally{}
	case kind == failed:
		return n.taken[kind].plus(tally{bad: n.relapses})
	}
	return n.taken[kind]
}

func (p *Pool) addToScores(nodes []*Node, now mono.Time) {
	for kind, least := range [...]float64{failed: minFailedPart, slow: minSlowPart} {
		var all tally
		for _, n := range nodes {
			all = all.plus(n.asModel(kind))
		}
		for _, n := range nodes {
			own := n.asModel(kind)
			if n.scores[kind].add(n.taken[kind], tally{all.bad - own.bad, all.good - own.good}, least, now) {
				p.noise[kind]++
			}
			n.taken[kind] = tally{}
			n.relapses = 0
		}
	}
}

// standsOut reports whether a node's run of one kind has enough bad responses, and is too unlikely to be chance.
func (p *Pool) standsOut(n *Node, kind, bad int, surprise float64) bool {
	s := &n.scores[kind]
	return s.own.bad >= bad && s.surprise() >= surprise+math.Log1p(p.noise[kind])
}

func (p *Pool) minErrors() int { return cmp.Or(p.Burst, minBad) }

// decide begins and ends a node's suspicion.
func (p *Pool) decide(n *Node, maySuspect bool, now mono.Time) {
	p.noteReturn(n, now)
	n.failing = p.standsOut(n, failed, p.minErrors(), minFailedSurprise)
	n.errorRun.paced = p.crowding.crowded && (n.Paced() || p.seemsBroken(n))
	needsRest := n.failing && !p.Needs(n, now)
	switch {
	case !maySuspect:
		if n.state != trusted { // a trial takes keys away too
			n.setShare(fullShare, now)
		}
	case n.state == resting && !needsRest:
		p.endRest(n, now) // lowers the score, so that the node rests again only after a new error
		n.setShare(fullShare, now)
	case n.state == resting:
	case needsRest:
		p.beginRest(n, now)
	case !n.Suspect() && p.isSlow(n):
		n.Evidence = n.evidenceOfSlowness()
		n.setShare(fullShare/2, now)
	}
	if n.state == resting && now >= n.restUntil { // last, so that a rest of 0 s is never seen
		n.rests = min(n.rests+1, maxDoublings) // only a whole rest doubles the next
		p.endRest(n, now)
	}
}

// noteReturn gives a fresh start to a node that has been out of service.
func (p *Pool) noteReturn(n *Node, now mono.Time) {
	if n.wasOut && !n.Out {
		p.endRest(n, now)
	}
	if n.Out || n.wasOut {
		n.avoids = core.AvoidedKeys{} // the node was at fault, so all its keys return with it
	}
	n.wasOut = n.Out
}

// beginRest takes all keys from a failing node, for a time that doubles with each recent rest.
func (p *Pool) beginRest(n *Node, now mono.Time) {
	if now.Sub(n.changedAt) > 10*p.Rest {
		n.rests = 0
	}
	n.Evidence = n.describe(failed, "failed")
	n.setShare(0, now)
	n.state = resting
	n.restUntil = now.Add(p.Rest << n.rests)
}

// isSlow reports whether a node's trial or its score shows that it is slow.
func (p *Pool) isSlow(n *Node) bool {
	lasts := n.slowAt.Sub(n.scores[slow].began) >= slowFor
	return n.slowTrial.provedSlow || (lasts && p.standsOut(n, slow, minBad, minSlowSurprise))
}

func (n *Node) evidenceOfSlowness() string {
	if n.slowTrial.provedSlow {
		return n.slowTrial.evidence
	}
	what := [...]string{core.Succeeded: "were much slower than usual", core.Abandoned: "were abandoned by their clients", core.Pending: "got no response"}
	return n.describe(slow, what[n.slowResult])
}

func (n *Node) describe(kind int, what string) string {
	s := &n.scores[kind]
	return fmt.Sprintf("%d of its last %d requests %s, against %d of %d at other nodes", s.own.bad, s.own.all(), what, s.others.bad, s.others.all())
}

// endRest lets a node return that has rested or was out of service. A node that was failing returns on probation:
// one early error can make it fail again.
func (p *Pool) endRest(n *Node, now mono.Time) {
	if n.failing {
		n.scores[failed].own = tally{bad: p.minErrors() - 1, good: probation}
	}
	n.scores[slow] = score{}
	n.failedKeys = 0
	n.sources = 0
	if n.state == resting {
		n.setShare(leastShare, now)
	}
}

// setShare makes a node trusted if the share is full, and otherwise reduced.
func (n *Node) setShare(share uint32, now mono.Time) {
	n.cut = fullShare - min(share, fullShare)
	n.changedAt = now
	n.state = reduced
	if n.cut == 0 {
		n.state = trusted
		n.Evidence = ""
		n.scores[slow] = score{}
		n.slowTrial.provedSlow = false
	}
}

// step does the work of each second. It moves the shares of suspects towards the point at which they respond
// about as quickly as the other nodes.
func (p *Pool) step(nodes []*Node, now mono.Time) {
	for kind := range p.noise {
		p.noise[kind] *= math.Exp(-float64(now.Sub(p.steppedAt)) / noiseTime)
	}
	p.steppedAt = now
	p.typical = typicalLevel(nodes)
	p.served.expire(now)
	var others, inFlight mean
	for _, n := range nodes {
		if n.isModel() {
			others = mean{others.sum + n.lag.sum, others.count + n.lag.count}
			inFlight = mean{inFlight.sum + n.inFlight, inFlight.count + 1}
		}
	}
	p.updateCrowding(nodes, others, inFlight)
	for _, n := range nodes {
		n.served.expire(now)
		n.expireKeyTrials(now)
		switch excess := n.lag.value() - max(others.value(), 0); {
		case !n.Suspect():
			n.advanceSlowTrial(now)
		case n.state == resting:
		case others.value() > risesBelow && n.inFlight < 2*inFlight.value():
			n.setShare(n.Share()*2, now) // the queue is moving to the others, and the node's late responses hide that
		case excess > fallsAbove:
			n.setShare(max(n.Share()/2, leastShare), now)
		case n.lag.count > 0 && excess < risesBelow, now.Sub(n.changedAt) >= blindStep:
			n.setShare(n.Share()*2, now)
		}
		n.lag = mean{}
	}
}
