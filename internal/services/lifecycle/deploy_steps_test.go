package lifecycle

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

// fleet implements Instances for one service, whose programs do only what a test prescribes.
type fleet struct {
	Deployment
	current   []*Machine
	successor *Machine
	clock     int64
	noOverlap bool
}

// A fleet has these events beside steps, elapse and those of a Deployment.
type (
	toFirst     struct{ Event }
	toSuccessor struct{ Event }
	// ordered applies the decision of Order.
	ordered struct{}
)

func (ordered) event() {}

// newFleet returns a service with running instances.
func newFleet(s core.Service, instances int) *fleet {
	f := &fleet{Deployment: Deployment{Service: s}, clock: play().clock}
	for range instances {
		f.current = append(f.current, play(running(s)).Machine)
	}
	return f
}

func (f *fleet) Machines() ([]*Machine, *Machine) { return f.current, f.successor }
func (f *fleet) CanOverlap() bool                 { return !f.noOverlap }
func (f *fleet) DropSuccessor()                   { f.successor = nil }

func (f *fleet) Broadcast(e Event) {
	for _, m := range f.current {
		f.send(m, e)
	}
}

func (f *fleet) AddSuccessor(s core.Service) {
	f.successor = &Machine{}
	f.send(f.successor, Wanted{alwaysOn(s)})
}

func (f *fleet) Replace(old *Machine) {
	f.current[slices.Index(f.current, old)] = f.successor
	f.successor = nil
}

func (f *fleet) send(m *Machine, e Event) {
	p := player{Machine: m, clock: f.clock}
	p.deliver(e)
	f.clock = p.clock
}

func (f *fleet) deliver(events ...Event) {
	for _, e := range events {
		switch e := e.(type) {
		case steps:
			f.deliver(e...)
		case elapse:
			f.clock += int64(e)
		case toFirst:
			f.send(f.current[0], e.Event)
		case toSuccessor:
			f.send(f.successor, e.Event)
		case ordered:
			was := f.Member(f)
			f.Follow(f, was, Order(f.clock, []Member{was})[0])
		default:
			f.Step(f, e)
		}
		f.Advance(f.clock, f)
	}
}

// String lists the version and state of each instance, and the state of an unfinished deployment.
func (f *fleet) String() string {
	var parts []string
	for _, m := range f.current {
		parts = append(parts, fmt.Sprint(m.Service.Dir, " ", m.State))
	}
	if f.successor != nil {
		parts = append(parts, "successor "+f.successor.Service.Dir)
	} else if f.Phase != Deployed {
		parts = append(parts, "pending")
	}
	if f.Failure(f.current[0]) != "" {
		parts = append(parts, "failed")
	}
	return strings.Join(parts, ", ")
}

func (f *fleet) expect(t *testing.T, name, want string) {
	t.Helper()
	if got := f.String(); got != want {
		t.Errorf("%s: the service has %q, want %q", name, got, want)
	}
	if f.successor == nil && f.GiveUpAt != 0 {
		t.Errorf("%s: GiveUpAt = %d without a successor, want 0", name, f.GiveUpAt)
	}
}

// version returns a version of a service that may have two instances.
func version(dir string, s core.Service) core.Service {
	s.Dir = dir
	s.Max = 2
	return asShop(s)
}

var (
	v1, v2, v3 = version("v1", core.Service{}), version("v2", core.Service{}), version("v3", core.Service{})

	triesV2    = steps{Wanted{v2}, ordered{}}
	failsV2    = steps{triesV2, toSuccessor{crashes}, ordered{}}
	firstStops = toFirst{steps{Stop, drainsAndExits}}
)

// deployment is the history of a service that begins with one running instance of v1.
type deployment struct {
	history steps
	want    string
}

func checkDeployments(t *testing.T, all map[string]deployment) {
	t.Helper()
	for name, c := range all {
		f := newFleet(v1, 1)
		f.deliver(c.history)
		f.expect(t, name, c.want)
	}
}

