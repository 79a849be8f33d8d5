package reactor

import (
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
	// rapidReset is how young a stream without a response must be for its reset to count. Older ones are bounded by maxClientStreams.
	rapidReset = 250 * time.Millisecond
	// tinyWrite is the least that a window should let through when more waits.
	tinyWrite = 64
)

// waste is a leaky bucket of useless frames.
type waste struct {
	frames int64
	leaked int64 // when
}

func (w *waste) forgive(frames int64) { w.frames = max(0, w.frames-frames) }

// wasted counts a useless frame, and returns the error for one too many. Nodes are not counted.
func (l *loop) wasted(s *session, kind abuse) error {
	w := &s.waste
	gone := (l.mono - w.leaked) / int64(wasteEvery)
	w.frames, w.leaked = max(0, w.frames-gone)+1, w.leaked+gone*int64(wasteEvery)
	if w.frames > maxWaste && !s.conn.toNode {
		return kind.error()
	}
	return nil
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
	l.engine.opts.Log.Debug("an HTTP/2 client is sent away", "client", c.clientAddr.addr(), "error", why)
}

// Abuses returns how many HTTP/2 connections were ended for what their clients did, by reason.
func (e *Engine) Abuses() map[string]uint64 {
	all := map[string]uint64{}
	for k := range abuseKinds {
		all[abuses[k].name] = e.abuses[k].Load()
	}
	return all
}
