package play

import (
	"slices"

	"roost/sim/scenes/scene"
)

// No false calm: if over a fifth of a pool's calls have failed for a minute, as its clients see it, status lists a problem.
// A sound pool lists none.

const (
	statusEvery = 10
	// failingPeriods make up a minute.
	failingPeriods = 6
	// soundAfter is the time after which a fault may no longer show.
	soundAfter = recoveryTime + statusEvery
)

type statusCheck struct {
	period   statusPeriod
	periods  []statusPeriod
	failedAt float64 // of any try
}

type statusPeriod struct {
	calls, failed     int
	leftAtWorkingNode int // those of failed whose clients gave up at a node that answered others
	alarmed           bool
}

func (o *observer) countForStatus(t *try) {
	s := &o.status
	if !t.succeeded {
		s.failedAt = t.endedAt
	}
	if !t.counts() || t.isRepeated {
		return
	}
	s.period.calls++
	if !t.succeeded {
		s.period.failed++
	}
	if t.status == statusLeft && t.reached != nil && o.now-o.historyOf(t.reached).answeredAt < statusEvery {
		s.period.leftAtWorkingNode++
	}
}

// alarms returns the codes of the problems that status lists. Only Roost has a status.
func (o *observer) alarms() []string {
	if balancers, ok := o.balancers.(interface{ alarms() []string }); ok {
		return balancers.alarms()
	}
	return nil
}

func (o *observer) checkStatus() {
	if o.now > scene.End {
		return
	}
	s := &o.status
	alarms := o.alarms()
	s.period.alarmed = len(alarms) > 0
	s.periods = append(s.periods, s.period)
	s.period = statusPeriod{}

	minute := s.periods[max(len(s.periods)-failingPeriods, 0):]
	hasFailed := !slices.ContainsFunc(minute, func(p statusPeriod) bool { return 5*p.failed <= p.calls })
	if last := minute[len(minute)-1]; hasFailed && !last.alarmed {
		o.violate(NoFalseCalm, o.exceptionForCalm(last), "status lists no problem, while %d of %d calls fail", last.failed, last.calls)
	}
	if len(alarms) > 0 && o.hasBeenSound() {
		o.violate(NoFalseAlarm, o.exceptionForAlarm(alarms), "status lists %v for a sound pool", alarms)
	}
}

// hasBeenSound reports whether no event, no node and no client has lately shown a failure.
func (o *observer) hasBeenSound() bool {
	isRecent := func(at float64) bool { return at > 0 && o.now-at < soundAfter }
	hadEvent := slices.ContainsFunc(o.Scene.Events, func(e scene.Event) bool { return e.At <= o.now && isRecent(e.At+e.For) })
	wasUnwell := slices.ContainsFunc(o.listed, func(n *node) bool { return isRecent(o.historyOf(n).unwellAt) })
	wasSlow := slices.ContainsFunc(o.listed, func(n *node) bool { return o.now-o.historyOf(n).queuedAt < statusEvery })
	return !hadEvent && !wasUnwell && !wasSlow && !isRecent(o.status.failedAt)
}
