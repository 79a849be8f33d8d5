package lifecycle

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

// The program has a client at its start, and its first check begins after 5 s. No check passes for an hour.
func TestProgramThatFailsItsChecks(t *testing.T) {
	const never, first = 0, 5 * time.Second
	notAccepting := Observed{CheckQueued: true, Waiting: 1}
	slowRequest := Observed{CheckQueued: true, Waiting: 1, Unanswered: 1, Awaited: 1}
	for name, test := range map[string]struct {
		seen            Observed // after the first check has begun
		cpu             float64  // fraction of a CPU
		answers         bool
		error           string
		shunned, hangs  bool
		reported, ended time.Duration // after the first check
		mostChecks      int
	}{
		"hangs":                    {seen: notAccepting, hangs: true, reported: 10 * time.Second, ended: 65 * time.Second, mostChecks: 1},
		"has deadlocked threads":   {seen: Observed{Unanswered: 3}, hangs: true, reported: 10 * time.Second, ended: 65 * time.Second, mostChecks: 3},
		"loops":                    {seen: notAccepting, cpu: 1, hangs: true, reported: 2 * time.Minute, ended: 15*time.Minute + 5*time.Second, mostChecks: 1},
		"waits for a child":        {seen: Observed{CheckQueued: true, Processes: 1}, hangs: true, reported: 10 * time.Second, ended: 15*time.Minute + 5*time.Second, mostChecks: 1},
		"waits for a database":     {seen: slowRequest, hangs: true, reported: 10 * time.Second, ended: 15*time.Minute + 5*time.Second, mostChecks: 1},
		"generates for an hour":    {seen: slowRequest, cpu: 1, hangs: true, reported: 2 * time.Minute, ended: never, mostChecks: 1},
		"hangs only in its check":  {seen: Observed{Unanswered: 1}, answers: true, reported: 65 * time.Second, ended: never, mostChecks: 8},
		"the same, with no client": {reported: 65 * time.Second, ended: never, mostChecks: 8},
		"returns errors":           {error: "status 503", reported: 10 * time.Second, ended: never, mostChecks: 720},
		"alone returns errors":     {error: "status 503", shunned: true, reported: 10 * time.Second, ended: 15 * time.Minute, mostChecks: 180},
		"the same, with a stream":  {error: "status 503", shunned: true, answers: true, reported: 10 * time.Second, ended: never, mostChecks: 720},
	} {
		m := &Machine{}
		began := int64(time.Hour)
		m.Step(began, Wanted{Service: core.Service{ID: "shop", Port: 3000, Min: 1, Max: 1, Ready: core.Readiness{HTTP: "/up"}}})
		m.Step(began, Listening{Instance: 1, Port: 3000})
		var reported, ended time.Duration
		checks := 0
		hung := false
		for at := first; at <= time.Hour && ended == never; at = time.Duration(m.Next - began) {
			now := began + int64(at)
			seen := test.seen
			if checks == 0 {
				seen = Observed{LastArrival: now}
			}
			seen.Processes++
			seen.CPU = time.Duration(test.cpu * float64(at))
			if test.answers {
				seen.LastSent = now
			}
			switch acts := m.Step(now, seen); {
			case slices.Contains(acts, Action(End{})):
				ended = at - first
			case slices.Contains(acts, Action(Check{Instance: 1})):
				if checks++; test.error != "" {
					m.Step(now, Checked{Instance: 1, Error: test.error})
				}
			}
			hung = hung || m.Hangs()
			if reported == never && m.Failing() != "" {
				reported = at - first
				m.Step(now, Shun{On: test.shunned})
			}
		}
		if reported != test.reported || ended != test.ended || checks > test.mostChecks {
			t.Errorf("program that %s: reported after %v, stopped after %v (0 is never), %d checks; want %v, %v, at most %d",
				name, reported, ended, checks, test.reported, test.ended, test.mostChecks)
		}
		if hung != test.hangs {
			t.Errorf("program that %s: Hangs() was true at some time: %v, want %v", name, hung, test.hangs)
		}
		if ended == never {
			if m.Step(m.Next, Checked{Instance: 1}); m.Failing() != "" || m.Shunned() {
				t.Errorf("program that %s: after a late pass, Failing() = %q and Shunned() = %v; want neither", name, m.Failing(), m.Shunned())
			}
			continue
		}
		m.Step(m.Since, Ended{Instance: 1, Signal: "SIGKILL"})
		if crash := m.TakeCrash(); crash == "" || m.State != Starting || m.Failing() != "" {
			t.Errorf("program that %s: after its exit it is %v with the crash %q, want starting with a cause", name, m.State, crash)
		}
	}
}

