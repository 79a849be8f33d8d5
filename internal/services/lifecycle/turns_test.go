package lifecycle

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

// rival is a service that takes turns, with its program and its clients.
type rival struct {
	Machine
	runs, watched, diverted bool
	listensAt, endsAt       int64
	load                    time.Duration
	queued                  []int64 // times of arrival
	served                  []int64 // times at which the requests end
	arrived                 bool
	starts, replies         int
}

// contest runs rivals in steps of 50 ms.
type contest struct {
	*testing.T
	rivals  []*rival
	now     int64
	request func() time.Duration
	longest time.Duration // wait of a request
}

const contestStep = 50 * time.Millisecond

func (c *contest) add(load time.Duration, exclusive ...string) *rival {
	r := &rival{load: load}
	c.rivals = append(c.rivals, r)
	c.step(r, Wanted{core.Service{ID: core.ServiceID(fmt.Sprint("model", len(c.rivals))), Port: 80, Max: 1, Stop: time.Hour, Exclusive: exclusive}})
	return r
}

func (c *contest) step(r *rival, e Event) {
	observes := false
	yields := r.Yields
	for _, a := range r.Step(c.now, e) {
		switch a.(type) {
		case Start:
			if slices.ContainsFunc(c.rivals, func(other *rival) bool { return other.runs && r.excludes(&other.Machine) }) {
				c.Fatalf("%s starts beside a service that excludes it", r.Service.ID)
			}
			r.runs = true
			r.watched = false
			r.diverted = false
			r.listensAt = c.now + int64(r.load)
			r.endsAt = 0
			r.starts++
		case Watch:
			r.watched = true
		case Divert:
			r.diverted = true
		case End:
			if len(r.served) > 0 && yields {
				c.Fatalf("%s is stopped with %d requests in progress", r.Service.ID, len(r.served))
			}
			r.endsAt = c.now + int64(200*time.Millisecond)
		case Observe:
			observes = true
		}
	}
	if observes {
		seen := Observed{Open: len(r.served), Unanswered: len(r.served), Arrived: r.arrived}
		r.arrived = false
		c.step(r, seen)
	}
}

func (c *contest) exit(r *rival, signal string) {
	r.runs = false
	r.served = nil
	c.step(r, Ended{Instance: r.Instance, Signal: signal})
}

// run lets time pass, and calls each for each rival in each step.
func (c *contest) run(d time.Duration, each func(*rival)) {
	for range d / contestStep {
		c.now += int64(contestStep)
		var machines []*Machine
		for _, r := range c.rivals {
			each(r)
			c.advance(r)
			machines = append(machines, new(r.Machine))
		}
		for i, e := range Turns(c.now, machines) {
			if e != nil {
				c.step(c.rivals[i], e)
			}
		}
	}
}

func (c *contest) advance(r *rival) {
	before := len(r.served)
	r.served = slices.DeleteFunc(r.served, func(end int64) bool { return end <= c.now })
	r.replies += before - len(r.served)
	switch {
	case r.runs && r.endsAt > 0 && c.now >= r.endsAt:
		c.exit(r, "SIGTERM")
	case r.State == Starting && c.now >= r.listensAt:
		c.step(r, Listening{Instance: r.Instance, Port: 80})
	case r.watched && len(r.queued) > 0:
		r.watched = false
		c.step(r, Waiting{})
	case r.Next > 0 && c.now >= r.Next:
		c.step(r, Tick{})
	}
	for ; r.State == Running && !r.diverted && len(r.queued) > 0; r.queued = r.queued[1:] {
		c.longest = max(c.longest, time.Duration(c.now-r.queued[0]))
		r.served = append(r.served, c.now+int64(c.request()))
		r.arrived = true
	}
}

// oneClient sends the next request when the last has ended.
func (c *contest) oneClient(r *rival) {
	if len(r.queued)+len(r.served) == 0 {
		r.queued = append(r.queued, c.now)
	}
}

func newContest(t *testing.T, request time.Duration) *contest {
	return &contest{T: t, now: 1, request: func() time.Duration { return request }}
}

func TestBusyServicesTakeTurnsOfManyRequests(t *testing.T) {
	c := newContest(t, time.Second)
	a, b := c.add(10*time.Second, "gpu"), c.add(10*time.Second, "gpu")
	c.run(10*time.Minute, c.oneClient)
	if a.starts > 7 || min(a.replies, b.replies) < 200 || c.longest > 65*time.Second {
		t.Errorf("%d starts, %d and %d replies, a wait of %v; want at most 7, at least 200 each, and at most 65 s", a.starts, a.replies, b.replies, c.longest)
	}
}

func TestIdleServiceMakesRoomAtOnceAndOthersRunOn(t *testing.T) {
	c := newContest(t, time.Second)
	a := c.add(time.Minute, "gpu0")
	other := c.add(time.Second, "gpu1")
	b := c.add(time.Second, "gpu0")
	a.queued = []int64{c.now}
	other.queued = []int64{c.now}
	c.run(63*time.Second, func(*rival) {})
	b.queued = []int64{c.now}
	c.run(3*time.Second, func(*rival) {})
	if a.State != Stopped || other.State != Running || b.replies != 1 {
		t.Errorf("the first is %v, the one on another GPU %v, and the last has %d replies; want stopped, running and 1", a.State, other.State, b.replies)
	}
}

func TestReloadThatAddsExclusionStopsOneService(t *testing.T) {
	c := newContest(t, time.Second)
	a, b := c.add(time.Second), c.add(time.Second)
	a.queued = []int64{c.now}
	b.queued = []int64{c.now}
	c.run(5*time.Second, func(*rival) {})
	for _, r := range c.rivals {
		of := r.Service
		of.Exclusive = []string{"gpu"}
		c.step(r, Wanted{of})
	}
	if c.run(5*time.Second, func(*rival) {}); a.runs == b.runs {
		t.Errorf("the services are %v and %v, want one running", a.State, b.State)
	}
}

