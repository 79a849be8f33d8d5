package reactor

import (
	"math"
	"slices"
	"syscall"
	"time"

	"roost/internal/traffic/h2"
)

// A session is a connection that speaks HTTP/2, with a client (h2_session_client.go) or with a node (h2_session_node.go). Each of its streams
// is a connection without a socket, which reads and writes HTTP/1.1 (h2_stream.go).
//
//	newSession      send our settings
//	readSession     handle the frames that have come (h2_frames.go)
//	runStreams      streams that have got something go on, as after an event of a socket
//	flushSessions   send the frames that were written meanwhile, and let streams write that waited for room
//	failSession     the peer broke a rule: tell it which, and end
//	endSession      all streams end, and the connection is no session any more
//
// A session never calls its streams directly: they may be in the middle of a write to it.
type session struct {
	stream // number 0 is the connection as a whole: its socket, its windows, and why it ended

	streams    []*stream // that are open, in order
	lastStream uint32    // that was opened
	lastReset  uint32    // the highest that we have reset: the peer may still send on those up to here
	lastTaken  uint32    // after the last GOAWAY, the highest stream that is served; before, h2.MaxStream

	table       h2.Table
	block       *buffer // the start of a field block, while CONTINUATION frames follow
	blockStream uint32
	blockEnds   bool // its stream

	frames      *buffer // not sent yet
	dirty       bool    // in loop.dirtySessions
	anyBlocked  bool    // some stream may have unsent output
	shrinkTable bool    // see h2.Output
	writes      int32   // by all streams; it wraps around
	dataSent    int64   // by all streams
	fairCredit  int64   // bytes owed to the streams that priorities hold back (h2_schedule.go)

	dataReceived int64 // for all streams
	memory       int64 // of a client's streams, when they were last measured

	needsPreface  bool
	hasSettings   bool
	initialWindow int64 // of the peer, for each stream
	maxStreams    int   // that the peer allows
	streamLimit   int32 // that we allow a client
	firstWindow   int32 // ours, for each stream
	grown         int32 // how much larger than firstWindow the windows of all streams are together
	roundTrip     int64 // until our settings were acknowledged; 0: they were not

	began, idleSince, lastProgress int64
	blockBegan, lastData           int64
	idleTimeout, sendTimeout       time.Duration

	waste waste // of a client
	leave leaving
}

const (
	// clientWindow and nodeWindow are what a stream may send before any of it was forwarded. A client's is smaller, because on a slow
	// line its other requests wait behind the windows of all its uploads. A window doubles while it holds the stream back, up to
	// maxStreamWindow: 330 Mbit/s at a round trip of 100 ms. The streams of a session may grow by maxGrown together.
	clientWindow    = 64 << 10
	nodeWindow      = 128 << 10
	maxStreamWindow = 4 << 20
	maxGrown        = 16 << 20
	// sessionWindow is given back as data comes, and not as it is forwarded. So a stream that nobody reads stops no other.
	sessionWindow = 1 << 30

	// flushFrom is how many bytes of frames are sent at once, while they are in the processor's caches. Fewer wait for other streams.
	flushFrom = 32 << 10
	// maxFrames is how many bytes of frames may wait before DATA has to: a read buffer, and what came before it.
	maxFrames = readBufSize + flushFrom
	// controlRoom is more than any frame of ours needs, beside HEADERS and DATA.
	controlRoom = 256

	// A session that is idle for trimAfter lets go of a list with room for more than keptStreams.
	trimAfter   = time.Second
	keptStreams = 8
)

func (l *loop) newSession(c *conn, settings ...h2.Setting) *session {
	s := &session{firstWindow: clientWindow, initialWindow: h2.DefaultWindow, maxStreams: math.MaxInt32, lastTaken: h2.MaxStream, began: l.mono, idleSince: l.mono}
	s.stream = stream{session: s, conn: c, sendWindow: h2.DefaultWindow, recvWindow: sessionWindow}
	c.stream, c.state = &s.stream, multiplexing
	if l.frameBuf == nil {
		l.frameBuf = make([]byte, readBufSize)
	}
	out := l.framesOf(s, controlRoom)
	if c.toNode {
		s.firstWindow = nodeWindow
		out.b = append(out.b, h2.Preface...)
	}
	out.b = h2.AppendSettings(out.b, append(settings, h2.Setting{ID: h2.InitialWindowSize, Value: uint32(s.firstWindow)})...)
	out.b = h2.AppendWindowUpdate(out.b, 0, sessionWindow-h2.DefaultWindow)
	l.requeue(c)
	return s
}

