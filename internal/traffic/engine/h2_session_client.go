package engine

import (
	"cmp"
	"slices"
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/protocol/h2"
)

// This file handles HTTP/2 sessions with clients.
//
//	serveSession           the client sent the preface or negotiated h2 with ALPN
//	onRequest              the client opens a stream; continues in readHead (http_client.go)
//	startGracefulShutdown  the listener is draining
//	sendFirstGoAway        send the first GOAWAY, which refuses no streams
//	clientSessionTimeout   send the final GOAWAY after a grace period, or time out a head

// defaultStreamLimit is the maximum number of concurrent streams per session if the listener sets
// no limit.
const defaultStreamLimit = 128

func streamLimit(s *core.ListenerSettings) int32 {
	return int32(cmp.Or(s.MaxStreams, defaultStreamLimit))
}

// A session younger than minSessionAge is not sent a GOAWAY. A draining listener still accepts
// connections, so a request could otherwise hit one useless connection after another. Some clients
// back off before the third (Go's for 1, 2 and 4 s), and others give up.
const minSessionAge = 250 * time.Millisecond

// leaving tracks the graceful shutdown of a session.
type leaving struct {
	from          mono.Time // earliest time for the first GOAWAY; 0 if not shutting down
	firstGoAwayAt mono.Time
	peakStreams   int // peak number of concurrent streams
}

// serveSession starts a client session. input holds the bytes already received from the client.
func (l *loop) serveSession(c *conn, input []byte) {
	settings := c.settings(l.engine.opts.Snapshot.Load())
	ours := []h2.Setting{{ID: h2.MaxConcurrentStreams, Value: uint32(streamLimit(settings))}, {ID: h2.NoRFC7540Priorities, Value: 1}}
	if slices.Contains(settings.Upgrades, "websocket") {
		ours = append(ours, h2.Setting{ID: h2.EnableConnectProtocol, Value: 1})
	}
	s := l.newSession(c, ours...)
	s.streamLimit = streamLimit(settings)
	s.needsPreface = true
	s.idleTimeout = settings.IdleTimeout
	s.sendTimeout = settings.SendTimeout
	if c.listener.draining() {
		l.startGracefulShutdown(s)
	}
	l.handleInput(s, input)
}

func headLimit(s *core.ListenerSettings) int { return cmp.Or(s.MaxHead, h1.DefaultHead) }

// onRequest opens a stream for the field block that was just decoded.
func (l *loop) onRequest(s *session, id uint32) error {
	s.lastStream = id
	head, err := l.blocks.Request(s.blockEnds, l.random())
	switch {
	case id > s.lastTaken:
		return l.refuseRequest(s, id)
	case len(s.streams)+int(s.orphans) >= int(s.streamLimit):
		l.recordRefusal(s, errTooManyStreams)
		return l.refuseRequest(s, id)
	case err != nil:
		l.recordRefusal(s, err)
		return l.refuseStream(s, id, h2.ProtocolError, err)
	case l.memory.full && len(s.streams) > 0:
		l.recordRefusal(s, errStreamMemory)
		l.warnOfStreamMemory(s)
		l.sendReset(s, id, h2.RefusedStream)
		return nil
	case len(s.streams)+1 == int(s.streamLimit):
		s.conn.listener.streamLimitReached.Add(1)
	}
	st := l.openStream(s, h2.Sender{Stream: id, IsHEAD: head.IsHEAD, Tunnel: head.Tunnel, OurKey: head.OurKey})
	st.urgency = head.Urgency
	st.conn.listener = s.conn.listener
	l.takeHead(st, &head)

	switch view := l.engine.opts.Snapshot.Load().Listener(s.conn.listener.id); {
	case view.Retired || view.Name == "":
		l.startGracefulShutdown(s)
	default: // a reload may have changed the settings
		s.idleTimeout = view.Settings.IdleTimeout
		s.sendTimeout = view.Settings.SendTimeout
		if limit := streamLimit(&view.Settings); limit != s.streamLimit {
			out := l.framesOf(s, controlRoom)
			out.B = h2.AppendSettings(out.B, h2.Setting{ID: h2.MaxConcurrentStreams, Value: uint32(limit)})
			s.streamLimit = limit
		}
	}
	s.leave.peakStreams = max(s.leave.peakStreams, len(s.streams))
	if s.leave.from != 0 && l.now >= s.leave.from && s.clientIsWaiting() {
		l.sendFirstGoAway(s)
	}
	return nil
}

