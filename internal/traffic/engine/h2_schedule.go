package engine

import (
	"time"

	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/protocol/h2"
)

// When a session cannot accept more DATA, its streams wait. This file chooses which stream writes
// next.
//
// Three quarters of the bytes are allocated by priority (RFC 9218). The rest goes to the stream
// that has waited longest. Browsers request downloads with the highest urgency, so strict
// priorities would stall the page and its WebSockets until a download ends.

const (
	// priorityShare is how many bytes are sent by priority for each byte that is sent by waiting
	// time.
	priorityShare = 3
	// maxFairCredit caps session.fairCredit, so that a stream that ran alone for a while does not
	// owe a large share to later streams.
	maxFairCredit = priorityShare * 4 * h2.MaxFrame
)

// resumeStreams lets blocked streams write while the session has room.
func (l *loop) resumeStreams(s *session) {
	var last *conn // the stream last chosen by priority, if not yet refilled
	for s.room() > 0 {
		urgent, oldest := s.waitingStreams()
		before := s.dataSent
		fair := false
		switch {
		case urgent == nil:
			return
		case s.fairCredit > 0 && oldest != urgent:
			fair = true
			l.onEvent(oldest.conn, kernel.EvOut)
		case last != nil && !last.closed && (last.stream.urgency < urgent.urgency || !urgent.urgency.Incremental()):
			l.refillStream(last)
			last = nil
		default:
			last = urgent.conn
			l.onEvent(last, kernel.EvOut)
		}
		if sent := s.dataSent - before; fair {
			s.fairCredit -= priorityShare * sent
		} else {
			s.fairCredit = min(s.fairCredit+sent, maxFairCredit)
		}
	}
}

// waitingStreams returns the most urgent of the streams that are waiting for room, and the one that
// has waited longest. Both are nil if no stream is waiting. It also updates anyBlocked.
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
	return st.urgency < older.urgency || (st.urgency == older.urgency && st.urgency.Incremental() && st.wroteBefore(older))
}

func (st *stream) wroteBefore(other *stream) bool { return st.lastWrite-other.lastWrite < 0 }

// refillStream forwards more of a client's response immediately. By the next turn, less urgent
// streams would have taken the room.
func (l *loop) refillStream(client *conn) {
	if ex := client.exchange; ex != nil && ex.node != nil && ex.phase == phaseResponseBody {
		l.runOne(ex.node)
	}
}

// blockedByOtherStreams reports whether c is a stream that is blocked only by other streams of its
// session, which has sent data within the last d.
func (l *loop) blockedByOtherStreams(c *conn, d time.Duration) bool {
	return c.isStream() && c.stream.sendWindow > 0 && l.now.Sub(c.stream.session.lastData) < d
}

// receivedMeanwhile returns the number of bytes that a client's session has received on other
// streams since the last call. A client that is uploading on other streams does not count as slow.
func (c *conn) receivedMeanwhile() int64 {
	if !c.isStream() {
		return 0
	}
	st := c.stream
	n := st.session.dataReceived - st.receivedMark
	st.receivedMark = st.session.dataReceived
	return n
}
