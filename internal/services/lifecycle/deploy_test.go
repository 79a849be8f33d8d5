package lifecycle

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

// site simulates a supervisor with one service, or with the members of a group. A version whose Dir
// begins with "bad" exits instead of listening.
type site struct {
	r        *rand.Rand
	now      int64
	members  []*member
	programs []*process // all that run, whether or not an instance knows them
	calm     bool       // nothing crashes or stops, so clients must never wait
	log      []string
	bad      string
}

// member implements Instances as the supervisor does.
type member struct {
	site       *site
	deployment Deployment
	current    []*Machine
	successor  *Machine
	leaving    []*Machine
	queued     int // clients that no program has accepted
	watched    bool
}

type process struct {
	member     *member
	machine    *Machine
	number     int
	version    string
	listensAt  int64 // 0 once it listens
	busyUntil  int64 // end of its last request
	diverted   bool
	terminated bool
}

func (s *site) fail(format string, args ...any) {
	if s.bad == "" {
		s.bad = fmt.Sprintf(format, args...)
	}
}

func (s *site) processOf(m *Machine) *process {
	if at := slices.IndexFunc(s.programs, func(p *process) bool { return p.machine == m }); at >= 0 {
		return s.programs[at]
	}
	return nil
}

func (v *member) all() []*Machine {
	all := slices.Concat(v.current, v.leaving)
	if v.successor != nil {
		all = append(all, v.successor)
	}
	return all
}

func (v *member) step(m *Machine, e Event) {
	s := v.site
	s.log = append(s.log, fmt.Sprintf("%-12v %s %p %T%v in %v", time.Duration(s.now), m.Service.ID, m, e, e, m.State))
	var seen Event
	for _, a := range m.Step(s.now, e) {
		switch p := s.processOf(m); a := a.(type) {
		case Start:
			if p != nil {
				s.fail("Start while the instance has a program")
			}
			v.watched = v.watched && m != v.current[0]
			s.programs = append(s.programs, &process{member: v, machine: m, number: a.Instance, version: m.Service.Dir, listensAt: s.now + 1 + s.r.Int64N(3e9)})
		case Watch:
			v.watched = v.watched || m == v.current[0]
		case Divert:
			p.diverted = true
		case End:
			if p.terminated = true; p.busyUntil > s.now && m.Problem == "" {
				s.fail("SIGTERM interrupted a request")
			}
		case Observe:
			seen = Observed{}
			if p.busyUntil > s.now {
				seen = Observed{Open: 1, Unanswered: 1, LastByte: s.now}
			}
		}
	}
	if seen != nil {
		v.step(m, seen)
	}
}

func alwaysOn(s core.Service) core.Service {
	s.Min, s.Max, s.Stop = 1, 1, 0
	return s
}

func (v *member) Machines() ([]*Machine, *Machine) { return v.current, v.successor }
func (v *member) CanOverlap() bool                 { return true }

func (v *member) Broadcast(e Event) {
	for _, m := range slices.Clone(v.current[1:]) {
		if w, ok := e.(Wanted); ok {
			v.step(m, Wanted{Service: alwaysOn(w.Service)})
		} else if a, ok := e.(Adjusted); ok {
			v.step(m, Adjusted{Service: alwaysOn(a.Service)})
		} else if e == Restart {
			v.step(m, e)
		} else if e != Wake {
			v.current = slices.DeleteFunc(v.current, func(other *Machine) bool { return other == m })
			v.retire(m)
		}
	}
	v.step(v.current[0], e)
}

func (v *member) retire(m *Machine) {
	v.leaving = append(v.leaving, m)
	v.step(m, Unwanted{})
}

func (v *member) AddSuccessor(s core.Service) {
	if slices.ContainsFunc(v.site.members, func(other *member) bool { return other.successor != nil }) {
		v.site.fail("two successors start at once")
	}
	v.successor = &Machine{}
	v.step(v.successor, Wanted{Service: alwaysOn(s)})
}

func (v *member) DropSuccessor() {
	if m := v.successor; m != nil {
		v.successor = nil
		v.retire(m)
	}
}

func (v *member) Replace(old *Machine) {
	m, at := v.successor, slices.Index(v.current, old)
	v.successor = nil
	v.current[at] = m
	if at == 0 {
		v.step(m, Wanted{Service: v.deployment.Service})
	}
	v.retire(old)
}

