package engine

import (
	"slices"
	"syscall"
	"time"

	"roost/internal/core/mono"
	"roost/internal/traffic/buffer"
	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/protocol/h2"
)

// stream makes an HTTP/2 stream look like a connection that carries a single HTTP/1.1 exchange, so
// that both versions share one parser and one policy. The flow-control window takes the place of
// the socket buffer.
//
//	openStream                     open a stream for a client's request, or to a node
//	takeHead, takeData, takeEnd    store incoming frames as text and wake the connection
//	recvStream                     the connection reads the text, which opens the window
//	writeStream, flushStream       the connection writes text, which becomes frames
//	breakStream                    the stream was reset or its session has ended
//	closeStream                    the connection is closed
type stream struct {
	session *session
	conn    *conn
	err     error // why the stream broke; if set, it is no longer in session.streams

	// Receive state.
	text     *buffer.Buffer // unread HTTP/1.1 text
	length   int64          // remaining body length; -1 if unknown
	openedAt mono.Time      // when the window was last opened
	// receivedMark is session.dataReceived as of the last call to receivedMeanwhile, plus the bytes
	// received on this stream since then.
	receivedMark int64
	recvWindow   int32 // bytes that the peer may still send
	window       int32 // full window size, available when nothing is unread
	chunk        int32 // size of the last chunk in text
	chunked      bool
	heads        uint8 // number of response heads received from a node
	hasHead      bool  // the final head has been received
	ended        bool

	// Send state.
	sender     h2.Sender
	sendWindow int64
	// lastTurn is session.dataSent as of the stream's last wait. All data sent since then counts
	// toward the client's download rate.
	lastTurn  int64
	lastWrite int32 // value of session.writes at the stream's last write
	index     int32 // position in streamMemory.streams; client streams only
	urgency   h2.Urgency

	resetCode uint8 // h2.Code sent to the client if closeStream cuts off the response

	woken    bool // in loop.wokenStreams
	early    bool // opened before the node's SETTINGS arrived
	isOrphan bool // broken, but its request goes on (http_orphan.go)
	accepted bool // the peer has opened the window, so a GOAWAY will not exclude the stream
}

// noSocket is the descriptor of a stream.
const noSocket = -2

func (c *conn) isStream() bool { return c.fd == noSocket }

// socket returns the connection that owns the socket: c itself, or its session's connection. It
// returns nil if the session has ended.
func (c *conn) socket() *conn {
	if c.isStream() {
		return c.stream.session.conn
	}
	return c
}

func (l *loop) openStream(s *session, sender h2.Sender) *stream {
	st, ok := l.freeStreams.Get()
	if !ok {
		st = &stream{}
	}
	c := l.slab.take()
	c.fd = noSocket
	c.stream = st
	c.toNode = s.conn.toNode
	c.served = true
	c.created = l.now
	*st = stream{session: s, conn: c, sender: sender, sendWindow: s.initialWindow, recvWindow: s.firstWindow, window: s.firstWindow, urgency: h2.DefaultUrgency,
		resetCode: uint8(h2.InternalError)}
	s.streams = append(s.streams, st)
	st.lastTurn = s.dataSent
	st.receivedMark = s.dataReceived
	if !c.toNode {
		l.trackStream(st)
	}
	return st
}

func (l *loop) takeHead(st *stream, h *h2.Head) {
	text := l.textOf(st, len(h.Text))
	text.B = append(text.B, h.Text...)
	st.hasHead = !h.Interim
	st.length = h.Length
	st.chunked = h.Chunked
	st.ended = st.session.blockEnds
	st.openedAt = l.now
}

// chunkLine is a chunk-size line with enough digits for any window.
const chunkLine = "000000\r\n"

// takeData appends the payload of a DATA frame to the stream's text. It extends the last chunk
// while that is unread; otherwise one-byte frames would use eleven times their window in memory.
func (l *loop) takeData(st *stream, data []byte) {
	if len(data) == 0 {
		return
	}
	if st.length >= 0 {
		st.length -= int64(len(data))
	}
	st.session.dataReceived += int64(len(data))
	st.receivedMark += int64(len(data))
	text := l.textOf(st, len(chunkLine)+len(data)+len("\r\n"))
	if !st.chunked {
		text.B = append(text.B, data...)
		return
	}
	if st.chunk == 0 || len(text.Bytes()) < len(chunkLine)+int(st.chunk)+len("\r\n") {
		text.B = append(text.B, chunkLine...)
		st.chunk = 0
	} else {
		text.B = text.B[:len(text.B)-len("\r\n")]
	}
	digits := text.B[len(text.B)-int(st.chunk)-len(chunkLine):][:6]
	st.chunk += int32(len(data))
	for i := range digits {
		digits[i] = "0123456789abcdef"[st.chunk>>(20-4*i)&0xf]
	}
	text.B = append(append(text.B, data...), "\r\n"...)
}

