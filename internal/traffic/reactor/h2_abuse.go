package reactor

import (
	"log/slog"
	"time"

	"roost/internal/traffic/h2"
)

// In HTTP/2 a client can make work that brings it nothing (RFC 9113, 10.5). Each such frame counts against its session, and time and
// responses make up for them. At the limit the session ends with a GOAWAY that says why.

// abuse is a way in which a client misbehaves.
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

// abuses has a name for metrics, and words for the client. It is never written to.
var abuses = [abuseKinds]struct{ name, text string }{
	resets:         {"rapid_resets", "too many streams are reset at once"},
	continuations:  {"continuation_flood", "a field block is too large, or has too many CONTINUATION frames"},
	settingsFrames: {"settings_flood", "too many SETTINGS frames"},
	pings:          {"ping_flood", "too many PING frames"},
	emptyFrames:    {"empty_frames", "too many frames without content or effect"},
	tinyWindows:    {"tiny_windows", "windows are opened by too few bytes at a time"},
	headerTable:    {name: "header_table"},
	otherAbuse:     {name: "protocol_error"},
}

func (a abuse) error() error { return h2.Error{Code: h2.EnhanceYourCalm, Text: abuses[a].text} }

const (
	// maxWaste frames may come at once: a browser that leaves a page resets all its streams, and may do so several times.
	maxWaste = 1000
	// wasteEvery is how often one more may come.
	wasteEvery = 10 * time.Millisecond
	// wastePerWrite is how many may come for each piece of a response. gRPC clients send a PING for each, to measure the way.
	wastePerWrite = 2
	// A stream that is canceled before its response counts as useless if it is younger than instantReset. Up to minStreamLife it
	// counts in part (cancelCost). Older ones are bounded by the limit of streams.
	instantReset  = time.Millisecond
	minStreamLife = 100 * time.Millisecond
	// tinyWrite is the least that a window should let through when more waits.
	tinyWrite = 64
)

// waste is a leaky bucket of time: each useless frame adds wasteEvery.
type waste struct {
	emptyAt int64 // when it will have leaked out
}

func (w *waste) forgive(frames int64) { w.emptyAt -= frames * int64(wasteEvery) }

// wasted counts a useless frame, and returns the error for one too many.
func (l *loop) wasted(s *session, kind abuse) error { return l.charge(s, kind, wasteEvery) }

// charge adds cost to a session's waste, and returns an error if that overflows. Nodes are not counted.
func (l *loop) charge(s *session, kind abuse, cost time.Duration) error {
	w := &s.waste
	w.emptyAt = max(w.emptyAt, l.mono) + int64(cost)
	if w.emptyAt-l.mono > int64(maxWaste*wasteEvery) && !s.conn.toNode {
		return kind.error()
	}
	return nil
}

// cancelCost returns the waste of a stream that its peer resets now. Calls with short deadlines are ordinary, so the stream only pays
// for keeping its place among the session's streams until minStreamLife.
func (l *loop) cancelCost(st *stream) time.Duration {
	switch age := time.Duration(l.mono - st.conn.created); {
	case st.conn.toNode || st.sender.Began() || age >= minStreamLife:
		return 0
	case age < instantReset:
		return wasteEvery
	default:
		return min(wasteEvery, (minStreamLife-age)/time.Duration(st.session.streamLimit))
	}
}

// countAbuse counts a session that ends by its client's fault.
func (l *loop) countAbuse(c *conn, why h2.Error) {
	kind := otherAbuse
	for k := range abuseKinds {
		if abuses[k].text == why.Text || k == headerTable && why == h2.ErrTableSize {
			kind = k
		}
	}
	l.engine.abuses[kind].Add(1)
	level := slog.LevelDebug
	if l.engine.abuseWarnings[kind].due(l.mono) {
		level = slog.LevelWarn
	}
	l.engine.opts.Log.Log(l.engine.ctx, level, "closed an HTTP/2 connection for abuse", "client", c.clientAddr.addr(), "reason", abuses[kind].name, "error", why)
}

// Abuses returns how many HTTP/2 connections were ended for what their clients did, by reason.
func (e *Engine) Abuses() map[string]uint64 {
	all := map[string]uint64{}
	for k := range abuseKinds {
		all[abuses[k].name] = e.abuses[k].Load()
	}
	return all
}
