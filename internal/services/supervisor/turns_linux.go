package supervisor

import (
	"slices"
	"time"

	"roost/internal/services/lifecycle"
)

// turnsEvery is how often turns are decided while a service waits for one.
const turnsEvery = 50 * time.Millisecond

// giveTurns carries out the decisions of lifecycle.Turns. Only its goroutine lets an instance that takes turns
// start, so an instance that it has seen without processes has none.
func (s *supervisor) giveTurns() (again time.Duration) {
	s.calls.RLock()
	defer s.calls.RUnlock()
	var all census
	for _, v := range s.services {
		v.do(func() { all.add(v.instances()) })
	}
	events := lifecycle.Turns(now(), all.machines)
	all.deliver(events)
	decided := slices.ContainsFunc(events, func(e lifecycle.Event) bool { return e != nil })
	if decided || slices.ContainsFunc(all.machines, func(m *lifecycle.Machine) bool { return m.AwaitsTurn }) {
		return turnsEvery
	}
	return 0
}

// requestTurn starts a round of giveTurns if an instance has begun to wait for its turn.
func (s *service) requestTurn() {
	waits := slices.ContainsFunc(s.instances(), func(i *instance) bool { return i.machine.AwaitsTurn })
	if waits && !s.awaitsTurn {
		s.sup.turnsDue.signal()
	}
	s.awaitsTurn = waits
}
