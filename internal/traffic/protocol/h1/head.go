package h1

// Span is the range [Off, End) of the parsed bytes.
type Span struct{ Off, End uint32 }

// Len returns the length of the span in bytes.
func (s Span) Len() int { return int(s.End - s.Off) }

// In returns the span's part of text, which must start at the same byte as the parsed input.
func (s Span) In(text string) string { return text[s.Off:s.End] }

// Kind distinguishes requests from responses.
type Kind uint8

const (
	Request Kind = iota
	Response
)

// Method identifies the request methods that affect framing or retries. All others are MethodOther.
type Method uint8

const (
	MethodOther Method = iota
	GET
	HEAD
	POST
	PUT
	DELETE
	OPTIONS
	TRACE
	PATCH
	CONNECT
)

// Form is the form of a request target (RFC 9112, 3.2).
type Form uint8

const (
	OriginForm    Form = iota // /path?query
	AbsoluteForm              // http://authority/path
	AuthorityForm             // host:port, for CONNECT
	AsteriskForm              // *, for OPTIONS
)

// FieldID identifies the header fields that a proxy must recognize.
type FieldID uint8

const (
	Other FieldID = iota
	Connection
	ContentLength
	ContentType
	Cookie
	Date
	EarlyData
	EndpointLoadMetrics
	Expect
	Forwarded
	FXLBWait
	Host
	HTTP2Settings
	KeepAlive
	MaxForwards
	ProxyAuthenticate
	ProxyAuthorization
	ProxyConnection
	RetryAfter
	TE
	Trailer
	TransferEncoding
	Upgrade
	Via
	XForwardedFor
	XForwardedHost
	XForwardedProto
	RoostRelay
	LoadMetricsBin
	LoadMetricsJSON
)

// Dropped is never produced by the parser. A proxy assigns it to fields that it does not forward.
const Dropped FieldID = 63

// FieldSet is a bit set of FieldIDs, in which bit i represents the ID i. The bit for [Other] has no
// meaning.
type FieldSet uint64

// Has reports whether the set contains id.
func (s FieldSet) Has(id FieldID) bool { return s>>id&1 != 0 }

const _ = uint(Dropped - 1 - LoadMetricsJSON) // compile-time check that the last ID is below Dropped

// Field is one field line. Value has no white space around it.
type Field struct {
	Name, Value Span
	ID          FieldID
}

// Head is a parsed message head. Spans are offsets into the bytes that were parsed, so a Head holds
// no buffer.
type Head struct {
	Kind   Kind
	Minor  uint8 // minor version of HTTP/1.x; anything higher than 1 is treated as 1
	Method Method
	Form   Form
	Status uint16 // responses only
	// RawUTF8 is set if Target contains non-ASCII characters. The head must be escaped before it is
	// forwarded; see AppendEscaped.
	RawUTF8 bool
	Size    int // size of the head in bytes, including the empty line

	MethodName Span
	Target     Span // as sent
	Authority  Span // empty except for AbsoluteForm and AuthorityForm targets
	Scheme     Span // empty except for AbsoluteForm targets
	// Origin is the path and query of the target. It is "*" for AsteriskForm and empty for
	// AuthorityForm. If an AbsoluteForm target has an empty path, Origin is empty or begins with
	// '?', and a '/' must be prepended when forwarding it.
	Origin Span
	Reason Span // responses only

	Fields []Field // in order; the slice is reused by the next parse

	// Values derived from the fields during parsing.
	Seen        FieldSet // the IDs of Fields
	Host        Span     // value of the only Host field
	Length      int64    // Content-Length; -1 when absent
	HasHost     bool
	Chunked     bool                 // Transfer-Encoding: chunked
	Close       bool                 // Connection: close, or the bytes after this message cannot be trusted
	KeepAlive   bool                 // Connection: keep-alive
	Upgrade     Span                 // value of Upgrade when Connection lists upgrade; else empty
	Expect100   bool                 // Expect: 100-continue
	TETrailers  bool                 // TE: trailers
	NOptions    uint8                // number of names in ConnOptions
	ConnOptions [MaxConnOptions]Span // other names in Connection, whose fields are hop-by-hop
}

// MaxConnOptions limits the names that Connection may list besides close, keep-alive and upgrade. A
// message with more is rejected, because no legitimate sender needs them and each costs a
// comparison per field.
const MaxConnOptions = 8
