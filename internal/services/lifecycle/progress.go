package lifecycle

import "time"

// stallTime is how long clients must have waited before the end of their connections is taken to mean that
// they gave up.
const stallTime = 30 * time.Second

// Clients are giving up if at least minStuckVisits of the UnconfirmedVisits, and minStuckPart of them, were stuck.
const (
	minStuckVisits = 3
	minStuckPart   = 0.25
)

// stuckCheckInterval is how often a program with stuck clients is observed, so that no idle connection is missed.
const stuckCheckInterval = time.Second

// Progress is the part of a Machine that records whether the current program serves its clients. Roost
// does not see their requests, so this is inferred from the kernel's counts. If they are unclear, a client counts
// as served.
type Progress struct {
	ClientAt   int64 // when a client last connected, sent or received
	AnsweredAt int64 // when the program last responded to a client
	StalledAt  int64 // since when clients have waited without any response, or 0
	ComputedAt int64 // start of the last interval in which the program used more CPU time than an idle one
	Backlog    int   // clients that were queued or had no response at the last observation
	Stuck      int   // connections at the last observation whose request had been unanswered for one to a few seconds
	Fewest     int   // lowest number of processes at any observation

	Unconfirmed UnconfirmedVisits
}

// UnconfirmedVisits counts the observations of clients since the last certain response to a client or a check.
// A program with an event loop accepts and closes connections even while all its requests hang, so that its clients
// seem to be served. Unlike served clients, however, they are often seen waiting.
//
// This applies only behind an HTTP route, where every response leaves a trace: the balancer keeps the connection open, or the
// program closes it. Without such a route, a client such as curl leaves no trace of a slow page that it has received.
type UnconfirmedVisits struct {
	Since      int64
	All, Stuck int
}

func (u *UnconfirmedVisits) add(now int64, stuck bool) {
	if u.All == 0 {
		u.Since = now
	}
	u.All++
	if stuck {
		u.Stuck++
	}
}

func (u *UnconfirmedVisits) clientsGiveUp() bool {
	return u.Stuck >= minStuckVisits && float64(u.Stuck) >= minStuckPart*float64(u.All)
}

// CountsUnconfirmedVisits reports whether UnconfirmedVisits are counted, because the latest check has had no response.
func (m *Machine) CountsUnconfirmedVisits() bool {
	leaveTraces := m.Pooled() && !m.Service.GetsRawTCP
	return leaveTraces && m.Checks.Count > 0 && m.Checks.Error == ""
}

// noteProgress updates m.Progress from an observation. previous is the time of the preceding observation.
func (m *Machine) noteProgress(e Observed, previous int64) {
	p := &m.Progress
	backlog := e.Unanswered + e.Waiting
	grew := backlog > p.Backlog
	shrank := backlog < p.Backlog
	p.Backlog = backlog
	if p.Fewest == 0 || e.Processes < p.Fewest {
		p.Fewest = e.Processes
	}
	p.ClientAt = max(p.ClientAt, e.LastArrival, e.LastByte)

	// A closed connection leaves no timestamp, so a client that has come and gone counts as answered.
	// On a shared address, the clients of a shunned instance go elsewhere.
	arrived := e.LastArrival > previous && (m.Pooled() || !m.Checks.Shunned)
	queued := e.Waiting > 0 || e.CheckQueued
	cameAndWent := arrived && !grew && !queued
	caughtUp := shrank && !queued && !m.past(p.StalledAt, stallTime)
	if e.LastSent > previous || cameAndWent || caughtUp {
		p.AnsweredAt = m.now
		p.StalledAt = 0
	}
	if p.StalledAt == 0 && (grew || queued) {
		p.StalledAt = m.now
	}
	switch {
	case !m.CountsUnconfirmedVisits() || e.LastSent > previous || e.ClosedFirst:
		p.Unconfirmed = UnconfirmedVisits{}
	case arrived || e.Stuck > p.Stuck:
		p.Unconfirmed.add(m.now, e.Stuck > 0)
	}
	p.Stuck = e.Stuck
}
