package engine

import (
	"time"

	"roost/internal/traffic/protocol/h2"
)

// This file handles incoming frames (RFC 9113, 6). Any error returned is an h2.Error and closes the
// session.

// maxBlock is the maximum size of a field block, unless the head limit requires more. Within this
// size, an oversized head gets a 431 and the session stays open.
const maxBlock = 256 << 10

func protocolError(text string) error { return h2.Error{Code: h2.ProtocolError, Text: text} }

var (
	errWindowTooLarge error = h2.Error{Code: h2.FlowControlError, Text: "flow-control window exceeds 2 GiB"}
	errNotHTTP2             = protocolError("the first frame is not SETTINGS; perhaps this is not HTTP/2")
	errPriorityUpdate       = protocolError("PRIORITY_UPDATE is only valid from a client, for its own streams") // RFC 9218, 7.1
)

// handleFrames handles the complete frames in b and returns the incomplete remainder.
func (l *loop) handleFrames(s *session, b []byte) ([]byte, error) {
	if s.needsPreface {
		n := min(len(b), len(h2.Preface))
		if string(b[:n]) != h2.Preface[:n] {
			return nil, protocolError("the connection does not begin with the preface")
		} else if n < len(h2.Preface) {
			return b, nil
		}
		s.needsPreface = false
		b = b[n:]
	}
	for {
		var f h2.Frame
		n, err := f.Parse(b)
		if !s.hasSettings && len(b) >= h2.HeaderSize && (f.Type != h2.Settings || f.Flags&h2.Ack != 0) {
			return nil, errNotHTTP2
		}
		if n == 0 || err != nil {
			return b, err
		}
		if err := l.handleFrame(s, &f); err != nil {
			return nil, err
		}
		b = b[n:]
	}
}

func (l *loop) handleFrame(s *session, f *h2.Frame) error {
	if (s.block != nil) != (f.Type == h2.Continuation) || (s.block != nil && f.Stream != s.blockStream) {
		return protocolError("interrupted field block or unexpected CONTINUATION frame")
	}
	needsStream := f.Type == h2.Data || f.Type == h2.RSTStream || (f.Type == h2.WindowUpdate && f.Stream != 0)
	if needsStream && (f.Stream > s.lastStream || f.Stream%2 == 0) {
		return protocolError("frame on a stream that was never opened")
	}
	switch f.Type {
	case h2.Data:
		return l.onData(s, f)
	case h2.Headers, h2.Continuation:
		return l.onHeaders(s, f)
	case h2.RSTStream:
		return l.onReset(s, f)
	case h2.Settings:
		return l.onSettings(s, f)
	case h2.WindowUpdate:
		return l.onWindowUpdate(s, f)
	case h2.Ping:
		if f.Flags&h2.Ack == 0 {
			out := l.framesOf(s, controlRoom)
			out.B = append(h2.AppendHeader(out.B, h2.Ping, h2.Ack, 0, f.Size), f.Payload...)
		}
		return l.wasted(s, pings)
	case h2.GoAway:
		if s.conn.toNode { // a client that sends GOAWAY just stops opening streams
			l.onNodeGoAway(s, h2.Uint31(f.Payload))
		}
	case h2.PriorityUpdate:
		if s.conn.toNode || h2.Uint31(f.Payload)%2 == 0 {
			return errPriorityUpdate
		}
		if st, _ := s.find(h2.Uint31(f.Payload)); st != nil {
			st.urgency = h2.ParseUrgency(f.Payload[4:])
		}
	}
	return l.wasted(s, emptyFrames)
}

func (l *loop) onData(s *session, f *h2.Frame) error {
	s.recvWindow -= int32(f.Size)
	l.openSessionWindow(s)
	st, _ := s.find(f.Stream)
	n := int64(len(f.Payload))
	ends := f.Flags&h2.EndStream != 0
	switch {
	case n == 0 && (!ends || (st == nil && f.Stream <= s.lastReset)):
		if err := l.wasted(s, emptyFrames); err != nil || st == nil {
			return err
		}
	case st == nil && f.Stream <= s.lastReset:
		return nil
	}
	switch {
	case st == nil || st.ended:
		return l.refuseStream(s, f.Stream, h2.StreamClosed, h2.Malformed("DATA frame after the end of the stream"))
	case int32(f.Size) > st.recvWindow:
		return l.refuseStream(s, f.Stream, h2.FlowControlError, h2.Malformed("DATA frame exceeds the flow-control window"))
	case !st.hasHead || (st.length >= 0 && (n > st.length || (ends && n < st.length))):
		return l.refuseStream(s, f.Stream, h2.ProtocolError, errWrongLength)
	}
	st.recvWindow -= int32(f.Size)
	l.takeData(st, f.Payload)
	if ends {
		l.takeEnd(st, nil)
	} else if f.Size > len(f.Payload) {
		l.openWindow(st) // padding uses the window but is never read
	}
	return nil
}

// openSessionWindow replenishes the connection window when half of it is used, or when the peer is
// sending but has received nothing for maxSilence. The second case is for Chromium, which pings a
// silent connection and closes it if the reply takes 10 s. On a slow link, the ping can be queued
// behind Chromium's own uploads for longer than that.
func (l *loop) openSessionWindow(s *session) {
	const maxSilence, minUpdate = time.Second, 4 << 10
	used := sessionWindow - s.recvWindow
	if used > sessionWindow/2 || (used >= minUpdate && s.frames == nil && l.now.Sub(s.lastProgress) >= maxSilence) {
		out := l.framesOf(s, controlRoom)
		out.B = h2.AppendWindowUpdate(out.B, 0, int(used))
		s.recvWindow = sessionWindow
	}
}

const errWrongLength = h2.Malformed("body length does not match Content-Length")

