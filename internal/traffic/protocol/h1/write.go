package h1

import (
	"strconv"
	"unicode/utf8"
)

// AppendChunk appends the size line for a chunk of n bytes. The caller then appends the payload and
// a CRLF. n must be positive, because an empty chunk would end the body and make a truncated
// message look complete.
func AppendChunk(dst []byte, n int) []byte {
	if n <= 0 {
		panic("h1: chunk without payload")
	}
	dst = strconv.AppendInt(dst, int64(n), 16)
	return append(dst, '\r', '\n')
}

// AppendLastChunk appends "0\r\n". The caller then appends any trailer fields and an empty line.
func AppendLastChunk(dst []byte) []byte { return append(dst, "0\r\n"...) }

// AppendField appends a field line without validating it. name and value must come from a parsed
// head or from Roost itself.
func AppendField(dst []byte, name, value string) []byte {
	dst = append(dst, name...)
	dst = append(dst, ": "...)
	dst = append(dst, value...)
	return append(dst, '\r', '\n')
}

// Lines copies unchanged field lines from one head. It copies adjacent lines together, which
// usually covers most of the head at once. Text is the input that the head was parsed from,
// including its last line ending. Call Flush before appending anything else, and at the end.
type Lines struct {
	Text     string
	from, to uint32 // range of Text that is waiting to be copied
}

// Append appends a field line, with a colon and one space between name and value.
func (l *Lines) Append(dst []byte, f *Field) []byte {
	colon := f.Name.End
	end := f.Value.End
	if f.Value.Off != colon+2 || l.Text[colon+1] != ' ' || l.Text[end] != '\r' {
		return AppendField(l.Flush(dst), f.Name.In(l.Text), f.Value.In(l.Text))
	}
	if f.Name.Off != l.to {
		dst = l.Flush(dst)
		l.from = f.Name.Off
	}
	l.to = end + 2
	return dst
}

// Flush appends the lines that Append has deferred.
func (l *Lines) Flush(dst []byte) []byte {
	dst = append(dst, l.Text[l.from:l.to]...)
	l.from = l.to
	return dst
}

// AppendEscaped appends the request head h, which was parsed from b. It percent-encodes the UTF-8
// in the target, as browsers do (RFC 3987, 3.1). Raw UTF-8 is ambiguous, because a node that
// decodes Latin-1 treats the bytes 0x85 and 0xA0 as spaces.
func AppendEscaped(dst, b []byte, h *Head) []byte {
	const digits = "0123456789ABCDEF"
	dst = append(dst, b[:h.Target.Off]...)
	for _, c := range b[h.Target.Off:h.Target.End] {
		if c < utf8.RuneSelf {
			dst = append(dst, c)
		} else {
			dst = append(dst, '%', digits[c>>4], digits[c&0xf])
		}
	}
	return append(dst, b[h.Target.End:h.Size]...)
}
