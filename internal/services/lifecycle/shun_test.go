package lifecycle

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

// Both histories begin at the same time. The first instance is reported after 15 s, unless it ignores its checks.
func TestInstanceIsShunnedOnlyIfAnotherPassedWhileItFailed(t *testing.T) {
	owner := withCheck
	owner.OwnsKeys = true
	failed := running(withCheck, failsChecks)
	shunned := steps{failed, Shun{On: true}}
	passing := running(withCheck, repeat(4, beginsCheck, checkPasses))
	recovered := steps{failed, beginsCheck, checkPasses}
	for name, c := range map[string]struct {
		first, other Event
		want         [2]Event
	}{
		"the other passes throughout":      {failed, passing, [2]Event{Shun{On: true}, nil}},
		"the first ignores its checks":     {running(withCheck, ignoresChecks), steps{passing, seconds(60), beginsCheck, checkPasses}, [2]Event{Shun{On: true}, nil}},
		"the other has no recent check":    {failed, running(withCheck), [2]Event{nil, Recheck{}}},
		"the other's check is requested":   {failed, running(withCheck, Recheck{}), [2]Event{}},
		"the other's check is in progress": {failed, steps{passing, beginsCheck}, [2]Event{}},
		"the other has just started":       {failed, steps{seconds(20), running(withCheck)}, [2]Event{Recheck{}, nil}},
		"the other has just recovered":     {failed, recovered, [2]Event{Recheck{}, nil}},
		"the first has failed since then":  {steps{failed, seconds(5), beginsCheck, checkFails}, recovered, [2]Event{Shun{On: true}, nil}},
		"the first is shunned already":     {shunned, passing, [2]Event{}},
		"the other fails too":              {shunned, failed, [2]Event{Shun{}, nil}},
		"the first now owns its keys":      {steps{shunned, Wanted{owner}}, passing, [2]Event{Shun{}, nil}},
		"the other is frozen":              {failed, running(onDemand, Sleep), [2]Event{nil, StandIn{}}},
		"the other is in backoff":          {failed, starting(onDemand, crashes), [2]Event{nil, StandIn{}}},
	} {
		first := play(c.first)
		other := play(c.other)
		got := CompareChecks(max(first.clock, other.clock), []*Machine{first.Machine, other.Machine})
		if !slices.Equal(got, c.want[:]) {
			t.Errorf("%s: CompareChecks() = %#v, want %#v", name, got, c.want)
		}
	}
}

func TestPassOfAnInstanceThatIsStoppingShunsNoOther(t *testing.T) {
	stopping := play(running(withCheck, repeat(4, beginsCheck, checkPasses), Stop))
	all := []*Machine{play(running(withCheck, failsChecks)).Machine, stopping.Machine, play(running(withCheck)).Machine}
	if got, want := CompareChecks(stopping.clock, all), []Event{nil, nil, Recheck{}}; !slices.Equal(got, want) {
		t.Errorf("CompareChecks() = %#v, want %#v", got, want)
	}
}

func TestShunnedInstanceGetsClientsAgainAfterItsExit(t *testing.T) {
	if play(running(withCheck, failsChecks, Shun{On: true}, Stop, drainsAndExits)).Shunned() {
		t.Error("Shunned() = true, so no client can start the instance")
	}
}

func TestSpareThatIsWantedForItselfKeepsStarting(t *testing.T) {
	spare := steps{Wanted{stopsWhenIdle}, StandIn{}}
	unneeded := idleFor(time.Minute)
	checkScenarios(t, map[string]scenario{
		"only a spare":              {spare, unneeded, logs(1, "no longer needed as a spare")},
		"never stops when idle":     {steps{spare, Wanted{onDemand}}, unneeded, is(Starting)},
		"min was raised":            {steps{spare, Wanted{asShop(core.Service{Min: 1, Stop: time.Minute})}}, unneeded, is(Starting)},
		"an operator woke it":       {steps{spare, Wake}, unneeded, is(Starting)},
		"a client has just waited":  {steps{spare, seconds(60), Observed{Waiting: 1}}, idleFor(time.Second), is(Starting)},
		"restarted after it served": {steps{spare, listens, Wanted{asShop(core.Service{Dir: "new", Stop: time.Minute})}, drainsAndExits}, unneeded, is(Starting)},
		"started again by a client": {steps{spare, unneeded, Ended{}, Waiting{}}, unneeded, is(Starting)},
	})
}