// update does what the supervisor does after each event.
func (s *site) update() {
	for changed := true; changed; {
		var was []Member
		for _, v := range s.members {
			v.deployment.Advance(v)
			v.leaving = slices.DeleteFunc(v.leaving, func(m *Machine) bool { return m.State == Removed })
			if first := v.current[0]; first.State == Running && !first.Gone && len(v.current) < first.Service.Min {
				v.current = append(v.current, &Machine{})
				v.step(v.current[len(v.current)-1], Wanted{Service: alwaysOn(first.Service)})
			}
			was = append(was, Member{Phase: v.deployment.Phase, Problem: v.deployment.Problem, Serves: v.current[0].Serves()})
		}
		next := Order(was)
		for n, v := range s.members {
			v.deployment.Follow(v, was[n], next[n])
		}
		changed = !slices.Equal(was, next)
	}
	for _, p := range s.programs {
		if !slices.Contains(p.member.all(), p.machine) {
			s.fail("a program of version %s has no instance", p.version)
		}
	}
}

// accept gives a member's queued clients to a program, if one takes connections.
func (s *site) accept(v *member) {
	for _, m := range v.current {
		if p := s.processOf(m); v.queued > 0 && m.State == Running && !p.diverted {
			v.queued = 0
			p.busyUntil = max(p.busyUntil, s.now+s.r.Int64N(20e9))
		}
	}
	if v.queued > 0 && v.watched {
		v.watched = false
		v.step(v.current[0], Waiting{})
	}
}

func (s *site) exit(p *process, e Ended) {
	s.programs = slices.DeleteFunc(s.programs, func(other *process) bool { return other == p })
	e.Instance = p.number
	p.member.step(p.machine, e)
}

// advance delivers one event that is due. If there is none, it advances the clock by up to a second.
func (s *site) advance() {
	defer s.update()
	next := s.now + 1e9
	for _, p := range s.programs {
		switch {
		case p.terminated:
			s.exit(p, Ended{Signal: "SIGTERM"})
		case p.listensAt == 0:
			continue
		case p.listensAt > s.now:
			next = min(next, p.listensAt)
			continue
		case strings.HasPrefix(p.version, "bad"):
			s.exit(p, Ended{Status: 1, ExitReason: "no module " + p.version})
		default:
			p.listensAt = 0
			p.member.step(p.machine, Listening{Instance: p.number, Port: 3000})
		}
		return
	}
	for _, v := range s.members {
		s.accept(v)
		for _, m := range v.all() {
			if m.Next > 0 && m.Next <= s.now {
				v.step(m, Tick{})
				return
			}
		}
	}
	s.now = next
}

func (s *site) configure(of core.Service) {
	for n, v := range s.members {
		one := of
		if of.Group != "" {
			one.ID = core.ServiceID(fmt.Sprint("shop@", n+1))
			one.Min = min(1, max(0, of.Min-n))
			one.Max = 1
		}
		v.deployment.Step(v, Wanted{Service: one})
	}
	s.update()
}

// upgrade passes all state through JSON.
func (s *site) upgrade() {
	for _, v := range s.members {
		reload(s, &v.deployment)
		for _, m := range v.all() {
			reload(s, m)
		}
	}
}

func reload[T any](s *site, v *T) {
	text, err := json.Marshal(v)
	if *v = *new(T); err != nil || json.Unmarshal(text, v) != nil {
		s.fail("cannot save %T: %v", v, err)
	}
}

// disturb lets a client, an operator or a crash interrupt whatever is in progress.
func (s *site) disturb(of *core.Service) {
	v := s.members[s.r.IntN(len(s.members))]
	switch n := s.r.IntN(40); {
	case n < 2:
		of.Dir = fmt.Sprint([]string{"bad", "good", "good"}[s.r.IntN(3)], s.now)
		s.configure(*of)
	case n == 2:
		s.configure(*of)
	case n == 3:
		s.upgrade()
	case n == 4 || n == 5 && !s.calm:
		for _, v := range s.members {
			v.deployment.Step(v, map[int]Command{4: Restart, 5: Stop}[n])
		}
	case n < 9 && !s.calm && len(s.programs) > 0:
		s.exit(s.programs[s.r.IntN(len(s.programs))], Ended{Signal: "SIGKILL"})
	case n < 20:
		v.queued++
		if s.accept(v); s.calm && v.queued > 0 {
			s.fail("a client waits during a deployment")
		}
	}
	s.update()
}

func (s *site) wait(d time.Duration) {
	for end := s.now + int64(d); s.now < end && s.bad == ""; {
		s.advance()
	}
}

