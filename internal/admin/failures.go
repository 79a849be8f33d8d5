package admin

import (
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Status, the views, the dashboard and the alerts share this definition. A request has failed if:
//
//   - it got a 5xx other than the page of a service that is starting, or a gRPC status that blames the server,
//   - its node broke off the response, or
//   - its client gave up after waiting for minPatience.
//
// A client also gives up a long poll, which is no failure. So a request that a node has received counts only if
// that node has answered no later request, and the pool lately none that took as long.

const (
	// minPatience is the shortest wait that counts. Clients cancel some requests at once, as for a search while typing.
	minPatience = 500 * time.Millisecond
	// A long response shows what is usual for longestFor, and then for twice its own length.
	longestFor = 30 * time.Second
	// answeredStep is the precision of latestStarts. It spares most requests a write to a shared cache line.
	answeredStep = 100 * time.Millisecond
)

// recentAnswers describes the good responses of a pool. Of two concurrent updates, either may win.
type recentAnswers struct {
	longest      atomic.Int64 // nanoseconds until the head
	longestUntil mono.Atomic
}

// latestStarts holds the start of the latest request that each node of any pool has answered, by a hash of their names. Nodes that
// share an entry excuse each other.
type latestStarts [2039]mono.Atomic

// of returns the entry for the node of a request.
func (s *latestStarts) of(r *core.Record) *mono.Atomic {
	var sum uint
	for _, name := range [...]string{string(r.Pool), string(r.Node)} {
		for i := range len(name) {
			sum = 31*sum + uint(name[i])
		}
	}
	return &s[sum%uint(len(s))]
}

// judge reports whether a request has failed, and learns from one that has not.
func (a *recentAnswers) judge(r *core.Record, starts *latestStarts) (failed bool) {
	end := r.Start.Add(time.Duration(r.Nanos))
	switch {
	case r.Reason == "service_starting":
		return false
	case r.Status/100 == 5, r.CallFailed:
		return true
	case r.Proto == core.ProtoTCP:
		refused := r.NodeNanos == 0 && r.Reason != "" && !r.Moved
		return refused && r.Reason != "client_gone" && r.Reason != "too_many_requests"
	case r.GaveUp == core.GaveUpBeforeNode:
		return r.Nanos >= int64(minPatience)
	case r.GaveUp == core.GaveUpAtNode:
		return r.NodeNanos+r.Queued >= int64(minPatience) && !a.mayBeLongPoll(r, end, starts)
	case r.Upgraded || r.Reason != "":
		return false
	case r.Aborted && r.Fault.CausedByNode():
		isQuiet := r.Streamed && r.Fault == core.FaultTimeout // as an event stream without a heartbeat is
		return !r.Moved && !isQuiet
	}
	a.add(r, end, starts)
	return false
}

func (a *recentAnswers) mayBeLongPoll(r *core.Record, end mono.Time, starts *latestStarts) bool {
	wasOvertaken := starts.of(r).Load() > r.Start
	isUsual := end < a.longestUntil.Load() && r.NodeNanos+r.Queued < a.longest.Load()
	return wasOvertaken || isUsual
}

func (a *recentAnswers) add(r *core.Record, end mono.Time, starts *latestStarts) {
	if latest := starts.of(r); r.Start.Sub(latest.Load()) >= answeredStep {
		latest.Store(r.Start)
	}
	took := time.Duration(r.NodeNanos)
	if took < minPatience {
		return
	}
	// Long polls all take about the same time, and each must renew it.
	if until := end.Add(longestFor + 2*took); until > a.longestUntil.Load() {
		a.longest.Store(r.NodeNanos)
		a.longestUntil.Store(until)
	}
}
