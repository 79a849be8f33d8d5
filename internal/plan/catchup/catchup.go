// Package catchup decides when a balancer fetches replicated state, and from which peer.
//
// All replicated state takes the same path. A balancer announces its version by gossip. On another balancer, the
// component that holds the state compares the versions, and lists the missing state as [Want]s. A [Schedule] turns the wants
// into fetches. The component merges and saves the response by its own rules, and withdraws the want.
//
// The first peer is asked at once. The next peer is asked when the first fetch fails or takes 100 ms, so that one
// broken link delays nothing for long. The pause then doubles, up to 3.2 s.
//
// The kinds of state arrive independently, so a table can name a node whose address is still unknown. A
// balancer holds such a table back for up to 5 s; if it waited for good, it could never lead again. Addresses
// are not part of the table, because a changed address would then need a leader.
package catchup

import (
	"cmp"
	"math"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Kind is a kind of replicated state. Its value appears in the status.
type Kind string

const (
	Tables       Kind = "tables"
	Addresses    Kind = "node addresses"
	Edits        Kind = "changes"
	GroupHistory Kind = "group history"
	Keys         Kind = "remembered keys"
	Certificates Kind = "certificates"
)

const (
	// firstPause is ten times the duration of a fetch on a local network, and less than the time after
	// which TCP repeats a lost packet.
	firstPause   = 100 * time.Millisecond
	maxDoublings = 5
	// maxRunning limits the fetches of one kind from one peer, because there may be one for each pool.
	maxRunning = 4
	// reportAfter is how long a want must be unmet before it is a problem.
	reportAfter = 5 * time.Second

	// Never is the time of the next fetch if there is none.
	Never = math.MaxInt64
)

// Want is state that this balancer lacks.
type Want struct {
	Subject string          // distinguishes the wants of one kind
	Version string          // a change makes the want due at once
	From    []core.MemberID // the peers that have it; any one will do
	// Once makes one successful fetch meet this version of the want, for a caller that cannot detect when the want is met.
	// Other wants are fetched until they are withdrawn.
	Once bool
}

// Equal reports whether two wants are the same.
func (w Want) Equal(o Want) bool {
	return w.Subject == o.Subject && w.Version == o.Version && w.Once == o.Once && slices.Equal(w.From, o.From)
}

// Fetch is a request to make. Its result must be passed to [Schedule.Done].
type Fetch struct {
	Kind             Kind
	Subject, Version string
	From             core.MemberID
	job              *job
}

// job is the progress of one want.
type job struct {
	Want
	kind      Kind
	since     mono.Time // when it was first wanted, or last fetched
	dueAt     mono.Time
	tries     int // of this version
	failures  int // of this version
	asking    []core.MemberID
	satisfied bool
	err       error // of the last fetch
}

type link struct {
	kind Kind
	peer core.MemberID
}

// Schedule holds the wants of one balancer. The zero value is ready for use. It is not safe for
// concurrent use. Times are in nanoseconds, and must not decrease.
type Schedule struct {
	jobs    []*job
	running map[link]int
}

// Set replaces the wants of one kind. It ignores those without a peer.
func (s *Schedule) Set(kind Kind, wants []Want, now mono.Time) {
	old := map[string]*job{}
	s.jobs = slices.DeleteFunc(s.jobs, func(j *job) bool {
		if j.kind == kind {
			old[j.Subject] = j
		}
		return j.kind == kind
	})
	for _, w := range wants {
		if len(w.From) == 0 {
			continue
		}
		j := old[w.Subject]
		switch {
		case j == nil:
			j = &job{kind: kind, since: now}
		case j.Version != w.Version:
			j.renew(now)
		case slices.ContainsFunc(w.From, func(id core.MemberID) bool { return !slices.Contains(j.From, id) }):
			j.dueAt = 0 // a further peer has the state, so do not wait for the pause
		}
		j.Want = w
		s.jobs = append(s.jobs, j)
	}
}

// renew prepares a job for a new version. An unmet want keeps its age, because a balancer that keeps missing versions has been
// behind since the first of them.
func (j *job) renew(now mono.Time) {
	if j.satisfied {
		j.since = now
	}
	j.satisfied = false
	j.dueAt = 0
	j.tries = 0
	j.failures = 0
}

// Due returns the fetches to begin now, and the time at which to call Due again. Call Due also after
// Set and Done.
func (s *Schedule) Due(now mono.Time) (due []Fetch, next mono.Time) {
	if s.running == nil {
		s.running = map[link]int{}
	}
	next = Never
	for _, j := range s.jobs {
		from, ok := s.nextPeer(j)
		if !ok {
			continue
		}
		if now >= j.dueAt {
			due = append(due, Fetch{j.kind, j.Subject, j.Version, from, j})
			s.running[link{j.kind, from}]++
			j.asking = append(j.asking, from)
			j.dueAt = now.Add(firstPause << min(j.tries, maxDoublings))
			j.tries++
		}
		next = min(next, j.dueAt)
	}
	return due, next
}

// nextPeer takes the peers of a want in turn, and skips those that have yet to respond.
func (s *Schedule) nextPeer(j *job) (_ core.MemberID, ok bool) {
	for i := 0; i < len(j.From) && !j.satisfied; i++ {
		id := j.From[(j.tries+i)%len(j.From)]
		if !slices.Contains(j.asking, id) && s.running[link{j.kind, id}] < maxRunning {
			return id, true
		}
	}
	return "", false
}

// Done records the result of a fetch. It reports whether err differs from the want's last result, so
// that a lasting error can be logged once.
func (s *Schedule) Done(f Fetch, err error, now mono.Time) (isNew bool) {
	l := link{f.Kind, f.From}
	j := f.job
	s.running[l]--
	if s.running[l] == 0 {
		delete(s.running, l)
	}
	j.asking = slices.DeleteFunc(j.asking, func(id core.MemberID) bool { return id == f.From })
	isNew = err != nil && (j.err == nil || j.err.Error() != err.Error())
	j.err = err
	switch {
	case err == nil:
		j.since = now
		j.satisfied = j.satisfied || (j.Once && f.Version == j.Version)
	case f.Version == j.Version:
		j.failures++
		if j.tries < len(j.From) {
			j.dueAt = 0
		}
	}
	return isNew
}

// Settled reports whether each want is satisfied, or has failed with as many peers as it has.
func (s *Schedule) Settled() bool {
	return !slices.ContainsFunc(s.jobs, func(j *job) bool { return !j.satisfied && j.failures < len(j.From) })
}

// Lags returns the oldest want of each kind, if it has been unmet for some seconds.
func (s *Schedule) Lags(now mono.Time, offset mono.Offset) (lags []core.Lag) {
	for _, j := range s.jobs {
		if j.satisfied || now.Sub(j.since) < reportAfter {
			continue
		}
		lag := core.Lag{State: string(j.kind), From: j.From, Since: offset.UTC(j.since)}
		if j.err != nil {
			lag.Error = j.err.Error()
		}
		i := slices.IndexFunc(lags, func(l core.Lag) bool { return l.State == lag.State })
		if i < 0 {
			lags = append(lags, lag)
		} else if lag.Since.Before(lags[i].Since) {
			lags[i] = lag
		}
	}
	slices.SortFunc(lags, func(a, b core.Lag) int { return cmp.Compare(a.State, b.State) })
	return lags
}
