// Package lifecycle decides when the program of a service starts, freezes, thaws and ends.
//
//	         connection          it listens          silence           more silence, nothing open
//	stopped ────────────▶ starting ─────▶ running ─────────▶ frozen ─────────────────────────────▶ draining ─▶ ending ─▶ stopped
//	   ▲                     │               ▲                 │
//	   └─────── paused ◀─────┘ it ended      └─────────────────┘ connection, or a byte on an open one
//
// A Machine is one service, or one instance of several; then Scale decides how many there are. Who drives it gives it events and does what
// it returns, in order, before the next event. So an answer to Look is younger than the Freeze before it, and no event has to be matched with
// an action.
//
// Guarantee: a program is only told to end when none of its connections is open, or after drainTime. What waits is left for the next
// instance.
//
// Trap: a program must not accept before Listening was stepped, or a stop that comes meanwhile would take it for one without
// connections. The callback that gives it its listener is the place for that.
package lifecycle

import (
	"cmp"
	"slices"
	"time"

	"roost"
	"roost/internal/format/human"
)

const (
	wellTime   = 5 * time.Second  // a program that listened as long ran well, and is started again at once
	freeEnds   = 3                // as many short runs in a row are followed by a start at once, too, if they listened
	maxPause   = time.Minute      // before a start
	longPause  = 4 * time.Second  // clients do not wait for longer ones, but get a 503
	otherTime  = 5 * time.Second  // a program may open its other ports first
	listenTime = time.Minute      // after which clients are not kept waiting for a program that does not listen
	drainTime  = 10 * time.Second // for open connections, before an end that was asked for
	closeTime  = 7 * time.Second  // for a thawed program to close idle connections; node.js needs 6 s
	endTime    = 10 * time.Second // from SIGTERM to SIGKILL, unless the service has a StopTimeout
	answerTime = 2 * time.Minute  // a client that spoke last may wait as long for an answer that needs only time; a database's reply wakes
	sleepTime  = time.Second      // of silence is enough when an operator wants sleep
	synTime    = time.Second      // a handshake takes no longer, or the client sends again and reaches the next instance
	drainLook  = 50 * time.Millisecond
	seldomLook = 5 * time.Second
	busy       = 0.02    // of a CPU: less is an idle runtime's housekeeping
	uploadRate = 4 << 10 // bytes a second: less is a heartbeat
)

// State is what a service does now.
type State uint8

const (
	Stopped  State = iota // the next connection starts it
	Starting              // its program runs, and does not listen yet
	Running               // it listens
	Frozen                // it listens, and takes no CPU time
	Draining              // new connections wait for the next instance, open ones may finish
	Ending                // it got SIGTERM
	Paused                // it could not start, or ended soon, and is started again later
	Removed               // it left the configuration, and nothing of it runs
)

func (s State) String() string {
	return [...]string{"stopped", "starting", "running", "frozen", "draining", "ending", "paused", "removed"}[s]
}

// Machine is one service with at most one instance. Its exported fields are its whole state, so that it survives in JSON when the
// supervisor is replaced; others only read them. All times are those of Step. The zero value waits for Wanted.
type Machine struct {
	Service  roost.Service
	State    State
	Since    int64  // when State began
	Instance int    // counts starts; events of earlier ones are ignored
	Problem  string // what is wrong and what to do, without the service's name; "": nothing
	Relayed  string // why it has no listener of ours; "": it has
	Next     int64  // Step wants a Tick at this time; 0: it only waits for events

	Started  int64         // when this instance did
	Listened int64         // when it listened first; 0: not yet
	Active   int64         // the last sign of life: bytes, connections, CPU time, operators
	Looked   int64         // when Seen came last
	Open     int           // connections then
	CPU      time.Duration // used until then
	Uploaded uint64        // as in Seen, then
	Traffic  int64         // the last sign of a client
	KeptUpBy string        // what keeps it from stopping, for people; "": nothing
	Reported int64         // the value of Traffic for which KeptUpBy was logged
	NotReady string        // why its readiness check failed last
	Fresh    bool          // frozen, and not yet looked at
	CloseBy  int64         // thawed to close idle connections until then
	StopFrom int64         // no stop is tried before
	Other    uint16        // a port that it listens on instead
	Late     bool          // operators were told that it does not listen
	Stiff    bool          // it cannot be frozen
	Killed   bool          // it did not end by itself
	Unready  bool          // its end waits for its container
	Refusing bool          // the engine answers
	Failures int           // short runs in a row
	Then     Then          // after the end of the instance
	Pause    time.Duration // before the next start
	Held     bool          // an operator stopped it: Min does not count until it is started
	Gone     bool          // it left the configuration
	Last     bool          // as in Unwanted

	now  int64
	acts []Action
}

