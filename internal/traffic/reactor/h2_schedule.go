package reactor

import (
	"time"

	"roost/internal/traffic/h2"
)

// When a session takes no more DATA, its streams wait, and these functions choose the one that writes next.
//
// Priorities (RFC 9218) decide about three quarters of the bytes. The rest goes to the stream that has waited longest: browsers send
// downloads with the highest urgency, so strict priorities would stop the page and its WebSockets until a download ends.

const (
	// priorityShare is how many bytes are sent by priority for each byte that is sent by waiting time.
	priorityShare = 3
	// maxFairCredit keeps a stream that was alone for a while from owing much to those that come later.
	maxFairCredit = priorityShare * 4 * h2.MaxFrame
)

// resumeStreams lets the streams write that waited for room.
func (l *loop) resumeStreams(s *session) {
	var last *conn // was chosen by priority, and has not been refilled
	for s.room() > 0 {
		urgent, oldest := s.waitingStreams()
		before, fair := s.dataSent, false
		switch {
		case urgent == nil:
			return
		case s.fairCredit > 0 && oldest != urgent:
			fair = true
			l.onEvent(oldest.conn, evOut)
		case last != nil && !last.closed && (last.stream.urgency < urgent.urgency || !urgent.urgency.Incremental()):
			l.refillStream(last)
			last = nil
		default:
			last = urgent.conn
			l.onEvent(last, evOut)
		}
		if sent := s.dataSent - before; fair {
			s.fairCredit -= priorityShare * sent
		} else {
			s.fairCredit = min(s.fairCredit+sent, maxFairCredit)
		}
	}
}

// waitingStreams returns the most urgent stream that waits for room, and the one that has waited longest. Both are nil if none waits.
// It also updates anyBlocked.
func (s *session) waitingStreams() (urgent, oldest *stream) {
	s.anyBlocked = false
	for _, st := range s.streams {
		if !st.conn.writeBlocked() {
			continue
		}
		s.anyBlocked = true
		if st.sendWindow <= 0 {
			continue
		}
		if urgent == nil || st.goesBefore(urgent) {
			urgent = st
		}
		if oldest == nil || st.wroteBefore(oldest) {
			oldest = st
		}
	}
	return urgent, oldest
}

// goesBefore reports whether a stream has priority over an older one (RFC 9218, 10).
func (st *stream) goesBefore(older *stream) bool {
	return st.urgency < older.urgency || st.urgency == older.urgency && st.urgency.Incremental() && st.wroteBefore(older)
}

func (st *stream) wroteBefore(other *stream) bool { return st.lastWrite-other.lastWrite < 0 }

// refillStream forwards more of a client's response at once. By the next turn less urgent ones would have taken the room.
func (l *loop) refillStream(client *conn) {
	if ex := client.exchange; ex != nil && ex.node != nil && ex.inResponseBody {
		l.runOne(ex.node)
	}
}

// waitsItsTurn reports whether c is a stream that is blocked only because others of its session were sent within d.
func (l *loop) waitsItsTurn(c *conn, d time.Duration) bool {
	return c.isStream() && c.stream.sendWindow > 0 && l.mono-c.stream.session.lastData < int64(d)
}

// receivedMeanwhile returns how many bytes a client's session has received for other streams since the last call.
// A client is not slow while it uploads other streams.
func (c *conn) receivedMeanwhile() int64 {
	if !c.isStream() {
		return 0
	}
	st := c.stream
	n := st.session.dataReceived - st.receivedMark
	st.receivedMark = st.session.dataReceived
	return n
}