func (s *site) run(of core.Service) {
	s.configure(of)
	s.wait(10 * time.Second)
	for range 150 {
		s.disturb(&of)
		s.advance()
	}
	if s.calm {
		of.Dir = "bad at last"
		s.configure(of)
		s.wait(40 * time.Second)
		for _, v := range s.members {
			if d := v.deployment; d.Phase != RolledBack || !strings.HasSuffix(d.Problem, "no module bad at last") {
				s.fail("after a broken version, the deployment is %+v", d)
			}
		}
	}
	of.Dir = "last"
	s.configure(of)
	s.wait(90 * time.Second)
	for _, v := range s.members {
		if v.queued > 0 || v.deployment.Phase != Deployed || len(v.leaving) > 0 || v.successor != nil {
			s.fail("the service has not settled: %+v", v)
		}
	}
	for _, p := range s.programs {
		if p.version != "last" {
			s.fail("version %s still runs", p.version)
		}
	}
	of.Dir = "removed"
	s.configure(of)
	for _, v := range s.members {
		v.deployment.Step(v, Unwanted{})
	}
	if s.wait(30 * time.Second); len(s.programs) > 0 {
		s.fail("%d programs outlive their service", len(s.programs))
	}
}

// Versions, restarts, upgrades and crashes may come between any two events. No program is orphaned, no
// request is cut off or waits forever, and without crashes no client waits at all.
func TestDeploymentsSurviveAnyInterleaving(t *testing.T) {
	for seed := range uint64(300) {
		s := &site{r: rand.New(rand.NewPCG(seed, 2)), now: 1, calm: seed%3 == 0}
		of := core.Service{ID: "shop", Dir: "first", Port: 3000, Min: 3, Max: 3, StopTimeout: time.Minute}
		if !s.calm {
			of.Min = s.r.IntN(4)
			of.Stop = 5 * time.Second
		}
		s.members = []*member{{site: s, current: []*Machine{{}}}}
		if seed%2 == 0 {
			of.Group = "shop"
			s.members = append(s.members, &member{site: s, current: []*Machine{{}}}, &member{site: s, current: []*Machine{{}}})
		}
		if s.run(of); s.bad != "" {
			t.Fatalf("seed %d: %s; last events:\n%s", seed, s.bad, strings.Join(s.log[max(0, len(s.log)-40):], "\n"))
		}
	}
}

func TestStoppedServiceKeepsItsVersionWhenAFailedOneIsTriedAgain(t *testing.T) {
	s := &site{r: rand.New(rand.NewPCG(1, 2)), now: 1}
	v := &member{site: s, current: []*Machine{{}}}
	s.members = []*member{v}
	of := core.Service{ID: "shop", Dir: "first", Port: 3000, Max: 2, Stop: 5 * time.Second}
	s.configure(of)
	v.queued++
	s.wait(4 * time.Second)
	of.Dir = "bad"
	for range 2 {
		s.configure(of)
		s.wait(time.Minute)
		if m := v.current[0]; m.State != Stopped || m.Service.Dir != "first" || v.deployment.Phase != RolledBack || s.bad != "" {
			t.Fatalf("the service is %v with version %s, in phase %d; want it stopped with the first, and rolled back. %s", m.State, m.Service.Dir, v.deployment.Phase, s.bad)
		}
	}
}

// A member that is stopped must not get a version that has failed on a running one.
func TestStoppedMembersAreDeployedLast(t *testing.T) {
	stopped, serving := Member{Phase: Queued}, Member{Phase: Queued, Serves: true}
	for _, c := range []struct {
		group []Member
		want  []Phase
	}{
		{[]Member{stopped, serving, serving}, []Phase{Queued, Replacing, Queued}},
		{[]Member{stopped, {Phase: Replacing}, serving}, []Phase{Queued, Replacing, Queued}},
		{[]Member{stopped, {Phase: Deployed}, stopped}, []Phase{Replacing, Deployed, Queued}},
		{[]Member{stopped, {Phase: Failing}, serving}, []Phase{RolledBack, RolledBack, RolledBack}},
		{[]Member{stopped, {Phase: RolledBack, Serves: true}}, []Phase{RolledBack, RolledBack}},
	} {
		var got []Phase
		for _, m := range Order(c.group) {
			got = append(got, m.Phase)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("Order(%+v) = %v, want %v", c.group, got, c.want)
		}
	}
}
