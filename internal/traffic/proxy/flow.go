package proxy

import (
	"errors"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/protocol/redirect"
)

// Flow forwards a body. It decodes the incoming framing and writes the outgoing framing. Framing is
// never copied, so both sides see the same body.
type Flow struct {
	Body  h1.Body
	Limit int64 // maximum for Bytes; 0 for no limit
	Bytes int64 // payload bytes so far, excluding framing

	Stream   redirect.Stream // tracks message boundaries after Exchange.FollowStream
	Chunked  bool            // the output uses chunked encoding
	Stopping bool            // Next stops forwarding at the next message boundary

	status     core.GRPCStatus // from the grpc-status field of a gRPC response
	trailers   bool            // the last chunk was written; trailer fields may follow
	metadata   bool            // the trailers are gRPC metadata, whose names have no HTTP meaning
	noTrailers bool            // trailer fields are dropped
	searching  bool            // the payload may issue a key; see Exchange.searchBody
	response   *Exchange       // set for a response; receives issued keys, and load reports from trailers
}

// ErrTooLarge is returned by Next when the body exceeds the limit.
var ErrTooLarge = errors.New("body is over the limit")

// Next processes in, the next bytes of the body, and appends the output to dst. The caller must
// pass any unused bytes again, together with more input. The error is an h1.Reason or ErrTooLarge.
// After an error, every call fails.
func (f *Flow) Next(dst, in []byte) (out []byte, used int, err error) {
	if f.overLimit() {
		return dst, 0, ErrTooLarge // the end of the body is unknown, so no further input may be read
	}
	for !f.Body.Done() {
		ev, n, payload, err := f.Body.Next(in[used:])
		if err != nil {
			return dst, used, err
		}
		if f.searching {
			f.response.searchBody(payload)
		}
		switch ev {
		case h1.NeedMore:
			return dst, used + n, nil
		case h1.Data:
			stop := false
			if f.Stream.Kind != redirect.NoStream {
				payload, stop = f.scan(payload)
			}
			f.Bytes += int64(len(payload))
			if f.overLimit() {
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

// scan returns the part of a stream's payload to forward. If stop is true, the rest was dropped,
// and the caller of Next must end the response.
func (f *Flow) scan(payload []byte) (_ []byte, stop bool) {
	boundary := f.Stream.Scan(payload)
	if !f.Stopping || boundary < 0 || boundary == len(payload) {
		return payload, false
	}
	f.Stream.Rewind()
	return payload[:boundary], true
}

// RawPrefix returns the length of the prefix of in that can be forwarded unchanged. Call Skip after
// forwarding it.
func (f *Flow) RawPrefix(in []byte) int {
	if n := f.Raw(); n >= 0 && n < int64(len(in)) {
		return int(n)
	}
	return len(in)
}

// Raw returns the number of upcoming bytes that can be forwarded without parsing, or -1 for all
// bytes until the connection closes.
func (f *Flow) Raw() int64 {
	if f.Chunked || f.searching || f.Stream.Kind != redirect.NoStream || (f.Limit > 0 && f.Body.Framing != h1.ByLength) {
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

// appendTrailer appends a trailer field if it may be forwarded (RFC 9110, 6.5.1). A load report is
// recorded instead of forwarded.
func (f *Flow) appendTrailer(dst, in []byte) []byte {
	name := in[f.Body.Field.Name.Off:f.Body.Field.Name.End]
	value := in[f.Body.Field.Value.Off:f.Body.Field.Value.End]
	if f.metadata && len(name) == len(grpcStatusField) && equalFold(string(name), grpcStatusField) {
		f.status = parseGRPCStatus(value)
	}
	switch id := f.Body.Field.ID; {
	case f.response != nil && loadFields.Has(id):
		f.response.report.add(id, string(value))
		return dst
	case !f.Chunked || f.noTrailers: // only chunked encoding can carry trailers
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
