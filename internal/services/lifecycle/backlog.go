package lifecycle

import (
	"time"

	"roost/internal/core"
)

const (
	// A response is prompt if it takes at most half as long again as usual, plus promptMargin.
	promptMargin = 20 * time.Millisecond
	// backlogTime is the shortest time without a prompt response after which requests count as queued.
	backlogTime = 500 * time.Millisecond
)

// Backlog estimates how many requests are queued inside an instance behind a pool. A server with threads
// accepts every connection, so the kernel shows no queue.
//
// Many requests in progress prove nothing, because they may be long polls, or wait for a database side by
// side. But while there is a queue, even the fastest response is slow. CoDel (RFC 8289) uses the same test.
type Backlog struct {
	usual    time.Duration // response time without a queue; 0 if unknown
	parallel int           // requests that the last prompt response did not have to wait for
	since    int64         // since when clearly more have been in progress without a prompt response, or 0
}

// Step takes the instance's latest figures, and returns the number of queued requests. ready is how long
// the instance has been running, since a request may also have waited for its start.
func (b *Backlog) Step(now int64, ready time.Duration, r core.RequestFigures) (queued int) {
	if took := min(r.Fastest, ready); took > 0 {
		if r.Ahead == 0 || b.usual == 0 || took < b.usual {
			b.usual = took
		}
		if took <= b.usual*3/2+promptMargin {
			b.parallel = r.Ahead
			b.since = 0
		}
	}
	since(&b.since, r.Pending > b.parallel*3/2+2, now)
	if b.since == 0 || time.Duration(now-b.since) < max(backlogTime, 2*b.usual) {
		return 0
	}
	return r.Pending - b.parallel - 1
}
