package outage

import (
	"encoding/json"
	"testing"
	"time"

	"roost/internal/core/mono"
)

// These tests cover the edges of each rule. Package control tests the table of the guide with whole pools.

// timeline follows one node of a pool in steps of a second.
type timeline struct {
	Record
	Facts
	othersAreDown   bool
	othersAreSilent bool // but not yet unhealthy
}

func newTimeline(f Facts) *timeline {
	f.Now = mono.Time(time.Hour)
	return &timeline{Facts: f}
}

// step lets a second pass, and records the observation that note makes.
func (l *timeline) step(symptom Symptom, note func(Observation)) {
	l.Now = l.Now.Add(time.Second)
	allSilent := l.othersAreDown || l.othersAreSilent
	respondedAt := l.Now
	if allSilent {
		respondedAt = 0
	}
	l.Others.Update(l.Now, !l.othersAreDown, allSilent, respondedAt)
	note(Observation{At: l.Now, Symptom: symptom, Timeout: time.Second})
	l.Compare(l.Now, &l.Others, symptom != None)
}

func (l *timeline) check(seconds int, symptom Symptom) {
	for range seconds {
		l.step(symptom, func(o Observation) { l.NoteCheck(o, true) })
	}
}

func (l *timeline) request(seconds int, symptom Symptom) {
	for range seconds {
		l.step(symptom, l.NoteRequests)
	}
}

// failUnseen lets requests fail, and then a check pass.
func (l *timeline) failUnseen(seconds int) {
	l.request(seconds, Errors)
	l.check(1, None)
}

func (l *timeline) agree(seconds int, f Findings) {
	for range seconds {
		l.step(None, func(Observation) { l.Agree(l.Now, f) })
	}
}

func (l *timeline) verdict() Verdict { return Decide(&l.Record, &l.Facts) }

// never is the result of countSteps for a condition that holds for two minutes.
const never = -1

// countSteps repeats step while holds returns true, and returns the number of calls.
func countSteps(holds func() bool, step func()) int {
	for n := range 120 {
		if !holds() {
			return n
		}
		step()
	}
	return never
}

// commonOutage lets all nodes fail for ten minutes.
func (l *timeline) commonOutage(symptom Symptom) {
	l.othersAreDown = true
	l.check(600, symptom)
	l.othersAreDown = false
}

