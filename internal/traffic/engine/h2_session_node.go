package engine

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/protocol/h2"
	"roost/internal/traffic/proxy"
)

// This file handles HTTP/2 sessions with nodes. They never send PING, because gRPC servers allow
// only one per 5 minutes and otherwise close the connection. TCP keep-alive detects a node that is
// gone (kernel/socket.go).
//
//	getStream           open a stream on a session that has room
//	startNodeSession    no session had room, and one request dialed for all (dial_waiters.go)
//	onResponse          a head has arrived; continues in readResponse (http_response.go)
//	onNodeGoAway        the node accepts no more streams
//	resendRefused       resend a request that the node has not processed
//	putStream           the response is complete

const (
	// assumedStreams is the stream limit assumed until the node's SETTINGS arrive (RFC 9113,
	// 6.5.2).
	assumedStreams = 100
	// maxNodeStreams caps the streams per session regardless of the node's limit, because one lost
	// packet delays all of them.
	maxNodeStreams = 256
	// maxResends is the maximum number of times that an attempt moves to another session with the
	// same node.
	maxResends = 3
	// stalledAfter is how long a busy node may take to open its window.
	stalledAfter = 50 * time.Millisecond
)

var (
	errGoneAway = errors.New("the node sent GOAWAY before it started the request")
	errDeadline = errors.New("the call's deadline expired")
)

// getStream returns a new stream to the node, or nil.
func (l *loop) getStream(conns *idleConns) *conn {
	for i := 0; i < len(conns.sessions); i++ {
		s := conns.sessions[i]
		limit := s.maxStreams
		if !s.hasSettings {
			limit = cmp.Or(conns.maxStreams, assumedStreams)
		}
		switch {
		case s.err != nil || s.conn.hup || limit == 0 || s.lastStream > h2.MaxStream/2 || l.now.Sub(s.began) > maxConnAge,
			len(s.streams) == 0 && l.now >= s.idleSince.Add(s.idleTimeout): // its timer may be late
			l.stopNewStreams(s) // which removes it from the list
			i--
		case len(s.streams) < min(limit, maxNodeStreams) && !l.stalled(s):
			return l.openNodeStream(s)
		}
	}
	return nil
}

// stalled reports whether the node has stopped accepting data on a session. With some servers, a
// single unread body exhausts the connection window.
func (l *loop) stalled(s *session) bool {
	return s.conn.unsent() >= maxUnsentReplies || (s.hasSettings && s.sendWindow == 0 && l.now.Sub(s.lastData) > 2*s.roundTrip+stalledAfter)
}

// startNodeSession starts a session on a new node connection and returns its first stream.
func (l *loop) startNodeSession(c *conn, settings *core.PoolSettings) *conn {
	c.exchange = nil
	l.arm(c, 0)
	s := l.newSession(c, h2.Setting{ID: h2.EnablePush, Value: 0})
	s.idleTimeout = c.idleConns.idleTimeout(settings)
	c.idleConns.connectedAt = l.now
	first := l.openNodeStream(s)
	c.idleConns.sessions = append(c.idleConns.sessions, s)
	if c.idleConns.closed {
		l.stopNewStreams(s)
	}
	return first
}

func (l *loop) openNodeStream(s *session) *conn {
	s.lastStream = (s.lastStream + 1) | 1
	st := l.openStream(s, h2.Sender{Stream: s.lastStream, IsRequest: true, TLS: s.conn.tls != nil})
	st.early = !s.hasSettings
	return st.conn
}

func (conns *idleConns) removeSession(s *session) {
	if i := slices.Index(conns.sessions, s); i >= 0 {
		conns.sessions = slices.Delete(conns.sessions, i, i+1)
	}
}

// onResponse passes the field block that was just decoded to its stream.
func (l *loop) onResponse(st *stream) error {
	head, err := l.blocks.Response(&st.sender, st.session.blockEnds, http.StatusText)
	st.heads++
	if st.heads > proxy.MaxInterim+1 { // flow control does not limit unread heads
		err = h2.Malformed("too many interim responses")
	}
	if err != nil {
		return l.refuseStream(st.session, st.sender.Stream, h2.ProtocolError, err)
	}
	if ex := st.conn.exchange; ex != nil {
		ex.DeclaredLength = head.Length
	}
	l.takeHead(st, &head)
	return nil
}

// onNodeGoAway handles a node's GOAWAY. Streams with IDs above last are ended, and the others
// continue.
func (l *loop) onNodeGoAway(s *session, last uint32) {
	l.stopNewStreams(s)
	for n := len(s.streams); n > 0 && s.streams[n-1].sender.Stream > last; n-- {
		s.lastReset = s.lastStream
		l.breakStream(s.streams[n-1], errGoneAway)
	}
}

// unprocessed reports whether the node has signaled that it did not process the request (RFC 9113,
// 8.7).
func (st *stream) unprocessed() bool {
	return st.heads == 0 && (st.err == errGoneAway || st.err == peerReset(h2.RefusedStream))
}

// resendRefused continues the same attempt on another session if the refusal was specific to the
// session: it is shutting down, or its stream limit was lower than assumed. This keeps the key on
// its home node and uses no retry. It reports whether the request is being resent.
func (l *loop) resendRefused(ex *exchange) bool {
	node := ex.node
	if st := node.stream; !st.unprocessed() || !ex.upload.replayable || ex.resends == maxResends || (!st.early && st.session.lastTaken == h2.MaxStream) {
		return false
	}
	ex.resends++
	ex.node = nil
	node.exchange = nil
	ex.Sent = false
	ex.Reused = false
	l.close(node)
	l.restartRequest(ex)
	l.connectNode(ex, l.input(ex.client))
	return true
}

// explainStream returns the real fault behind a stream error that the exchange saw as a broken
// connection.
func (ex *exchange) explainStream(st *stream, now mono.Time) (core.Fault, error) {
	_, malformed := st.err.(h2.Malformed)
	switch reset, isReset := st.err.(peerReset); {
	case malformed:
		return core.FaultProtocol, st.err
	case st.unprocessed():
		ex.Sent = false
		ex.Reused = false
	case isReset && ex.DeadlineExpired(now): // the client's own reset is in transit
		if ex.client.isStream() {
			ex.client.stream.resetCode = uint8(h2.Cancel)
		}
		return core.FaultClientGone, errDeadline
	// This is the equivalent of a 400 in HTTP/1.1 (RFC 9113, 8.1.1).
	case isReset && h2.Code(reset) == h2.ProtocolError:
		ex.ResetStatus = http.StatusBadRequest
	case isReset:
		ex.ResetStatus = http.StatusBadGateway
		ex.Reused = false
	}
	return core.FaultReset, st.err
}

// putStream closes a stream whose response is complete. If END_STREAM has not arrived yet, it waits
// instead of sending a reset, because nodes count resets as abuse.
func (l *loop) putStream(node *conn) {
	if st := node.stream; st.ended || st.err != nil || !st.sender.Done() {
		l.close(node)
		return
	}
	node.state = idle
	l.arm(node, lingerFor)
}
