package proxy

import (
	"errors"
	"time"

	"roost/internal/core/mono"
)

// Pace measures how fast a client sends a request body or reads a response body. Only time spent
// waiting for the client counts, so a client is not slow while an event stream is idle or while the
// node stalls its upload. Timeouts alone are not enough, because a client that sends one byte per
// timeout would hold its connection forever. This is the slow-body variant of Slowloris; compare
// Apache's mod_reqtimeout and Kestrel's MinRequestBodyDataRate.
//
// Pace is a leaky bucket of time. Waiting fills it, and each byte drains the time that the byte may
// take at the minimum rate. The client is too slow when the bucket exceeds Grace. A short pause is
// therefore tolerated, and a fast start earns no extra credit.
//
// The zero Pace never reports a client as slow.
type Pace struct {
	Rate int // minimum bytes per second; 0 for no minimum
	// Grace is how far the client may fall behind. It must be at least the idle timeout of the
	// transfer, or a pause that the timeout allows would count as too slow.
	Grace time.Duration

	behind time.Duration // nanoseconds
	since  mono.Time     // start of the current wait; 0 if not waiting
}

// ErrTooSlow is the cause of a FaultClientSlow that a Pace detected.
var ErrTooSlow = errors.New("client is slower than the minimum body transfer rate")

// Wait marks the start of a wait for the client, unless one is in progress. now is in nanoseconds
// on any clock.
func (p *Pace) Wait(now mono.Time) {
	if p.since == 0 {
		p.since = now
	}
}

// Moved ends the wait after n bytes were transferred to or from the client, and reports whether the
// client is too slow.
func (p *Pace) Moved(n int64, now mono.Time) (slow bool) {
	if p.Rate <= 0 {
		return false
	}
	if p.since != 0 {
		p.behind += max(0, now.Sub(p.since))
		p.since = 0
	}
	p.behind = time.Duration(max(0, float64(p.behind)-float64(n)*float64(time.Second)/float64(p.Rate)))
	return p.behind > p.Grace
}
