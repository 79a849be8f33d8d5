package lifecycle

import (
	"testing"
	"time"

	"roost/internal/core"
)

// Turns sends ticks before they are due.
func TestSlowStartIsReportedOnlyWhenItIsDue(t *testing.T) {
	samePort := asShop(core.Service{Listeners: []string{":3000"}})
	otherPort := Listening{Port: 8080}
	late := idleFor(time.Minute)
	checkScenarios(t, map[string]scenario{
		"no port yet":                    {starting(samePort, seconds(59)), Tick{}, logsNothing},
		"not ready yet":                  {starting(onDemand, NotReady{Why: "status 503"}, seconds(59)), Tick{}, logsNothing},
		"another port, briefly":          {starting(samePort, otherPort, seconds(4)), Tick{}, logsNothing},
		"another port, very late":        {starting(onDemand, late), steps{otherPort, Tick{}}, logs(1, "listens on port 8080")},
		"a further port":                 {starting(onDemand, otherPort, late), steps{Listening{Port: 9090}, Tick{}}, logsNothing},
		"the last program's cause":       {starting(onDemand, NotReady{Why: "status 503"}, Restart, Ended{}), late, logs(0, "503")},
		"clients are refused in the end": {starting(ownListener, otherPort, idleFor(5*time.Second), seconds(55), otherPort), late, does(1, Refuse{true, time.Minute})},
	})
}

func TestLateEventsOfAProgramAreIgnored(t *testing.T) {
	second := starting(onDemand, Restart, Ended{})
	checkScenarios(t, map[string]scenario{
		"failure after a restart":   {second, Failed{Instance: 1}, is(Starting)},
		"failure after an exit":     {starting(onDemand, crashes), Failed{}, logsNothing},
		"not ready after a restart": {second, steps{NotReady{Instance: 1, Why: "status 503"}, idleFor(time.Minute)}, logs(0, "503")},
		"listening after SIGTERM":   {starting(onDemand, Stop), listens, is(Ending)},
	})
}

func TestFailedStartIsRepeatedAtOnceOnlyWithOtherSettings(t *testing.T) {
	again := Failed{Why: "no cgroup", Again: true}
	relay := Failed{Why: "static binary", Relay: true}
	checkScenarios(t, map[string]scenario{
		"other settings":                {starting(onDemand), again, does(1, Start{Instance: 2})},
		"the cause is logged":           {starting(onDemand), again, logs(1, "no cgroup")},
		"other settings after a stop":   {starting(onDemand, Stop), again, is(Stopped)},
		"relay after a stop":            {starting(onDemand, Stop), relay, is(Stopped)},
		"the relay fails too":           {starting(onDemand, relay), relay, is(Paused)},
		"a new program gets a listener": {starting(onDemand, relay), steps{Wanted{asShop(core.Service{Dir: "new"})}, Ended{}}, does(1, Start{Instance: 3})},
	})
}

func TestOnlyAProgramThatDaemonizesIsAdvisedToStayInTheForeground(t *testing.T) {
	checkScenarios(t, map[string]scenario{
		"daemonizes":        {starting(onDemand), Ended{Left: 1}, logs(1, "foreground")},
		"crashes":           {starting(onDemand), Ended{Status: 1, Left: 1}, logs(0, "foreground")},
		"leaves no process": {starting(onDemand), Ended{}, logs(0, "foreground")},
		"has been stable":   {running(onDemand, seconds(5)), Ended{Left: 1}, logs(0, "foreground")},
	})
}

func TestCrashIsReportedOnce(t *testing.T) {
	for name, c := range map[string]struct {
		history Event
		want    bool
	}{
		"exits before it listens":     {starting(onDemand, crashes), false},
		"exits after it listens":      {running(onDemand, crashes), true},
		"ends its work":               {running(onDemand, seconds(5), Ended{}), false},
		"ends, but should always run": {running(permanent, seconds(5), Ended{}), true},
	} {
		p := play(c.history)
		if first, second := p.TakeCrash(), p.TakeCrash(); (first != "") != c.want || second != "" {
			t.Errorf("program that %s: TakeCrash() = %q, then %q; want one crash: %v", name, first, second, c.want)
		}
	}
}

func TestBackoffEndsWhenTheCauseMayBeGone(t *testing.T) {
	paused := starting(permanent, crashes)
	shortest := logs(1, "restarting in 1 s")
	checkScenarios(t, map[string]scenario{
		"wake":                     {paused, steps{Wake, crashes}, shortest},
		"restart":                  {paused, steps{Restart, crashes}, shortest},
		"stop":                     {paused, steps{Stop, Waiting{}, crashes}, shortest},
		"new program":              {paused, steps{Wanted{asShop(core.Service{Dir: "new"})}, crashes}, shortest},
		"stable run":               {paused, steps{idleFor(time.Second), listens, seconds(5), crashes, crashes}, shortest},
		"short run":                {paused, steps{idleFor(time.Second), listens, crashes}, is(Starting)},
		"unchanged reload":         {paused, Wanted{permanent}, is(Paused)},
		"early exit with status 0": {starting(onDemand), Ended{}, is(Paused)},
	})
}
