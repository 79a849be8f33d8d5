package outage

import (
	"time"

	"roost/internal/core/mono"
)

// Summary passes a Record on to the process that replaces this one, so that a node does not regain the sessions
// that it has lost. Silence or a hang that does not count yet begins anew, and so does the grace of rooms. The next release
// reads its JSON, so the values of Symptom must not change.
type Summary struct {
	Symptom       Symptom       `json:"symptom"`
	LastCheck     Symptom       `json:"last_check"`
	GraceUsed     time.Duration `json:"grace_used"`
	SilenceCounts bool          `json:"silence_counts"` // also set for a hang that counts
}

// Summarize returns the summary of r.
func (r *Record) Summarize() Summary {
	used := r.failures.last.Sub(r.failures.first) - r.paused
	return Summary{Symptom: r.symptom, LastCheck: r.lastCheck, GraceUsed: min(max(used, 0), sessionGrace), SilenceCounts: r.unanswered.counts}
}

// Restore returns the record that s describes.
func (s *Summary) Restore(now mono.Time) (r Record) {
	if s.Symptom == None {
		return r
	}
	r.fail(Observation{At: now, Symptom: s.Symptom, Unhealthy: true})
	r.failures.first = now.Add(-s.GraceUsed)
	r.refusedSince = r.failures.first
	r.lastCheck = s.LastCheck
	r.comparedAt = now
	r.unanswered.counts = s.SilenceCounts
	return r
}
