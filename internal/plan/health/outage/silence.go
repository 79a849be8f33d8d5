package outage

import (
	"cmp"
	"time"

	"roost/internal/core/mono"
)

// Unanswered checks and requests, whether from silence or a hang, do not show whose fault they are. The node's machine may be
// gone, but it may also pause for a live migration, or this balancer's own link may be down. So an unanswered run counts against
// the node only if it lasts, and has a witness: another node that accepts a connection meanwhile. The silences of a node that
// flaps add up, but its hangs do not.

const (
	// minSilence is how long silence or a hang must last before it counts against a node that does not flap.
	minSilence = 3 * time.Second
	// returnTime is how long after the first node the others may return from a common outage.
	returnTime = 10 * time.Second
	// maxLapseGap is the longest gap between two silences that still add up.
	maxLapseGap = 15 * time.Second
	// noticeTime is how long a balancer usually waits before it notices that a response is missing.
	noticeTime = time.Second
)

// Others describes the nodes that could take over from a failing one.
type Others struct {
	BackAt      mono.Time // when the first such node returned after all were absent, or 0
	RespondedAt mono.Time // the latest response from such a node that is not silent itself, or 0
	Absent      bool      // there is no such node

	allSilent      bool // all such nodes are silent; this shows before they become unhealthy and Absent is set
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

// unanswered is a run of checks and requests that got no response, because the node is silent or hangs. first and last estimate
// when they were sent, not when they failed, because the node may have returned before their timeouts.
type unanswered struct {
	first, last mono.Time
	witnessedAt mono.Time // since when the run has had a witness, or 0
	counts      bool
}

func (s *unanswered) extend(o Observation) {
	s.first = cmp.Or(s.first, o.At.Add(-min(o.Timeout, noticeTime)))
	s.last = max(s.last, o.At.Add(-o.Timeout))
}

// doubt states whether the only evidence against a node is an unanswered run. The doubt outlasts the run until the node is
// healthy again, so that it reaches all balancers and they choose the same owners.
type doubt uint8

const (
	noDoubt doubt = iota
	inDoubt
	doubtResolved // the run has counted, or the node has kept failing for sessionGrace
)

// Compare decides whether the node's silence or hang counts against it, and whether its grace runs. Call Compare after each
// observation, and after each change of the other nodes.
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
	// A node that responds to some requests, but not to its checks, never has a long unanswered run.
	if s.counts || (r.doubt == inDoubt && r.hasFailedFor(sessionGrace, others)) {
		r.doubt = doubtResolved
	}
}

// deadline returns the time from which an unanswered check or request makes the run count. If the run began before the other nodes
// returned, the node may have shared their outage, and gets returnTime to follow them.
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

// NoteRelayed records that a peer reaches the node. The unanswered run so far is then the network's fault, and begins anew.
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
// The result is false for a hang, even if the hang counts.
func (r *Record) SilenceCounts() bool { return r.symptom == Silence && r.unanswered.counts }

// UnansweredSince returns since when no check or request has had a response, or 0.
func (r *Record) UnansweredSince() mono.Time { return r.unanswered.first }

// InDoubt reports whether the only evidence against the node is silence or a hang that does not count yet.
func (r *Record) InDoubt() bool { return r.doubt == inDoubt }

// IsUnanswered reports whether the node has lately failed to respond.
func (r *Record) IsUnanswered(now mono.Time) bool {
	return r.unanswered.first != 0 && now.Sub(r.failures.last) < sessionGrace
}

// NeedsChecks reports whether further checks of the node would decide whether its silence or hang counts.
func (r *Record) NeedsChecks() bool { return r.unanswered.first != 0 && !r.unanswered.counts }

// NeedsWitness reports whether another node must be checked too, because the unanswered run cannot count without a witness.
func (r *Record) NeedsWitness() bool { return r.NeedsChecks() && r.unanswered.witnessedAt == 0 }
