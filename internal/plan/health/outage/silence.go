package outage

import (
	"cmp"
	"time"

	"roost/internal/core/mono"
)

// Silence alone does not show whose fault it is. The node may be dead, but it may also pause for a live migration, or
// this balancer's own link may be down. So silence counts against the node only if it lasts, and has a witness:
// another node that accepts a connection meanwhile. The silences of a node that flaps add up.

const (
	// minSilence is the length of a silence that moves nothing.
	minSilence = 3 * time.Second
	// returnTime is how long after the first node the others may return from a common outage.
	returnTime = 10 * time.Second
	// maxLapseGap is how long a node must work before its next silence begins anew.
	maxLapseGap = 15 * time.Second
	// noticeTime is how long a balancer usually waits before it notices silence.
	noticeTime = time.Second
)

// Others describes the nodes that could take over from a failing one.
type Others struct {
	BackAt      mono.Time // when the first one returned after there was none, or 0
	RespondedAt mono.Time // the latest response from one that is not silent itself, or 0
	Absent      bool      // there is no such node

	allSilent      bool // that happens before they are unhealthy, and so Absent
	silenceEndedAt mono.Time
}

// Update records the current state of the nodes.
func (o *Others) Update(now mono.Time, present, allSilent bool, respondedAt mono.Time) {
	if o.Absent && present {
		o.BackAt = now
	}
	o.Absent = !present
	if o.allSilent && !allSilent {
		o.silenceEndedAt = now
	}
	o.allSilent = allSilent
	o.RespondedAt = respondedAt
}

// silence is a run of checks and requests without a response. Its times are those at which they were sent, because the node
// may have returned before their timeouts.
type unanswered struct {
	first, last mono.Time
	witnessedAt mono.Time // since when it has had a witness, or 0
	counts      bool
}

func (s *unanswered) extend(o Observation) {
	s.first = cmp.Or(s.first, o.At.Add(-min(o.Timeout, noticeTime)))
	s.last = max(s.last, o.At.Add(-o.Timeout))
}

// doubt states whether a node is unhealthy only because of silence. Unlike the silence, it lasts until the node is healthy
// again, so that all balancers learn of it and choose the same owners.
type doubt uint8

const (
	noDoubt doubt = iota
	inDoubt
	doubtResolved // the silence has counted
)

// Compare decides whether the node's silence counts, and whether its grace runs. Call it after each observation, and after each change of the others.
func (r *Record) Compare(now mono.Time, others *Others, unhealthy bool) {
	if others.Absent || others.allSilent { // the network may be at fault
		r.pauseGraces(now)
		r.lapses = run{}
	}
	r.comparedAt = now
	s := &r.unanswered
	switch {
	case s.first == 0:
		if !unhealthy {
			r.doubt = noDoubt
		}
	case others.Absent:
		r.forgetWitness()
	case others.RespondedAt <= s.first.Add(noticeTime):
		s.witnessedAt = 0
	default:
		s.witnessedAt = cmp.Or(s.witnessedAt, now)
		s.counts = s.counts || s.last >= s.deadline(others) || r.flaps(now)
	}
	// A node that responds to some requests, but not to its checks, never has a long silence.
	if s.counts || (r.doubt == inDoubt && r.hasFailedFor(sessionGrace, others)) {
		r.doubt = doubtResolved
	}
}

// deadline returns the time from which the node must respond.
func (s *unanswered) deadline(others *Others) mono.Time {
	deadline := max(s.first.Add(minSilence), s.witnessedAt)
	if backAt := max(others.BackAt, others.silenceEndedAt); s.first < backAt {
		return max(deadline, backAt.Add(returnTime))
	}
	return deadline
}

func (r *Record) noteLapse(now mono.Time) {
	if now.Sub(r.lapses.last) > maxLapseGap {
		r.lapses = run{}
	}
	r.lapses.extend(now)
}

// flaps reports whether the node has kept falling silent for a whole grace, whatever it did in between.
func (r *Record) flaps(now mono.Time) bool {
	isLong := r.lapses.last.Sub(r.lapses.first) >= sessionGrace
	return isLong && now.Sub(r.lapses.last) <= maxLapseGap
}

func (r *Record) forgetWitness() {
	r.unanswered.witnessedAt = 0
	r.unanswered.counts = false
	r.doubt = min(r.doubt, inDoubt)
}

// NoteRelayed records that a peer reaches the node, so that its silence so far is the network's fault.
func (r *Record) NoteRelayed(now mono.Time) {
	if r.unanswered.first != 0 {
		r.unanswered.first = max(r.unanswered.first, now.Add(-noticeTime))
		r.failures = run{now, now}
		r.unseenErrors = run{}
		r.lapses = run{}
		r.paused = 0
		r.forgetWitness()
	}
}

// SilenceCounts reports whether the node's machine is silent by its own fault. Some other node then accepts connections.
func (r *Record) SilenceCounts() bool { return r.symptom == Silence && r.unanswered.counts }

// UnansweredSince returns since when no check or request has had a response, or 0.
func (r *Record) UnansweredSince() mono.Time { return r.unanswered.first }

// InDoubt reports whether the only evidence against the node is silence that has not counted.
func (r *Record) InDoubt() bool { return r.doubt == inDoubt }

// IsUnanswered reports whether the node has lately failed to respond.
func (r *Record) IsUnanswered(now mono.Time) bool {
	return r.unanswered.first != 0 && now.Sub(r.failures.last) < sessionGrace
}

// NeedsChecks reports whether further checks of the node would decide whether its silence counts.
func (r *Record) NeedsChecks() bool { return r.unanswered.first != 0 && !r.unanswered.counts }

// NeedsWitness reports whether that also takes a check of another node.
func (r *Record) NeedsWitness() bool { return r.NeedsChecks() && r.unanswered.witnessedAt == 0 }
