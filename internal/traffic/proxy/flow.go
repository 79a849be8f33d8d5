package proxy

import (
	"errors"

	"roost/internal/traffic/h1"
	"roost/internal/traffic/redirect"
)

// Flow forwards a body. It takes it out of the framing in which it came, and writes it in that in which it goes on.
// Framing is never copied, so both sides see the same body.
type Flow struct {
	Body  h1.Body
	Limit int64 // of Bytes; 0: none
	Bytes int64 // so far, without framing

	Stream   redirect.Stream // the message boundaries, after Exchange.FollowStream
	Chunked  bool            // it is written in chunks, and not as plain bytes
	Stopping bool            // Next forwards no further part of a message after a boundary

	trailers bool    // the last chunk was written; trailer fields may follow
	metadata bool    // the trailers are those of a gRPC response, whose names mean nothing to HTTP
	report   *report // for load reports in trailers; nil: they are like other fields
}

// ErrTooLarge is the error of Next for a body over the limit.
var ErrTooLarge = errors.New("body is over the limit")

// Next appends to dst what follows from in, the next bytes of the body. What it doesn't use must be passed again with
// more. Errors are an h1.Reason or ErrTooLarge; after one every call fails.
func (f *Flow) Next(dst, in []byte) (out []byte, used int, err error) {
	if f.overLimit() {
		return dst, 0, ErrTooLarge // nobody knows where the body ends, so nothing after it may be read
	}
	for !f.Body.Done() {
		ev, n, payload, err := f.Body.Next(in[used:])
		if err != nil {
			return dst, used, err
		}
		switch ev {
		case h1.NeedMore:
			return dst, used + n, nil
		case h1.Data:
			stop := false
			if f.Stream.Kind != redirect.NoStream {
				payload, stop = f.scan(payload)
			}
			if f.Bytes += int64(len(payload)); f.overLimit() {
				return dst, used, ErrTooLarge
			}
			if f.Chunked && len(payload) > 0 {
				dst = append(append(h1.AppendChunk(dst, len(payload)), payload...), "\r\n"...)
			} else {
				dst = append(dst, payload...)
			}
			if stop {
				return dst, len(in), nil
			}
		case h1.TrailerField:
			dst = f.appendTrailer(dst, in[used:])
		case h1.End:
			dst = f.appendEnd(dst)
		}
		used += n
	}
	return dst, used, nil
}

// scan returns the part of a stream's payload to forward. stop: the rest was dropped, and the caller of Next must end the response.
func (f *Flow) scan(payload []byte) (_ []byte, stop bool) {
	boundary := f.Stream.Scan(payload)
	if !f.Stopping || boundary < 0 || boundary == len(payload) {
		return payload, false
	}
	f.Stream.Rewind()
	return payload[:boundary], true
}

// RawPrefix returns how many of the first bytes of in can be forwarded unchanged. After that, call Skip.
func (f *Flow) RawPrefix(in []byte) int {
	if n := f.Raw(); n >= 0 && n < int64(len(in)) {
		return int(n)
	}
	return len(in)
}

// Raw returns how many of the next bytes can be forwarded unread; -1: all until the connection ends.
func (f *Flow) Raw() int64 {
	if f.Chunked || f.Stream.Kind != redirect.NoStream || f.Limit > 0 && f.Body.Framing != h1.ByLength {
		return 0
	}
	return f.Body.Raw()
}

// Skip counts n bytes that were forwarded unchanged.
func (f *Flow) Skip(n int64) {
	f.Body.Skip(n)
	f.Bytes += n
}

func (f *Flow) overLimit() bool { return f.Limit > 0 && f.Bytes > f.Limit }

// appendTrailer appends a trailer field, if it may be forwarded (RFC 9110, 6.5.1). A load report is kept for us.
func (f *Flow) appendTrailer(dst, in []byte) []byte {
	name, value := in[f.Body.Field.Name.Off:f.Body.Field.Name.End], in[f.Body.Field.Value.Off:f.Body.Field.Value.End]
	switch id := f.Body.Field.ID; {
	case f.report != nil && loadFields.Has(id):
		f.report.add(id, string(value))
		return dst
	case !f.Chunked: // chunks alone have a place for it
		return dst
	case f.metadata && !hopByHop.Has(id):
	case !h1.TrailerAllowed(string(name), id):
		return dst
	}
	if !f.trailers {
		dst = h1.AppendLastChunk(dst)
		f.trailers = true
	}
	dst = append(append(dst, name...), ": "...)
	return append(append(dst, value...), "\r\n"...)
}

func (f *Flow) appendEnd(dst []byte) []byte {
	if !f.Chunked {
		return dst
	}
	if !f.trailers {
		dst = h1.AppendLastChunk(dst)
	}
	return append(dst, "\r\n"...)
}
