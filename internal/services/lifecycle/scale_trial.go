package lifecycle

import (
	"time"

	"roost/internal/core"
)

// Long polls need no further instance, and slow jobs that each occupy a thread do. A Backlog cannot tell them apart,
// because it overlooks a queue of up to about one job a thread. But only jobs take longer with fewer instances. So a
// service tries fewer, and after each period looks at the times of its long requests:
//
//  1. If any took longer than usual, instances return. So do they as soon as any request is queued. Trials then pause.
//  2. An instance leaves if all took the same time for two periods, as polls do that end at their timeout. The service
//     must also be calm, and have few short requests. Among mixed times, a queued job would go unnoticed.
//
// A trial lasts until all instances have returned, or until the load is so low that they would have left anyway.

const (
	// trialPeriod is the least length of a period. It also lasts for periodRounds response times.
	trialPeriod  = 10 * time.Second
	periodRounds = 2
	// pauseRounds is the least number of response times in a pause, so that trials delay few of even the slowest jobs.
	pauseRounds = 50
	// Two times differ if they are more than 1/timeTolerance apart.
	timeTolerance = 10
)

type trial struct {
	from      int                // instances before the trial, or 0
	usual     time.Duration      // lowest Longest of the periods since the trial began
	notBefore int64              // end of the pause
	calmSince int64              // since when there has been no queue and no busy CPU, or 0
	fewSince  int64              // since when there has been at most one request for each instance, or 0
	last      core.ResponseTimes // of the previous period
	period    period
}

// period holds the responses since a time.
type period struct {
	began int64
	work  time.Duration // time of the short requests
	long  core.ResponseTimes
}

type advice uint8

const (
	keepInstances advice = iota
	removeInstance
	restoreInstance
)

// advise ends the period if that is due, and applies the rule to n instances. delay is that of any other scale-down.
func (t *trial) advise(now int64, n, requests int, calm bool, delay time.Duration) advice {
	since(&t.calmSince, calm && now >= t.notBefore, now)
	since(&t.fewSince, requests <= n, now)
	if t.fewSince != 0 && time.Duration(now-t.fewSince) >= max(delay, 2*trialPeriod) {
		t.from = 0
	}
	p := t.period
	length := time.Duration(now - p.began)
	awaitsResponse := p.long.Longest == 0 && requests > n
	if awaitsResponse || length < max(trialPeriod, periodRounds*t.last.Shortest) {
		return keepInstances
	}
	isUniform := !isLonger(max(p.long.Longest, t.last.Longest), min(p.long.Shortest, t.last.Shortest))
	t.period, t.last = period{began: now}, p.long
	if p.long.Longest == 0 {
		return keepInstances
	}
	if !t.isOpen(n) || p.long.Longest < t.usual {
		t.usual = p.long.Longest
	}

	wasCalm := t.calmSince != 0 && time.Duration(now-t.calmSince) >= max(length, delay)
	shortRequests := float64(p.work) / float64(length) // in progress, on average
	switch {
	case isLonger(p.long.Longest, t.usual):
		return restoreInstance
	case isUniform && wasCalm && shortRequests < lowLoadShare*float64(n-1):
		return removeInstance
	}
	return keepInstances
}

func isLonger(a, b time.Duration) bool { return a > b+b/timeTolerance }

// isOpen reports whether a service with n instances lacks some because of a trial.
func (t *trial) isOpen(n int) bool { return n < t.from }

// scaleDownDelay returns how long the load must be low during a trial and its pause. Jobs that a trial has queued at one
// instance finish one after another, and the last of them would otherwise look like a low load.
func (t *trial) scaleDownDelay(now int64, n int) time.Duration {
	if t.isOpen(n) || now < t.notBefore {
		return periodRounds * t.last.Shortest
	}
	return 0
}

// noteRemoval must be called when a service with n instances follows the advice removeInstance.
func (t *trial) noteRemoval(n int) {
	t.from = max(t.from, n)
	t.fewSince = 0
}

// noteScaleUp must be called when a service with n instances gets more.
func (t *trial) noteScaleUp(now int64, n int) {
	if t.isOpen(n) {
		t.notBefore = now + int64(max(maxScaleDownDelay, pauseRounds*t.usual))
	}
	t.period = period{began: now}
}
