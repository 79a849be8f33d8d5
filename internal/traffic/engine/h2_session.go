package engine

import (
	"math"
	"slices"
	"syscall"
	"time"

	"roost/internal/core/mono"
	"roost/internal/traffic/buffer"
	"roost/internal/traffic/protocol/h2"
)

// A session is an HTTP/2 connection with a client (h2_session_client.go) or a node
// (h2_session_node.go). Each of its streams is a conn without a socket that reads and writes
// HTTP/1.1 (h2_stream.go).
//
//	newSession       send our settings
//	readSession      handle incoming frames (h2_frames.go)
//	runStreams       run the streams that received something, as after a socket event
//	flushSessions    send pending frames and resume streams that were waiting for room
//	failSession      the peer violated the protocol: send GOAWAY and end the session
//	endSession       end all streams and detach the session from its connection
//
// A session never calls its streams directly, because they may be in the middle of writing to it.
type session struct {
	stream // stream 0 holds connection-level state: socket, windows and error

	streams    []*stream // open streams, ordered by ID
	lastStream uint32    // highest stream ID opened
	lastReset  uint32    // highest ID we have reset; the peer may still send on IDs up to it
	lastTaken  uint32    // highest ID served after the final GOAWAY; h2.MaxStream before it

	table       h2.Table
	block       *buffer.Buffer // incomplete field block, while CONTINUATION frames follow
	blockStream uint32
	blockEnds   bool // the block ends its stream

	frames      *buffer.Buffer // frames not yet sent
	dirty       bool           // in loop.dirtySessions
	anyBlocked  bool           // some stream may have unsent output
	shrinkTable bool           // see h2.Output
	writes      int32          // number of writes by all streams; wraps around
	dataSent    int64          // DATA bytes sent by all streams
	fairCredit  int64          // bytes owed to streams held back by priorities (h2_schedule.go)

	dataReceived int64 // DATA bytes received on all streams
	memory       int64 // memory of a client's streams at the last measurement

	needsPreface  bool
	hasSettings   bool
	initialWindow int64         // the peer's initial stream window
	maxStreams    int           // the peer's limit on concurrent streams
	streamLimit   int32         // our limit on a client's concurrent streams
	orphans       int32         // broken streams that still count against streamLimit (http_orphan.go)
	firstWindow   int32         // our initial stream window
	grown         int32         // total growth of all stream windows beyond firstWindow
	roundTrip     time.Duration // time until our settings were acknowledged; 0 if not yet

	began, idleSince, lastProgress mono.Time
	blockBegan, lastData           mono.Time
	idleTimeout, sendTimeout       time.Duration

	waste waste // enforced only for clients
	leave leaving
}

const (
	// clientWindow and nodeWindow are the initial stream windows: how much a peer may send before
	// any of it is forwarded. The client's is smaller because, on a slow link, its other requests
	// queue behind the windows of all its uploads. A window doubles whenever it limits the stream,
	// up to maxStreamWindow, which allows 330 Mbit/s at a 100 ms round trip. maxGrown limits the
	// total growth of a session's windows.
	clientWindow    = 64 << 10
	nodeWindow      = 128 << 10
	maxStreamWindow = 4 << 20
	maxGrown        = 16 << 20
	// sessionWindow is the connection window. It is replenished as data arrives rather than as data
	// is forwarded, so that an unread stream cannot block the others.
	sessionWindow = 1 << 30

	// flushFrom is the number of pending frame bytes that triggers an immediate send, while they
	// are still in the CPU caches. Smaller amounts wait to be batched with other streams.
	flushFrom = 32 << 10
	// maxFrames is the maximum number of pending frame bytes before DATA must wait. It fits one
	// read buffer plus the frames already pending.
	maxFrames = readBufSize + flushFrom
	// controlRoom exceeds the size of any frame we send other than HEADERS and DATA.
	controlRoom = 256

	// A session that has been idle for trimAfter frees its stream list if the list's capacity
	// exceeds keptStreams.
	trimAfter   = time.Second
	keptStreams = 8
)