// No check gets a response. A client comes between any two observations, and some are seen waiting.
func TestProgramWhoseClientsGiveUpIsStopped(t *testing.T) {
	for name, c := range map[string]struct {
		stuckEvery           int
		closesFirst, stopped bool
		listeners            []string
		rawTCP               bool
	}{
		"hangs in its event loop":        {stuckEvery: 2, stopped: true},
		"has its own listener":           {stuckEvery: 2, listeners: []string{":80"}},
		"is behind a TCP listener":       {stuckEvery: 2, rawTCP: true},
		"has some slow pages":            {stuckEvery: 10},
		"closes after each of its pages": {stuckEvery: 2, closesFirst: true},
	} {
		m := &Machine{}
		began := int64(time.Hour)
		m.Step(began, Wanted{Service: core.Service{ID: "shop", Port: 3000, Min: 1, Max: 1, Listeners: c.listeners, GetsRawTCP: c.rawTCP, Ready: core.Readiness{HTTP: "/up"}}})
		m.Step(began, Listening{Instance: 1, Port: 3000})
		for n := 1; m.State == Running && m.Next < began+int64(time.Hour); n++ {
			seen := Observed{LastArrival: m.Next, Processes: 1, ClosedFirst: c.closesFirst}
			if n%c.stuckEvery == 0 {
				seen.Open = 1
				seen.Unanswered = 1
				seen.Awaited = 1
				seen.Stuck = 1
			}
			m.Step(m.Next, seen)
		}
		if after := time.Duration(m.Since - began); (m.State == Ending) != c.stopped || after > 90*time.Second {
			t.Errorf("program that %s: %v after %v; want a stop within 90 s: %v", name, m.State, after, c.stopped)
		}
	}
}

func TestSlowCheckTakesLittleOfAProgramsTime(t *testing.T) {
	m := &Machine{}
	began := int64(time.Hour)
	m.Step(began, Wanted{Service: core.Service{ID: "shop", Port: 3000, Min: 1, Max: 1, Ready: core.Readiness{HTTP: "/up"}}})
	m.Step(began, Listening{Instance: 1, Port: 3000})
	var spent time.Duration
	for now := m.Next; now < began+int64(time.Hour); now = m.Next {
		if slices.Contains(m.Step(now, Observed{LastArrival: now}), Action(Check{Instance: 1})) {
			spent += 3 * time.Second
			m.Step(now+int64(3*time.Second), Checked{Instance: 1, Error: "status 503"})
		}
	}
	if spent < time.Minute || spent > 6*time.Minute {
		t.Errorf("checks took %v of an hour, want 1 to 6 minutes", spent)
	}
}

func TestHungInstanceIsShunnedOnceASpareIsReady(t *testing.T) {
	s := newSite(15)
	s.calm = false
	s.shop.Min = 1
	s.configure()
	s.settle()
	v := s.members[0]
	s.processOf(v.current[0]).hungAt = s.now
	v.queued++
	s.wait(25*time.Second, 0)
	states := []State{s.members[1].current[0].State, s.members[2].current[0].State}
	if !v.current[0].Shunned() || !slices.Equal(states, []State{Running, Stopped}) || s.bad != "" {
		t.Errorf("Shunned() = %v, and the others are %v; want true, and one running. %s", v.current[0].Shunned(), states, s.bad)
	}
}

func TestSpareThatNeverGetsReadyStopsWhenItIsNotNeeded(t *testing.T) {
	const began, idle = int64(time.Hour), 2 * time.Minute
	for name, c := range map[string]struct {
		startedBy Event
		exits     bool
		queued    int
		want      State
	}{
		"fails its check":         {StandIn{}, false, 0, Stopped},
		"exits at each start":     {StandIn{}, true, 0, Stopped},
		"has a waiting client":    {StandIn{}, false, 1, Starting},
		"was started by a client": {Waiting{}, false, 0, Starting},
	} {
		m := &Machine{}
		m.Step(began, Wanted{Service: core.Service{ID: "shop", Port: 3000, Max: 1, Stop: idle}})
		m.Step(began, c.startedBy)
		lastNeeded := began + int64(5*idle)
		for now := began; now < lastNeeded+int64(2*idle); now += int64(time.Second) {
			if now < lastNeeded+int64(idle) && m.State == Stopped {
				t.Fatalf("a spare that %s has stopped early, after %v", name, time.Duration(now-began))
			}
			if now <= lastNeeded {
				m.Step(now, StandIn{})
			}
			if m.Next != 0 && now >= m.Next && slices.Contains(m.Step(now, Tick{}), Action(Observe{})) {
				m.Step(now, Observed{Waiting: c.queued})
			}
			if m.State == Ending || (m.State == Starting && c.exits) {
				m.Step(now, Ended{Instance: m.Instance, Status: 1})
			}
		}
		if m.State != c.want || (m.State == Stopped && m.Problem != "") {
			t.Errorf("a spare that %s is %v with the problem %q; want %v, and no problem if stopped", name, m.State, m.Problem, c.want)
		}
	}
}