func TestNewVersionStartsBesideTheOldOnlyIfThatServesClients(t *testing.T) {
	dependent := Wanted{version("v2", core.Service{Deploy: core.StopFirst, DependsOn: []core.ServiceID{"db"}})}
	delayed := Wanted{version("v2", core.Service{Ready: core.Readiness{Delay: time.Hour}})}
	checkDeployments(t, map[string]deployment{
		"running":                     {triesV2, "v1 running, successor v2"},
		"frozen":                      {steps{Sleep, triesV2}, "v1 frozen, successor v2"},
		"stopped":                     {steps{firstStops, triesV2}, "v2 stopped"},
		"successor is ready":          {steps{triesV2, toSuccessor{listens}}, "v2 running"},
		"successor has a long delay":  {steps{delayed, ordered{}, elapse(time.Hour)}, "v1 running, successor v2"},
		"stops meanwhile":             {steps{triesV2, firstStops}, "v1 stopped, successor v2"},
		"then the successor is ready": {steps{triesV2, firstStops, toSuccessor{listens}}, "v2 stopped"},
		"new listener":                {steps{Wanted{version("v2", ownListener)}}, "v2 draining"},
		"removed and added again":     {steps{Unwanted{}, Wanted{v2}}, "v2 draining"},
		"stop_first":                  {steps{Wanted{version("v2", core.Service{Deploy: core.StopFirst})}}, "v2 draining"},
		"stop_first awaits its order": {steps{dependent}, "v1 running, pending"},
		"stop_first has its order":    {steps{dependent, ordered{}}, "v2 draining"},
	})
}

func TestCommandsDuringADeploymentLeadToTheConfiguredVersion(t *testing.T) {
	dependent := Wanted{version("v2", core.Service{Deploy: core.StopFirst, DependsOn: []core.ServiceID{"db"}})}
	checkDeployments(t, map[string]deployment{
		"wake":                         {steps{triesV2, Wake}, "v1 running, successor v2"},
		"stop":                         {steps{triesV2, Stop}, "v2 draining"},
		"removal":                      {steps{triesV2, Unwanted{}}, "v1 draining"},
		"stop after a removal":         {steps{Unwanted{}, Stop, toFirst{drainsAndExits}}, "v1 removed"},
		"restart with stop_first":      {steps{dependent, Restart}, "v2 draining"},
		"restart of a stopped service": {steps{firstStops, Restart}, "v1 starting"},
		"the same, after a failure":    {steps{failsV2, firstStops, Restart, ordered{}}, "v1 stopped, successor v2"},
		"restart, stop and reload":     {steps{Restart, Stop, Wanted{v1}}, "v1 draining"},
		"crash completes a restart":    {steps{Restart, ordered{}, toFirst{steps{crashes, Waiting{}}}}, "v1 starting"},
	})
}

func TestFailedVersionIsTriedAtOnceOnlyAfterAChangeThatMayHelp(t *testing.T) {
	const stays, tried = "v1 running, pending, failed", "v1 running, successor v2"
	reloaded := func(s core.Service) steps { return steps{failsV2, Wanted{version("v2", s)}, ordered{}} }
	checkDeployments(t, map[string]deployment{
		"idle time":             {reloaded(stopsWhenIdle), stays},
		"user":                  {reloaded(core.Service{User: "www"}), tried},
		"deploy":                {reloaded(core.Service{Deploy: core.Overlap}), tried},
		"delay":                 {reloaded(core.Service{Ready: core.Readiness{Delay: time.Second}}), tried},
		"path of the check":     {reloaded(core.Service{Ready: core.Readiness{HTTP: "/up"}}), tried},
		"protocol of the check": {reloaded(core.Service{Ready: core.Readiness{Protocol: "redis"}}), tried},
		"command of the check":  {reloaded(core.Service{Ready: core.Readiness{Command: []string{"true"}}}), tried},
		"no more overlap":       {reloaded(core.Service{OwnsKeys: true, DependsOn: []core.ServiceID{"db"}}), "v2 draining"},
		"old version":           {steps{failsV2, Wanted{v1}}, "v1 running"},
	})
}

func TestStoppedServiceTestsAVersionOnlyAfterAFailure(t *testing.T) {
	triesV3 := steps{firstStops, Wanted{v3}, ordered{}}
	checkDeployments(t, map[string]deployment{
		"failure":          {steps{triesV2, toSuccessor{crashes}, triesV3}, "v1 stopped, successor v3"},
		"reverted failure": {steps{failsV2, Wanted{v1}, triesV3}, "v3 stopped"},
	})
}

