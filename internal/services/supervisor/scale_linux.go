package supervisor

import (
	"fmt"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/services/lifecycle"
	"roost/internal/services/sockets"
)

// The first instance of a service behaves as if it were the only one. Additional instances are
// controlled by lifecycle.Scale:
//
//	resize  measures all instances and carries out the decision
//	more    starts an instance, which gets connections once it listens
//	rest    stops sending connections to an instance, which exits when idle

const (
	restTime    = 100 * time.Millisecond // idle time before a resting instance stops
	backlogTime = 50 * time.Millisecond  // queueing time from which a new instance must share the queue
	// measureCostRatio limits measuring to 1/50 of the time. Without cgroups, each measurement
	// scans all of /proc.
	measureCostRatio = 50
)

// resize adjusts the number of instances that take connections.
func (s *service) resize() {
	first := &s.first.machine
	of := first.Service
	if first.Relayed != "" { // see Machine.InstanceLimit
		of.Min, of.Max = 0, 1
	}
	s.others = slices.DeleteFunc(s.others, func(i *instance) bool {
		return i.machine.State == lifecycle.Stopped || i.machine.State == lifecycle.Removed
	})
	active := s.active()
	if len(active) == 1 && (of.Max <= 1 || first.State != lifecycle.Running) {
		s.scale = lifecycle.Scale{}
		return
	}
	began := now()
	var loads []lifecycle.Load
	for _, i := range active {
		loads = append(loads, i.load())
	}
	took := now() - began
	why := s.scale.Step(began, of, time.Duration(max(first.Listened-first.Started, 0)), loads)
	want := s.scale.Want
	if why != "" {
		s.sup.log(false, fmt.Sprintf("%s: %s; instances: %d", s.id, why, want))
	}
	for n, getsConnections := range lifecycle.Takes(loads) {
		if i := active[n]; n >= want {
			i.rest(of.Freeze)
		} else if i.machine.State == lifecycle.Running {
			i.queue.admit(i.program, getsConnections)
		}
	}
	for range want - len(active) {
		s.more(hasChecks(of.Ready) || (loads[0].Waiting > 0 && s.hasBacklog()))
	}
	s.scale.Next = max(s.scale.Next, now()+measureCostRatio*took)
}

// active returns the instances that take connections or soon will: the first instance, then the
// running ones, then the rest.
func (s *service) active() []*instance {
	running := []*instance{s.first}
	late := []*instance(nil)
	for _, i := range s.others {
		switch {
		case i.rests():
		case i.machine.State == lifecycle.Running:
			running = append(running, i)
		default:
			late = append(late, i)
		}
	}
	return append(running, late...)
}

// load returns the instance's queue length, and its CPU use since the last call.
func (i *instance) load() (l lifecycle.Load) {
	p := i.program
	if p == nil || i.machine.State != lifecycle.Running {
		return l
	}
	l.Ready = true
	l.Shares = i.shares()
	l.Shunned = i.machine.Shunned()
	l.Waiting = i.queued()
	used := p.group.CPU()
	l.CPU = used - p.used
	p.used = used
	return l
}

func (s *service) hasBacklog() bool {
	waiters, _ := sockets.Waiters(s.address.port())
	return slices.ContainsFunc(waiters, func(w sockets.Waiter) bool { return w.For >= backlogTime })
}

// more reactivates a resting instance or starts a new one. If shares is set, that instance shares
// the first instance's queue.
func (s *service) more(shares bool) {
	of := s.first.machine.Service
	for _, i := range s.others {
		if state := i.machine.State; i.rests() && !i.succeeds && i.shares() == shares && (state == lifecycle.Running || state == lifecycle.Frozen) {
			i.step(lifecycle.Wanted{Service: i.needed(of)})
			return
		}
	}
	i := &instance{service: s, queue: separateQueue{}}
	if shares {
		i.queue = sharedQueue{}
	}
	for n := 2; i.id == "" || slices.ContainsFunc(s.others, func(other *instance) bool { return other.id == i.id }); n++ {
		i.id = core.ServiceID(fmt.Sprintf("%s#%d", s.id, n))
	}
	s.others = append(s.others, i)
	i.step(lifecycle.Wanted{Service: i.needed(of)})
}

// needed returns the configuration for an additional instance while the load requires it.
func (i *instance) needed(of core.Service) core.Service {
	of.ID = i.id
	of.Min = 1
	of.Max = 1
	of.Freeze = 0
	of.Stop = 0
	return of
}

// rests reports whether an additional instance is no longer needed, or not yet in use.
func (i *instance) rests() bool { return i.machine.Gone || i.machine.Service.Min == 0 || i.succeeds }

// rest lets an additional instance stop once it is idle. If connections stay open for long, the
// instance freezes in the meantime, as the first instance would.
func (i *instance) rest(freeze time.Duration) {
	if i.machine.State != lifecycle.Running {
		i.step(lifecycle.Unwanted{})
		return
	}
	i.queue.admit(i.program, false)
	of := i.machine.Service
	of.Min = 0
	of.Freeze = freeze
	of.Stop = restTime
	i.step(lifecycle.Waiting{}) // restart its idle timer
	i.step(lifecycle.Wanted{Service: of})
}

// follow applies a service-wide event to an additional instance.
func (i *instance) follow(e lifecycle.Event) {
	switch e := e.(type) {
	case lifecycle.Adjusted:
		i.follow(lifecycle.Wanted{Service: i.machine.WithOwnProgram(e.Service)})
	case lifecycle.Wanted:
		if !i.rests() {
			i.step(lifecycle.Wanted{Service: i.needed(e.Service)})
		} else if of := e.Service; !i.machine.Gone {
			of.ID = i.id
			of.Min = 0
			of.Stop = restTime
			i.step(lifecycle.Wanted{Service: of})
			if i.machine.State == lifecycle.Draining { // the configuration changed
				i.step(lifecycle.Unwanted{})
			}
		}
	case lifecycle.Unwanted:
		i.step(e)
	case lifecycle.Command:
		if e == lifecycle.Restart && !i.rests() {
			i.step(e)
		} else if e == lifecycle.Restart || e == lifecycle.Stop {
			i.step(lifecycle.Unwanted{})
		}
	}
}
