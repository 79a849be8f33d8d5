package lifecycle

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/format/human"
)

const (
	// stableTime is how long a program must listen to count as stable. The next start
	// of a stable program has no backoff.
	stableTime = 5 * time.Second
	// immediateRestarts is the number of consecutive short runs that have no backoff either,
	// provided that the program listened.
	immediateRestarts = 3
	// maxPause is the maximum backoff before a restart.
	maxPause = time.Minute
	// longPause is the backoff from which clients get a 503 instead of waiting.
	longPause = 4 * time.Second
	// wrongPortTime is how long a program may listen only on other ports before that is reported.
	wrongPortTime = 5 * time.Second
	// listenTime is how long a start may take before it is reported. The clients of the service's own
	// listener then get a 503. Behind a pool, clients wait until the pool's timeouts end.
	listenTime = time.Minute
)

// Faults is the part of a Machine that records the failures of its program.
type Faults struct {
	Failures int    // consecutive failed starts or short runs
	Crash    string // cause of a crash that TakeCrash has yet to return
	Overdue  string // why the program was killed in its latest stop; empty if it was not
	HasEnded bool   // a stop has ended that TakeStop has yet to report
}

// TakeStop reports whether a stop has ended since the last call. overdue is set if the program had to be killed.
func (m *Machine) TakeStop() (overdue string, ok bool) {
	ok = m.HasEnded
	m.HasEnded = false
	return m.Overdue, ok
}

// TakeCrash returns the cause of the crash since the last call, or "" if there was none.
func (m *Machine) TakeCrash() string {
	cause := m.Crash
	m.Crash = ""
	return cause
}

// Pooled reports whether the service's clients come through a pool.
func (m *Machine) Pooled() bool { return len(m.Service.Listeners) == 0 }

// errorLine matches the error lines of node.js, Python, Java, Go, Docker and Podman.
var errorLine = regexp.MustCompile(`^(?:Uncaught |Exception in thread "[^"]*" )?(?:Error: |docker: (?:Error response from daemon: )?|((?:[\w.]*(?:Error|Exception)|panic|fatal error)(?: \[\w+\])?: ))(.+)`)

// ExitReason returns the line near the end of a program's output that explains why it exited. That
// is often not the last line, because many runtimes print a stack trace after the error.
func ExitReason(output string) string {
	lines := strings.Split(strings.TrimSpace(output), "\n")
	for i := len(lines) - 1; i >= 0; i-- {
		if m := errorLine.FindStringSubmatch(strings.TrimSpace(lines[i])); m != nil {
			return m[1] + m[2]
		}
	}
	return strings.TrimSpace(lines[len(lines)-1])
}

func (m *Machine) log(warn bool, format string, args ...any) {
	m.do(Log{Warn: warn, Text: string(m.Service.ID) + ": " + fmt.Sprintf(format, args...)})
}

// problem stores a message in m.Problem and logs it.
func (m *Machine) problem(format string, args ...any) {
	m.Problem = fmt.Sprintf(format, args...)
	m.log(true, "%s", m.Problem)
}

// slowStartAt returns when reportSlowStart is due, or 0.
func (m *Machine) slowStartAt() int64 {
	switch {
	case m.Late && (m.Pooled() || (m.past(m.Since, listenTime) && m.Refusing)):
		return 0
	case m.Other != 0 && !m.Late:
		return m.Since + int64(wrongPortTime)
	}
	return m.Since + int64(listenTime)
}

// reportSlowStart reports why a starting program is still unreachable, once it has taken too long.
// The program keeps running, because some need minutes to start.
func (m *Machine) reportSlowStart() {
	switch {
	case m.Late:
	case m.NotReady != "" && m.past(m.Since, listenTime):
		m.problem(`is not ready after %s: %s`, human.DurationRounded(time.Duration(m.now-m.Since)), m.NotReady)
	case m.Other != 0 && m.past(m.Since, wrongPortTime) && m.listenerHasItsPort():
		m.problem(`listens on port %d, not %d; if it found its port in use, give the listener another port; otherwise correct "port"`, m.Other, m.Service.Port)
	case m.Other != 0 && m.past(m.Since, wrongPortTime):
		m.problem(`listens on port %d, not %d; unless it is still starting, set "port: %d"`, m.Other, m.Service.Port, m.Other)
	case m.Other == 0 && m.past(m.Since, listenTime):
		m.problem(`is not listening on any port after %s; make it listen on port %d, or set "port" to the port that it uses`, human.DurationRounded(time.Duration(m.now-m.Since)), m.Service.Port)
	default:
		return
	}
	m.Late = true
	if !m.Pooled() && m.past(m.Since, listenTime) {
		m.refuse(true, maxPause)
	}
}

// listenerHasItsPort reports whether a program that tests its port by connecting to it reaches our
// listener.
func (m *Machine) listenerHasItsPort() bool {
	return len(m.Service.Listeners) > 0 && strings.HasSuffix(m.Service.Listeners[0], fmt.Sprint(":", m.Service.Port))
}