func TestOnlyFailuresOfANewVersionCountAsAFailedDeployment(t *testing.T) {
	stopFirst := core.Service{Deploy: core.StopFirst}
	inPlace := Wanted{version("v2", stopFirst)}
	cannotStart := toFirst{steps{Waiting{}, crashes}}
	replaced := steps{inPlace, toFirst{drainsAndExits}}
	checkDeployments(t, map[string]deployment{
		"first failure may be excused": {steps{triesV2, toSuccessor{crashes}}, "v1 running, pending"},
		"second failure":               {steps{failsV2, seconds(5), ordered{}, toSuccessor{crashes}}, "v1 running, pending, failed"},
		"stop_first":                   {steps{replaced, cannotStart}, "v2 paused, failed"},
		"a further version":            {steps{replaced, cannotStart, Wanted{v3}}, "v2 paused, pending"},
		"it has served":                {steps{replaced, toFirst{listens}, toFirst{steps{Restart, drainsAndExits}}, cannotStart}, "v2 paused"},
		"it was stopped since":         {steps{replaced, firstStops, cannotStart}, "v2 paused"},
		"same version":                 {steps{firstStops, cannotStart, Wanted{version("v1", stopFirst)}}, "v1 paused"},
		"single instance":              {steps{Wanted{asShop(core.Service{Dir: "v2"})}, toFirst{drainsAndExits}, cannotStart}, "v2 paused"},
	})
}

func TestFirstInstanceIsReplacedLastUnlessTheSuccessorIsRelayed(t *testing.T) {
	f := newFleet(v1, 2)
	f.send(f.current[1], crashes)
	f.deliver(triesV2, toSuccessor{listens})
	f.expect(t, "successor with a listener", "v1 running, v2 running, successor v2")

	f = newFleet(v1, 2)
	f.deliver(triesV2, toSuccessor{steps{Failed{Why: "static binary", Relay: true}, listens}})
	f.expect(t, "relayed successor", "v2 running, v1 running, successor v2")
}

func TestRestartStopsFirstIfNoSuccessorCanListen(t *testing.T) {
	f := newFleet(v1, 1)
	f.noOverlap = true
	f.deliver(Restart, ordered{})
	f.expect(t, "after the restart", "v1 draining")
}

func TestOutdatedInstanceKeepsItsProgramAndGetsOtherSettings(t *testing.T) {
	f := newFleet(v1, 1)
	f.deliver(Wanted{version("v2", core.Service{Stop: time.Minute,
		Command: []string{"new"}, User: "www", Environment: []string{"A=1"}, Port: 8080, Ready: core.Readiness{HTTP: "/new"}})})
	if got, want := f.current[0].Service, version("v1", stopsWhenIdle); !reflect.DeepEqual(got, want) {
		t.Errorf("the instance has %+v, want %+v", got, want)
	}
}

func TestFailureOfOneMemberProtectsAStoppedOne(t *testing.T) {
	failed := newFleet(v1, 1)
	stopped := newFleet(v1, 1)
	failed.deliver(triesV2, toSuccessor{crashes})
	stopped.deliver(firstStops, Wanted{v2})
	was := []Member{failed.Member(failed), stopped.Member(stopped)}
	stopped.Follow(stopped, was[1], Order(stopped.clock, was)[1])
	stopped.deliver(seconds(5), ordered{})
	stopped.expect(t, "during the retry", "v1 stopped, successor v2, failed")
}

func TestOutdatedOrderDoesNotRollBackANewerVersion(t *testing.T) {
	f := newFleet(v1, 1)
	f.deliver(triesV2, toSuccessor{crashes})
	was := f.Member(f)
	f.deliver(Wanted{v3})
	f.Follow(f, was, Order(f.clock, []Member{was})[0])
	f.deliver(ordered{})
	f.expect(t, "after both orders", "v1 running, successor v3")
}

func TestDependentsAwaitOnlyAStartThatGoesWell(t *testing.T) {
	exclusive := Wanted{version("v1", core.Service{Exclusive: []string{"gpu"}})}
	for name, c := range map[string]struct {
		history           steps
		restarts, overdue bool
	}{
		"drains":                 {history: steps{Stop}, restarts: true},
		"starts":                 {history: steps{firstStops, Wake}, restarts: true},
		"awaits its turn":        {history: steps{firstStops, exclusive, Wake}, restarts: true},
		"starts after a failure": {history: steps{toFirst{crashes}, Wake}},
		"has a successor":        {history: triesV2},
		"has a slow successor":   {history: steps{triesV2, toSuccessor{idleFor(time.Minute)}}, overdue: true},
	} {
		f := newFleet(v1, 1)
		f.deliver(c.history)
		if m := f.Member(f); m.Restarts != c.restarts || m.Overdue != c.overdue {
			t.Errorf("service that %s: Restarts = %v and Overdue = %v, want %v and %v", name, m.Restarts, m.Overdue, c.restarts, c.overdue)
		}
	}
}
