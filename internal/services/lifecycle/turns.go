package lifecycle

import (
	"cmp"
	"slices"
	"time"

	"roost/internal/core"
)

// Services that share a name in Exclusive take turns. Such a Machine pauses before each start until it gets
// Granted, and Turns decides from the machines' states alone, so an upgrade has nothing else to save.
//
// With core.StopFirst, the old and the new instances of one service take turns in the same way.

const (
	// A busy service keeps its turn for turnFactor times as long as it took to start, and at least for leastTurn.
	turnFactor = 4
	leastTurn  = 2 * time.Second
	// quietTime without a connection ends a turn early. It bridges the gaps between a client's requests.
	quietTime = 500 * time.Millisecond
	// longestWait bounds each of a start, a turn and a drain while another service waits.
	longestWait = 5 * time.Minute
)

type (
	// Granted lets a Machine that awaits its turn start.
	Granted struct{}
	// Yield stops the program once its requests have ended, so that another service can start.
	Yield struct{ To core.ServiceID }
)

func (Granted) event() {}
func (Yield) event()   {}

// Turn is the part of a Machine that records whether it awaits or gives up a turn. Each change of State clears the Turn.
type Turn struct {
	AwaitsTurn bool // Paused until Granted
	Yields     bool // Draining for another service
}

// takesTurns reports whether each start must wait for Granted: the service shares a resource through Exclusive, or belongs
// to a group whose old instances must stop before new ones start.
func (m *Machine) takesTurns() bool {
	return len(m.Service.Exclusive) > 0 || (m.Service.Deploy == core.StopFirst && m.Service.Group != "")
}

// start starts the program, at once or in its turn.
func (m *Machine) start() {
	switch {
	case !m.takesTurns():
		m.launch()
	case !m.AwaitsTurn:
		m.enter(Paused)
		m.AwaitsTurn = true
	}
}

func (m *Machine) yield(to core.ServiceID) {
	if m.State >= Starting && m.State <= Frozen {
		m.log(false, "stopping to make room for %s", to)
		m.finish(ThenStop)
		m.Yields = m.State == Draining
	}
}

// servesBeforeYielding reports whether a drain for another service goes on, because a request seems to be in progress.
// This applies only behind a pool. On the service's own listener, a client could prolong the drain with further requests.
func (m *Machine) servesBeforeYielding(e Observed) bool {
	hasRequest := e.Open > 0 && (e.Unanswered > 0 || !m.past(e.LastByte, m.stopPatience()))
	return m.Yields && m.Pooled() && !m.Gone && hasRequest && !m.past(m.Since, max(longestWait, m.stopPatience()))
}

func (m *Machine) hasProcesses() bool { return m.State >= Starting && m.State <= Ending }

// IsStopping reports whether the program is draining, or has been sent SIGTERM.
func (m *Machine) IsStopping() bool { return m.State == Draining || m.State == Ending }

func (m *Machine) excludes(other *Machine) bool {
	return slices.ContainsFunc(m.Service.Exclusive, func(name string) bool { return slices.Contains(other.Service.Exclusive, name) })
}

// turnIsOver reports whether the service should stop to make room for a waiting service.
func (m *Machine) turnIsOver(now int64) bool {
	switch since := func(at int64) time.Duration { return time.Duration(now - at) }; m.State {
	case Starting:
		return since(m.Started) >= longestWait
	case Running:
		turn := min(max(turnFactor*time.Duration(m.Listened-m.Started), leastTurn), longestWait)
		return since(m.Listened) >= turn || (m.Open == 0 && time.Duration(m.ObservedAt-m.Traffic) >= quietTime)
	}
	return m.State == Frozen
}

// Turns returns the next event for each of the machines, or nil. It must be called again soon if any event is not nil,
// or if a machine awaits its turn. Services start in the order in which they began to wait.
func Turns(now int64, all []*Machine) []Event {
	var order []int
	stopping := map[core.ServiceID]bool{} // groups with an instance that is being stopped
	for i, m := range all {
		if m.AwaitsTurn || (m.hasProcesses() && len(m.Service.Exclusive) > 0) {
			order = append(order, i)
		}
		if m.IsStopping() && m.Service.Group != "" {
			stopping[m.Service.Group] = true
		}
	}
	rank := func(m *Machine) int64 { // machines with processes come first, the newest last
		if m.hasProcesses() {
			return m.Started - now - 1
		}
		return m.Since
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(rank(all[a]), rank(all[b])) })
	events := make([]Event, len(all))
	for at, i := range order {
		m := all[i]
		ahead := slices.DeleteFunc(slices.Clone(order[:at]), func(j int) bool { return !m.excludes(all[j]) })
		if len(ahead) == 0 && m.AwaitsTurn && !stopping[m.Service.Group] {
			events[i] = Granted{}
		}
		if slices.ContainsFunc(ahead, func(j int) bool { return all[j].AwaitsTurn }) {
			continue
		}
		for _, j := range ahead { // m may be running too, if a reload has just added its Exclusive setting
			if all[j].turnIsOver(now) {
				events[j] = Yield{To: m.Service.ID}
			} else if events[j] == nil {
				events[j] = Tick{} // for a fresh count of its connections
			}
		}
	}
	return events
}
