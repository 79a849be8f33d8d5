// Package lifecycle decides when the program of a local service starts, freezes, thaws and stops.
//
//	         connection            listens           idle           idle longer, none open
//	stopped ───────────▶ starting ────────▶ running ──────▶ frozen ───────────────────────▶ draining
//	   ▲                   ▲  │                ▲               │                               │
//	   │           backoff │  │ early exit     └───────────────┘                               │
//	   │                   │  ▼                new connection or data                          ▼
//	   │                  paused                                                             ending
//	   └───────────────────────────────────────────────────────────────────────────────────────┘
//
// A Machine controls one service, or one of its several instances, whose number Scale decides. The
// caller feeds it events, and must perform the returned actions in order before delivering the next
// event. The response to an Observe therefore always reflects the preceding Freeze, and events never
// need to be matched with actions.
//
// A program is sent SIGTERM when it has no open connections, or when its drain has lasted too long
// (stop.go). It then gets time to exit (grace.go). Queued connections are left for the next instance. A Deployment replaces instances without
// making them wait. A running program repeats its HTTP check (checks.go).
//
// The program must not accept a connection before Step has processed Listening. Otherwise a stop in
// the meantime would assume that it has no connections. Deliver Listening from the callback that
// hands the program its listener.
package lifecycle

import (
	"cmp"
	"slices"
	"time"

	"roost/internal/core"
)

const (
	// closeTime is how long a thawed program gets to close idle connections; node.js needs 6 s.
	closeTime = 7 * time.Second
	// answerTime is how long a client that is awaiting a response keeps the program from freezing.
	// It matters only for responses that depend on time passing, since a database's reply thaws the
	// program.
	answerTime = 2 * time.Minute
	// sleepTime is the idle time that suffices when an operator requests Sleep.
	sleepTime = time.Second
	// synTime is the maximum duration of a TCP handshake. After that, the client retransmits and
	// reaches the next instance.
	synTime            = time.Second
	drainCheckInterval = 50 * time.Millisecond
	slowCheckInterval  = 5 * time.Second
)

// State is the lifecycle state of a service.
type State uint8

const (
	Stopped  State = iota // not running; the next connection starts it
	Starting              // running, but not yet listening
	Running               // running and listening
	Frozen                // listening, but using no CPU time
	Draining              // open connections may finish; new ones wait for the next instance
	Ending                // SIGTERM was sent
	Paused                // in backoff after a failed start or an early exit
	Removed               // removed from the configuration, with no processes left
)

// Reported returns the state as status reports it.
func (s State) Reported() core.ServiceState {
	return [...]core.ServiceState{
		Stopped:  core.ServiceStopped,
		Starting: core.ServiceStarting,
		Running:  core.ServiceRunning,
		Frozen:   core.ServiceFrozen,
		Draining: core.ServiceDraining,
		Ending:   core.ServiceEnding,
		Paused:   core.ServicePaused,
		Removed:  core.ServiceRemoved,
	}[s]
}

func (s State) String() string { return string(s.Reported()) }