func TestChecksUntilSessionsLeave(t *testing.T) {
	for _, c := range []struct {
		name    string
		before  func(*timeline)
		symptom Symptom
		want    int
	}{
		{"refusal", nil, Refusal, 4},
		{"refusal after a graceful shutdown", func(l *timeline) { l.check(10, Errors) }, Refusal, 4},
		{"refusal after a common outage", func(l *timeline) { l.commonOutage(Refusal) }, Refusal, 4},
		{"a passed check interrupts refusals", func(l *timeline) {
			l.check(3, Refusal)
			l.check(1, None)
		}, Refusal, 4},
		{"a good request interrupts refusals", func(l *timeline) {
			l.check(3, Refusal)
			l.request(1, None)
		}, Refusal, 4},
		{"refused requests and checks add up", func(l *timeline) { l.request(2, Refusal) }, Refusal, 2},
		{"silence", nil, Silence, 4},
		{"hang", nil, Hang, 31},
		{"errors", nil, Errors, 31},
		{"errors that stand out", func(l *timeline) { l.FailsAlone = true }, Errors, 6},
		{"refusal without another node", func(l *timeline) { l.othersAreDown = true }, Refusal, never},
		{"silence without another node", func(l *timeline) { l.othersAreDown = true }, Silence, never},
		{"errors without another node", func(l *timeline) { l.othersAreDown = true }, Errors, never},
		{"silence after a common outage", func(l *timeline) { l.commonOutage(Silence) }, Silence, 12},
		{"silence that stands out after a common outage", func(l *timeline) {
			l.FailsAlone = true
			l.commonOutage(Silence)
		}, Silence, 12},
		{"a common outage pauses the grace", func(l *timeline) {
			l.check(11, Errors)
			l.commonOutage(Errors)
		}, Errors, 20},
		{"a common outage leaves time to return", func(l *timeline) {
			l.check(29, Errors)
			l.commonOutage(Errors)
		}, Errors, 11},
		{"a recovery renews the grace, without the pause", func(l *timeline) {
			l.commonOutage(Errors)
			l.check(20, Errors)
			l.check(1, None)
		}, Errors, 31},
		{"a machine that shuts down refuses first", func(l *timeline) {
			l.check(1, Refusal)
			l.check(1, Silence)
		}, Silence, 2},
		{"a bad response interrupts silence", func(l *timeline) {
			l.check(3, Silence)
			l.check(1, Errors)
		}, Silence, 4},
		{"a good request interrupts silence", func(l *timeline) {
			l.check(3, Silence)
			l.request(1, None)
		}, Silence, 4},
		{"a good request does not disprove failed checks", func(l *timeline) {
			l.check(20, Errors)
			l.request(1, None)
		}, Errors, 10},
		{"a passed check does not disprove failed requests", func(l *timeline) {
			l.request(20, Errors)
			l.check(1, None)
		}, Errors, 10},
		{"nor does it after a brief failure of the check", func(l *timeline) {
			l.failUnseen(20)
			l.check(2, Errors)
			l.check(1, None)
		}, Errors, 7},
		{"nor after a brief silence of the check", func(l *timeline) {
			l.failUnseen(20)
			l.check(2, Silence)
			l.check(1, None)
		}, Errors, 7},
		{"a check that has failed with the requests does", func(l *timeline) {
			l.request(2, Errors)
			l.check(20, Errors)
			l.check(1, None)
		}, Errors, 31},
		{"so does a check that has failed for long", func(l *timeline) {
			l.failUnseen(5)
			l.check(29, Errors)
			l.check(1, None)
		}, Errors, 31},
		{"so does a restart", func(l *timeline) {
			l.failUnseen(20)
			l.check(1, Refusal)
			l.check(1, Errors)
			l.check(1, None)
		}, Errors, 31},
		{"so does a restart of the machine", func(l *timeline) {
			l.failUnseen(10)
			l.check(10, Silence)
			l.check(1, None)
		}, Errors, 31},
		{"so does a good request while the check fails", func(l *timeline) {
			l.failUnseen(20)
			l.check(1, Errors)
			l.request(1, None)
			l.check(1, None)
		}, Errors, 31},
		{"a passed check disproves a refusal", func(l *timeline) {
			l.request(1, Refusal)
			l.check(1, None)
		}, Errors, 31},
		{"a passed check disproves silence", func(l *timeline) {
			l.request(3, Silence)
			l.check(1, None)
		}, Silence, 4},
		{"a check of another port does not", func(l *timeline) {
			l.request(2, Silence)
			l.step(None, func(o Observation) { l.NoteCheck(o, false) })
		}, Silence, 1},
		{"a good request disproves failed requests", func(l *timeline) {
			l.request(20, Errors)
			l.request(1, None)
		}, Errors, 31},
		{"a bad response to a request interrupts silence", func(l *timeline) {
			l.check(3, Silence)
			l.request(1, Errors)
		}, Silence, 4},
		{"silence stops counting in a common outage", func(l *timeline) {
			l.check(4, Silence)
			l.commonOutage(Silence)
		}, Silence, 12},
		{"silence after all were silent, but still healthy", func(l *timeline) {
			l.othersAreSilent = true
			l.check(3, Silence)
			l.othersAreSilent = false
		}, Silence, 12},
		{"an old error is forgotten", func(l *timeline) {
			l.request(1, Errors)
			l.check(60, None)
		}, Errors, 31},
		{"a relay excuses earlier silence", func(l *timeline) {
			l.check(60, Silence)
			l.NoteRelayed(l.Now)
		}, Silence, 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newTimeline(Facts{HasSessions: true})
			if c.before != nil {
				c.before(l)
			}
			got := countSteps(func() bool { return l.verdict().Sessions != Lost }, func() { l.check(1, c.symptom) })
			if got != c.want {
				t.Errorf("sessions leave after %d checks, want %d", got, c.want)
			}
		})
	}
}