// Then is what follows the end of an instance.
type Then uint8

const (
	ThenStop Then = iota
	ThenStart
	ThenPause
)

// Step takes in what happened, and returns what is to be done, in this order.
func (m *Machine) Step(now int64, e Event) []Action {
	m.now, m.acts = now, nil
	switch e := e.(type) {
	case Wanted:
		m.wanted(e.Service)
	case Unwanted:
		m.Last = e.Last
		m.unwanted(e.Now)
	case Waiting:
		m.waiting()
	case Listening:
		m.listening(e)
	case NotReady:
		if e.Instance == m.Instance && m.State == Starting {
			m.Other, m.NotReady = 0, e.Why
		}
	case Ended:
		m.ended(e)
	case Failed:
		m.failed(e)
	case Seen:
		m.seen(e)
	case Unfrozen:
		m.unfrozen(e)
	case Unready:
		m.Unready = true
	case Asked:
		m.asked(e)
	case Tick:
		m.tick()
	}
	m.Next = m.next()
	return m.acts
}

func (m *Machine) do(a ...Action) { m.acts = append(m.acts, a...) }

func (m *Machine) enter(s State) { m.State, m.Since = s, m.now }

// past reports whether d has gone by since at.
func (m *Machine) past(at int64, d time.Duration) bool { return m.now-at >= int64(d) }

func (m *Machine) alwaysRuns() bool { return m.Service.Min > 0 && !m.Held && !m.Gone }

// wanted takes the service as the configuration has it now.
func (m *Machine) wanted(s roost.Service) {
	old := m.Service
	m.Service = s
	changed := !slices.Equal(old.Command, s.Command) || old.Dir != s.Dir || old.User != s.User || !slices.Equal(old.Environment, s.Environment) ||
		old.Port != s.Port || !slices.Equal(old.Listeners, s.Listeners)
	isNew := old.ID == "" || m.State == Removed
	if m.Gone {
		m.Gone, changed = false, true
	}
	if changed {
		m.Held, m.Relayed = false, ""
		m.refuse(false, 0) // perhaps that was mended, so clients wait for the next start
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
			m.log(false, "its configuration changed, so it is started again")
			m.finish(ThenStart)
		}
	case Frozen:
		if changed { // nobody needs it now
			m.log(false, "its configuration changed, so it ends; the next connection starts it")
			m.finish(ThenStop)
		} else if m.alwaysRuns() {
			m.thaw()
		}
	}
}

func (m *Machine) unwanted(now bool) {
	m.Gone = true
	if now && m.State >= Starting && m.State <= Ending {
		m.Then, m.Killed = ThenStop, true
		m.enter(Ending)
		m.do(Kill{})
		return
	}
	switch m.State {
	case Stopped, Paused:
		m.stopped()
	case Starting, Running, Frozen:
		m.finish(ThenStop)
	}
}

func (m *Machine) waiting() {
	switch m.State {
	case Stopped:
		m.start()
	case Frozen:
		m.thaw()
	case Running:
		m.Active = m.now
	}
	// In all other states it waits for what comes next anyway.
}

