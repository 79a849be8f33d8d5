package admin

import (
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Status, the views, the dashboard and the alerts share this definition. A request has failed if:
//
//   - it got a 5xx, or a gRPC status that blames the server,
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
	// answeredStep is the precision of recentAnswers.latestStarts. It spares most requests a write to a shared cache line.
	answeredStep = 100 * time.Millisecond
)

// recentAnswers describes the good responses of a pool. Of two concurrent updates, either may win.
type recentAnswers struct {
	latestStarts [61]mono.Atomic // by a hash of the node's ID
	longest      atomic.Int64    // nanoseconds until the head
	longestUntil mono.Atomic
}

// judge reports whether a request has failed, and learns from one that has not.
func (a *recentAnswers) judge(r *core.Record) (failed bool) {
	end := r.Start.Add(time.Duration(r.Nanos))
	switch {
	case r.Status/100 == 5, r.CallFailed:
		return true
	case r.Proto == core.ProtoTCP:
		refused := r.NodeNanos == 0 && r.Reason != "" && !r.Moved
		return refused && r.Reason != "client_gone" && r.Reason != "too_many_requests"
	case r.GaveUp == core.GaveUpBeforeNode:
		return r.Nanos >= int64(minPatience)
	case r.GaveUp == core.GaveUpAtNode:
		return r.NodeNanos+r.Queued >= int64(minPatience) && !a.mayBeLongPoll(r, end)
	case r.Upgraded || r.Reason != "":
		return false
	case r.Aborted && r.Fault.CausedByNode():
		return !r.Moved
	}
	a.add(r, end)
	return false
}

func (a *recentAnswers) mayBeLongPoll(r *core.Record, end mono.Time) bool {
	wasOvertaken := a.latestStartAt(r.Node).Load() > r.Start
	isUsual := end < a.longestUntil.Load() && r.NodeNanos+r.Queued < a.longest.Load()
	return wasOvertaken || isUsual
}

func (a *recentAnswers) add(r *core.Record, end mono.Time) {
	if latest := a.latestStartAt(r.Node); r.Start.Sub(latest.Load()) >= answeredStep {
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

// latestStartAt returns the start of the latest request that a node has answered. Nodes that share an entry excuse each other.
func (a *recentAnswers) latestStartAt(node core.NodeID) *mono.Atomic {
	var sum uint
	for i := range len(node) {
		sum = 31*sum + uint(node[i])
	}
	return &a.latestStarts[sum%uint(len(a.latestStarts))]
}