// refuseRequest refuses a stream that the client should not have opened.
func (l *loop) refuseRequest(s *session, id uint32) error {
	// The client has not seen our settings yet.
	if s.roundTrip == 0 && l.now.Sub(s.began) < time.Second {
		l.sendReset(s, id, h2.RefusedStream)
		return nil
	}
	return l.refuseStream(s, id, h2.RefusedStream, nil)
}

// startGracefulShutdown starts the graceful shutdown of a session (RFC 9113, 6.8). Requests that
// the client sends before it receives the GOAWAY are still served.
func (l *loop) startGracefulShutdown(s *session) {
	if s.leave.from == 0 {
		s.leave.from = max(l.now, s.began.Add(minSessionAge))
		l.markDirty(s)
	}
}

func (l *loop) sendFirstGoAway(s *session) {
	if s.leave.firstGoAwayAt == 0 && s.lastTaken == h2.MaxStream {
		out := l.framesOf(s, controlRoom)
		out.B = h2.AppendGoAway(out.B, h2.MaxStream, h2.Error{})
		s.leave.firstGoAwayAt = l.now
	}
}

// clientDeadline returns the next time at which clientSessionTimeout must run.
func (l *loop) clientDeadline(s *session) mono.Time { return min(l.headDeadline(s), s.leaveDeadline()) }

// headDeadline returns the deadline for the client to complete its preface or the current field
// block.
func (l *loop) headDeadline(s *session) mono.Time {
	if s.hasSettings && s.block == nil {
		return never
	}
	if limit := s.conn.settings(l.engine.opts.Snapshot.Load()).HeadTimeout; limit > 0 {
		return max(s.began, s.blockBegan).Add(limit)
	}
	return never
}

// leaveDeadline returns the time of the next GOAWAY.
//
// Chromium fails a request that it has assigned to the session but not yet sent when a GOAWAY
// arrives. The first GOAWAY therefore waits until the client is unlikely to have such a request, at
// most for as long as an HTTP/1.1 connection waits for its next request.
func (s *session) leaveDeadline() mono.Time {
	if s.leave.from == 0 || s.lastTaken != h2.MaxStream {
		return never
	}
	grace := max(int64(idleGrace), s.conn.listener.grace.Load())
	switch {
	case s.leave.firstGoAwayAt != 0:
		return s.leave.firstGoAwayAt.Add(time.Duration(grace))
	case s.clientIsWaiting():
		return s.leave.from
	}
	return s.leave.from.Add(time.Duration(grace))
}

// clientIsWaiting reports whether the client has as many requests in flight as it ever had. It then
// probably sends no other request until it gets a response.
func (s *session) clientIsWaiting() bool { return len(s.streams) >= max(1, s.leave.peakStreams) }

func (l *loop) clientSessionTimeout(s *session) {
	switch {
	case l.now >= l.headDeadline(s) && s.needsPreface && s.conn.input == nil: // browsers open spare connections
		l.closeSession(s, syscall.ETIMEDOUT)
	case l.now >= l.headDeadline(s):
		l.failSession(s, h2.Error{Code: h2.EnhanceYourCalm, Text: "timed out waiting for the preface or a field block"})
	case l.now < s.leaveDeadline():
	case s.leave.firstGoAwayAt == 0:
		l.sendFirstGoAway(s)
	default:
		l.stopNewStreams(s)
	}
}
