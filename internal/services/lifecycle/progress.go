package lifecycle

import "time"

// stallTime is how long clients must have waited before the end of their connections is taken to mean that
// they gave up.
const stallTime = 30 * time.Second

// Progress is the part of a Machine that records whether the current program serves its clients. Roost
// does not see their requests, so this is inferred from the kernel's counts. In doubt, a client counts
// as served.
type Progress struct {
	ClientAt   int64 // when a client last connected, sent or received
	AnsweredAt int64 // when the program last responded to a client
	StalledAt  int64 // since when clients have waited without any response, or 0
	ComputedAt int64 // start of the last interval in which the program used more CPU time than an idle one
	Backlog    int   // clients that were queued or had no response at the last observation
	Fewest     int   // lowest number of processes at any observation
}

// noteProgress updates m.Progress from an observation. previous is the time of the one before.
func (m *Machine) noteProgress(e Observed, previous int64) {
	p := &m.Progress
	backlog := e.Unanswered + e.Waiting
	grew, shrank := backlog > p.Backlog, backlog < p.Backlog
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
}
