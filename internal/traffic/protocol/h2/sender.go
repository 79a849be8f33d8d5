package h2

import (
	"bytes"
	"slices"
)

// Sender converts one HTTP/1.1 message to the frames of a stream. It does not validate the text,
// which must have been written by package proxy. Heads and lines must not be split across calls.
type Sender struct {
	Stream    uint32
	IsRequest bool
	TLS       bool // for a request: the scheme is https
	IsHEAD    bool // the request's method is HEAD; the caller sets this only for a response
	Tunnel    bool // for a response: the request was an extended CONNECT
	OurKey    bool // see Head.OurKey; Sec-WebSocket-Accept is then not sent to the client

	takesTrailers bool // the request had TE: trailers
	part          part
	left          int64   // bytes left in the body or the current chunk
	trailers      *[]byte // encoded trailer fields, held if the section arrives in parts
}

// part is the next expected part of a message.
type part uint8

const (
	inHead part = iota
	inBody
	untilClose
	beforeChunk
	inChunk
	inTrailers
	done
)

// Output is the output buffer and send state of the connection that a Sender writes to.
type Output struct {
	Frames []byte
	Room   int // bytes of DATA that may still be sent
	// ShrinkTable is set after the peer has changed its table size. The next block must then start
	// with a table size update (RFC 7541, 4.2).
	ShrinkTable bool
}

// Began reports whether the final head was sent.
func (s *Sender) Began() bool { return s.part != inHead }

// Done reports whether END_STREAM was sent.
func (s *Sender) Done() bool { return s.part == done }

// Send appends frames for text to o. It returns the unsent part of text if o.Room runs out.
func (s *Sender) Send(o *Output, text []byte) []byte {
	for len(text) > 0 {
		switch s.part {
		case inHead:
			text = s.sendHead(o, text)
		case beforeChunk:
			text = s.readChunkSize(text)
		case inTrailers:
			text = s.sendTrailers(o, text)
		case done:
			return nil
		default:
			if o.Room <= 0 {
				return text
			}
			text = s.sendData(o, text)
		}
	}
	return nil
}

// Close ends a body that is close-delimited in HTTP/1.1. It does nothing for other bodies.
func (s *Sender) Close(o *Output) {
	if s.part == untilClose {
		o.Frames = AppendHeader(o.Frames, Data, EndStream, s.Stream, 0)
		s.part = done
	}
}

func (s *Sender) sendHead(o *Output, text []byte) []byte {
	start, text := cutLine(text)
	at := o.beginBlock()
	code := int64(0)
	if s.IsRequest {
		o.Frames = s.appendRequestLine(o.Frames, start, text)
	} else {
		digits := start[len("HTTP/1.1 "):][:3]
		if code, _ = decimal(digits); code == 101 {
			digits = []byte("200") // RFC 8441, 5
		} else if s.Tunnel && code/100 == 2 {
			digits = []byte("502") // the node did not upgrade, but the client would take a 2xx for a tunnel
		}
		o.Frames = appendPseudo(o.Frames, statusIndex, digits)
	}
	length := int64(-1)
	chunked := false
	var buf [64]byte
	line, text := cutLine(text)
	for ; len(line) > 0; line, text = cutLine(text) {
		name, value := cutField(buf[:0], line)
		switch string(name) {
		case "connection", "keep-alive", "proxy-connection", "upgrade", "host":
			continue
		case "sec-websocket-accept":
			if s.OurKey {
				continue
			}
		case "transfer-encoding":
			chunked = true
			continue
		case "content-length":
			length, _ = decimal(value)
		case "te":
			s.takesTrailers = true
		}
		o.Frames = appendField(o.Frames, name, value)
	}
	switch {
	case code/100 == 1 && code != 101: // another head follows
	case !s.IsRequest && s.IsHEAD, code == 204, code == 304, length == 0, s.IsRequest && length < 0 && !chunked:
		s.part = done
	case chunked:
		s.part = beforeChunk
	case length > 0:
		s.part = inBody
		s.left = length
	default:
		s.part = untilClose
	}
	o.endBlock(at, s.Stream, s.Done())
	return text
}