func TestServiceThatNeverListensLosesItsTurn(t *testing.T) {
	c := newContest(t, time.Second)
	stuck := c.add(time.Hour, "gpu")
	b := c.add(time.Second, "gpu")
	stuck.queued = []int64{c.now}
	c.run(time.Second, func(*rival) {})
	b.queued = []int64{c.now}
	if c.run(longestWait+5*time.Second, func(*rival) {}); b.replies != 1 {
		t.Errorf("the waiting service has %d replies, want 1", b.replies)
	}
}

// Under crashes, commands and new versions at any step, rivals never run together, no turn cuts a request,
// and no request waits for ever.
func TestTurnsKeepTheirPromisesUnderRandomEvents(t *testing.T) {
	for seed := range uint64(60) {
		rnd := rand.New(rand.NewPCG(seed, 2))
		c := newContest(t, 0)
		c.request = func() time.Duration { return time.Duration(rnd.Int64N(int64(30 * time.Second))) }
		for _, names := range [][]string{{"gpu0"}, {"gpu0"}, {"gpu1"}, {"gpu0", "gpu1"}} {
			c.add(time.Duration(rnd.Int64N(int64(8*time.Second))), names...)
		}
		c.run(3*time.Minute, func(r *rival) {
			switch n := rnd.IntN(2000); {
			case n < 30:
				r.queued = append(r.queued, c.now)
			case n < 32 && r.runs:
				c.exit(r, "SIGKILL")
			case n == 32:
				c.step(r, []Command{Wake, Stop, Restart}[rnd.IntN(3)])
			case n == 33:
				of := r.Service
				of.Dir = fmt.Sprint(c.now)
				c.step(r, Wanted{of})
			}
		})
		c.run(5*time.Minute, func(*rival) {})
		for _, r := range c.rivals {
			if len(r.queued) > 0 || r.runs != r.hasProcesses() {
				t.Fatalf("seed %d: %s is %v with %d waiting requests, and its program runs: %t", seed, r.Service.ID, r.State, len(r.queued), r.runs)
			}
		}
	}
}

func TestBrokenExclusiveServiceTakesATurnOnlyForAClient(t *testing.T) {
	m := &Machine{}
	for _, e := range []Event{Wanted{Service: core.Service{ID: "model", Port: 3000, Max: 1, Exclusive: []string{"gpu"}}}, Waiting{}, Granted{}, Ended{Instance: 1, Status: 1}} {
		m.Step(1, e)
	}
	m.Step(m.Next, Tick{})
	if m.State != Stopped || m.Refusing || m.Problem == "" {
		t.Errorf("after the backoff the service is %v, refusing: %v, with the problem %q; want stopped, not refusing, with a problem", m.State, m.Refusing, m.Problem)
	}
}

func TestYieldWaitsOnlyForRequestsInProgress(t *testing.T) {
	yield := Yield{To: "chat"}
	slowRequest := Observed{Open: 1, Unanswered: 1}
	yielding := running(onDemand, yield, seconds(60))
	checkScenarios(t, map[string]scenario{
		"the reason is logged": {running(onDemand), yield, logs(1, "make room for chat")},
		"slow request":         {yielding, slowRequest, is(Draining)},
		"stream":               {yielding, Observed{Open: 1, LastByte: justNow}, is(Draining)},
		"silent connection":    {yielding, Observed{Open: 1}, is(Ending)},
		"endless request":      {steps{yielding, seconds(240)}, slowRequest, is(Ending)},
		"service is removed":   {steps{yielding, Unwanted{}}, slowRequest, is(Ending)},
		"own listener":         {running(ownListener, yield, seconds(60)), slowRequest, is(Ending)},
		"already stopped":      {Wanted{onDemand}, yield, is(Stopped)},
		"already ending":       {starting(onDemand, Stop), yield, is(Ending)},
	})
}

func TestTurnBeginsOnceConflictingProgramsHaveExited(t *testing.T) {
	inGroup := asShop(core.Service{Min: 1, Group: "shop", Deploy: core.StopFirst})
	exclusive := asShop(core.Service{Min: 1, Exclusive: []string{"gpu"}})
	for name, c := range map[string]struct {
		waits core.Service
		other Event
		want  [2]Event
	}{
		"member of its group runs":      {inGroup, running(inGroup), [2]Event{Granted{}, nil}},
		"member of its group drains":    {inGroup, running(inGroup, Stop), [2]Event{}},
		"member of its group is ending": {inGroup, starting(inGroup, Stop), [2]Event{}},
		"unrelated service drains":      {exclusive, running(onDemand, Stop), [2]Event{Granted{}, nil}},
		"rival is frozen":               {exclusive, running(exclusive, Sleep), [2]Event{nil, Yield{To: "shop"}}},
	} {
		p := play(Wanted{c.waits})
		if got := Turns(p.clock, []*Machine{p.Machine, play(c.other).Machine}); p.State != Paused || !slices.Equal(got, c.want[:]) {
			t.Errorf("%s: the service is %v, and Turns() = %#v; want paused, and %#v", name, p.State, got, c.want)
		}
	}
}

func TestSingleServiceThatStopsFirstAwaitsNoTurn(t *testing.T) {
	if p := play(Wanted{asShop(core.Service{Deploy: core.StopFirst})}, Waiting{}); p.State != Starting {
		t.Errorf("after a connection the service is %v, want starting", p.State)
	}
}
