package reactor

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"time"

	"roost"
	"roost/internal/traffic/h2"
	"roost/internal/traffic/proxy"
)

// A session with a node. It never sends PING: gRPC servers allow one in 5 minutes, and then close the connection. TCP finds a node that
// is gone (kernel_socket.go).
//
//	getStream          open a stream on a session that has room
//	startNodeSession   there was none, and one request has dialled for all (dial_waiters.go)
//	onResponse         a head has come; the stream goes on in readResponse (http_response.go)
//	nodeGoesAway       the node takes no more streams
//	resendRefused      send a request again that the node has not started
//	putStream          the response is complete

const (
	// assumedStreams is how many streams a node is taken to allow until it says (RFC 9113, 6.5.2).
	assumedStreams = 100
	// maxNodeStreams bounds the streams of one session, whatever the node allows: one lost packet holds up all of them.
	maxNodeStreams = 256
	// maxResends is how often an attempt may move to another session of its node.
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
		case s.err != nil || s.conn.hup || limit == 0 || s.lastStream > h2.MaxStream/2 || l.mono-s.began > int64(maxConnAge),
			len(s.streams) == 0 && l.mono >= s.idleSince+int64(s.idleTimeout): // its timer may be late
			l.takeNoMore(s) // which removes it from the list
			i--
		case len(s.streams) < min(limit, maxNodeStreams) && !l.stalled(s):
			return l.openNodeStream(s)
		}
	}
	return nil
}

// stalled reports whether a node takes nothing more on a session. With some servers one body that is not read uses up the window of all.
func (l *loop) stalled(s *session) bool {
	return s.conn.unsent() >= maxUnsentReplies || s.hasSettings && s.sendWindow == 0 && l.mono-s.lastData > 2*s.roundTrip+int64(stalledAfter)
}

// startNodeSession makes a session of a new connection, and returns its first stream.
func (l *loop) startNodeSession(c *conn, settings *roost.PoolSettings) *conn {
	c.exchange = nil
	l.arm(c, 0)
	s := l.newSession(c, h2.Setting{ID: h2.EnablePush, Value: 0})
	s.idleTimeout = c.idleConns.idleTimeout(settings)
	c.idleConns.connectedAt = l.mono
	first := l.openNodeStream(s)
	if c.idleConns.sessions = append(c.idleConns.sessions, s); c.idleConns.closed {
		l.takeNoMore(s)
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

// onResponse gives a stream the field block that was just decoded.
func (l *loop) onResponse(st *stream) error {
	head, err := l.blocks.Response(&st.sender, st.session.blockEnds, http.StatusText)
	if st.heads++; st.heads > proxy.MaxInterim+1 { // no window bounds them while nobody reads
		err = h2.Malformed("there are too many interim responses")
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

// nodeGoesAway ends the streams above last. The others are served.
func (l *loop) nodeGoesAway(s *session, last uint32) {
	l.takeNoMore(s)
	for n := len(s.streams); n > 0 && s.streams[n-1].sender.Stream > last; n-- {
		s.lastReset = s.lastStream
		l.breakStream(s.streams[n-1], errGoneAway)
	}
}

// unprocessed reports whether the node has said that it did not start the request (RFC 9113, 8.7).
func (st *stream) unprocessed() bool {
	return st.heads == 0 && (st.err == errGoneAway || st.err == peerReset(h2.RefusedStream))
}

// resendRefused goes on with the same attempt on another session, if the request was refused for the session's sake: that ends, or had
// fewer streams than was assumed. So the key stays at home, and no retry is spent.
func (l *loop) resendRefused(ex *exchange) bool {
	node := ex.node
	if st := node.stream; !st.unprocessed() || !ex.upload.replayable || ex.resends == maxResends || !st.early && st.session.lastTaken == h2.MaxStream {
		return false
	}
	ex.resends++
	ex.node, node.exchange, ex.Sent, ex.Reused = nil, nil, false, false
	l.close(node)
	l.restartRequest(ex)
	l.connectNode(ex, l.input(ex.client))
	return true
}

// explainStream returns what a stream's end means, which to the exchange looked like a broken connection.
func (ex *exchange) explainStream(st *stream, now int64) (roost.Fault, error) {
	_, malformed := st.err.(h2.Malformed)
	switch reset, isReset := st.err.(peerReset); {
	case malformed:
		return roost.FaultProtocol, st.err
	case st.unprocessed():
		ex.Sent, ex.Reused = false, false
	case isReset && ex.DeadlineExpired(now): // the client's own reset is on its way
		if ex.client.isStream() {
			ex.client.stream.resetCode = uint8(h2.Cancel)
		}
		return roost.FaultClientGone, errDeadline
	case isReset && h2.Code(reset) == h2.ProtocolError: // what is 400 in HTTP/1.1 (RFC 9113, 8.1.1)
		ex.ResetStatus = http.StatusBadRequest
	case isReset:
		ex.ResetStatus, ex.Reused = http.StatusBadGateway, false
	}
	return roost.FaultReset, st.err
}

// putStream closes a stream whose response is complete. If END_STREAM has yet to come, it waits: nodes count resets against us.
func (l *loop) putStream(node *conn) {
	if st := node.stream; st.ended || st.err != nil || !st.sender.Done() {
		l.close(node)
		return
	}
	node.state = idle
	l.arm(node, lingerFor)
}