func (l *loop) newSession(c *conn, settings ...h2.Setting) *session {
	s := &session{firstWindow: clientWindow, initialWindow: h2.DefaultWindow, maxStreams: math.MaxInt32, lastTaken: h2.MaxStream, began: l.now, idleSince: l.now}
	s.stream = stream{session: s, conn: c, sendWindow: h2.DefaultWindow, recvWindow: sessionWindow}
	c.stream = &s.stream
	c.state = multiplexing
	if l.frameBuf == nil {
		l.frameBuf = make([]byte, readBufSize)
	}
	out := l.framesOf(s, controlRoom)
	if c.toNode {
		s.firstWindow = nodeWindow
		out.B = append(out.B, h2.Preface...)
	}
	out.B = h2.AppendSettings(out.B, append(settings, h2.Setting{ID: h2.InitialWindowSize, Value: uint32(s.firstWindow)})...)
	out.B = h2.AppendWindowUpdate(out.B, 0, sessionWindow-h2.DefaultWindow)
	l.requeue(c)
	return s
}

// readSession reads and handles frames. It uses a separate buffer, because streams read into the
// loop's read buffer.
func (l *loop) readSession(c *conn) {
	s := c.stream.session
	l.markDirty(s) // to update its deadline
	for range readBudget {
		if c.unsent() > maxUnsentReplies && c.prefetched == 0 {
			return // stop reading from a peer that reads no replies; canRead stays set
		}
		kept := copy(l.frameBuf, l.input(c)) // an incomplete frame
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

// handleInput handles the frames in b and saves the remainder. Streams run only after all frames
// are handled, so that a head and its body are forwarded together, and a request that is reset
// immediately never reaches a node.
func (l *loop) handleInput(s *session, b []byte) {
	if rest, err := l.handleFrames(s, b); err != nil {
		l.failSession(s, err.(h2.Error))
	} else {
		l.saveInput(s.conn, rest)
	}
	l.manyEvents = l.manyEvents || len(l.wokenStreams) > 1
	l.runStreams()
}

// framesOf returns the session's outgoing frame buffer, with room for n more bytes. Frames appended
// to it are sent in the current turn.
func (l *loop) framesOf(s *session, n int) *buffer.Buffer {
	l.markDirty(s)
	if s.frames == nil {
		n = max(n, maxOutboxWrite) // other streams are likely to follow
	}
	s.frames = l.buffers.Reserve(s.frames, n)
	return s.frames
}

func (l *loop) markDirty(s *session) {
	if !s.dirty {
		s.dirty = true
		l.dirtySessions = append(l.dirtySessions, s)
	}
}

// room returns how many bytes of DATA the session can accept now.
func (s *session) room() int {
	c := s.conn
	if c == nil || s.err != nil || (c.writeBlocked() && !c.inOutbox) {
		return 0
	}
	waiting := c.unsent()
	if s.frames != nil {
		waiting += len(s.frames.B)
	}
	return int(min(s.sendWindow, int64(maxFrames-waiting)))
}

// sendFrames writes the pending frames to the socket. After a write error, flushSession ends the
// session.
func (l *loop) sendFrames(s *session) {
	out := s.frames
	if out == nil {
		return
	}
	s.frames = nil
	if !s.conn.writeBlocked() {
		s.lastProgress = l.now
	}
	if _, broken := s.err.(syscall.Errno); len(out.B) > 0 && !broken {
		if errno := l.writeBatched(s.conn, out.B, nil); errno != 0 {
			s.err = errno
		}
	}
	l.buffers.Put(out)
}

// flushSessions runs until no session has frames to send and no stream has a pending event.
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
			l.sendFrames(s) // pending frames may be the only obstacle, and no event would follow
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
		l.closeSession(s, errAborted)
	case c.writeBlocked():
		l.armSession(s) // continues in flushed
	default:
		l.endSession(s, errAborted)
		l.lingerAfterResponse(c)
	}
}