func (m *Machine) failed(e Failed) {
	if e.Instance != m.Instance || (m.State != Starting && m.State != Ending) {
		return
	}
	if e.Again {
		if m.State == Starting {
			m.log(false, "%s", e.Why)
			m.Then = ThenStart
		}
		m.afterExit()
		return
	}
	if e.Relay && m.State == Starting && m.Relayed == "" {
		m.Relayed = e.Why
		m.log(true, "%s; its connections go through the balancer, so it does not see the clients' addresses", e.Why)
		m.start()
		return
	}
	m.problem("%s", e.Why)
	if m.State == Starting {
		m.Then = m.retry()
	}
	m.afterExit()
}

// ended handles the exit of a program, whether expected or not.
func (m *Machine) ended(e Ended) {
	if e.Instance != m.Instance {
		return
	}
	switch m.State {
	case Starting, Running, Frozen:
		m.Then = m.handleUnexpectedExit(e)
	case Draining, Ending:
	default:
		return
	}
	if e.Left == 0 {
		m.HasEnded = m.HasEnded || m.State == Ending
		m.afterExit()
	} else if m.State != Ending { // "npm start" has three processes, and any could keep accepting
		m.end()
	}
}

// afterExit moves to the next state once all processes of the instance have exited.
func (m *Machine) afterExit() {
	switch {
	case m.Gone || (m.Then == ThenStop && !m.alwaysRuns()):
		m.stopped()
	case m.Then == ThenPause && m.Pause == 0:
		m.endPause()
	case m.Then == ThenPause:
		m.enter(Paused)
	default:
		m.start()
	}
}

// restartsItself reports whether a failed program starts again without a client. Besides a program that always runs,
// a program that never listened does so, and its clients get a 503 at once until it listens. A service with Exclusive
// waits for a client instead, because its start could evict another service.
func (m *Machine) restartsItself() bool {
	return m.alwaysRuns() || (m.Listened == 0 && len(m.Service.Exclusive) == 0)
}

// endPause ends the backoff.
func (m *Machine) endPause() {
	if m.restartsItself() && !m.isIdleSpare() {
		m.start()
		return
	}
	failures := m.Failures
	m.stopped()
	m.Failures = failures
}

// handleUnexpectedExit logs an unexpected exit and decides what happens next.
func (m *Machine) handleUnexpectedExit(e Ended) Then {
	how := "exited with status " + strconv.Itoa(e.Status)
	if e.Signal != "" {
		how = "was terminated by " + e.Signal
	}
	how += " after " + human.DurationRounded(time.Duration(m.now-m.Started))
	words := ", with no output"
	if e.ExitReason != "" {
		words = core.OutputMark + e.ExitReason
	}
	clean := e.Signal == "" && e.Status == 0
	switch stable := m.Listened > 0 && m.past(m.Listened, stableTime); {
	case !stable && clean && e.Left > 0:
		m.problem("%s and left %d processes running; make its command stay in the foreground", how, e.Left)
		return m.retry()
	case stable && clean && !m.alwaysRuns():
		m.log(false, "%s; the next connection starts it", how)
		return ThenStop
	case stable:
		return m.crashed(how + words)
	case m.Listened > 0:
		m.Crash = how + words
	}
	m.problem("%s%s", how, words)
	return m.retry()
}

// crashed records the crash of a program that had been stable, and decides what happens next.
func (m *Machine) crashed(cause string) Then {
	m.Failures = 0
	m.Crash = cause
	if m.alwaysRuns() {
		m.log(true, "%s; restarting immediately because it had been stable", cause)
		return ThenStart
	}
	m.log(true, "%s; the next connection starts it", cause)
	return ThenStop
}

// retry schedules the next start, with exponential backoff for consecutive failures.
func (m *Machine) retry() Then {
	m.Failures++
	n := m.Failures - 1
	if m.Listened > 0 {
		if n -= immediateRestarts; n < 0 {
			m.Pause = 0
			return ThenPause
		}
	}
	m.Pause = min(time.Second<<min(n, 10), maxPause)
	next := "restarting"
	if !m.restartsItself() {
		next = "a connection can start it again"
	}
	m.log(false, "%s in %s; consecutive failures: %d", next, human.DurationRounded(m.Pause), m.Failures)
	if m.Listened == 0 || m.Pause >= longPause {
		m.refuse(true, m.Pause)
	}
	return ThenPause
}

func (m *Machine) listening(e Listening) {
	if e.Instance != m.Instance || m.State != Starting {
		return
	}
	if e.Port != m.Service.Port {
		if !m.Late || m.Other == 0 { // keep the latest, since debug and metrics ports open first
			m.Other = e.Port
			m.Late = false
		}
		return
	}
	m.Listened = m.now
	m.Active = m.now
	m.Problem = ""
	m.Traffic = m.now
	m.SpareAt = 0
	m.resetChecks()
	m.log(false, "listens after %s", human.DurationRounded(time.Duration(m.now-m.Since)))
	m.enter(Running)
	m.refuse(false, 0)
}

// refuse turns the engine's 503 responses for the service on or off.
func (m *Machine) refuse(on bool, retry time.Duration) {
	if on || m.Refusing {
		m.do(Refuse{On: on, Retry: retry})
	}
	m.Refusing = on
}
