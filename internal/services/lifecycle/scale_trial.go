package lifecycle

import "time"

const (
	// trialDelay is how long a service must have had few short requests before each trial.
	trialDelay = 10 * time.Second
	// A trial has failed if an instance is added within trialWindow. A queue of slow jobs takes several of them to show.
	trialWindow = 2 * time.Minute
)

// trial decides when a service tries to do with one instance fewer, although long requests are in progress. Long
// polls need no further instance, and slow jobs that each occupy a thread do. Only a queue can tell them apart.
type trial struct {
	calmSince int64         // start of the current period without a queue or a busy CPU, or 0
	work      time.Duration // time of the short requests in that period
	began     int64         // of the last trial, or 0
	notBefore int64         // end of the pause after a failed trial
}

// observe adds a measurement, and reports whether a trial with the remaining instances is due. delay is that of any
// other scale-down.
func (t *trial) observe(now int64, calm bool, work time.Duration, remaining int, delay time.Duration) bool {
	since(&t.calmSince, calm && now >= t.notBefore, now)
	if t.calmSince == 0 {
		t.work = 0
		return false
	}
	t.work += work
	period := time.Duration(now - t.calmSince)
	if period < max(trialDelay, delay) {
		return false
	}
	shortRequests := float64(t.work) / float64(period) // in progress, on average
	t.calmSince, t.work = now, 0
	return shortRequests < lowLoadShare*float64(remaining)
}

// isOpen reports whether the last trial can still fail. Until then, even one waiting request is a queue.
func (t *trial) isOpen(now int64) bool {
	return t.began != 0 && now-t.began < int64(trialWindow) && now >= t.notBefore
}

func (t *trial) noteScaleUp(now int64) {
	if t.isOpen(now) {
		t.notBefore = now + int64(maxScaleDownDelay)
	}
}
