package lifecycle

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

// A scenario tests one rule of a Machine. Unlike a transcript, it names only the effects that the rule is about.
type scenario struct {
	given, when Event
	want        expectation // sees only the actions that follow from when
}

// Scenarios have these events beside those of a Machine. An Instance of 0 stands for the current one.
type (
	// steps delivers events in order.
	steps []Event
	// elapse advances the clock, and delivers no ticks.
	elapse time.Duration
	// during delivers the ticks of a period, and responds to each Observe with seen.
	during struct {
		period time.Duration
		seen   Observed
	}
)

func (steps) event()  {}
func (elapse) event() {}
func (during) event() {}

// justNow stands for the current time in an Observed.
const justNow = -1

var (
	listens        = Listening{Port: 3000}
	crashes        = Ended{Status: 1}
	drainsAndExits = steps{Observed{}, Ended{}}

	onDemand    = asShop(core.Service{})
	permanent   = asShop(core.Service{Min: 1})
	ownListener = asShop(core.Service{Listeners: []string{":80"}})
)

// asShop completes the settings of a service.
func asShop(s core.Service) core.Service {
	s.ID = "shop"
	s.Port = cmp.Or(s.Port, 3000)
	s.Max = max(s.Max, 1)
	return s
}

func starting(s core.Service, then ...Event) steps {
	return steps{Wanted{s}, Waiting{}, Granted{}, steps(then)}
}
func running(s core.Service, then ...Event) steps { return starting(s, listens, steps(then)) }
func repeat(n int, events ...Event) steps         { return slices.Repeat(events, n) }
func seconds(n time.Duration) elapse              { return elapse(n * time.Second) }
func idleFor(d time.Duration) during              { return during{period: d} }

// player delivers events to a Machine, and collects its actions.
type player struct {
	*Machine
	clock   int64
	actions []Action
}

func play(events ...Event) *player {
	p := &player{Machine: &Machine{}, clock: int64(time.Hour)}
	p.deliver(steps(events))
	return p
}

func (p *player) deliver(e Event) {
	switch e := e.(type) {
	case steps:
		for _, e := range e {
			p.deliver(e)
		}
	case elapse:
		p.clock += int64(e)
	case during:
		end := p.clock + int64(e.period)
		for p.Next != 0 && p.Next <= end {
			p.clock = max(p.clock, p.Next)
			if slices.Contains(p.step(Tick{}), Action(Observe{})) {
				p.step(e.seen)
			}
		}
		p.clock = end
	default:
		p.step(e)
	}
}

func (p *player) step(e Event) []Action {
	actions := p.Step(p.clock, p.complete(e))
	p.actions = append(p.actions, actions...)
	return actions
}

// complete fills in the current instance and time.
func (p *player) complete(e Event) Event {
	switch e := e.(type) {
	case Listening:
		e.Instance = cmp.Or(e.Instance, p.Instance)
		return e
	case NotReady:
		e.Instance = cmp.Or(e.Instance, p.Instance)
		return e
	case Ended:
		e.Instance = cmp.Or(e.Instance, p.Instance)
		return e
	case Failed:
		e.Instance = cmp.Or(e.Instance, p.Instance)
		return e
	case Checked:
		e.Instance = cmp.Or(e.Instance, p.Instance)
		return e
	case Observed:
		for _, at := range []*int64{&e.LastByte, &e.LastSent, &e.LastArrival} {
			if *at == justNow {
				*at = p.clock
			}
		}
		return e
	}
	return e
}

// expectation compares one property of a played scenario.
type expectation func(*player) (property string, got, want any)

func is(s State) expectation {
	return func(p *player) (string, any, any) { return "State", p.State, s }
}

func does(times int, a Action) expectation {
	return countActions(fmt.Sprintf("%#v", a), times, func(other Action) bool { return other == a })
}

func logs(times int, text string) expectation {
	return countActions(fmt.Sprintf("log lines with %q", text), times, func(a Action) bool {
		line, ok := a.(Log)
		return ok && strings.Contains(line.Text, text)
	})
}

var logsNothing = logs(0, "")

func countActions(name string, want int, matches func(Action) bool) expectation {
	return func(p *player) (string, any, any) {
		got := 0
		for _, a := range p.actions {
			if matches(a) {
				got++
			}
		}
		return "number of " + name, got, want
	}
}

func checkScenarios(t *testing.T, all map[string]scenario) {
	t.Helper()
	for name, s := range all {
		p := play(s.given)
		p.actions = nil
		p.deliver(s.when)
		if property, got, want := s.want(p); got != want {
			t.Errorf("%s: %s = %v, want %v; actions: %#v", name, property, got, want, p.actions)
		}
	}
}
