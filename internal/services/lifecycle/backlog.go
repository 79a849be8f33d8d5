package lifecycle

import (
	"cmp"
	"time"

	"roost/internal/core"
)

const (
	// A response is prompt if it takes at most half as long again as usual, plus promptMargin.
	promptMargin = 20 * time.Millisecond
	// backlogTime is the length of a run of slow responses from which requests count as queued.
	backlogTime = 500 * time.Millisecond
)

// Backlog estimates how many requests are queued inside an instance behind a pool. A server with threads
// accepts every connection, so the kernel shows no queue.
//
// Many requests in progress prove nothing, because they may be long polls, or wait for a database side by
// side. But while there is a queue, responses keep coming, and even the fastest is slow. CoDel (RFC 8289) uses
// the same test.
type Backlog struct {
	usual    time.Duration // response time without a queue; 0 if unknown
	parallel int           // requests that the last prompt response did not have to wait for

	// The current run of slow responses, during which clearly more requests were in progress. Both are 0 without a run.
	firstSlow, lastSlow int64
}

// Step takes the instance's latest figures, and returns the number of queued requests. ready is how long
// the instance has been running, since a request may also have waited for its start.
func (b *Backlog) Step(now int64, ready time.Duration, r core.RequestFigures) (queued int) {
	if took := min(r.Fastest, ready); took > 0 {
		b.noteResponse(now, took, r.Ahead)
	}
	pilesUp := r.Pending > b.parallel*3/2+2
	responds := time.Duration(now-b.lastSlow) <= max(backlogTime, 2*b.usual)
	if !pilesUp || !responds {
		b.endRun()
	}
	if time.Duration(b.lastSlow-b.firstSlow) < backlogTime {
		return 0
	}
	return r.Pending - b.parallel - 1
}

// noteResponse records the fastest recent response, which had ahead requests before it. That response sets the usual time
// if it had no queue, or was faster than usual. A prompt response ends the run of slow responses.
func (b *Backlog) noteResponse(now int64, took time.Duration, ahead int) {
	if ahead == 0 || b.usual == 0 || took < b.usual {
		b.usual = took
	}
	if took <= b.usual*3/2+promptMargin {
		b.parallel = ahead
		b.endRun()
		return
	}
	b.firstSlow = cmp.Or(b.firstSlow, now)
	b.lastSlow = now
}

func (b *Backlog) endRun() {
	b.firstSlow = 0
	b.lastSlow = 0
}
