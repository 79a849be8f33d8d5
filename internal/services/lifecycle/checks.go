package lifecycle

import "time"

// A running program repeats its HTTP readiness check. The checks must never make things worse for its clients:
//
//  1. A program that passes is checked again only after it has had a client. A check often queries a
//     database, which could otherwise never sleep.
//  2. A check without a response may occupy one of the program's few threads. It is repeated soon only
//     if clients get no response either.
//  3. Any pass counts, however late it comes.
//  4. A program that has not passed for failTime is reported as failing, but not after a single lost check.
//  5. A failing program loses its clients only to a running instance that passes (shun.go) or, if the program hangs,
//     to its pool's fallback.
//  6. A failing program is stopped only if it serves no client anyway: its clients are stuck, or go to other instances.
//     If the cause lies outside the program, a restarted program could not get ready.

const (
	// CheckTimeout is how long a program may take to respond to a check that it has accepted.
	CheckTimeout = 30 * time.Second
	// checkPause is the minimum time between two checks. A check without a response is overdue after this time.
	checkPause = 4 * time.Second
	// A slow check is followed by a pause of checkCostRatio times its duration, up to longCheckPause.
	checkCostRatio = 10
	longCheckPause = time.Minute
	// quickChecks is the number of checks without a response that may follow each other quickly.
	quickChecks = 3

	// failTime is how long checks must fail before that is reported.
	failTime = 10 * time.Second
	// busyFailTime replaces failTime for a program that does not respond while it computes.
	busyFailTime = 2 * time.Minute
	// hangTime is how long a program that shows no sign of work may respond to neither checks nor clients.
	hangTime = time.Minute
	// giveUpTime replaces hangTime for a program that may still be working.
	giveUpTime = 15 * time.Minute
)

// Checks is the part of a Machine that records the checks of the current program.
type Checks struct {
	Began     int64 // start of the latest check
	NotBefore int64 // earliest start of the next check
	Requested bool  // a Recheck event has requested a check, even without a client

	PassedAt     int64 // time of the latest pass, which may be the readiness check at the start
	PassingSince int64 // time of the first pass since the program last missed a check

	Count    int    // checks that began after PassedAt
	Since    int64  // start of the first check after PassedAt
	Error    string // why the latest check failed; empty while that check has no response
	MissedAt int64  // latest time at which the program is known to have been unable to pass

	Failure    string // how the program fails its checks, once that has been reported; see Machine.Failing
	ReportedAt int64  // when Failure was first set
	Shunned    bool   // new clients should go to other instances
}

// Failing describes how a running program fails its checks, or returns "". The description also applies after SIGTERM,
// until the program has exited.
func (m *Machine) Failing() string {
	if m.State != Running && m.State != Ending {
		return ""
	}
	return m.Checks.Failure
}

// Hangs reports whether a failing program responds to neither its check nor its clients. Its pool's fallback then gets
// all clients, so the verdict expires after stallTime without a client, and the next client tests the program. The verdict
// does not expire while the program does not even accept its check.
func (m *Machine) Hangs() bool {
	p := &m.Progress
	silent := m.Failing() != "" && m.Checks.Error == ""
	stalled := p.StalledAt != 0 && m.ObservedAt-p.StalledAt >= int64(checkPause)
	accepts := m.Checks.MissedAt < m.ObservedAt // see judgeChecks
	expired := accepts && m.ObservedAt-max(p.ClientAt, m.Checks.ReportedAt) >= int64(stallTime)
	return silent && !expired && (stalled || p.Unconfirmed.clientsGiveUp())
}

// resetChecks treats the program as if it had just passed its first check.
func (m *Machine) resetChecks() {
	m.Checks = Checks{PassedAt: m.now, PassingSince: m.now}
}

// watchChecks judges the checks of a running program, and begins the next check if it is due.
func (m *Machine) watchChecks(e Observed) {
	if m.Service.Ready.HTTP == "" {
		m.resetChecks() // a reload may have removed the check
		return
	}
	m.judgeChecks(e)
	switch {
	case m.Failing() != "" && m.isBeyondRecovery(e):
		m.Then = m.crashed("was stopped because it " + m.Failing())
		m.end()
	case m.isCheckDue(e):
		m.beginCheck()
	}
}