func (m *Machine) asked(a Asked) {
	switch a {
	case Wake:
		m.Held = false
		switch m.State {
		case Stopped, Paused:
			m.Failures = 0
			m.start()
		case Frozen:
			m.thaw()
		case Running:
			m.Active, m.CloseBy = m.now, 0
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
		m.Held, m.Relayed = false, ""
		switch m.State {
		case Stopped, Paused:
			m.Failures = 0
			m.start()
		case Starting, Running, Frozen:
			m.finish(ThenStart)
		case Draining, Ending:
			m.Then = ThenStart
		}
	}
}

func (m *Machine) start() {
	m.Instance++
	m.Listened, m.Looked, m.Open, m.CPU, m.Other, m.CloseBy, m.StopFrom = 0, 0, 0, 0, 0, 0, 0
	m.Held, m.Fresh, m.Late, m.Stiff = false, false, false, false
	m.Uploaded, m.KeptUpBy, m.NotReady = 0, "", ""
	m.Started = m.now
	m.enter(Starting)
	m.do(Start{Instance: m.Instance, Relayed: m.Relayed != ""})
}

func (m *Machine) stopped() {
	m.refuse(false, 0)
	m.Failures = 0
	if m.Gone {
		m.enter(Removed)
		return
	}
	m.enter(Stopped)
	m.do(Watch{})
}

func (m *Machine) listening(e Listening) {
	if e.Instance != m.Instance || m.State != Starting {
		return
	}
	if e.Port != m.Service.Port {
		if !m.Late || m.Other == 0 { // the last one: ports for debuggers and metrics come first
			m.Other, m.Late = e.Port, false
		}
		return
	}
	m.Listened, m.Active, m.Problem = m.now, m.now, ""
	m.Traffic = m.now
	m.log(false, "listens after %s", human.DurationRounded(time.Duration(m.now-m.Since)))
	m.enter(Running)
	m.refuse(false, 0)
}

// refuse lets the engine answer for the service, or no longer.
func (m *Machine) refuse(on bool, retry time.Duration) {
	if on || m.Refusing {
		m.do(Refuse{On: on, Retry: retry})
	}
	m.Refusing = on
}

func (m *Machine) freeze() {
	m.CloseBy, m.Fresh = 0, true
	m.enter(Frozen)
	m.do(Freeze{}, Look{})
}

func (m *Machine) thaw() {
	m.Active = m.now
	m.enter(Running)
	m.do(Thaw{})
}

func (m *Machine) unfrozen(e Unfrozen) {
	if m.State == Frozen {
		m.Stiff = true // until its next start; it can still stop
		m.log(true, "cannot be frozen: %s", e.Why)
		m.thaw()
	}
}

// finish ends the instance as soon as it has no connection open.
func (m *Machine) finish(then Then) {
	m.Then = then
	if m.State == Starting { // it has none
		m.end()
		return
	}
	m.do(Divert{})
	if m.State == Frozen {
		m.do(Thaw{})
	}
	m.do(Look{})
	m.enter(Draining)
}

func (m *Machine) end() {
	m.Killed, m.Unready = false, false
	m.enter(Ending)
	m.do(End{})
}

func (m *Machine) stopTimeout() time.Duration { return cmp.Or(m.Service.StopTimeout, endTime) }

// tick does what only time brings.
func (m *Machine) tick() {
	switch m.State {
	case Starting:
		m.late()
	case Running, Draining:
		m.do(Look{})
	case Frozen:
		if at := m.stopAt(); at > 0 && m.now >= at {
			m.do(Look{})
		}
	case Ending:
		if m.past(m.Since, m.stopTimeout()) {
			if m.Unready && !m.Killed {
				m.log(true, "had no container yet %s after it was to end, so it was killed; pull the image before", human.DurationRounded(m.stopTimeout()))
			} else if !m.Killed {
				m.log(true, "still ran %s after SIGTERM, so it was killed; let it end on SIGTERM, or raise stop_timeout", human.DurationRounded(m.stopTimeout()))
			}
			m.Killed = true
			m.enter(Ending) // it is done again if even that takes long
			m.do(Kill{})
		}
	case Paused:
		if m.past(m.Since, m.Pause) {
			m.start()
		}
	}
}

// next returns when Step wants to be called again.
func (m *Machine) next() int64 {
	switch m.State {
	case Starting:
		switch {
		case m.Late:
			return 0
		case m.Other != 0:
			return m.Since + int64(otherTime)
		}
		return m.Since + int64(listenTime)
	case Running:
		if every := m.lookEvery(); every > 0 {
			return max(m.Looked, m.Since) + int64(every)
		}
	case Frozen:
		return m.stopAt()
	case Draining:
		return m.now + int64(drainLook)
	case Ending:
		return m.Since + int64(m.stopTimeout())
	case Paused:
		return m.Since + int64(m.Pause)
	}
	return 0
}

// stopAt returns when a frozen instance has been silent for long enough to stop; 0: never.
func (m *Machine) stopAt() int64 {
	if m.Service.Stop == 0 || m.alwaysRuns() {
		return 0
	}
	return max(m.Active+int64(m.Service.Stop), m.StopFrom)
}

// lookEvery returns how often a running instance is looked at; 0: it never rests.
func (m *Machine) lookEvery() time.Duration {
	freeze, stop := m.freezeAfter(), m.Service.Stop
	switch {
	case m.alwaysRuns() || freeze == 0 && stop == 0:
		return 0
	case m.CloseBy > 0:
		return drainLook
	case freeze == 0 || stop > 0 && stop < freeze:
		freeze = stop
	}
	if m.past(m.Active, freeze) { // open connections keep it awake
		return seldomLook
	}
	return min(max(freeze/10, drainLook), seldomLook)
}

// freezeAfter returns after how much silence the instance freezes; 0: never.
func (m *Machine) freezeAfter() time.Duration {
	if m.Stiff || m.alwaysRuns() {
		return 0
	}
	return m.Service.Freeze
}