// readSession reads frames. It has a buffer of its own, because streams read into the loop's.
func (l *loop) readSession(c *conn) {
	s := c.stream.session
	l.markDirty(s) // for its deadline
	for range readBudget {
		if c.unsent() > maxUnsentReplies && c.prefetched == 0 {
			return // a peer that takes nothing gets no more to take. canRead stays set
		}
		kept := copy(l.frameBuf, l.input(c)) // less than a frame
		n, errno := l.recv(c, l.frameBuf[kept:])
		if errno == syscall.EAGAIN {
			return
		}
		if n == 0 {
			l.closeSession(s, connError(c, errno))
			return
		}
		c.bulk = n >= prefetchSize
		l.handleInput(s, l.frameBuf[:kept+n])
		if s.conn == nil || !c.canRead {
			return
		}
	}
	l.requeue(c)
}

// handleInput handles the frames in b, and keeps the rest. Streams go on only after all of them: so a head and its body are forwarded
// together, and a request that is reset at once reaches no node.
func (l *loop) handleInput(s *session, b []byte) {
	if rest, err := l.handleFrames(s, b); err != nil {
		l.failSession(s, err.(h2.Error))
	} else {
		l.saveInput(s.conn, rest)
	}
	l.manyEvents = l.manyEvents || len(l.wokenStreams) > 1
	l.runStreams()
}

// framesOf returns the buffer to append frames to, with room for n bytes. They are sent within this turn.
func (l *loop) framesOf(s *session, n int) *buffer {
	l.markDirty(s)
	if s.frames == nil {
		n = max(n, maxOutboxWrite) // other streams are likely to follow
	}
	s.frames = l.buffers.reserve(s.frames, n)
	return s.frames
}

func (l *loop) markDirty(s *session) {
	if !s.dirty {
		s.dirty = true
		l.dirtySessions = append(l.dirtySessions, s)
	}
}

// room returns how many bytes of DATA the session takes now.
func (s *session) room() int {
	c := s.conn
	if c == nil || s.err != nil || c.writeBlocked() && !c.inOutbox {
		return 0
	}
	waiting := c.unsent()
	if s.frames != nil {
		waiting += len(s.frames.b)
	}
	return int(min(s.sendWindow, int64(maxFrames-waiting)))
}

// sendFrames gives the frames to the socket. If that breaks, flushSession ends the session.
func (l *loop) sendFrames(s *session) {
	out := s.frames
	if out == nil {
		return
	}
	s.frames = nil
	if !s.conn.writeBlocked() {
		s.lastProgress = l.mono
	}
	if _, broken := s.err.(syscall.Errno); len(out.b) > 0 && !broken {
		if errno := l.writeBatched(s.conn, out.b, nil); errno != 0 {
			s.err = errno
		}
	}
	l.buffers.put(out)
}

// flushSessions goes on until no session has anything to send, and no stream anything to learn.
func (l *loop) flushSessions() {
	l.runStreams()
	for i := 0; i < len(l.dirtySessions); i++ {
		if s := l.dirtySessions[i]; s.conn != nil {
			l.flushSession(s)
			l.runStreams()
		}
	}
	clear(l.dirtySessions)
	l.dirtySessions = l.dirtySessions[:0]
}

func (l *loop) flushSession(s *session) {
	c := s.conn
	defer l.recoverPanic(c)
	if s.anyBlocked {
		if s.room() <= 0 {
			l.sendFrames(s) // they may be all that is in the way, and no event would follow
		}
		l.resumeStreams(s)
	}
	if s.conn == nil {
		return
	}
	if why, abused := s.err.(h2.Error); abused {
		s.err = nil
		l.failSession(s, why)
		return
	}
	l.sendFrames(s)
	s.dirty = false
	switch {
	case s.err != nil:
		l.sessionBroke(c, s.err)
	case len(s.streams) > 0 || s.lastTaken == h2.MaxStream:
		l.armSession(s)
	case c.toNode:
		l.closeSession(s, errCut)
	case c.writeBlocked():
		l.armSession(s) // continues in flushed
	default:
		l.endSession(s, errCut)
		c.idleSince = coarsely(l.mono) // see discardInput
		l.startLinger(c)
	}
}