// Machine is the state machine of a service with at most one instance. Its exported fields hold its
// entire state, so that it can be saved as JSON when the supervisor is replaced; callers must only
// read them. All times are on the clock passed to Step. The zero value waits for a Wanted event.
type Machine struct {
	Service  core.Service
	State    State
	Since    int64  // when State began
	Instance int    // number of starts; events from earlier instances are ignored
	Problem  string // current problem and its fix, without the service's name; empty if none
	Relayed  string // why the program cannot be given our listener; empty if it can
	Next     int64  // when to deliver the next Tick; 0 if none is needed

	Started      int64         // when this instance started
	Listened     int64         // when it first listened; 0 if it has not
	Active       int64         // last activity: data, connections, CPU use or an operator's command
	ObservedAt   int64         `json:"Looked"` // time of the last Observed event
	Open         int           // open connections at ObservedAt
	CPU          time.Duration // total CPU time at ObservedAt
	Uploaded     uint64        // bytes sent on outbound connections, at ObservedAt
	Traffic      int64         // last client activity
	Arrival      string        // describes the last connection that Observed.Arrived reported; empty if none
	KeptUpBy     string        // readable reason why it is not stopping; empty if none
	Reported     int64         // the value of Traffic for which KeptUpBy was logged
	NotReady     string        // why the last readiness check failed
	Fresh        bool          // just frozen; the Observed event is still pending
	CloseBy      int64         // deadline for closing idle connections, if the program was thawed to close them; otherwise 0
	StopFrom     int64         // earliest time to try stopping
	Other        uint16        // a port that it listens on instead of the configured one
	Late         bool          // its failure to listen in time was logged
	FreezeFailed bool          `json:"Stiff"` // freezing this instance failed
	Killed       bool          // it was sent SIGKILL
	Lingers      bool          // it is still running long after SIGTERM
	Unready      bool          // stopping must wait for its container to start
	Refusing     bool          // the engine responds to clients with 503
	Then         Then          // what to do after the instance exits
	Pause        time.Duration // backoff before the next start
	Held         bool          // stopped by an operator; Min is ignored until the next start
	Gone         bool          // removed from the configuration
	Last         bool          // Roost is shutting down with no successor, so idle connections do not delay the stop
	Deadline     int64         // with Last, the time by which Roost should have exited; 0 if there is none
	Stale        bool          // started before an operator's Restart, which a Deployment carries out
	SpareAt      int64         // when the instance was last needed, if it was started as a spare and is not ready yet; otherwise 0
	Faults
	Turn
	Checks   Checks
	Progress Progress
	Grace    Grace

	now  int64
	acts []Action
}

// Then is the action to take after an instance exits.
type Then uint8

const (
	ThenStop Then = iota
	ThenStart
	ThenPause
)

// Step processes an event and returns the actions to perform, in order.
func (m *Machine) Step(now int64, e Event) []Action {
	m.now = now
	m.acts = nil
	switch e := e.(type) {
	case Wanted:
		m.wanted(e.Service)
	case Adjusted:
		m.wanted(m.WithOwnProgram(e.Service))
	case Unwanted:
		m.unwanted(e)
	case Waiting:
		m.waiting(e)
	case Listening:
		m.listening(e)
	case NotReady:
		if e.Instance == m.Instance && m.State == Starting {
			m.Other = 0
			m.NotReady = e.Why
		}
	case Ended:
		m.ended(e)
	case Failed:
		m.failed(e)
	case Observed:
		m.seen(e)
	case Checked:
		m.checked(e)
	case Recheck:
		m.recheck()
	case StandIn:
		m.standIn()
	case Shun:
		m.shun(e.On)
	case Unfrozen:
		m.unfrozen(e)
	case Unready:
		m.Unready = true
	case Command:
		m.handleCommand(e)
	case Granted:
		if m.AwaitsTurn {
			m.launch()
		}
	case Yield:
		m.yield(e.To)
	case Tick:
		m.tick()
	}
	m.Next = m.next()
	return m.acts
}

func (m *Machine) do(a ...Action) { m.acts = append(m.acts, a...) }

func (m *Machine) enter(s State) {
	m.State = s
	m.Since = m.now
	m.Turn = Turn{}
}

// past reports whether d has elapsed since at.
func (m *Machine) past(at int64, d time.Duration) bool { return m.now-at >= int64(d) }