// takeEnd ends the body. Trailers are dropped unless the body is chunked.
func (l *loop) takeEnd(st *stream, trailers []byte) {
	st.ended = true
	l.wake(st)
	if st.chunked {
		text := l.textOf(st, len(trailers)+len("0\r\n\r\n"))
		text.B = append(append(append(text.B, "0\r\n"...), trailers...), "\r\n"...)
	}
}

// textOf wakes the stream and returns its text buffer, with room for n more bytes.
func (l *loop) textOf(st *stream, n int) *buffer.Buffer {
	l.wake(st)
	st.text = l.buffers.Reserve(st.text, n)
	return st.text
}

func (l *loop) wake(st *stream) {
	if !st.woken {
		st.woken = true
		l.wokenStreams = append(l.wokenStreams, st.conn.token())
	}
}

// runStreams delivers a synthetic socket event to each woken stream.
func (l *loop) runStreams() {
	if l.buffers.Issued >= l.memory.checkFrom {
		l.checkStreamMemory()
	}
	for i := 0; i < len(l.wokenStreams); i++ {
		if c := l.slab.find(l.wokenStreams[i]); c != nil {
			events := uint32(kernel.EvIn)
			c.stream.woken = false
			if c.stream.err != nil {
				events |= kernel.EvErr
			}
			l.onEvent(c, events)
		}
	}
	l.wokenStreams = l.wokenStreams[:0]
}

// recvStream implements recv for a stream. Data received before a reset is returned first, because
// a node may respond and then reset the rest of the request.
func (l *loop) recvStream(c *conn, b []byte) (n int, errno syscall.Errno) {
	st := c.stream
	switch {
	case st.text != nil:
		n = copy(b, st.text.Bytes())
		st.text.Off += n
		if len(st.text.Bytes()) == 0 {
			l.freeText(st)
		}
		l.openWindow(st)
	case st.err != nil:
		errno = syscall.ECONNRESET
	case !st.ended || !st.sender.Tunnel: // other bodies are delimited within their text
		errno = syscall.EAGAIN
	}
	c.canRead = st.text != nil || st.err != nil || (st.ended && st.sender.Tunnel)
	return n, errno
}

// minRoundTrip is the lower bound on the round-trip estimate. It allows for the scheduling delay of
// a peer on a busy machine.
const minRoundTrip = 5 * time.Millisecond

// openWindow sends a WINDOW_UPDATE for the consumed bytes once they amount to half a window.
func (l *loop) openWindow(st *stream) {
	s := st.session
	free := st.window - st.recvWindow
	if st.text != nil {
		free -= int32(len(st.text.Bytes()))
	}
	if free < st.window/2 || st.ended || st.err != nil || (st.length >= 0 && st.length <= int64(st.recvWindow)/2) {
		return
	}
	// If all received data was read within two round trips, the window is the bottleneck.
	limitsRate := st.text == nil && l.now.Sub(st.openedAt) < 2*max(s.roundTrip, minRoundTrip)
	hasMemory := !l.memory.full && !l.engine.transfersTight.Load()
	if limitsRate && hasMemory && !st.hasSlowReader() {
		more := min(st.window, maxStreamWindow-st.window, maxGrown-s.grown)
		st.window = st.window + more
		s.grown = s.grown + more
		free = free + more
	}
	st.recvWindow = st.recvWindow + free
	st.openedAt = l.now
	out := l.framesOf(s, controlRoom)
	out.B = h2.AppendWindowUpdate(out.B, st.sender.Stream, int(free))
}

// writeStream implements write for a stream. Data that exceeds the windows becomes unsent output.
func (l *loop) writeStream(c *conn, a, b []byte) syscall.Errno {
	st := c.stream
	if st.err != nil {
		return syscall.EPIPE
	}
	if !c.writeBlocked() {
		a, b = l.sendText(st, a, b)
	}
	if len(a)+len(b) > 0 {
		c.output = l.buffers.Reserve(c.output, len(a)+len(b))
		c.output.B = append(append(c.output.B, a...), b...)
		st.session.anyBlocked = true
		l.watchMemory(c)
	}
	return 0
}