// isCheckDue reports whether the next check should begin. After a pass, it waits for a client, so that a database can
// sleep (rule 1). After an error or a Recheck, it waits only for NotBefore. A check without a response may occupy a thread,
// so it is repeated with a backoff, except for the first few while clients get no response either (rule 2).
func (m *Machine) isCheckDue(e Observed) bool {
	c := &m.Checks
	switch {
	case m.now < c.NotBefore || e.CheckQueued:
		return false
	case c.Requested || c.Error != "":
		return true
	case c.Count == 0:
		return m.Progress.ClientAt > c.Began
	case c.Count < quickChecks && m.leavesClientsUnanswered(e):
		return true
	}
	backoff := min(max(time.Duration(c.Began-c.Since), longCheckPause), giveUpTime)
	return m.past(c.Began, backoff)
}

// leavesClientsUnanswered reports whether the program accepts requests, but has lately responded to none. While
// clients are queued instead, a further check would only be accepted ahead of them.
func (m *Machine) leavesClientsUnanswered(e Observed) bool {
	return e.Unanswered > 0 && e.Waiting == 0 && m.past(e.LastSent, checkPause)
}

func (m *Machine) beginCheck() {
	c := &m.Checks
	if c.Count == 0 {
		c.Since = m.now
	}
	c.Count++
	c.Began = m.now
	c.NotBefore = m.now + int64(checkPause)
	c.Requested = false
	c.Error = ""
	m.do(Check{Instance: m.Instance})
}

// checked records the result of a check.
func (m *Machine) checked(e Checked) {
	if e.Instance != m.Instance || !m.Serves() {
		return
	}
	c := &m.Checks
	if c.Count > 0 {
		pause := min(checkCostRatio*time.Duration(m.now-c.Began), longCheckPause)
		c.NotBefore = max(c.NotBefore, m.now+int64(pause))
	}
	switch {
	case e.Error == "":
		m.passed()
	case c.Count > 0: // otherwise a later check has passed
		c.Error = e.Error
		c.MissedAt = max(c.MissedAt, c.Began)
	}
}

func (m *Machine) passed() {
	was := m.Checks
	if was.Failure != "" {
		m.log(false, "passes its check again")
	}
	m.resetChecks()
	m.Checks.Began = was.Began
	m.Checks.NotBefore = was.NotBefore
	if was.MissedAt == 0 {
		m.Checks.PassingSince = was.PassingSince
	}
	m.Progress.StalledAt = 0
	m.Progress.Unconfirmed = UnconfirmedVisits{}
}

// judgeChecks sets Checks.Failure if the program has not passed for too long.
func (m *Machine) judgeChecks(e Observed) {
	c := &m.Checks
	silent := c.Error == ""
	if c.Count == 0 || (silent && !m.past(max(c.Began, m.Since), checkPause)) { // it may just have thawed
		return
	}
	c.MissedAt = max(c.MissedAt, c.Began)
	if e.CheckQueued { // it has stopped accepting
		c.MissedAt = m.now
	}
	patience := failTime
	if silent && m.computes() {
		patience = busyFailTime
	}
	confirmed := c.Count > 1 || e.CheckQueued
	if !confirmed || !m.past(max(c.Since, m.Since), patience) {
		return
	}
	failure := "fails its check: " + c.Error
	if silent {
		failure = "does not respond to GET " + m.Service.Ready.HTTP
	}
	if c.Failure == "" {
		c.ReportedAt = m.now
		m.log(true, "%s", failure)
	}
	c.Failure = failure
}

// computes reports whether the program has lately used the CPU while its checks did not pass.
func (m *Machine) computes() bool {
	return m.Progress.ComputedAt > m.Checks.Since && !m.past(m.Progress.ComputedAt, hangTime)
}

// isBeyondRecovery reports whether a failing program should be stopped, because it has served neither a check nor a client
// for too long (rule 6). The limit is hangTime, or giveUpTime if the program may still be working.
func (m *Machine) isBeyondRecovery(e Observed) bool {
	c := &m.Checks
	p := &m.Progress
	silent := c.Error == ""
	awaited := e.Awaited > 0
	useless := max(c.Since, m.Since, p.AnsweredAt) // since then, it has served neither a check nor a client
	switch {
	case c.Shunned:
	case silent && p.Unconfirmed.clientsGiveUp():
		useless = max(c.Since, m.Since, p.Unconfirmed.Since)
	case silent && p.StalledAt != 0:
		useless = max(useless, p.StalledAt)
	default:
		return false
	}
	switch hasNewChild := e.Processes > p.Fewest; {
	case !silent || m.computes():
		return !awaited && m.past(useless, giveUpTime)
	case awaited || hasNewChild:
		return m.past(useless, giveUpTime)
	}
	return m.past(useless, hangTime)
}
