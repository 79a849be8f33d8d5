package roost

// Tracing says where spans are sent.
type Tracing struct {
	Endpoint    string            // the URL that takes OTLP over HTTP; it may hold a password. "": tracing is off
	Headers     map[string]Secret // for each request to it
	ServiceName string
	Sample      float64 // the share of requests without a trace for which one begins, 0 to 1
}

// TraceID and SpanID are those of W3C Trace Context. Zero is none.
type (
	TraceID [16]byte
	SpanID  [8]byte
)

// Trace is what the spans of a sampled exchange need beside its Record.
type Trace struct {
	Parent   SpanID // the client's span; zero: the trace begins here
	Span     SpanID // of the exchange
	Flags    byte   // of traceparent
	Key      KeyHash
	Attempts [MaxTries]AttemptSpan // the first Record.Tries of them were made
}

// AttemptSpan is one attempt of a sampled exchange.
type AttemptSpan struct {
	Span       SpanID
	Node       NodeID
	Addr       string
	Start, End int64  // Unix nanoseconds; End is 0 while the attempt lasts
	Status     uint16 // the node's; 0: none came
	Why        Why
	Fault      Fault
}
