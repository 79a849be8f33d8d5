package lifecycle

import (
	"time"

	"roost/internal/core"
)

const (
	// trialDelay is how long a service must have had few short requests before each trial.
	trialDelay = 10 * time.Second
	// A trial has failed if an instance is added within trialWindow, or within twice trialRounds if that is longer.
	trialWindow = 2 * time.Minute
	// trialRounds is the number of response times that a queue of slow jobs takes to show. No further trial begins sooner.
	trialRounds = 3
	// pauseRounds is the least number of response times after a failed trial, so that trials delay few of even the slowest jobs.
	pauseRounds = 50
	// trialSlowdown is the factor by which long requests may take longer in a trial.
	trialSlowdown = 1.1
)

// trial decides when a service tries to do with one instance fewer, although long requests are in progress. Long
// polls need no further instance, and slow jobs that each occupy a thread do. Only jobs take longer with fewer
// instances, so the response times decide. A Backlog cannot, because it overlooks a queue of up to about one job a thread.
type trial struct {
	calmSince int64         // start of the current period without a queue or a busy CPU, or 0
	work      time.Duration // time of the short requests in that period
	began     int64         // of the last trial, or 0
	notBefore int64         // end of the pause after a failed trial

	long  core.ResponseTimes // of the long requests since the last trial began, or else since the service became calm
	usual time.Duration      // their lowest mean before any trial of the current series
}

// observe adds a measurement, and reports whether a trial with the remaining instances is due. delay is that of any
// other scale-down.
func (t *trial) observe(now int64, calm bool, work time.Duration, remaining int, delay time.Duration) bool {
	since(&t.calmSince, calm && now >= t.notBefore, now)
	if t.calmSince == 0 {
		t.work = 0
		if !t.isOpen(now) {
			t.long = core.ResponseTimes{}
		}
		return false
	}
	t.work += work
	period := time.Duration(now - t.calmSince)
	isUndecided := t.isOpen(now) && time.Duration(now-t.began) < trialRounds*t.usual
	if t.long.Count == 0 || isUndecided || period < max(trialDelay, delay) {
		return false
	}
	shortRequests := float64(t.work) / float64(period) // in progress, on average
	t.calmSince, t.work = now, 0
	return shortRequests < lowLoadShare*float64(remaining)
}

// noteResponses adds long requests that have ended. Those of a trial's first two rounds began before a queue could form.
func (t *trial) noteResponses(now int64, long core.ResponseTimes) {
	if time.Duration(now-t.began) >= 2*t.usual {
		t.long.Add(long)
	}
}

func (t *trial) begin(now int64) {
	if mean := t.long.Mean(); !t.isOpen(now) || mean < t.usual {
		t.usual = mean
	}
	t.long = core.ResponseTimes{}
	t.began = now
}

// slowsRequests reports whether long requests have taken clearly longer since the last trial began.
func (t *trial) slowsRequests(now int64) bool {
	isMeasured := t.isOpen(now) && now-t.began >= int64(trialDelay)
	return isMeasured && float64(t.long.Mean()) > trialSlowdown*float64(t.usual)
}

// isOpen reports whether the last trial can still fail. Until then, even one waiting request is a queue.
func (t *trial) isOpen(now int64) bool {
	return t.began != 0 && now-t.began < int64(max(trialWindow, 2*trialRounds*t.usual)) && now >= t.notBefore
}

func (t *trial) noteScaleUp(now int64) {
	if t.isOpen(now) {
		t.notBefore = now + int64(max(maxScaleDownDelay, pauseRounds*t.usual))
	}
}
