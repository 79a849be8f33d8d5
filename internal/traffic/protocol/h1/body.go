package h1

import "math"

// Framing is the way in which the end of a body is determined (RFC 9112, 6.3).
type Framing uint8

const (
	NoBody Framing = iota
	ByLength
	ByChunks
	ByClose
	Tunnel // after a 101 or a successful CONNECT: unframed bytes in both directions
)

// Event is the result of Body.Next.
type Event uint8

const (
	NeedMore     Event = iota // more input is required
	Data                      // payload
	TrailerField              // Body.Field holds a trailer field, with spans relative to the input
	End                       // the message is complete
)

// Limits for a chunked body. None of them limits the payload.
const (
	// MaxTrailer is the maximum size of a request's trailer section, including the empty line.
	// Callers of Next must be able to buffer this many bytes, because a trailer line is consumed
	// whole.
	MaxTrailer       = 8 << 10
	MaxTrailerFields = 64
	// Response trailers may be as large as a head, because gRPC puts error details such as stack
	// traces there.
	MaxResponseTrailer       = 64 << 10
	MaxResponseTrailerFields = 255

	// maxChunkExt limits the size of one chunk's extensions. No known use needs more than the
	// length of a signature.
	maxChunkExt = 256
	// maxExtAhead limits how far the total size of extensions may exceed the payload declared so
	// far. One-byte chunks with long extensions would cost much work while forwarding little (as in
	// CVE-2023-39326).
	maxExtAhead = 4 << 10

	maxSizeDigits = 16
)

// Body parses a message body. The zero Body is an empty body.
type Body struct {
	Field   Field // set by the last TrailerField event
	Framing Framing

	response     bool
	part         part
	reason       Reason // why the body was rejected, or 0
	digits       uint8  // digits read of the current chunk size
	fields       uint8  // trailer fields seen
	trailerBytes int32  // bytes of complete trailer lines
	ext          int32  // extension bytes of the current chunk
	extAhead     int32  // bytes by which extensions exceed payload
	left         int64  // payload bytes left in the body or the current chunk
	reader       lineReader
}

// part is the parser's position within a chunked body.
type part uint8

const (
	inSize     part = iota // a digit of a chunk size, or the byte after the digits
	inBlank                // white space after a chunk size
	inExt                  // a chunk extension
	sizeLF                 // the end of the size line
	inData                 // payload
	dataCR                 // the CR after payload
	dataLF                 // the LF after payload
	inTrailers             // a trailer line or the last line
	ended
)

// RequestBody returns a Body with the framing that a request head declares. If the head declares
// none, the body is empty.
func RequestBody(h *Head) Body {
	switch {
	case h.Chunked:
		return Body{Framing: ByChunks}
	case h.Length >= 0:
		return Body{Framing: ByLength, left: h.Length}
	}
	return Body{}
}

// ResponseBody returns a Body with the framing that a response head declares. method is the
// request's method; a response to HEAD has no body, regardless of its fields. Interim (1xx)
// responses other than 101 have no body either.
func ResponseBody(h *Head, method Method) Body {
	switch {
	case h.Status == 101, method == CONNECT && h.Status/100 == 2:
		return Body{Framing: Tunnel}
	case method == HEAD, h.Status < 200, h.Status == 204, h.Status == 304:
		return Body{}
	case !h.Chunked && h.Length < 0:
		return Body{Framing: ByClose}
	}
	b := RequestBody(h)
	b.response = true
	return b
}

// Next parses the next piece of in, and consumes in[:used]. For a Data event, payload is a
// non-empty part of those bytes. Call Next until it returns NeedMore or End. After NeedMore, pass
// any unconsumed bytes again, followed by more input. After End, Next consumes nothing, because the
// following bytes are not part of the body.
//
// The error is a Reason, and later calls return it again.
func (b *Body) Next(in []byte) (ev Event, used int, payload []byte, err error) {
	switch {
	case b.Done():
		return End, 0, nil, nil
	case b.reason != 0:
		return NeedMore, 0, nil, b.reason
	case b.Framing == ByChunks:
		ev, used, payload, b.reason = b.chunks(in)
		if b.reason != 0 {
			return NeedMore, used, nil, b.reason
		}
		return ev, used, payload, nil
	case len(in) == 0:
		return NeedMore, 0, nil, nil
	}
	if b.Framing == ByLength {
		in = in[:min(int64(len(in)), b.left)]
		b.left -= int64(len(in))
	}
	return Data, len(in), in, nil
}

// chunks parses a chunked body (RFC 9112, 7.1) up to the next event.
func (b *Body) chunks(in []byte) (Event, int, []byte, Reason) {
	i := 0
	for ; i < len(in) && b.part != inTrailers; i++ {
		if b.part == inData {
			n := int(min(int64(len(in)-i), b.left))
			b.Skip(int64(n))
			return Data, i + n, in[i : i+n], 0
		}
		if r := b.framingByte(in[i]); r != 0 {
			return NeedMore, i, nil, r
		}
	}
	if b.part != inTrailers {
		return NeedMore, i, nil, 0
	}
	return b.trailerLine(in, i)
}

