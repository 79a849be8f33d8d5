package lifecycle

import (
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

func TestStoppedServiceKeepsItsVersionWhenAFailedOneIsTriedAgain(t *testing.T) {
	s := newSite(0)
	s.calm = false
	s.shop.Min = 0
	s.shop.Stop = 5 * time.Second
	s.configure()
	s.connect()
	s.wait(4*time.Second, 0)
	s.deploy("bad")
	s.wait(time.Hour, 0)
	v := s.members[0]
	if m := v.current[0]; m.State != Stopped || m.Service.Dir != "first" || s.bad != "" {
		t.Errorf("the service is %v with version %s; want it stopped with the first. %s", m.State, m.Service.Dir, s.bad)
	}
	// The pauses are 5, 10, 20, 40, 80 and 160 s, and then 5 minutes.
	if d := v.deployment; d.Attempts != 17 || !strings.HasSuffix(d.Problem, "no module bad") {
		t.Errorf("after an hour the deployment has %+v, want 17 attempts and the program's error", d.Setback)
	}
}

func TestFailedRestartIsNotRetried(t *testing.T) {
	s := newSite(0)
	s.repaired = true
	s.shop.Dir = "bad files"
	s.configure()
	s.settle()
	d := &s.members[0].deployment
	first := s.members[0].current[0]
	s.repaired = false
	s.command(Restart)
	s.wait(4*time.Second, 0)
	s.repaired = true
	s.wait(time.Hour, 0)
	if d.Failure(&Machine{}) == "" || s.members[0].current[0] != first || s.bad != "" {
		t.Errorf("after an hour the deployment has %+v, want its failure and the old instance. %s", d.Setback, s.bad)
	}
	s.configure()
	if d.Phase != Deployed || s.members[0].current[0] != first {
		t.Errorf("after a reload the phase is %v, want Deployed with the old instance", d.Phase)
	}
}

func TestSuccessorGetsLongerAfterEachTimeout(t *testing.T) {
	s := newSite(0)
	s.configure()
	s.settle()
	s.deploy("stuck")
	for _, limit := range []time.Duration{10 * time.Minute, 20 * time.Minute} {
		d := &s.members[0].deployment
		before := d.Timeouts
		s.wait(limit-30*time.Second, 0)
		early := d.Timeouts
		s.wait(40*time.Second, 0)
		if early != before || d.Timeouts != before+1 || !strings.HasPrefix(d.Problem, "was not ready after") {
			t.Fatalf("the deployment has %+v, want one more timeout after %v. %s", d.Setback, limit, s.bad)
		}
	}
}

func TestWhichVersionsOverlap(t *testing.T) {
	named := func(name string) []string { return []string{"docker", "run", "--rm", "--name", name, "shop"} }
	for name, c := range map[string]struct {
		service core.Service
		want    bool
	}{
		"one instance":           {core.Service{Max: 1}, false},
		"one instance, overlap":  {core.Service{Max: 1, Deploy: core.Overlap}, true},
		"several":                {core.Service{Max: 2}, true},
		"several, stop_first":    {core.Service{Max: 2, Deploy: core.StopFirst}, false},
		"in a pool":              {core.Service{Max: 1, Group: "shop"}, true},
		"owner":                  {core.Service{Max: 1, Group: "shop", OwnsKeys: true}, false},
		"owner, overlap":         {core.Service{Max: 1, Group: "shop", OwnsKeys: true, Deploy: core.Overlap}, true},
		"same container name":    {core.Service{Max: 2, Command: named("blue")}, false},
		"another container name": {core.Service{Max: 2, Command: named("green")}, true},
	} {
		d := Deployment{Service: c.service}
		if got := d.overlaps(&Machine{Service: core.Service{Command: named("blue")}}); got != c.want {
			t.Errorf("%s: overlaps() = %v, want %v", name, got, c.want)
		}
	}
}

func TestOrderOfDeployments(t *testing.T) {
	const now = 100
	later := Setback{Problem: "exited", RetryAt: now + 1}
	stopped := Member{Phase: Queued, Overlaps: true}
	serving := Member{Phase: Queued, Overlaps: true, Serves: true}
	service := func(id core.ServiceID, m Member, dependsOn ...core.ServiceID) Member {
		m.ID = id
		m.Group = id
		m.DependsOn = dependsOn
		return m
	}
	shop := service("shop", serving, "db")
	single := service("shop", Member{Phase: Queued, Serves: true}, "db")
	restarts := service("db", Member{Restarts: true})
	shopIn := func(p Phase, s Setback) Member {
		return service("shop", Member{Phase: p, Overlaps: true, Serves: true, Setback: s}, "db")
	}
	for name, c := range map[string]struct {
		all  []Member
		want []Phase
	}{
		"stopped members go last":   {[]Member{stopped, serving, serving}, []Phase{Queued, Replacing, Queued}},
		"one at a time":             {[]Member{stopped, {Phase: Replacing}, serving}, []Phase{Queued, Replacing, Queued}},
		"only stopped ones remain":  {[]Member{stopped, {Phase: Deployed}, stopped}, []Phase{Replacing, Deployed, Queued}},
		"a failure ends all":        {[]Member{stopped, {Phase: Failing}, serving}, []Phase{RolledBack, RolledBack, RolledBack}},
		"failed on a serving one":   {[]Member{stopped, {Phase: RolledBack, Serves: true, Setback: later}}, []Phase{RolledBack, RolledBack}},
		"retry is due":              {[]Member{{Phase: RolledBack, Overlaps: true, Setback: Setback{RetryAt: now}}}, []Phase{Replacing}},
		"stopping first":            {[]Member{{Phase: Queued}, {Phase: Queued}}, []Phase{Replacing, Replacing}},
		"dependency is deployed":    {[]Member{single, service("db", serving)}, []Phase{Queued, Replacing}},
		"dependency restarts":       {[]Member{shop, restarts}, []Phase{Replacing, Deployed}},
		"failure during a restart":  {[]Member{shopIn(Failing, Setback{Attempts: 1}), restarts}, []Phase{Queued, Deployed}},
		"the restart is awaited":    {[]Member{shopIn(Queued, Setback{Excused: true, RetryAt: now + 1}), restarts}, []Phase{Queued, Deployed}},
		"but not for ever":          {[]Member{shopIn(Queued, Setback{Excused: true, RetryAt: now}), restarts}, []Phase{Replacing, Deployed}},
		"the next failure counts":   {[]Member{shopIn(Failing, Setback{Attempts: 1, Excused: true}), restarts}, []Phase{RolledBack, Deployed}},
		"dependency is overdue":     {[]Member{shop, service("db", Member{Phase: Replacing, Overdue: true})}, []Phase{Replacing, Replacing}},
		"a stopped service goes on": {[]Member{service("shop", stopped, "db"), service("db", serving)}, []Phase{Replacing, Replacing}},
		"both stop first":           {[]Member{single, restarts}, []Phase{Replacing, Deployed}},
		"dependency is being tried": {[]Member{shop, service("db", Member{Phase: Replacing, Setback: later})}, []Phase{Replacing, Replacing}},
		"indirect dependency":       {[]Member{shop, service("db", Member{}, "disk"), service("disk", serving)}, []Phase{Queued, Deployed, Replacing}},
		"the restart is over":       {[]Member{shopIn(Queued, Setback{Excused: true, RetryAt: now + 1}), service("db", Member{})}, []Phase{Replacing, Deployed}},
		"a retry is not excused":    {[]Member{shopIn(Failing, Setback{Attempts: 2}), restarts}, []Phase{RolledBack, Deployed}},
		"dependency is removed":     {[]Member{shop}, []Phase{Replacing}},
		"one member is overdue":     {[]Member{shop, {Group: "db", Phase: Replacing, Overdue: true}, service("db", serving)}, []Phase{Replacing, Replacing, Queued}},
		"shared dependency":         {[]Member{shop, service("blog", serving, "db"), service("db", serving)}, []Phase{Queued, Queued, Replacing}},
		"cycle":                     {[]Member{shop, service("db", serving, "shop")}, []Phase{Queued, Replacing}},
	} {
		var got []Phase
		for _, m := range Order(now, c.all) {
			got = append(got, m.Phase)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: Order() = %v, want %v", name, got, c.want)
		}
	}
}

func TestRestartDuringARetryDoesNotReportTheEarlierFailure(t *testing.T) {
	m := &Machine{}
	d := Deployment{InPlace: true}
	m.Step(1, Wanted{Service: core.Service{ID: "chat", Port: 3000, Min: 1, Max: 1}})
	m.Step(2, Ended{Instance: 1, Status: 1})
	m.Step(m.Next, Tick{})
	before := d.Failure(m)
	if m.Step(m.Since, Restart); before == "" || d.Failure(m) != "" {
		t.Errorf("Failure() = %q before the restart and %q after it; want one only before", before, d.Failure(m))
	}
}
