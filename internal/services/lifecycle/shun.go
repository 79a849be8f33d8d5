package lifecycle

import "slices"

// An instance that fails its checks is shunned, so that new clients go to the others, only if the fault
// is its own. When a database is down, all instances fail, but not at the same moment. Another instance
// must therefore have been passing at a time when this instance failed. An instance that owns its keys is
// never shunned, because it may still be working on them.

type (
	// Shun starts or ends keeping new clients from a failing instance.
	Shun struct{ On bool }
	// Recheck requests a check, even if the instance has had no client.
	Recheck struct{}
	// StandIn starts or thaws a spare instance. It is repeated for as long as the spare is needed and not ready.
	StandIn struct{}
)

func (Shun) event()    {}
func (Recheck) event() {}
func (StandIn) event() {}

// Shunned reports whether new clients should go to other instances.
func (m *Machine) Shunned() bool { return m.Checks.Shunned && m.Failing() != "" }

func (m *Machine) shun(on bool) {
	if on && m.Failing() == "" { // it has passed since the decision
		return
	}
	if on && !m.Checks.Shunned {
		m.log(false, "gets no new clients while another instance passes its check")
	}
	m.Checks.Shunned = on
}

func (m *Machine) recheck() {
	if m.State == Running {
		m.Checks.Requested = true
		m.do(Observe{})
	}
}

func (m *Machine) standIn() {
	if m.State == Stopped || m.SpareAt != 0 {
		m.SpareAt = m.now
	}
	m.waiting(Waiting{})
}

// spareEndsAt returns when a spare that is not ready will have been unneeded for its idle time, or 0. Its readiness
// checks would otherwise keep it, and its database, awake for as long as the fault lasts.
func (m *Machine) spareEndsAt() int64 {
	if m.SpareAt == 0 || m.Service.Stop == 0 || m.alwaysRuns() {
		return 0
	}
	return m.SpareAt + int64(max(m.Service.Stop, failTime))
}

func (m *Machine) isIdleSpare() bool {
	at := m.spareEndsAt()
	return at != 0 && m.now >= at
}

// endIdleSpare stops a starting spare that is no longer needed, unless clients of its own wait for it.
func (m *Machine) endIdleSpare(e Observed) {
	switch {
	case !m.isIdleSpare():
	case e.Waiting > 0:
		m.SpareAt = m.now
	default:
		m.log(false, "is no longer needed as a spare; stopping")
		m.finish(ThenStop)
	}
}

func works(m *Machine) bool { return m.State == Running && m.Failing() == "" }

// CompareChecks returns the next event, or nil, for each instance of one service. It must be called
// again soon for as long as any of them is failing.
func CompareChecks(now int64, all []*Machine) []Event {
	events := make([]Event, len(all))
	anyWorks := slices.ContainsFunc(all, works)
	for n, m := range all {
		switch {
		case m.Failing() == "":
		case m.Shunned():
			if !anyWorks || m.Service.OwnsKeys {
				events[n] = Shun{}
			}
		case m.Service.OwnsKeys:
		case anyWorks:
			compareWithWorking(all, n, events)
		case now-m.Progress.ClientAt < int64(hangTime):
			wakeSpare(all, events)
		}
	}
	return events
}

// compareWithWorking shuns the failing instance at index n, or requests the checks that can show that the
// fault is its own.
func compareWithWorking(all []*Machine, n int, events []Event) {
	failed := &all[n].Checks
	recheck := func(at int) {
		if !all[at].Checks.Requested {
			events[at] = Recheck{}
		}
	}
	for at, other := range all {
		switch c := &other.Checks; {
		case !works(other) || c.Count > 0: // its latest check has not passed yet
		case c.PassedAt < failed.ReportedAt:
			recheck(at)
		case c.PassingSince < failed.MissedAt:
			events[n] = Shun{On: true}
			return
		case failed.Began <= c.PassingSince:
			recheck(n)
		}
	}
}

// wakeSpare sends StandIn to one instance. It prefers an instance that is already starting or paused, and otherwise wakes
// a stopped or frozen instance. The spare gets clients only once it passes its check.
func wakeSpare(all []*Machine, events []Event) {
	comes := func(m *Machine) bool { return m.State == Starting || m.State == Paused }
	sleeps := func(m *Machine) bool { return m.State == Stopped || m.State == Frozen }
	at := slices.IndexFunc(all, comes)
	if at < 0 {
		at = slices.IndexFunc(all, sleeps)
	}
	if at >= 0 {
		events[at] = StandIn{}
	}
}