// framingByte processes one byte of chunk framing.
func (b *Body) framingByte(c byte) Reason {
	switch b.part {
	case inSize:
		if class[c]&isHex != 0 {
			return b.sizeDigit(c)
		}
		if b.digits == 0 {
			return ErrChunkSizeInvalid
		}
		switch c {
		case '\r':
			b.part = sizeLF
		case '\n':
			return ErrBareLF
		case ' ', '\t':
			b.part = inBlank
			return b.countExtension()
		case ';':
			b.part = inExt
			return b.countExtension()
		default:
			return ErrChunkSizeInvalid
		}
	case inBlank:
		// White space must be accepted before an extension (RFC 9112, 7.1.1). Some programs also
		// pad the size with it and send no extension. No other bytes are allowed here, so all
		// parsers that accept the line find the same size.
		switch c {
		case '\r':
			b.part = sizeLF
			return 0
		case '\n':
			return ErrBareLF
		case ';':
			b.part = inExt
		case ' ', '\t':
		default:
			return ErrChunkSizeInvalid
		}
		return b.countExtension()
	case inExt: // extensions are ignored, but must contain nothing that a parser could take for a line end
		switch {
		case c == '\r':
			b.part = sizeLF
		case c == '\n':
			return ErrBareLF
		case !isText(c):
			return ErrChunkExtensionInvalid
		default:
			return b.countExtension()
		}
	case sizeLF:
		if c != '\n' {
			return ErrBareCR
		}
		b.extAhead = int32(max(0, int64(b.extAhead+b.ext)-b.left))
		b.part = inData
		if b.left == 0 {
			b.part = inTrailers
		}
	case dataCR:
		if c != '\r' {
			return ErrChunkEndMissing
		}
		b.part = dataLF
	case dataLF:
		if c != '\n' {
			return ErrChunkEndMissing
		}
		b.part = inSize
		b.digits = 0
		b.ext = 0
	}
	return 0
}

// sizeDigit adds a hexadecimal digit to the chunk size.
func (b *Body) sizeDigit(c byte) Reason {
	if b.digits == maxSizeDigits {
		return ErrChunkSizeInvalid
	}
	if b.left > math.MaxInt64>>4 {
		return ErrChunkSizeTooLarge
	}
	v := c - '0'
	if v > 9 {
		v = (c | 0x20) - 'a' + 10
	}
	b.left = b.left<<4 | int64(v)
	b.digits++
	return 0
}

// countExtension counts a byte of chunk extension.
func (b *Body) countExtension() Reason {
	b.ext++
	if b.ext > maxChunkExt || b.extAhead+b.ext > maxExtAhead {
		return ErrChunkExtensionTooLong
	}
	return 0
}

// trailerLine parses the line of the trailer section that begins at in[i:].
func (b *Body) trailerLine(in []byte, i int) (Event, int, []byte, Reason) {
	maxBytes := MaxTrailer
	maxFields := uint8(MaxTrailerFields)
	if b.response {
		maxBytes = MaxResponseTrailer
		maxFields = MaxResponseTrailerFields
	}
	room := maxBytes - int(b.trailerBytes)
	line := in[i:min(len(in), i+room)]
	if b.reader.scan > len(line) {
		return NeedMore, i, nil, 0 // the caller did not pass the unconsumed bytes again
	}
	f, used, r := b.reader.read(line, uint32(i))
	switch {
	case r != 0:
		return NeedMore, i, nil, r
	case used == 0 && len(line) == room:
		return NeedMore, i, nil, ErrTrailerTooLarge
	case used == 0:
		return NeedMore, i, nil, 0
	case f.Name.Len() == 0:
		b.part = ended
		return End, i + used, nil, 0
	case b.fields == maxFields:
		return NeedMore, i, nil, ErrTooManyFields
	}
	b.fields++
	b.trailerBytes += int32(used)
	b.Field = f
	return TrailerField, i + used, nil, 0
}

// Raw returns the number of upcoming bytes that are pure payload and may be forwarded without
// parsing. It returns -1 if there is no limit (ByClose, Tunnel).
func (b *Body) Raw() int64 {
	switch {
	case b.reason != 0 || b.part == ended:
		return 0
	case b.Framing == ByClose || b.Framing == Tunnel:
		return -1
	case b.Framing == ByLength || (b.Framing == ByChunks && b.part == inData):
		return b.left
	}
	return 0
}

// Skip records that n of the bytes reported by Raw were forwarded.
func (b *Body) Skip(n int64) {
	if raw := b.Raw(); n < 0 || (raw >= 0 && n > raw) {
		panic("h1: Skip past the end of the payload")
	}
	switch b.Framing {
	case ByLength:
		b.left -= n
	case ByChunks:
		b.left -= n
		if b.left == 0 && b.part == inData {
			b.part = dataCR
		}
	}
}

// Done reports whether the body's end was reached.
func (b *Body) Done() bool {
	return b.Framing == NoBody || b.part == ended || (b.Framing == ByLength && b.left == 0)
}

// EOF handles the end of the input. It returns nil if that ends the body (ByClose, Tunnel) or the
// body is already complete. Otherwise it returns the earlier error, if there was one, or
// ErrTruncated.
func (b *Body) EOF() error {
	switch {
	case b.reason != 0:
		return b.reason
	case b.Framing == ByClose || b.Framing == Tunnel:
		b.part = ended
	case !b.Done():
		b.reason = ErrTruncated
		return b.reason
	}
	return nil
}