var (
	withCheck   = asShop(core.Service{Min: 1, Ready: core.Readiness{HTTP: "/up"}})
	visit       = Observed{LastArrival: justNow}
	checkPasses = Checked{}
	checkFails  = Checked{Error: "status 503"}

	// beginsCheck takes 5 s.
	beginsCheck = steps{seconds(5), visit}
	// failsChecks takes 15 s, and ends with the report of the failure.
	failsChecks = repeat(3, beginsCheck, checkFails)
	// ignoresChecks ends after the report of the failure, with no client waiting.
	ignoresChecks = steps{beginsCheck, idleFor(70 * time.Second)}
)

func failing(want string) expectation {
	return func(p *player) (string, any, any) { return "Failing()", p.Failing(), want }
}

func TestChecksAreNotRepeatedWithoutNeed(t *testing.T) {
	check := Check{Instance: 1}
	passed := running(withCheck, beginsCheck, checkPasses)
	checkScenarios(t, map[string]scenario{
		"client right after a pass":  {passed, steps{seconds(1), visit}, does(0, check)},
		"recheck without a response": {passed, steps{Recheck{}, idleFor(30 * time.Second)}, does(1, check)},
		"recheck begins at once":     {passed, Recheck{}, does(1, Observe{})},
		"no response after an error": {running(withCheck, beginsCheck, checkFails), idleFor(30 * time.Second), does(1, check)},
		"clients are queued":         {running(withCheck, beginsCheck), during{30 * time.Second, Observed{Unanswered: 1, Waiting: 1}}, does(0, check)},
	})
}

func TestStatusShowsHowAProgramFailsItsChecks(t *testing.T) {
	up := running(withCheck)
	failed := running(withCheck, failsChecks)
	byError := failing("fails its check: status 503")
	bySilence := failing("does not respond to GET /up")
	computed := Observed{CheckQueued: true, CPU: time.Second}
	checkScenarios(t, map[string]scenario{
		"errors":                               {up, failsChecks, byError},
		"errors while it computes":             {up, steps{repeat(2, beginsCheck, checkFails), seconds(5), Observed{CPU: time.Second}}, byError},
		"error of a check that has just begun": {up, steps{beginsCheck, checkFails, seconds(9), visit, checkFails, seconds(1), visit}, byError},
		"next check is in progress":            {failed, steps{beginsCheck, seconds(1), visit}, byError},
		"no response":                          {up, ignoresChecks, bySilence},
		"computed before the check":            {up, steps{seconds(5), Observed{CPU: time.Second, LastArrival: justNow}, during{10 * time.Second, computed}}, bySilence},
		"computed a minute ago":                {up, steps{beginsCheck, idleFor(5 * time.Second), during{time.Minute, computed}}, bySilence},
		"late pass beside a queued check":      {failed, steps{checkPasses, seconds(5), Observed{CheckQueued: true}}, failing("")},
		"check is removed":                     {failed, steps{Wanted{permanent}, visit}, failing("")},
		"pass of an earlier program":           {running(withCheck, crashes, listens, failsChecks), Checked{Instance: 1}, byError},
		"pass after SIGTERM":                   {failed, steps{Stop, Observed{}, checkPasses}, byError},
		"next program is stopped early":        {failed, steps{crashes, Stop}, failing("")},
	})
}

func TestOnlyChangesOfACheckAreLogged(t *testing.T) {
	failed := running(withCheck, failsChecks)
	checkScenarios(t, map[string]scenario{
		"failure":     {running(withCheck), repeat(2, failsChecks), logs(1, "fails its check")},
		"recovery":    {failed, repeat(3, beginsCheck, checkPasses), logs(1, "passes its check again")},
		"shunned":     {failed, repeat(3, Shun{On: true}), logs(1, "gets no new clients")},
		"not shunned": {failed, Shun{}, logsNothing},
	})
}