// armSession sets the session's next deadline.
func (l *loop) armSession(s *session) {
	at := int64(never)
	if len(s.streams) == 0 && s.idleTimeout > 0 && s.lastTaken == h2.MaxStream {
		at = s.idleSince + int64(s.idleTimeout)
	}
	if len(s.streams) == 0 && cap(s.streams) > keptStreams {
		at = min(at, s.idleSince+int64(trimAfter))
	}
	if s.conn.writeBlocked() && s.sendTimeout > 0 {
		at = min(at, s.lastProgress+int64(s.sendTimeout))
	}
	if !s.conn.toNode {
		at = min(at, l.clientDeadline(s))
	}
	if at == never {
		l.arm(s.conn, 0)
		return
	}
	l.arm(s.conn, time.Duration(max(1, at-l.mono)))
}

func (l *loop) sessionTimeout(s *session) {
	if l.markDirty(s); len(s.streams) == 0 {
		s.streams = nil
	}
	switch c := s.conn; {
	case c.writeBlocked() && s.sendTimeout > 0 && l.mono >= s.lastProgress+int64(s.sendTimeout):
		l.endSession(s, syscall.ETIMEDOUT)
		l.abort(c)
	case len(s.streams) == 0 && s.idleTimeout > 0 && l.mono >= s.idleSince+int64(s.idleTimeout):
		l.takeNoMore(s)
	case !c.toNode:
		l.clientSessionTimeout(s)
	}
}

// takeNoMore has the session end with its last stream.
func (l *loop) takeNoMore(s *session) {
	if s.conn == nil || s.lastTaken != h2.MaxStream {
		return
	}
	s.lastTaken = min(s.lastStream, h2.MaxStream-1)
	if l.markDirty(s); s.conn.toNode {
		s.conn.idleConns.removeSession(s)
		return
	}
	out := l.framesOf(s, controlRoom)
	out.b = h2.AppendGoAway(out.b, s.lastTaken, h2.Error{})
}

func (l *loop) failSession(s *session, why h2.Error) {
	c, last := s.conn, min(s.lastStream, s.lastTaken)
	if c.toNode {
		last = 0 // it has opened none
	}
	out := l.framesOf(s, controlRoom)
	out.b = h2.AppendGoAway(out.b, last, why)
	l.sendFrames(s)
	if c.toNode {
		l.closeSession(s, why)
		return
	}
	l.countAbuse(c, why)
	l.endSession(s, why)
	l.startLinger(c) // so that it reads why
}

// sessionBroke ends a session that cannot be written to. A node may have sent responses before it closed, and a GOAWAY that says which
// requests can be sent again.
func (l *loop) sessionBroke(c *conn, why error) {
	s := c.stream.session
	if s.err = why; c.toNode {
		l.freeOutput(c)
		c.readAgain()
		l.readSession(c)
	}
	if s.conn != nil {
		l.closeSession(s, why)
	}
}

func (l *loop) closeSession(s *session, why error) {
	c := s.conn
	l.endSession(s, why)
	l.close(c)
}

// endSession leaves the connection to the caller.
func (l *loop) endSession(s *session, why error) {
	for len(s.streams) > 0 {
		l.breakStream(s.streams[len(s.streams)-1], why)
	}
	for _, b := range [...]*buffer{s.frames, s.block} {
		if b != nil {
			l.buffers.put(b)
		}
	}
	if s.conn.toNode {
		s.conn.idleConns.removeSession(s)
	}
	s.conn.stream, s.conn.state = nil, lingering
	s.conn, s.frames, s.block, s.err = nil, nil, nil, why
}

// find returns an open stream, or nil, and its place.
func (s *session) find(id uint32) (*stream, int) {
	i, ok := slices.BinarySearchFunc(s.streams, id, func(st *stream, id uint32) int { return int(st.sender.Stream) - int(id) })
	if !ok {
		return nil, 0
	}
	return s.streams[i], i
}