func TestSecondsUntilRoomsLeave(t *testing.T) {
	refuses := Findings{Responds: true, Counts: true}
	serves := Findings{Responds: true, Counts: true, Serving: true}
	strand := func(l *timeline) {
		l.agree(11, refuses)
		l.othersAreDown = true
		l.agree(600, refuses)
		l.othersAreDown = false
	}
	for _, c := range []struct {
		name     string
		before   func(*timeline)
		findings Findings
		want     int
	}{
		{"refusal", nil, refuses, 31},
		{"silence that does not count", nil, Findings{}, never},
		{"live connections", nil, serves, never},
		{"live connections without a grace", func(l *timeline) { l.RoomGrace = 0 }, serves, never},
		{"refusal without a grace", func(l *timeline) { l.RoomGrace = 0 }, refuses, 1},
		{"silence without a grace", func(l *timeline) { l.RoomGrace = 0 }, Findings{Counts: true}, 3},
		{"no groups", func(l *timeline) { l.HasGroups = false }, refuses, 1},
		{"no groups, and silence that does not count", func(l *timeline) { l.HasGroups = false }, Findings{}, never},
		{"a node that is already dead", func(l *timeline) { l.Dead = true }, refuses, 1},
		{"a cache needs no witness", func(l *timeline) { l.HasOwners = false }, Findings{}, 1},
		{"no other node", func(l *timeline) { l.othersAreDown = true }, refuses, never},
		{"a common outage pauses the grace", strand, refuses, 20},
		{"a fallback lets the grace run", func(l *timeline) {
			l.HasFallback = true
			strand(l)
		}, Findings{Counts: true}, 11},
		{"the grace begins when the connections end", func(l *timeline) {
			strand(l)
			l.agree(60, serves)
		}, refuses, 30},
		{"a recovery renews the grace", func(l *timeline) {
			l.agree(20, refuses)
			l.Disagree(false)
		}, refuses, 31},
		{"a probation does not", func(l *timeline) {
			l.agree(40, refuses)
			l.Disagree(true)
		}, refuses, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newTimeline(Facts{HasOwners: true, HasGroups: true, RoomGrace: 30 * time.Second})
			if c.before != nil {
				c.before(l)
			}
			got := countSteps(func() bool { return l.verdict().Rooms != Lost }, func() { l.agree(1, c.findings) })
			if got != c.want {
				t.Errorf("rooms leave after %d s, want %d", got, c.want)
			}
		})
	}
}

func TestChecksUntilConnectionsClose(t *testing.T) {
	for _, c := range []struct {
		name    string
		facts   Facts
		symptom Symptom
		want    int
	}{
		{"a silent cache", Facts{Dead: true}, Silence, 6},
		{"a hung cache", Facts{Dead: true}, Hang, 6},
		{"a graceful shutdown", Facts{Dead: true}, Refusal, never},
		{"a node that other balancers reach", Facts{}, Silence, never},
		{"the same with a fallback in use", Facts{NoHealthyNode: true, HasFallback: true}, Silence, never},
		{"a hung node with sessions", Facts{Dead: true, HasSessions: true}, Hang, 31},
		{"the same beside an unused fallback", Facts{Dead: true, HasSessions: true, HasFallback: true}, Hang, 31},
		{"all caches are silent", Facts{Dead: true, NoHealthyNode: true}, Silence, 16},
		{"all nodes with sessions are silent", Facts{Dead: true, NoHealthyNode: true, HasSessions: true}, Silence, never},
		{"the same with a fallback", Facts{Dead: true, NoHealthyNode: true, HasSessions: true, HasFallback: true}, Silence, 16},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newTimeline(c.facts)
			l.othersAreDown = c.facts.NoHealthyNode
			got := countSteps(func() bool { return l.verdict().Connections }, func() { l.check(1, c.symptom) })
			if got != c.want {
				t.Errorf("connections close after %d checks, want %d", got, c.want)
			}
		})
	}
}

// While a node is in doubt, its rooms wait for it. Extra checks end the doubt sooner, and must stop afterwards.
func TestDoubtLastsUntilSilenceCountsOrEnds(t *testing.T) {
	type state struct{ inDoubt, needsChecks, needsWitness bool }
	for _, c := range []struct {
		name   string
		events func(*timeline) // after one missed check
		want   state
	}{
		{"at first", func(*timeline) {}, state{inDoubt: true, needsChecks: true, needsWitness: true}},
		{"with a witness", func(l *timeline) { l.check(1, Silence) }, state{inDoubt: true, needsChecks: true}},
		{"once it counts", func(l *timeline) { l.check(3, Silence) }, state{}},
		{"after a recovery", func(l *timeline) { l.check(1, None) }, state{}},
		{"after a refusal", func(l *timeline) { l.check(1, Refusal) }, state{}},
		{"when the witness falls silent", func(l *timeline) {
			l.check(1, Silence)
			l.othersAreSilent = true
			l.check(1, Silence)
		}, state{inDoubt: true, needsChecks: true, needsWitness: true}},
		{"in a common outage", func(l *timeline) {
			l.check(3, Silence)
			l.commonOutage(Silence)
		}, state{inDoubt: true, needsChecks: true, needsWitness: true}},
		{"after a whole grace in which all were silent", func(l *timeline) {
			l.othersAreSilent = true
			l.check(30, Silence)
		}, state{inDoubt: true, needsChecks: true, needsWitness: true}},
		{"after a whole grace of missed checks between good responses", func(l *timeline) {
			for range 30 {
				l.NoteRequests(Observation{At: l.Now})
				l.check(1, Silence)
			}
		}, state{needsChecks: true, needsWitness: true}},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newTimeline(Facts{HasOwners: true})
			l.check(1, Silence)
			c.events(l)
			if got := (state{l.InDoubt(), l.NeedsChecks(), l.NeedsWitness()}); got != c.want {
				t.Errorf("the state is %+v, want %+v", got, c.want)
			}
		})
	}
}

