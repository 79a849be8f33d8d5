package lifecycle

import (
	"testing"
	"time"
)

var stuckVisit = Observed{LastArrival: justNow, Stuck: 1}

func hangs(want bool) expectation {
	return func(p *player) (string, any, any) { return "Hangs()", p.Hangs(), want }
}

// observations delivers one observation every 5 s.
func observations(all ...Observed) (events steps) {
	for _, seen := range all {
		events = append(events, seconds(5), seen)
	}
	return events
}

// A program that hangs loses its clients to the pool's fallback.
func TestProgramHangsOnlyIfItsClientsMakeNoProgress(t *testing.T) {
	shared := withCheck
	shared.Listeners = []string{":80"}
	silent := running(withCheck, ignoresChecks)
	one := Observed{Unanswered: 1}
	two := Observed{Unanswered: 2}
	comesAndGoes := observations(Observed{Unanswered: 1, Awaited: 1}, Observed{Unanswered: 1, Awaited: 1, LastArrival: justNow})
	giveUp := observations(stuckVisit, stuckVisit, stuckVisit)
	checkScenarios(t, map[string]scenario{
		"a client has just come":        {silent, observations(one), hangs(false)},
		"a client waits":                {silent, observations(one, one), hangs(true)},
		"a second one waits too":        {silent, observations(one, Observed{Unanswered: 2, LastArrival: justNow}), hangs(true)},
		"one of two is served":          {silent, observations(two, one), hangs(false)},
		"one of two gives up":           {silent, steps{during{40 * time.Second, two}, observations(Observed{Unanswered: 1, LastByte: justNow})}, hangs(true)},
		"one leaves the queue":          {silent, observations(Observed{Waiting: 2}, Observed{Waiting: 1, LastArrival: justNow}), hangs(true)},
		"another comes and goes":        {running(shared, ignoresChecks), comesAndGoes, hangs(false)},
		"the same, shunned in a pool":   {steps{silent, Shun{On: true}}, comesAndGoes, hangs(false)},
		"the same, at another instance": {running(shared, ignoresChecks, Shun{On: true}), comesAndGoes, hangs(true)},
		"clients give up":               {silent, giveUp, hangs(true)},
		"then one is served":            {silent, steps{giveUp, observations(Observed{LastSent: justNow})}, hangs(false)},
		"reused connections get stuck":  {silent, observations(Observed{Stuck: 1}, Observed{Stuck: 2}, Observed{Stuck: 3}), hangs(true)},
		"one request stays stuck":       {silent, repeat(3, observations(Observed{Stuck: 1})), hangs(false)},
		"its check has not failed":      {running(withCheck), observations(one, one), hangs(false)},
		"its check returns errors":      {running(withCheck, failsChecks), steps{observations(one, one), checkFails}, hangs(false)},
		"a client waited before a pass": {silent, steps{observations(one), checkPasses, Recheck{}, during{time.Minute, one}}, hangs(false)},
	})
}

// While the fallback has all clients, the program cannot show that its pages work.
func TestHungProgramGetsAClientNowAndThen(t *testing.T) {
	waits := Observed{Unanswered: 1}
	hung := running(withCheck, ignoresChecks, observations(Observed{Unanswered: 1, LastArrival: justNow}, waits))
	unvisited := steps{hung, during{stallTime, waits}}
	checkScenarios(t, map[string]scenario{
		"a client came lately":  {hung, during{stallTime / 2, waits}, hangs(true)},
		"none has come since":   {hung, during{stallTime, waits}, hangs(false)},
		"it does not accept":    {hung, during{stallTime, Observed{Unanswered: 1, CheckQueued: true}}, hangs(true)},
		"the next client waits": {unvisited, observations(Observed{Unanswered: 2, LastArrival: justNow}), hangs(true)},
		"the next is served":    {unvisited, observations(Observed{Unanswered: 1, LastArrival: justNow, LastSent: justNow}), hangs(false)},
	})
}

func TestProgramIsNotStoppedWhileItMayStillWork(t *testing.T) {
	longPoll := Observed{Unanswered: 1}
	withChild := Observed{CheckQueued: true, Processes: 2}
	checkScenarios(t, map[string]scenario{
		"long poll": {running(withCheck), during{2 * time.Minute, longPoll}, is(Running)},
		"long poll, and its check returns errors": {running(withCheck, failsChecks), repeat(200, observations(longPoll), checkFails), is(Running)},
		"clients have just begun to give up":      {running(withCheck, ignoresChecks), during{30 * time.Second, stuckVisit}, is(Running)},
		"new child after that of its start":       {running(withCheck, Observed{Processes: 2}, Observed{Processes: 1}, Recheck{}, Observed{Processes: 1}), during{2 * time.Minute, withChild}, is(Running)},
	})
}

func TestStuckClientsAreWatchedCloselyOnlyWhileACheckHasNoResponse(t *testing.T) {
	stuck := during{5 * time.Second, Observed{Stuck: 1}}
	checkScenarios(t, map[string]scenario{
		"no response": {running(withCheck, beginsCheck, seconds(1), stuckVisit), stuck, does(5, Observe{})},
		"late pass":   {running(withCheck, beginsCheck, seconds(1), stuckVisit, checkPasses), idleFor(4 * time.Second), does(0, Observe{})},
		"error":       {running(withCheck, beginsCheck, checkFails, seconds(1), stuckVisit), idleFor(4 * time.Second), does(0, Observe{})},
		"no check":    {running(withCheck, Observed{Stuck: 1}), idleFor(4 * time.Second), does(0, Observe{})},
	})
}

func TestNewProgramIsNotBlamedForTheClientsOfTheLastOne(t *testing.T) {
	hung := running(withCheck, ignoresChecks, observations(stuckVisit, stuckVisit, stuckVisit))
	if p := play(hung, Restart, drainsAndExits); p.State != Starting || p.Progress != (Progress{}) {
		t.Errorf("after a restart, the program is %v with %+v; want it starting, without any record", p.State, p.Progress)
	}
}