func (l *loop) onHeaders(s *session, f *h2.Frame) error {
	limit := maxNodeHead
	if !s.conn.toNode {
		limit = headLimit(s.conn.settings(l.engine.opts.Snapshot.Load()))
	}
	if f.Type == h2.Headers {
		s.blockStream = f.Stream
		s.blockEnds = f.Flags&h2.EndStream != 0
		s.blockBegan = l.now
	}
	block := f.Payload
	if complete := f.Flags&h2.EndHeaders != 0; !complete || s.block != nil {
		s.block = l.buffers.Reserve(s.block, len(block))
		s.block.B = append(s.block.B, block...)
		if len(s.block.B) > max(maxBlock, 2*limit) {
			return continuations.error()
		}
		if !complete {
			return l.wasted(s, continuations)
		}
		defer l.buffers.Put(s.block)
		block = s.block.B
		s.block = nil
	}
	if err := l.blocks.Decode(&s.table, block, limit); err != nil {
		return err
	}
	switch st, _ := s.find(f.Stream); {
	case f.Stream%2 == 0 || (f.Stream > s.lastStream && s.conn.toNode):
		return protocolError("only clients may open streams, and only with odd IDs")
	case f.Stream > s.lastStream:
		return l.onRequest(s, f.Stream)
	case st == nil && f.Stream <= s.lastReset:
		return l.wasted(s, emptyFrames)
	case st == nil:
		return h2.Error{Code: h2.StreamClosed, Text: "HEADERS frame on a closed stream"}
	case st.ended:
		return l.refuseStream(s, f.Stream, h2.StreamClosed, h2.Malformed("HEADERS frame after the end of the stream"))
	case !st.hasHead:
		return l.onResponse(st)
	case st.length > 0:
		return l.refuseStream(s, f.Stream, h2.ProtocolError, errWrongLength)
	default:
		trailers, err := l.blocks.Trailers(s.blockEnds)
		if err != nil {
			return l.refuseStream(s, f.Stream, h2.ProtocolError, err)
		}
		l.takeEnd(st, trailers)
		return nil
	}
}

// peerReset is the error of a stream that its peer has reset.
type peerReset h2.Code

func (r peerReset) Error() string { return "the stream was reset with " + h2.Code(r).String() }

// mayBeForwarded reports whether a node's mid-response reset code can be passed to the client with
// the same meaning. NO_ERROR would imply that the response is complete, and REFUSED_STREAM that the
// request was not processed.
func (r peerReset) mayBeForwarded() bool {
	code := h2.Code(r)
	return code != h2.NoError && code != h2.RefusedStream && code <= h2.EnhanceYourCalm
}

func (l *loop) onReset(s *session, f *h2.Frame) error {
	st, _ := s.find(f.Stream)
	if st == nil {
		return l.wasted(s, emptyFrames)
	}
	cost := l.cancelCost(st)
	l.breakStream(st, peerReset(h2.ReadCode(f.Payload)))
	return l.charge(s, resets, cost)
}

// refuseStream resets a stream because of a frame that the peer sent. It is charged like a reset by
// the peer, since it frees the stream just as cheaply (CVE-2025-8671).
func (l *loop) refuseStream(s *session, id uint32, code h2.Code, why error) error {
	l.sendReset(s, id, code)
	if st, _ := s.find(id); st != nil {
		l.breakStream(st, why)
	}
	return l.wasted(s, resets)
}

func (l *loop) sendReset(s *session, id uint32, code h2.Code) {
	out := l.framesOf(s, controlRoom)
	out.B = h2.AppendReset(out.B, id, code)
	s.lastReset = max(s.lastReset, id)
}

func (l *loop) onSettings(s *session, f *h2.Frame) error {
	if f.Flags&h2.Ack != 0 {
		if s.roundTrip == 0 {
			s.roundTrip = max(1, l.now.Sub(s.began))
		}
		return l.wasted(s, settingsFrames)
	}
	before := s.initialWindow
	for len(f.Payload) > 0 {
		switch setting, err := f.NextSetting(); {
		case err != nil:
			return err
		case setting.ID == h2.HeaderTableSize:
			s.shrinkTable = true
		case setting.ID == h2.InitialWindowSize:
			s.initialWindow = int64(setting.Value)
		case setting.ID == h2.MaxConcurrentStreams:
			s.maxStreams = int(min(setting.Value, h2.MaxStream))
		}
	}
	for _, st := range s.streams {
		st.sendWindow += s.initialWindow - before
		if st.sendWindow > h2.MaxWindow {
			return errWindowTooLarge
		}
	}
	s.hasSettings = true
	if s.conn.toNode {
		s.conn.idleConns.maxStreams = s.maxStreams
	}
	out := l.framesOf(s, controlRoom)
	out.B = h2.AppendHeader(out.B, h2.Settings, h2.Ack, 0, 0)
	return l.wasted(s, settingsFrames)
}

func (l *loop) onWindowUpdate(s *session, f *h2.Frame) error {
	st := &s.stream
	increment := int64(h2.Uint31(f.Payload))
	if f.Stream != 0 {
		if st, _ = s.find(f.Stream); st == nil {
			return nil
		}
		st.accepted = true
	}
	switch st.sendWindow += increment; {
	case increment == 0 && f.Stream == 0:
		return protocolError("WINDOW_UPDATE with an increment of 0")
	case increment == 0:
		return l.refuseStream(s, f.Stream, h2.ProtocolError, h2.Malformed("WINDOW_UPDATE with an increment of 0"))
	case st.sendWindow > h2.MaxWindow && f.Stream == 0:
		return errWindowTooLarge
	case st.sendWindow > h2.MaxWindow:
		return l.refuseStream(s, f.Stream, h2.FlowControlError, errWindowTooLarge)
	}
	return nil
}