// armSession sets the session's next deadline.
func (l *loop) armSession(s *session) {
	at := never
	if len(s.streams) == 0 && s.idleTimeout > 0 && s.lastTaken == h2.MaxStream {
		at = s.idleSince.Add(s.idleTimeout)
	}
	if len(s.streams) == 0 && cap(s.streams) > keptStreams {
		at = min(at, s.idleSince.Add(trimAfter))
	}
	if s.conn.writeBlocked() && s.sendTimeout > 0 {
		at = min(at, s.lastProgress.Add(s.sendTimeout))
	}
	if !s.conn.toNode {
		at = min(at, l.clientDeadline(s))
	}
	if at == never {
		l.arm(s.conn, 0)
		return
	}
	l.arm(s.conn, max(1, at.Sub(l.now)))
}

func (l *loop) sessionTimeout(s *session) {
	l.markDirty(s)
	if len(s.streams) == 0 {
		s.streams = nil
	}
	switch c := s.conn; {
	case c.writeBlocked() && s.sendTimeout > 0 && l.now >= s.lastProgress.Add(s.sendTimeout):
		l.endSession(s, syscall.ETIMEDOUT)
		l.abort(c)
	case len(s.streams) == 0 && s.idleTimeout > 0 && l.now >= s.idleSince.Add(s.idleTimeout):
		l.stopNewStreams(s)
	case !c.toNode:
		l.clientSessionTimeout(s)
	}
}

// stopNewStreams stops the session from taking new streams, so that it ends with its last stream.
func (l *loop) stopNewStreams(s *session) {
	if s.conn == nil || s.lastTaken != h2.MaxStream {
		return
	}
	s.lastTaken = min(s.lastStream, h2.MaxStream-1)
	l.markDirty(s)
	if s.conn.toNode {
		s.conn.idleConns.removeSession(s)
		return
	}
	out := l.framesOf(s, controlRoom)
	out.B = h2.AppendGoAway(out.B, s.lastTaken, h2.Error{})
}

func (l *loop) failSession(s *session, why h2.Error) {
	c := s.conn
	last := min(s.lastStream, s.lastTaken)
	if c.toNode {
		last = 0 // a node opens no streams
	}
	out := l.framesOf(s, controlRoom)
	out.B = h2.AppendGoAway(out.B, last, why)
	l.sendFrames(s)
	if c.toNode {
		l.closeSession(s, why)
		return
	}
	l.countAbuse(c, why)
	l.endSession(s, why)
	l.startLinger(c) // let the client read the GOAWAY
}

// sessionBroke ends a session after a write error. It first reads a node's remaining input, which
// may hold responses, and a GOAWAY that identifies the requests that are safe to resend.
func (l *loop) sessionBroke(c *conn, why error) {
	s := c.stream.session
	s.err = why
	if c.toNode {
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
	if c.toNode && l.wasUnaccepted(c, c.idleConns.live) {
		why = errUnaccepted
	}
	l.endSession(s, why)
	l.close(c)
}

// endSession ends all streams and detaches the session from its connection. The caller must close
// the connection.
func (l *loop) endSession(s *session, why error) {
	for len(s.streams) > 0 {
		l.breakStream(s.streams[len(s.streams)-1], why)
	}
	for _, b := range [...]*buffer.Buffer{s.frames, s.block} {
		if b != nil {
			l.buffers.Put(b)
		}
	}
	if s.conn.toNode {
		s.conn.idleConns.removeSession(s)
	}
	s.keepPlaceForOrphans()
	s.conn.stream = nil
	s.conn.state = lingering
	s.conn = nil
	s.frames = nil
	s.block = nil
	s.err = why
}

// find returns the open stream with the given ID and its index in s.streams, or nil if there is
// none.
func (s *session) find(id uint32) (*stream, int) {
	i, ok := slices.BinarySearchFunc(s.streams, id, func(st *stream, id uint32) int { return int(st.sender.Stream) - int(id) })
	if !ok {
		return nil, 0
	}
	return s.streams[i], i
}
