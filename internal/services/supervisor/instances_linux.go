package supervisor

import (
	"fmt"
	"slices"
	"time"

	"roost"
	"roost/internal/services/lifecycle"
	"roost/internal/services/sockets"
)

// A service with several instances has a service value for each. The first one lives as if it were alone, and its goroutine keeps the others:
//
//	resize    looks at all, and does what lifecycle.Scale decides
//	more      another one starts; it gets connections once it listens
//	fewer     one gets no more of them, and ends when it is silent, as its own lifecycle.Machine decides
//	pass      what the configuration and operators want goes for all

const (
	restTime  = 100 * time.Millisecond // of silence, before one ends that gets no more connections
	lookShare = 50                     // looking takes at most 1/50 of the time. Without control groups all of /proc is read
)

// others are the further instances of a service, as its first one knows them.
type others struct {
	all     []*service
	scale   lifecycle.Scale
	running int    // how many have a program
	serving bool   // one takes connections
	problem string // of one of them
}

type instance struct {
	*service
	load lifecycle.Load
}

// in calls f in the goroutine of an instance. The first one may wait for the others, but none of them for the first one.
func (s *service) in(x *service, f func()) {
	if x == s {
		f()
	} else {
		x.do(f)
	}
}

// resize lets more or fewer instances take connections, if it is time for that.
func (s *service) resize() {
	of, o := s.machine.Service, &s.others
	if s.machine.Relayed != "" { // the next one would find its port taken
		of.Min, of.Max = 0, 1
	}
	if of.Max <= 1 && len(o.all) == 0 {
		o.scale = lifecycle.Scale{}
		return
	}
	begun := now()
	active := s.instances()
	took := now() - begun
	if len(active) == 1 && s.machine.State != lifecycle.Running {
		o.scale = lifecycle.Scale{}
		return
	}
	var loads []lifecycle.Load
	for _, x := range active {
		loads = append(loads, x.load)
	}
	why := o.scale.Step(begun, of, time.Duration(max(s.machine.Listened-s.machine.Started, 0)), loads)
	want := o.scale.Want
	if why != "" {
		s.sup.log(false, fmt.Sprintf("%s: %s; instances: %d", s.id, why, want))
	}
	for i, takes := range lifecycle.Takes(loads) {
		s.in(active[i].service, func() {
			if i >= want {
				active[i].fewer(of.Freeze)
			} else if p := active[i].program; p != nil && active[i].machine.State == lifecycle.Running {
				p.address.take(p.taken, takes)
			}
		})
	}
	for range want - len(active) {
		s.more()
	}
	o.scale.Next = max(o.scale.Next, now()+lookShare*took)
}

// instances returns those that take connections, or soon will, the first one first. Those that can't start come last. It forgets the others
// that have ended.
func (s *service) instances() []instance {
	o := &s.others
	known, late := o.all, []instance(nil)
	o.all, o.running, o.serving, o.problem = nil, 0, false, ""
	active := []instance{{s, s.load()}}
	for _, x := range known {
		ended, rests, i := false, false, instance{service: x}
		x.do(func() {
			m := &x.machine
			ended, rests = m.State == lifecycle.Stopped || m.State == lifecycle.Removed, x.rests()
			i.load = x.load()
			if x.program != nil {
				o.running++
			}
			if m.Problem != "" && !rests {
				o.problem = "another instance: " + m.Problem
			}
		})
		if ended {
			x.close()
			continue
		}
		o.all = append(o.all, x)
		switch {
		case rests:
		case i.load.Ready:
			active, o.serving = append(active, i), true
		default:
			late = append(late, i)
		}
	}
	return append(active, late...)
}

// load tells what an instance does since it was asked last.
func (s *service) load() (l lifecycle.Load) {
	p := s.program
	if p == nil || s.machine.State != lifecycle.Running {
		return l
	}
	l.Ready = true
	for _, t := range p.taken {
		n, _ := sockets.Queued(t.file)
		l.Waiting += n
	}
	used := p.group.CPU()
	l.CPU, p.used = used-p.used, used
	return l
}

// more lets one that was about to end go on, or starts another one.
func (s *service) more() {
	of, again := s.machine.Service, false
	for _, x := range s.others.all {
		x.do(func() {
			if again = x.rests() && (x.machine.State == lifecycle.Running || x.machine.State == lifecycle.Frozen); again {
				x.step(lifecycle.Wanted{Service: x.always(of)})
			}
		})
		if again {
			return
		}
	}
	id := roost.ServiceID("")
	for n := 2; id == "" || slices.ContainsFunc(s.others.all, func(x *service) bool { return x.id == id }); n++ {
		id = roost.ServiceID(fmt.Sprintf("%s#%d", s.id, n))
	}
	x := newService(s.sup, id, s.output)
	x.first, x.address = s, s.address
	s.others.all = append(s.others.all, x)
	x.running.Go(x.run)
	x.do(func() { x.step(lifecycle.Wanted{Service: x.always(of)}) })
}

// always is what a further instance's machine is told while it is needed.
func (s *service) always(of roost.Service) roost.Service {
	of.ID, of.Min, of.Max, of.Freeze, of.Stop = s.id, 1, 1, 0, 0
	return of
}

// rests reports whether a further instance is no longer needed.
func (s *service) rests() bool { return s.machine.Gone || s.machine.Service.Min == 0 }

// fewer lets a further instance end. Connections may be open for long: then it freezes meanwhile, as the first one would.
func (s *service) fewer(freeze time.Duration) {
	p, of := s.program, s.machine.Service
	if p == nil || s.machine.State != lifecycle.Running {
		s.step(lifecycle.Unwanted{})
		return
	}
	p.address.take(p.taken, false)
	of.Min, of.Freeze, of.Stop = 0, freeze, restTime
	s.step(lifecycle.Waiting{}) // its silence begins now
	s.step(lifecycle.Wanted{Service: of})
}

// pass tells the others what concerns all.
func (s *service) pass(e lifecycle.Event) {
	switch e.(type) {
	case lifecycle.Wanted, lifecycle.Unwanted, lifecycle.Asked:
	default:
		return
	}
	for _, x := range s.others.all {
		x.do(func() {
			switch e := e.(type) {
			case lifecycle.Wanted:
				x.address = s.address
				if !x.rests() {
					x.step(lifecycle.Wanted{Service: x.always(e.Service)})
				} else if of := e.Service; !x.machine.Gone {
					of.ID, of.Min, of.Stop = x.id, 0, restTime
					x.step(lifecycle.Wanted{Service: of})
					if x.machine.State == lifecycle.Draining { // it changed
						x.step(lifecycle.Unwanted{})
					}
				}
			case lifecycle.Unwanted:
				x.step(e)
			case lifecycle.Asked:
				if e == lifecycle.Restart && !x.rests() {
					x.step(e)
				} else if e == lifecycle.Restart || e == lifecycle.Stop {
					x.step(lifecycle.Unwanted{})
				}
			}
		})
	}
}

// addOthers adds up what all instances use.
func (s *service) addOthers(status *Status) {
	for _, x := range s.others.all {
		x.do(func() {
			if p := x.program; p != nil {
				processes, _ := p.group.Processes()
				status.Processes += len(processes)
				status.CPU += p.group.CPU()
				status.Memory += p.group.Memory()
			}
		})
	}
	if c, err := sockets.Look(uint16(s.address.host.Port)); err == nil {
		status.Connections = c.Accepted
	}
}
