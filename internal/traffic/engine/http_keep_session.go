package engine

import (
	"time"

	"roost/internal/traffic/pick"
)

// A session is in use while its node serves any of its requests, such as an event stream, a long poll
// or an upload. These renew the session in each pass of keepKeysWarm, and once more when they end.

// longRequest is the age from which a request renews its session, unless the pool's remember needs a lower one. A renewal
// counts as a return of the client, so it must not follow every response that issues or replaces a cookie.
const longRequest = 10 * time.Second

// minRemember is the lowest value of the setting remember. It spares short requests the lookup of their pool.
const minRemember = time.Second

// renewalInterval returns how often a session must be renewed so that it never appears idle.
func renewalInterval(remember time.Duration) time.Duration { return remember / 4 }

// keepSessionInUse renews the session of an exchange, if that has lasted long and is at its node.
func (l *loop) keepSessionInUse(ex *exchange) {
	age := l.now.Sub(ex.Record.Start)
	if age < renewalInterval(minRemember) {
		return
	}
	atNode := ex.phase == phaseResponseHead || ex.phase == phaseResponseBody
	if !atNode || len(ex.Record.Key) == 0 || ex.InSubrequest() {
		return
	}
	pool := l.engine.opts.Snapshot.Load().Pool(ex.Pool.ID) // the exchange's own view may predate a reload
	if pool == nil || !pool.KeepsSessions() {
		return
	}
	if age >= min(longRequest, renewalInterval(pool.Settings.Remember)) {
		// Unlike Attempt.Key, Record.Key is the new cookie if the response has set one.
		pick.KeepInUse(pool, pool.Table.Hash.Sum(ex.Record.Key), ex.Attempt.Live, l.now)
	}
}
