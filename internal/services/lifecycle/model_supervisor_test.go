package lifecycle

import (
	"encoding/json"
	"slices"

	"roost/internal/core"
)

// member implements Instances as the supervisor does.
type member struct {
	site        *site
	deployment  Deployment
	current     []*Machine
	successor   *Machine
	leaving     []*Machine
	queued      int // clients that wait for a program
	lastArrival int64
	watched     bool
	triedAt     int64 // when its deployment was last not RolledBack
}

func (v *member) all() []*Machine {
	all := slices.Concat(v.current, v.leaving)
	if v.successor != nil {
		all = append(all, v.successor)
	}
	return all
}

// step delivers an event, and performs the resulting actions.
func (v *member) step(m *Machine, e Event) {
	s := v.site
	s.note(m, e)
	var seen Event
	for _, a := range m.Step(s.now, e) {
		switch p := s.processOf(m); a := a.(type) {
		case Start:
			v.watched = v.watched && m != v.current[0]
			s.start(v, m, a.Instance)
		case Watch:
			v.watched = v.watched || m == v.current[0]
		case Divert:
			p.divertedAt = s.now
		case End:
			s.checkSIGTERM(p)
			p.terminatedAt = s.now
		case Kill:
			s.fail("a program was killed while it was saving its data")
		case Check:
			s.sendCheck(p)
		case Observe:
			seen = p.observe(s.now)
		}
	}
	if seen != nil {
		v.step(m, seen)
	}
}

func alwaysOn(s core.Service) core.Service {
	s.Min = 1
	s.Max = 1
	s.Stop = 0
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
			unwanted, _ := e.(Unwanted)
			v.step(m, unwanted)
			v.leaving = append(v.leaving, m)
		}
	}
	if unwanted, ok := e.(Unwanted); ok {
		for _, m := range v.leaving {
			v.step(m, unwanted)
		}
	}
	v.step(v.current[0], e)
}

func (v *member) retire(m *Machine) {
	v.leaving = append(v.leaving, m)
	v.step(m, Unwanted{})
}

func (v *member) AddSuccessor(s core.Service) {
	v.site.checkSuccessor()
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
	s.orderDeployments()
	s.decide(s.services(), (*member).all, Turns)
	s.decide(s.members, func(v *member) []*Machine { return v.current }, CompareChecks)
	s.checkInvariants()
}

func (s *site) orderDeployments() {
	for changed := true; changed; {
		var was []Member
		for _, v := range s.services() {
			v.deployment.Advance(s.now, v)
			v.leaving = slices.DeleteFunc(v.leaving, func(m *Machine) bool { return m.State == Removed })
			if first := v.current[0]; first.State == Running && !first.Gone && len(v.current) < first.Service.Min {
				v.current = append(v.current, &Machine{})
				v.step(v.current[len(v.current)-1], Wanted{Service: alwaysOn(first.Service)})
			}
			was = append(was, v.deployment.Member(v))
		}
		changed = false
		for n, next := range Order(s.now, was) {
			v := s.services()[n]
			v.deployment.Follow(v, was[n], next)
			changed = changed || next.Phase != was[n].Phase
		}
	}
}

// decide delivers the events that rule returns for some machines of each member.
func (s *site) decide(members []*member, of func(*member) []*Machine, rule func(int64, []*Machine) []Event) {
	var owners []*member
	var machines []*Machine
	for _, v := range members {
		for _, m := range of(v) {
			owners = append(owners, v)
			machines = append(machines, m)
		}
	}
	for n, e := range rule(s.now, machines) {
		if e != nil {
			owners[n].step(machines[n], e)
		}
	}
}

// upgrade passes all state through JSON.
func (s *site) upgrade() {
	for _, v := range s.services() {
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