// flushStream implements flush for a stream.
func (l *loop) flushStream(c *conn) syscall.Errno {
	st := c.stream
	text := c.output.Bytes()
	if st.err != nil {
		return syscall.EPIPE
	}
	rest, _ := l.sendText(st, text, nil)
	l.wrote(c, len(text)-len(rest))
	st.lastTurn = st.session.dataSent
	if s := st.session; len(rest) >= tinyWrite && len(text)-len(rest) < tinyWrite && s.err == nil {
		s.err = l.wasted(s, tinyWindows) // flushSession handles the error
	}
	return 0
}

// sendText encodes a and then b as frames, and returns the unsent remainder of each.
func (l *loop) sendText(st *stream, a, b []byte) (_, _ []byte) {
	s := st.session
	size := len(a) + len(b)
	room := st.room()
	frames := l.framesOf(s, min(size, len(a)+room)+controlRoom)
	out := h2.Output{Frames: frames.B, Room: room, ShrinkTable: s.shrinkTable}
	if a = st.sender.Send(&out, a); len(a) == 0 {
		b = st.sender.Send(&out, b)
	}
	sent := int64(room - out.Room)
	frames.B = out.Frames
	s.shrinkTable = out.ShrinkTable
	st.sendWindow = st.sendWindow - sent
	s.sendWindow = s.sendWindow - sent
	s.dataSent = s.dataSent + sent
	s.writes++
	st.lastWrite = s.writes
	if sent > 0 {
		s.lastData = l.now
	}
	if sent >= tinyWrite || len(a)+len(b) == 0 {
		s.waste.refundWaste(wastePerWrite)
	}
	if len(frames.B) >= flushFrom {
		l.sendFrames(s)
	}
	return a, b
}

// room returns how many bytes of DATA the stream may send now.
func (st *stream) room() int { return int(max(0, min(st.sendWindow, int64(st.session.room())))) }

// readSize returns the maximum size of a read whose data will be written to c. For a stream, it is
// the stream's room plus one frame. Otherwise each of a session's many streams could hold a full
// read buffer of unsent output.
func (c *conn) readSize() int {
	if c.isStream() {
		return min(readBufSize, c.stream.room()+h2.MaxFrame)
	}
	return readBufSize
}

// shutdownStream implements shutdownWrite for a stream.
func (l *loop) shutdownStream(st *stream) {
	if st.err == nil && !st.sender.Done() {
		frames := l.framesOf(st.session, controlRoom)
		out := h2.Output{Frames: frames.B}
		st.sender.Close(&out)
		frames.B = out.Frames
	}
}

func (l *loop) breakStream(st *stream, why error) {
	c := st.conn
	endsRequest := !c.toNode && !l.adoptOrphan(st, why)
	l.removeStream(st)
	st.err = why
	if endsRequest {
		l.freeText(st)                            // the client no longer wants a response
		if c.exchange == nil && c.tunnel == nil { // its request has not been read yet
			l.recordRefusal(st.session, why)
		}
	}
	l.wake(st)
}

func (l *loop) removeStream(st *stream) {
	s := st.session
	_, i := s.find(st.sender.Stream)
	s.streams = slices.Delete(s.streams, i, i+1)
	s.grown = s.grown - (st.window - s.firstWindow)
	if len(s.streams) == 0 {
		s.idleSince = l.now
		l.markDirty(s)
	}
}

// closeStream releases a stream. It sends a reset unless both sides have ended the stream.
func (l *loop) closeStream(c *conn) {
	st := c.stream
	if s, id := st.session, st.sender.Stream; st.err == nil {
		switch {
		case st.ended && st.sender.Done(), c.toNode && !st.sender.Began():
		case c.toNode:
			l.sendReset(s, id, h2.Cancel)
		case st.sender.Done(): // the client need not send the rest (RFC 9113, 8.1)
			// curl 7.88 discards a response that it reads together with the reset. A separate
			// write puts the reset into a TLS record of its own.
			l.sendFrames(s)
			l.sendReset(s, id, h2.NoError)
			s.waste.refundWaste(1) // the client's END_STREAM may be in transit
		default:
			l.sendReset(s, id, h2.Code(st.resetCode))
			s.waste.refundWaste(1) // the client's own reset may be in transit
		}
		l.removeStream(st)
	}
	l.freeText(st)
	if st.isOrphan {
		st.releaseOrphan()
	}
	if !c.toNode {
		l.untrackStream(st)
	}
	c.stream = nil
	c.fd = -1
	c.listener = nil // a listener counts only the session
	*st = stream{}
	l.freeStreams.Put(st, l.buffers.Share(2*maxFreeExchanges))
}

func (l *loop) freeText(st *stream) {
	if st.text != nil {
		l.buffers.Put(st.text)
		st.text = nil
	}
}
