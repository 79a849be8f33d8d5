package outage

import (
	"cmp"
	"time"

	"roost/internal/core/mono"
)

// Symptom is the way in which a check or a request has failed.
type Symptom uint8

const (
	None    Symptom = iota
	Silence         // no connection, and nothing from the node's machine
	Hang            // a check has connected, and got no response
	Errors          // a bad response, or a request's broken connection
	Refusal         // the machine has refused or closed the connection
)

func (s Symptom) isUnanswered() bool { return s == Silence || s == Hang }

// Fitness ranks nodes by how far their checks get. A failing node loses its state only to a fitter one.
type Fitness uint8

const (
	Down     Fitness = iota // refuses connections, or is silent
	Connects                // accepts connections, but is too slow for its checks or hangs
	Responds                // fails by its responses, or has yet to return to service
	InService
)

// Record holds the evidence about one node's outage. It is kept apart from the node's health, because an ejection may
// outlast its cause, or end while the cause remains. The zero value is a node that works.
type Record struct {
	failures     run // of checks and requests, with any symptom
	unseenErrors run // failures as of the last check that passed in spite of the errors of requests
	missedChecks run // without a response
	lapses       run // silences of an unhealthy node, with only short gaps between them; no hangs
	unanswered   unanswered
	agreement    agreement
	refusedSince mono.Time     // the first refusal since the node last accepted a connection; valid while the symptom is Refusal
	passedAt     mono.Time     // of the last check, if it passed
	reachedAt    mono.Time     // when a check last connected; after a hang, when that check began
	comparedAt   mono.Time     // of the last call of Compare
	paused       time.Duration // the part of failures during which no other node could take over

	symptom      Symptom // of the latest failure; None once the outage is over
	lastCheck    Symptom
	lastRequests Symptom
	doubt        doubt
}

// run holds the times of the first and the last of consecutive failures, or zeros.
type run struct{ first, last mono.Time }

func (r *run) extend(now mono.Time) { *r = run{cmp.Or(r.first, now), now} }

// Observation is the result of a check, or the worst result among some requests.
type Observation struct {
	At        mono.Time
	Symptom   Symptom
	Timeout   time.Duration // the longest time that the check or request can have waited for a response
	Unhealthy bool          // the node was unhealthy before
}

// NoteCheck records a health check. A pass does not disprove the errors of requests, nor their silence unless
// the check uses their port.
func (r *Record) NoteCheck(o Observation, usesTrafficPort bool) {
	r.passedAt = 0
	switch o.Symptom {
	case None, Errors:
		r.reachedAt = o.At
	case Hang:
		r.reachedAt = o.At.Add(-o.Timeout)
	}
	if o.Symptom.isUnanswered() {
		r.missedChecks.extend(o.At)
	} else {
		r.missedChecks = run{}
	}
	switch {
	case o.Symptom != None:
		r.fail(o)
	case r.lastCheck != None:
		r.endFailedChecks(o.At)
	case r.symptom == Refusal, r.symptom == Silence && usesTrafficPort:
		r.end()
	case r.lastRequests == Errors:
		r.unseenErrors = r.failures
	}
	if o.Symptom == None {
		r.passedAt = o.At
	}
	r.lastCheck = o.Symptom
}

// endFailedChecks records that the check passes again. The pass usually ends the outage, because requests have failed for
// the same cause. But if a recent check passed while requests had errors, a pass cannot show that the errors are over.
func (r *Record) endFailedChecks(now mono.Time) {
	unseen := r.unseenErrors
	isRecent := unseen.first != 0 && now.Sub(unseen.last) <= sessionGrace
	if !isRecent || r.unanswered.counts {
		r.end()
		return
	}
	r.failures = unseen
	r.unanswered = unanswered{}
	r.symptom = Errors
}

// NoteRequests records the result of requests. A good response does not disprove a failed check.
func (r *Record) NoteRequests(o Observation) {
	r.lastRequests = o.Symptom
	switch {
	case o.Symptom == None && r.lastCheck == None:
		r.end()
	case o.Symptom == None:
		r.unseenErrors = run{}
		r.refusedSince = 0
		if r.lastCheck != Hang { // the kernel accepts raw connections for a hung program
			r.unanswered = unanswered{}
		}
	case o.Symptom == Errors && o.Unhealthy: // the requests may have begun long ago, so the symptom stays
		r.failures.extend(o.At)
	default:
		r.fail(o)
	}
}

