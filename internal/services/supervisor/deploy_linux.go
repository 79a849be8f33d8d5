package supervisor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/format/human"
	"roost/internal/services/lifecycle"
)

// A service carries out the decisions of its lifecycle.Deployment, by implementing lifecycle.Instances.
// The successor is an additional instance with sockets of its own, to which no connection is steered
// until it replaces another instance.

func (s *service) successor() *instance {
	if n := slices.IndexFunc(s.others, func(i *instance) bool { return i.succeeds }); n >= 0 {
		return s.others[n]
	}
	return nil
}

func (s *service) Machines() (current []*lifecycle.Machine, successor *lifecycle.Machine) {
	for _, i := range s.active() {
		current = append(current, &i.machine)
	}
	if i := s.successor(); i != nil {
		successor = &i.machine
	}
	return current, successor
}

func (s *service) Broadcast(e lifecycle.Event) {
	for _, i := range s.others {
		if !i.succeeds {
			i.follow(e)
		}
	}
	s.first.step(e)
}

// CanOverlap is false if the balancer forwards to a fixed port, or if the address cannot have
// another socket, as when root has opened a privileged port for us.
func (s *service) CanOverlap() bool {
	if i := s.successor(); i != nil {
		return i.program == nil || !i.program.noSocket
	}
	return s.first.machine.Relayed == "" || s.first.relayPort() != s.first.machine.Service.Port
}

func (s *service) AddSuccessor(of core.Service) {
	i := &instance{id: s.id, service: s, queue: separateQueue{}, succeeds: true}
	for n := 1; i.slot == "" || slices.ContainsFunc(s.instances(), func(other *instance) bool { return other.name() == i.slot }); n++ {
		i.slot = core.ServiceID(fmt.Sprintf("%s+%d", s.id, n))
	}
	i.machine.Instance = s.first.machine.Instance // the status counts starts by this number
	s.others = append(s.others, i)
	i.log(false, "starting a new instance, which will replace a running one")
	i.step(lifecycle.Wanted{Service: i.needed(of)})
}

const (
	loadedTime    = 500 * time.Millisecond // a successor has loaded once it has used almost no CPU for this long
	loadedShare   = 0.05                   // of a CPU, unless idle.cpu is higher
	maxLoadedTime = 10 * time.Second
)

// awaitLoaded stands in for the readiness checks of a successor that has none. Servers such as gunicorn
// listen before their workers load the application, and exit only when that fails.
func (i *instance) awaitLoaded(p *program, used time.Duration) {
	for began, done := time.Now(), false; !done; {
		select {
		case <-time.After(loadedTime):
		case <-p.ended:
			return
		}
		i.service.do(func() {
			before := used
			used = p.group.CPU()
			share := float64(used-before) / float64(loadedTime)
			done = share < max(loadedShare, i.machine.Service.IdleShare()) || time.Since(began) >= maxLoadedTime
			if done && i.program == p {
				i.awaitReady(p)
			}
		})
	}
}

func (s *service) DropSuccessor() {
	if i := s.successor(); i != nil {
		i.succeeds = false
		i.step(lifecycle.Unwanted{})
	}
}

func (s *service) Replace(m *lifecycle.Machine) {
	next := s.successor()
	old := s.instances()[slices.IndexFunc(s.instances(), func(i *instance) bool { return &i.machine == m })]
	next.succeeds = false
	if old != s.first {
		next.queue.admit(next.program, true)
		old.step(lifecycle.Unwanted{})
		return
	}
	for _, l := range s.address.promote(next.program.taken) {
		if !slices.Contains(old.program.taken, l) { // it is closed when the program exits
			old.program.taken = append(old.program.taken, l)
		}
	}
	s.others[slices.Index(s.others, next)] = old
	s.first = next
	next.queue = frontQueue{}
	next.wakes.count += old.wakes.count
	next.step(lifecycle.Wanted{Service: s.deployment.Service})
	next.watchArrivals()
	next.settleSoon(next.program)
	for _, i := range s.others {
		if i.rests() || i.shares() || i == old { // a shared queue belongs to the old program
			i.step(lifecycle.Unwanted{})
		}
	}
}

// deploy advances the deployment, and lets other deployments proceed if the phase has changed.
func (s *service) deploy() {
	d := &s.deployment
	d.Advance(now(), s)
	if d.Phase == s.phase {
		return
	}
	s.phase = d.Phase
	if d.Phase == lifecycle.Failing {
		text := "the new version failed, so the previous one stays: " + d.Problem
		if !d.Final {
			text += "; retrying in " + human.DurationRounded(time.Duration(d.RetryAt-now()).Round(time.Second))
		}
		s.first.log(true, text)
	}
	s.sup.deploymentsDue.signal()
}

// orderEvery is how often deployments are ordered while one waits.
const orderEvery = 100 * time.Millisecond

// orderDeployments carries out the decisions of lifecycle.Order.
func (s *supervisor) orderDeployments() (again time.Duration) {
	s.calls.Lock() // so that giveTurns sees the members of a group stop together
	defer s.calls.Unlock()
	var services []*service
	var members []lifecycle.Member
	for _, id := range slices.Sorted(maps.Keys(s.services)) {
		v := s.services[id]
		v.do(func() {
			services = append(services, v)
			members = append(members, v.deployment.Member(v))
		})
	}
	began := now()
	wait := int64(0)
	for n, next := range lifecycle.Order(began, members) {
		if v := services[n]; next.Phase != members[n].Phase {
			v.do(func() {
				v.deployment.Follow(v, members[n], next)
				v.changed = true
			})
		}
		switch {
		case next.Phase == lifecycle.Queued:
			wait = lifecycle.Earliest(wait, int64(orderEvery))
		case next.AwaitsRetry():
			wait = lifecycle.Earliest(wait, max(next.RetryAt-began, 1))
		}
	}
	return time.Duration(wait)
}

// describeDeployment returns the value for Status.Deploying. Commands wait for it to end, so it covers only the
// first attempt.
func (s *service) describeDeployment() string {
	d := &s.deployment
	describeStart := func(i *instance) string {
		return "waiting for the new instance: " + cmp.Or(i.machine.Problem, i.machine.NotReady, "it is starting")
	}
	switch {
	case d.Failure(&s.first.machine) != "":
		return ""
	case d.InPlace && s.first.machine.IsStopping():
		return "waiting for an old instance to finish its requests and exit"
	case d.InPlace:
		return describeStart(s.first)
	case d.Phase == lifecycle.Deployed:
		return ""
	case s.successor() != nil:
		return describeStart(s.successor())
	case len(d.Service.DependsOn) > 0:
		return "waiting for its turn, after the services in depends_on"
	}
	return "waiting for its turn"
}
