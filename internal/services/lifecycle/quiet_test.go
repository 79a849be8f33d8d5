package lifecycle

import (
	"testing"
	"time"

	"roost/internal/core"
)

var (
	stopsWhenIdle   = asShop(core.Service{Stop: time.Minute})
	freezesWhenIdle = asShop(core.Service{Freeze: 10 * time.Second, Stop: time.Minute})
	openRequest     = Observed{Open: 1, Unanswered: 1, LastByte: justNow}
)

func TestAnySignOfUsePostponesTheFreeze(t *testing.T) {
	due := running(freezesWhenIdle, seconds(10))
	checkScenarios(t, map[string]scenario{
		"no sign":                     {due, Observed{}, is(Frozen)},
		"CPU time of the start":       {due, Observed{CPU: time.Second}, is(Frozen)},
		"queued client":               {due, Observed{Waiting: 1}, is(Running)},
		"handshake":                   {due, Observed{Handshakes: 1}, is(Running)},
		"sockets that others use":     {due, Observed{Needed: true}, is(Running)},
		"connection":                  {due, steps{Waiting{}, Observed{}}, is(Running)},
		"wake":                        {due, steps{Wake, Observed{}}, is(Running)},
		"old message without a reply": {running(freezesWhenIdle), during{20 * time.Second, Observed{Open: 1, Unanswered: 1}}, is(Frozen)},
	})
}

func TestSleepLeavesNoClientWaiting(t *testing.T) {
	slowRequest := Observed{Open: 1, Unanswered: 1, LastByte: play().clock}
	frozen := running(onDemand, seconds(5), Sleep)
	checkScenarios(t, map[string]scenario{
		"queued client": {frozen, Observed{Waiting: 1}, is(Running)},
		"slow request":  {frozen, slowRequest, is(Running)},
	})
}

func TestIdleProgramStopsOnlyWhenItIsDue(t *testing.T) {
	kept := asShop(core.Service{Min: 1, Freeze: time.Second, Stop: time.Second, Ready: core.Readiness{HTTP: "/up"}})
	forGood := running(onDemand, Sleep, Observed{})
	forAMinute := running(stopsWhenIdle, Sleep, Observed{})
	checkScenarios(t, map[string]scenario{
		"min keeps it running":  {running(kept), idleFor(time.Minute), is(Running)},
		"frozen for good":       {forGood, Observed{}, is(Frozen)},
		"frozen for a minute":   {forAMinute, Observed{}, is(Frozen)},
		"stop is before freeze": {running(asShop(core.Service{Freeze: time.Hour, Stop: time.Second})), idleFor(time.Second), is(Draining)},
	})
}

// Each observation reads the kernel's tables of sockets.
func TestProgramIsNotObservedWithoutNeed(t *testing.T) {
	checkScenarios(t, map[string]scenario{
		"never sleeps":        {running(onDemand), idleFor(time.Minute), does(0, Observe{})},
		"frozen for good":     {running(onDemand, Sleep, Observed{}), Tick{}, does(0, Observe{})},
		"frozen for a minute": {running(stopsWhenIdle, Sleep, Observed{}), Tick{}, does(0, Observe{})},
	})
}

func TestClientKeepsAProgramThatWasThawedToStop(t *testing.T) {
	thawed := running(freezesWhenIdle, Observed{Open: 1}, during{time.Minute, Observed{Open: 1}})
	checkScenarios(t, map[string]scenario{
		"no client":   {thawed, Observed{}, is(Draining)},
		"new client":  {thawed, steps{Observed{Arrived: true}, Observed{}}, is(Running)},
		"new request": {thawed, steps{openRequest, Observed{}}, is(Running)},
	})
}

func TestStatusNamesTheClientThatKeepsAProgramUp(t *testing.T) {
	keptUpBy := func(want string) expectation {
		return func(p *player) (string, any, any) { return "KeptUpBy", p.KeptUpBy, want }
	}
	up := running(stopsWhenIdle)
	arrival := Observed{Arrived: true}
	recent := keptUpBy("a client connected recently")
	checkScenarios(t, map[string]scenario{
		"known client":               {up, Observed{Arrived: true, Client: "monitor"}, keptUpBy("its last connection came from monitor")},
		"unknown client":             {up, steps{arrival, seconds(59), Observed{}}, recent},
		"client during the freeze":   {up, steps{seconds(59), Sleep, arrival, seconds(5), Observed{}}, recent},
		"client of long ago":         {up, steps{arrival, seconds(60), Wake, Observed{}}, keptUpBy("")},
		"client of the last program": {up, steps{arrival, Restart, drainsAndExits, listens, Observed{}}, keptUpBy("")},
		"busy connection is no news": {up, during{2 * time.Minute, openRequest}, logsNothing},
	})
}