// appendRequestLine appends the pseudo-header fields of a request.
func (s *Sender) appendRequestLine(dst, start, fields []byte) []byte {
	verb, target, _ := bytes.Cut(start[:len(start)-len(" HTTP/1.1")], []byte(" "))
	s.IsHEAD = string(verb) == "HEAD"
	scheme := []byte("http")
	if s.TLS {
		scheme = []byte("https")
	}
	dst = appendPseudo(appendPseudo(appendPseudo(dst, methodIndex, verb), schemeIndex, scheme), pathIndex, target)
	var buf [64]byte
	for line, rest := cutLine(fields); len(line) > 0; line, rest = cutLine(rest) {
		if name, value := cutField(buf[:0], line); string(name) == "host" {
			return appendPseudo(dst, authorityIndex, value)
		}
	}
	return dst
}

func (s *Sender) sendData(o *Output, text []byte) []byte {
	n := min(len(text), o.Room, MaxFrame)
	flags := uint8(0)
	if s.part != untilClose {
		n = int(min(int64(n), s.left))
		switch s.left -= int64(n); {
		case s.left > 0:
		case s.part == inBody || string(text[n:]) == "\r\n0\r\n\r\n":
			s.part = done
			flags = EndStream
		default:
			s.part = beforeChunk
		}
	}
	o.Frames = append(AppendHeader(o.Frames, Data, flags, s.Stream, n), text[:n]...)
	o.Room = o.Room - n
	return text[n:]
}

func (s *Sender) readChunkSize(text []byte) []byte {
	line, text := cutLine(text)
	for _, c := range line {
		s.left = s.left<<4 | int64(c&0xf+c>>6*9) // a hexadecimal digit
	}
	if s.left > 0 {
		s.part = inChunk
	} else if len(line) > 0 { // an empty line is the CRLF after the previous chunk
		s.part = inTrailers
	}
	return text
}

func (s *Sender) sendTrailers(o *Output, text []byte) []byte {
	if s.trailers == nil && string(text) == "\r\n" {
		o.Frames = AppendHeader(o.Frames, Data, EndStream, s.Stream, 0)
		s.part = done
		return nil
	}
	at := o.beginBlock()
	fields := len(o.Frames)
	if s.trailers != nil {
		o.Frames = append(o.Frames, *s.trailers...)
	}
	var buf [64]byte
	for len(text) > 0 {
		var line []byte
		if line, text = cutLine(text); len(line) == 0 {
			o.endBlock(at, s.Stream, true)
			s.part = done
			s.trailers = nil
			return nil
		}
		name, value := cutField(buf[:0], line)
		o.Frames = appendField(o.Frames, name, value)
	}
	// Hold the fields back, because a field block must be sent in one piece.
	if held := o.Frames[fields:]; len(held) > 0 {
		s.trailers = new(bytes.Clone(held))
	}
	o.Frames = o.Frames[:at]
	return nil
}

// beginBlock reserves space for a frame header, and returns its offset.
func (o *Output) beginBlock() int {
	at := len(o.Frames)
	o.Frames = append(o.Frames, make([]byte, HeaderSize)...)
	if o.ShrinkTable {
		o.Frames = append(o.Frames, 0x20) // table size update to 0
	}
	return at
}

// endBlock turns the bytes appended since beginBlock into a HEADERS frame, followed by CONTINUATION
// frames if needed.
func (o *Output) endBlock(at int, stream uint32, last bool) {
	o.ShrinkTable = false
	t := Headers
	flags := uint8(0)
	if last {
		flags = EndStream
	}
	for ; len(o.Frames)-at-HeaderSize > MaxFrame; t, flags = Continuation, 0 {
		AppendHeader(o.Frames[:at], t, flags, stream, MaxFrame)
		at += HeaderSize + MaxFrame
		o.Frames = slices.Insert(o.Frames, at, make([]byte, HeaderSize)...)
	}
	AppendHeader(o.Frames[:at], t, flags|EndHeaders, stream, len(o.Frames)-at-HeaderSize)
}

func cutLine(text []byte) (line, rest []byte) {
	end := bytes.IndexByte(text, '\n')
	return text[:end-1], text[end+1:]
}

// cutField splits a field line into its name and value. The name is appended to buf in lower case.
func cutField(buf, line []byte) (name, value []byte) {
	colon := bytes.IndexByte(line, ':')
	name = append(buf, line[:colon]...)
	for i, c := range name {
		if 'A' <= c && c <= 'Z' {
			name[i] = c - 'A' + 'a'
		}
	}
	return name, line[min(colon+len(": "), len(line)):]
}
