package proxy

import (
	"encoding/binary"
	"encoding/hex"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/protocol/h1"
)

// Trace flags of W3C Trace Context, level 2. Other flags are not forwarded.
const (
	flagSampled  = 1
	flagRandomID = 2
)

// Traces reports whether the engine must call BeginTrace after Accept.
func (x *Exchange) Traces() bool { return x.listener.Settings.Trace }

// BeginTrace continues the client's trace, or starts a new one at the listener's sampling rate. If
// the exchange is sampled, BeginTrace sets Trace, and each node gets a traceparent with the span of
// its attempt. Otherwise nodes get the client's fields unchanged.
func (x *Exchange) BeginTrace(random func() uint64) {
	parent, ok := x.incomingTrace()
	if !ok {
		if float64(random()>>11) >= x.listener.Settings.TraceSample*(1<<53) {
			return
		}
		parent = traceparent{flags: flagSampled}
		binary.BigEndian.PutUint64(parent.trace[:8], random())
		binary.BigEndian.PutUint64(parent.trace[8:], max(random(), 1))
		x.dropFields("tracestate") // belongs to another trace
	}
	x.Record.TraceID = parent.trace
	if parent.flags&flagSampled == 0 {
		return
	}
	x.dropFields("traceparent")
	if x.useExtras().trace == nil {
		x.extras.trace = new(core.Trace)
	}
	x.Trace = x.extras.trace
	x.own.traced = true
	*x.Trace = core.Trace{Parent: parent.span, Span: newSpanID(random), Flags: parent.flags & (flagSampled | flagRandomID)}
	for i := range x.Trace.Attempts {
		x.Trace.Attempts[i].Span = newSpanID(random)
	}
}

func newSpanID(random func() uint64) (id core.SpanID) {
	binary.BigEndian.PutUint64(id[:], max(random(), 1))
	return id
}

// incomingTrace parses the request's traceparent. Duplicate fields are treated as missing.
func (x *Exchange) incomingTrace() (p traceparent, ok bool) {
	seen := false
	for i := range x.head.Fields {
		if f := &x.head.Fields[i]; equalFold(f.Name.In(x.text), "traceparent") {
			if seen {
				return traceparent{}, false
			}
			p, ok = parseTraceparent(f.Value.In(x.text))
			seen = true
		}
	}
	return p, ok
}

func (x *Exchange) dropFields(name string) {
	for i := range x.head.Fields {
		if f := &x.head.Fields[i]; equalFold(f.Name.In(x.text), name) {
			f.ID = h1.Dropped
		}
	}
}

// attemptSpan returns the span of the current attempt.
func (x *Exchange) attemptSpan() *core.AttemptSpan {
	return &x.Trace.Attempts[min(x.Attempt.Try, core.MaxTries-1)]
}

func (x *Exchange) beginAttemptSpan(now mono.Time) {
	a := &x.Attempt
	span := x.attemptSpan()
	*span = core.AttemptSpan{Span: span.Span, Node: a.ID, Addr: a.Addr, Why: a.Why, Start: now}
	x.Trace.Key = a.Key
}

func (x *Exchange) endAttemptSpan(fault core.Fault, now mono.Time) {
	span := x.attemptSpan()
	span.End = now
	span.Status = x.status
	span.Fault = fault
	if x.status != 0 { // otherwise ResBody may belong to an earlier attempt
		span.GRPC = x.ResBody.status
	}
}

func (x *Exchange) appendTraceparent(dst []byte, parent core.SpanID, flags byte) []byte {
	dst = hex.AppendEncode(append(dst, "traceparent: 00-"...), x.Record.TraceID[:])
	dst = hex.AppendEncode(append(dst, '-'), parent[:])
	return append(dst, '-', '0', '0'+flags, '\r', '\n')
}

type traceparent struct {
	trace core.TraceID
	span  core.SpanID
	flags byte
}

// parseTraceparent parses VERSION-TRACE-SPAN-FLAGS (W3C Trace Context, 3.2). Later versions may add
// fields after another dash.
func parseTraceparent(s string) (p traceparent, ok bool) {
	const length = 55
	var version, flags [1]byte
	ok = len(s) >= length && s[2] == '-' && s[35] == '-' && s[52] == '-' &&
		lowerHex(version[:], s) && lowerHex(p.trace[:], s[3:]) && lowerHex(p.span[:], s[36:]) && lowerHex(flags[:], s[53:]) &&
		version[0] != 0xff && (len(s) == length || (version[0] > 0 && s[length] == '-')) &&
		p.trace != core.TraceID{} && p.span != core.SpanID{}
	p.flags = flags[0]
	return p, ok
}

// lowerHex fills dst by decoding hex digits from the start of s. Upper-case digits are invalid.
func lowerHex(dst []byte, s string) bool {
	for i := range 2 * len(dst) {
		digit := s[i] - '0'
		if digit > 9 {
			if digit = s[i] - 'a'; digit > 5 {
				return false
			}
			digit += 10
		}
		dst[i/2] = dst[i/2]<<4 | digit
	}
	return true
}
