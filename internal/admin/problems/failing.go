package problems

import (
	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/format/human"
)

// poolWindowSeconds is the period that the counts of a [Pool] cover.
const poolWindowSeconds = 10

// failingRequests reports a pool in which too many requests fail.
func (f *finder) failingRequests(p *core.PoolStatus, t *Pool) {
	if t.Failed < minFailures || t.Failed <= ToleratedErrors*t.Requests {
		return
	}
	subject := poolSubject(p.ID, "")
	where, fix := f.locateFailures(p, t)
	attempts := max(t.Requests, t.Failed)
	share := t.Failed / attempts
	open := openConnections(p)
	mostClientsStayConnected := float64(open) > attempts-t.Failed && float64(open) > t.Failed/poolWindowSeconds/maxRetriesPerSecond
	if !mostClientsStayConnected {
		f.warnf("requests_failing", subject, "In pool %s, %s of the requests fail%s", p.ID, human.PercentClamped(share, 0), where).
			since(t.FailingSince).errorIf(share >= 0.5).fix("%s", fix)
		return
	}
	// Connected clients make no attempts while the others retry, so a share of the attempts would
	// overstate the outage.
	f.warnf("requests_failing", subject, "In pool %s, %s open, but %s of %s new connections and requests failed in the last %d s%s", p.ID,
		human.Plural(open, "connection stays", "connections stay"), human.Thousands(int64(t.Failed)), human.Thousands(int64(attempts)), poolWindowSeconds, where).
		since(t.FailingSince).errorIf(share >= 0.5).fix("%s", fix)
}

// maxRetriesPerSecond is the highest rate at which one client is assumed to reconnect. It gives a
// lower bound for the number of clients that fail.
const maxRetriesPerSecond = 5

// openConnections returns the number of long connections on the nodes that are not unhealthy.
func openConnections(p *core.PoolStatus) (open int64) {
	for i := range p.Nodes {
		if n := &p.Nodes[i]; State(n) != api.StateUnhealthy {
			open += n.Connections
		}
	}
	return open
}