// Without checks, no request may reach a node that has failed. It must still get the sessions of another some day.
func TestFailuresExpireWithoutNewEvidence(t *testing.T) {
	l := newTimeline(Facts{HasSessions: true})
	l.request(5, Silence)
	for after, want := range map[time.Duration]bool{29 * time.Second: true, 30 * time.Second: false} {
		now := l.Now.Add(after)
		if silent, failing := l.IsUnanswered(now), l.KeepsFailing(now); silent != want || failing != want {
			t.Errorf("after %v, IsUnanswered() = %t and KeepsFailing() = %t, want %t", after, silent, failing, want)
		}
	}
}

func TestUpgradeKeepsTheGraceOfSessions(t *testing.T) {
	for _, c := range []struct {
		name          string
		seconds       int
		before, after Symptom
		want          int
	}{
		{"a working node", 10, None, Errors, 31},
		{"a part of the grace", 21, Errors, Errors, 10},
		{"the whole grace", 100, Errors, Errors, 0},
		{"a recovery", 21, Errors, None, never},
		{"a refusal that counts", 4, Refusal, Refusal, 0},
		{"a refusal that does not count yet", 2, Refusal, Refusal, 2},
		{"silence that counts", 4, Silence, Silence, 0},
		{"silence that does not count yet", 3, Silence, Silence, 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newTimeline(Facts{HasSessions: true})
			l.check(c.seconds, c.before)
			text, err := json.Marshal(l.Summarize())
			if err != nil {
				t.Fatal(err)
			}
			var s Summary
			if err := json.Unmarshal(text, &s); err != nil {
				t.Fatal(err)
			}
			l = newTimeline(Facts{HasSessions: true})
			l.Record = s.Restore(l.Now)
			got := countSteps(func() bool { return l.verdict().Sessions != Lost }, func() { l.check(1, c.after) })
			if got != c.want {
				t.Errorf("after restoring %s, sessions leave after %d checks, want %d", text, got, c.want)
			}
		})
	}
}

func TestSessionsPassThroughTheStatesOfRooms(t *testing.T) {
	l := newTimeline(Facts{HasSessions: true})
	expect := func(when string, want Tenure) {
		t.Helper()
		if got := l.verdict().Sessions; got != want {
			t.Errorf("%s, the tenure of the sessions is %d, want %d", when, got, want)
		}
	}
	l.check(1, None)
	expect("while the node works", Undisputed)
	l.othersAreDown = true
	l.check(10, Errors)
	expect("soon after all nodes have failed", InGrace)
	l.check(30, Errors)
	expect("after the grace", Stranded)
	l.othersAreDown = false
	l.check(1, Errors)
	expect("when another node returns", InGrace)
	l.check(30, Errors)
	expect("after the rest of the grace", Lost)
	l.check(1, None)
	expect("when the node recovers", Undisputed)
}

func TestLastCheckDecidesTheFitnessAndTheTimesOfARecord(t *testing.T) {
	const first, second = mono.Time(time.Hour + time.Second), mono.Time(time.Hour + 3*time.Second)
	for symptom, want := range map[Symptom]struct {
		fitness             Fitness
		reachedAt, passedAt mono.Time
		rejectsRequests     bool
	}{
		None:    {Responds, second, second, true},
		Errors:  {Responds, second, 0, true},
		Hang:    {Connects, second.Add(-time.Second), 0, false}, // the check connected when it began
		Silence: {Down, first, 0, true},
		Refusal: {Down, first, 0, true},
	} {
		l := newTimeline(Facts{})
		l.check(1, None)
		l.request(1, Errors)
		l.check(1, symptom)
		if l.Fitness() != want.fitness || l.ReachedAt() != want.reachedAt || l.PassedAt() != want.passedAt || l.RejectsRequests() != want.rejectsRequests {
			t.Errorf("symptom %d: fitness %d, reached at %d, passed at %d, rejects requests: %t; want %+v",
				symptom, l.Fitness(), l.ReachedAt(), l.PassedAt(), l.RejectsRequests(), want)
		}
	}
}