// Earliest returns the earlier of two times, where 0 means never.
func Earliest(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// alwaysRuns reports whether the service's Min keeps the program running without clients. An operator's Stop, or the
// service's removal, overrides Min.
func (m *Machine) alwaysRuns() bool { return m.Service.Min > 0 && !m.Held && !m.Gone }

// wanted applies the service's current configuration.
func (m *Machine) wanted(s core.Service) {
	old := m.Service
	m.Service = s
	changed := !sameProgram(old, s) || !slices.Equal(old.Listeners, s.Listeners)
	isNew := old.ID == "" || m.State == Removed
	if m.Gone {
		m.Gone = false
		changed = true
	}
	if changed {
		m.Held = false
		m.Relayed = ""
		m.refuse(false, 0) // the change may be a fix, so let clients wait for the next start
	}
	switch m.State {
	case Stopped, Removed:
		if m.alwaysRuns() {
			m.start()
		} else if isNew {
			m.stopped()
		}
	case Paused:
		if changed {
			m.Failures = 0
			m.start()
		}
	case Starting, Running:
		if changed {
			m.log(false, "configuration changed; restarting")
			m.finish(ThenStart)
		}
	case Frozen:
		if changed { // it is idle, so there is no need to restart it now
			m.log(false, "configuration changed; stopping until the next connection")
			m.finish(ThenStop)
		} else if m.alwaysRuns() {
			m.thaw()
		}
	}
}

func (m *Machine) handleCommand(a Command) {
	m.SpareAt = 0
	switch a {
	case Wake:
		switch m.State {
		case Stopped, Paused:
			m.Failures = 0
			m.start()
		case Frozen:
			m.thaw()
		case Running:
			m.Active = m.now
			m.CloseBy = 0
		case Draining, Ending:
			m.Then = ThenStart
		}
	case Sleep:
		if m.State == Running {
			m.Active = m.now - int64(sleepTime)
			m.freeze()
		}
	case Stop:
		m.Held = true
		switch m.State {
		case Paused:
			m.stopped()
		case Starting, Running, Frozen:
			m.finish(ThenStop)
		case Draining, Ending:
			m.Then = ThenStop
		}
	case Restart:
		m.Held = false
		m.Relayed = ""
		m.Failures = 0
		switch m.State {
		case Stopped, Paused:
			m.start()
		case Starting, Running, Frozen:
			m.finish(ThenStart)
		case Draining, Ending:
			m.Then = ThenStart
		}
	}
}

func (m *Machine) launch() {
	m.Instance++
	m.Listened = 0
	m.ObservedAt = 0
	m.Open = 0
	m.CPU = 0
	m.Other = 0
	m.CloseBy = 0
	m.StopFrom = 0
	m.Held = false
	m.Fresh = false
	m.Late = false
	m.FreezeFailed = false
	m.Uploaded = 0
	m.KeptUpBy = ""
	m.NotReady = ""
	m.Arrival = ""
	m.Stale = false
	m.Checks = Checks{}
	m.Progress = Progress{}
	m.Started = m.now
	m.enter(Starting)
	m.do(Start{Instance: m.Instance, Relayed: m.Relayed != ""})
}

func (m *Machine) stopped() {
	m.refuse(false, 0)
	m.Failures = 0
	if m.isIdleSpare() {
		m.Problem = "" // no later start may come to clear it
	}
	m.SpareAt = 0
	if m.Gone {
		m.enter(Removed)
		return
	}
	m.enter(Stopped)
	m.do(Watch{})
}

func (m *Machine) freeze() {
	m.CloseBy = 0
	m.Fresh = true
	m.enter(Frozen)
	m.do(Freeze{}, Observe{})
}

func (m *Machine) thaw() {
	m.Active = m.now
	m.enter(Running)
	m.do(Thaw{})
}

func (m *Machine) unfrozen(e Unfrozen) {
	if m.State == Frozen {
		m.FreezeFailed = true // until the next start; it can still be stopped
		m.log(true, "cannot be frozen: %s", e.Why)
		m.thaw()
	}
}

// tick handles timeouts and periodic checks.
func (m *Machine) tick() {
	switch m.State {
	case Starting:
		m.reportSlowStart()
		if m.isIdleSpare() {
			m.do(Observe{})
		}
	case Running, Draining, Ending:
		m.do(Observe{})
	case Frozen:
		if at := m.stopAt(); at > 0 && m.now >= at {
			m.do(Observe{})
		}
	case Paused:
		if m.past(m.Since, m.Pause) {
			m.endPause()
		}
	}
}

// next returns the time of the next Tick, or 0 if none is needed.
func (m *Machine) next() int64 {
	switch m.State {
	case Starting:
		return Earliest(m.slowStartAt(), m.spareEndsAt())
	case Running:
		if every := m.checkInterval(); every > 0 {
			return max(m.ObservedAt, m.Since) + int64(every)
		}
	case Frozen:
		return m.stopAt()
	case Draining:
		return m.now + int64(drainCheckInterval)
	case Ending:
		return min(max(m.ObservedAt, m.Since)+int64(WriteCheckInterval), m.killAt())
	case Paused:
		if !m.AwaitsTurn {
			return m.Since + int64(m.Pause)
		}
	}
	return 0
}