func (r *Record) fail(o Observation) {
	isStale := !o.Unhealthy && o.At.Sub(r.failures.last) > sessionGrace
	if isStale && !r.unanswered.counts {
		r.end()
	}
	r.failures.extend(o.At)
	if r.symptom != Refusal {
		r.refusedSince = 0
	}
	if o.Symptom == Refusal {
		r.refusedSince = cmp.Or(r.refusedSince, o.At)
		r.unseenErrors = run{} // the process that had the errors is gone
	}
	if o.Symptom == Silence && o.Unhealthy {
		r.noteLapse(o.At)
	}
	if r.symptom != Refusal || o.Symptom != Silence { // a machine that shuts down refuses first
		r.symptom = o.Symptom
	}
	if r.symptom.isUnanswered() {
		r.unanswered.extend(o)
		r.doubt = max(r.doubt, inDoubt)
	} else {
		r.unanswered = unanswered{}
		r.doubt = noDoubt
	}
}

func (r *Record) end() {
	r.failures = run{}
	r.unseenErrors = run{}
	r.paused = 0
	r.unanswered = unanswered{}
	r.symptom = None
}

// Findings sums up the reports of all balancers on a node that none of them reaches.
type Findings struct {
	Responds bool // some balancer's check gets an error or a refused connection
	Connects bool // the node accepts the connections of some balancer
	Counts   bool // some balancer has more evidence than silence or a hang that does not count yet
	Serving  bool // some balancer has live connections to the node
}

// agreement is a period during which all balancers find a node unhealthy.
type agreement struct {
	since     mono.Time
	graceFrom mono.Time     // since, or when the node last served connections
	paused    time.Duration // the time since graceFrom during which no other node could take over
	holds     bool
	Findings
}

// Agree records that the balancers agree on the node's failure.
func (r *Record) Agree(now mono.Time, f Findings) {
	a := &r.agreement
	if a.since == 0 || f.Serving {
		a.graceFrom = now
		a.paused = 0
	}
	a.since = cmp.Or(a.since, now)
	a.holds = true
	a.Findings = f
}

// Disagree ends the agreement. A node that is only on probation gets no second grace if it fails again.
func (r *Record) Disagree(onProbation bool) {
	r.agreement.holds = false
	if !onProbation {
		r.agreement = agreement{}
	}
}

// pauseGraces extends the running graces by the time since the last comparison.
func (r *Record) pauseGraces(now mono.Time) {
	if r.failures.first != 0 {
		r.paused += now.Sub(max(r.comparedAt, r.failures.first))
	}
	if a := &r.agreement; a.since != 0 {
		a.paused += now.Sub(max(r.comparedAt, a.graceFrom))
	}
}

// HasFailedForAll reports whether the balancers agree on the node's failure.
func (r *Record) HasFailedForAll() bool { return r.agreement.holds }

// IsDown reports whether the node refuses this balancer's connections, or is silent.
func (r *Record) IsDown() bool { return r.symptom == Refusal || r.symptom == Silence }

// Fitness returns the fitness of a node that is not in service, as this balancer finds it.
func (r *Record) Fitness() Fitness {
	switch {
	case r.IsDown():
		return Down
	case r.lastCheck == Hang:
		return Connects
	}
	return Responds
}

// AgreedFitness is like Fitness, but uses the reports of all balancers once they agree on the failure.
func (r *Record) AgreedFitness() Fitness {
	switch a := &r.agreement; {
	case !a.holds:
		return r.Fitness()
	case !a.Connects:
		return Down
	case !a.Responds:
		return Connects
	}
	return Responds
}

// RejectsChecks reports whether the last check has failed although the node's machine responded.
func (r *Record) RejectsChecks() bool { return r.lastCheck == Errors || r.lastCheck == Refusal }

// RejectsRequests reports whether the node's last requests have had errors, unless its last check hung: the node may then only be slow.
func (r *Record) RejectsRequests() bool { return r.lastRequests == Errors && r.lastCheck != Hang }

// ReachedAt returns when a check last connected to the node, or 0.
func (r *Record) ReachedAt() mono.Time { return r.reachedAt }

// PassedAt returns the time of the last check if it passed, and otherwise 0.
func (r *Record) PassedAt() mono.Time { return r.passedAt }

// MissesChecksSince returns since when no check has had a response, or 0.
func (r *Record) MissesChecksSince() mono.Time { return r.missedChecks.first }

// KeepsFailing reports whether the node has lately done nothing but fail, for longer than a moment.
func (r *Record) KeepsFailing(now mono.Time) bool {
	return r.failures.last.Sub(r.failures.first) >= minSilence && now.Sub(r.failures.last) < sessionGrace
}
