package redirect

// StreamKind is the format of a response body that may never end.
type StreamKind uint8

const (
	NoStream      StreamKind = iota
	Events                   // text/event-stream
	EncodedEvents            // compressed text/event-stream; event boundaries are unknown
	GRPC                     // length-prefixed messages
)

// Stream tracks the message boundaries of a response body. A Stream with only Kind set is at the
// start of the body.
type Stream struct {
	Kind     StreamKind
	Messages uint8 // number of gRPC messages begun; saturates at 255

	line    lineState
	inEvent bool // the current event has a field

	prefix uint8  // bytes read of a gRPC message's prefix
	left   uint32 // the length parsed so far; after the prefix, the remaining bytes
}

type lineState uint8

const (
	lineStart lineState = iota
	afterCR             // after a CR; a following LF is part of the same line ending
	inLine
)

// grpcPrefix is the size of the flag and the length before a gRPC message.
const grpcPrefix = 5

// Between reports whether the body is between messages. It is also true if the boundaries are
// unknown.
func (s *Stream) Between() bool { return !s.inEvent && s.line != inLine && s.prefix == 0 }

// Scan consumes the next bytes of the body. It returns the offset of the last message boundary in
// b, from 0 to len(b), or -1 if there is none.
func (s *Stream) Scan(b []byte) (boundary int) {
	boundary = -1
	if s.Between() {
		boundary = 0
	}
	for i := 0; i < len(b); {
		switch s.Kind {
		case Events:
			i += s.scanLine(b[i:])
		case GRPC:
			i += s.scanMessage(b[i:])
		default:
			i = len(b)
		}
		if s.Between() {
			boundary = i
		}
	}
	return boundary
}

// Rewind returns to the boundary that Scan reported. The caller drops the bytes after it.
func (s *Stream) Rewind() { *s = Stream{Kind: s.Kind, Messages: s.Messages} }

// scanLine consumes b up to the end of a line. An empty line ends an event, and a comment does not
// begin one (WHATWG HTML, 9.2.6).
func (s *Stream) scanLine(b []byte) (n int) {
	if s.line != inLine {
		switch {
		case b[0] == '\n' && s.line == afterCR:
		case b[0] == '\n' || b[0] == '\r':
			s.inEvent = false
		case b[0] != ':':
			s.inEvent = true
		}
	}
	for i, c := range b {
		switch c {
		case '\n':
			s.line = lineStart
			return i + 1
		case '\r':
			s.line = afterCR
			return i + 1
		}
	}
	s.line = inLine
	return len(b)
}

// scanMessage consumes one byte of a gRPC message's prefix, or as much of its payload as b has.
func (s *Stream) scanMessage(b []byte) (n int) {
	switch s.prefix {
	case 0:
		s.Messages = max(s.Messages, s.Messages+1)
		s.prefix = 1
		n = 1
	case grpcPrefix:
		n = int(min(int64(len(b)), int64(s.left)))
		s.left -= uint32(n)
	default:
		s.prefix = s.prefix + 1
		s.left = s.left<<8 | uint32(b[0])
		n = 1
	}
	if s.prefix == grpcPrefix && s.left == 0 {
		s.prefix = 0
	}
	return n
}
