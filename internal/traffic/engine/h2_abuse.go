package engine

import (
	"log/slog"
	"time"

	"roost/internal/core/mono"
	"roost/internal/traffic/protocol/h2"
)

// An HTTP/2 client can cause work that produces no useful result (RFC 9113, 10.5). Each such frame
// is charged to its session, and the charge is reduced by elapsed time and by responses sent. At
// the limit, the session is closed with a GOAWAY that gives the reason.

// abuse is a kind of client misbehavior.
type abuse uint8

const (
	resets abuse = iota
	continuations
	settingsFrames
	pings
	emptyFrames
	tinyWindows
	headerTable
	otherAbuse
	abuseKinds
)

// abuses holds each kind's metric label and the text sent to the client. It is read-only.
var abuses = [abuseKinds]struct{ name, text string }{
	resets:         {"rapid_resets", "too many rapid stream resets"},
	continuations:  {"continuation_flood", "a field block is too large, or has too many CONTINUATION frames"},
	settingsFrames: {"settings_flood", "too many SETTINGS frames"},
	pings:          {"ping_flood", "too many PING frames"},
	emptyFrames:    {"empty_frames", "too many frames without content or effect"},
	tinyWindows:    {"tiny_windows", "too many tiny flow-control window updates"},
	headerTable:    {name: "header_table"},
	otherAbuse:     {name: "protocol_error"},
}

func (a abuse) error() error { return h2.Error{Code: h2.EnhanceYourCalm, Text: abuses[a].text} }

const (
	// maxWaste is the allowed burst of useless frames. A browser that leaves a page resets all its
	// streams, and may do so several times.
	maxWaste = 1000
	// wasteEvery is the interval at which one more useless frame is allowed.
	wasteEvery = 10 * time.Millisecond
	// wastePerWrite is the number of useless frames allowed per response write. gRPC clients send a
	// PING for each write to measure the path.
	wastePerWrite = 2
	// A stream that is canceled before its response counts as useless if it is younger than
	// instantReset, and partly so if it is younger than minStreamLife (see cancelCost). The rate of
	// older cancellations is bounded by the stream limit.
	instantReset  = time.Millisecond
	minStreamLife = 100 * time.Millisecond
	// tinyWrite is the minimum number of bytes that a window should admit when more data is
	// waiting.
	tinyWrite = 64
)

// waste is a leaky bucket measured in time. Each useless frame adds wasteEvery.
type waste struct {
	emptyAt mono.Time // when the bucket will be empty
}

func (w *waste) refundWaste(frames int64) {
	w.emptyAt = w.emptyAt.Add(-time.Duration(frames) * wasteEvery)
}

// wasted charges a useless frame to the session. It returns an error if the limit is exceeded.
func (l *loop) wasted(s *session, kind abuse) error { return l.charge(s, kind, wasteEvery) }

// charge adds cost to a session's waste bucket and returns an error if the bucket overflows.
// Sessions with nodes are exempt.
func (l *loop) charge(s *session, kind abuse, cost time.Duration) error {
	w := &s.waste
	w.emptyAt = max(w.emptyAt, l.now).Add(cost)
	if w.emptyAt.Sub(l.now) > maxWaste*wasteEvery && !s.conn.toNode {
		return kind.error()
	}
	return nil
}

// cancelCost returns the charge for a stream that its peer resets now. Calls with short deadlines
// are normal, so the stream is charged only as if it had occupied one of the session's stream slots
// until minStreamLife.
func (l *loop) cancelCost(st *stream) time.Duration {
	switch age := l.now.Sub(st.conn.created); {
	case st.conn.toNode || st.sender.Began() || age >= minStreamLife:
		return 0
	case age < instantReset:
		return wasteEvery
	default:
		return min(wasteEvery, (minStreamLife-age)/time.Duration(st.session.streamLimit))
	}
}

// countAbuse counts and logs a session that is closed because its client misbehaved.
func (l *loop) countAbuse(c *conn, why h2.Error) {
	kind := otherAbuse
	for k := range abuseKinds {
		if abuses[k].text == why.Text || (k == headerTable && why == h2.ErrTableSize) {
			kind = k
		}
	}
	l.engine.abuses[kind].Add(1)
	level := slog.LevelDebug
	if l.engine.abuseWarnings[kind].due(l.now) {
		level = slog.LevelWarn
	}
	l.engine.opts.Log.Log(l.engine.ctx, level, "closed an HTTP/2 connection for abuse", "client", c.clientAddr.addr(), "reason", abuses[kind].name, "error", why)
}

// Abuses returns the number of HTTP/2 connections closed for client misbehavior, by reason.
func (e *Engine) Abuses() map[string]uint64 {
	all := map[string]uint64{}
	for k := range abuseKinds {
		all[abuses[k].name] = e.abuses[k].Load()
	}
	return all
}
