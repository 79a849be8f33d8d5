package roost

import "net/netip"

// MaxWant is how many request fields the routes of one listener may look at together.
const MaxWant = 16

// MaxCaptures is how many captures one path pattern may have.
const MaxCaptures = 8

// Request is what routes and keys look at. Its strings are views into an engine's buffer and die with the call that
// got them; whoever keeps one copies it.
type Request struct {
	Method, Scheme string
	Host           string // authority, lower case not assumed; without the port it is Hostname
	Target         string // raw request target, origin or asterisk form
	SNI            string
	Path           string // set by route.Match: the target's path with only unreserved octets decoded
	Query          string // set by route.Match: raw, without '?'
	Want           [MaxWant]string
	Has            uint16              // bit i: Want[i] is present
	Captures       [MaxCaptures]string // set by route.Match for the route it returns
	Client         netip.Addr          // after the trust setting was applied
	Cert           *CertNames          // the client's certificate, when one was verified
	First          string              // what a raw connection, a body or the messages of a WebSocket began with, as far as it was read
	TLVs           string              // of the PROXY header that the connection began with, as on the wire
}

// CertNames are a verified client certificate's names.
type CertNames struct {
	CommonName string
	Orgs       []string
	OrgUnits   []string
	DNS        []string
	URIs       []string
	Emails     []string
	SPIFFE     string // trust domain and path of a valid SPIFFE ID, without spiffe://; "": it has none
}

// Key is what must stay together. Bytes alias the request view or a scratch buffer and die with them.
type Key struct {
	Hash  KeyHash // by the table's Hash; 0 until computed
	Bytes []byte
}

// ProtoTCP is Record.Proto of a raw connection. It has no method, target or status.
const ProtoTCP = "TCP"

// Record is one finished exchange, or raw connection, for the access log, metrics and events. Its strings and bytes are
// views that die with the call that hands it over.
type Record struct {
	Start      int64 // Unix nanoseconds
	Listener   ListenerID
	Route      *Route // nil: none matched
	Pool       PoolID
	Key        []byte   // nil: none
	Node       NodeID   // of the last attempt
	Via        MemberID // through which that went; "": directly
	Why        Why
	Tries      uint8 // attempts made
	Spilled    bool
	Panic      bool
	Upgraded   bool
	Aborted    bool      // the answer was broken off
	Moved      bool      // the client was sent away, to connect again
	MoveCause  MoveCause // of an open connection that was moved
	MovedTo    NodeID    // where to; "": to another balancer, or to any node
	Proto      string
	Method     string
	Host       string
	Target     string
	Client     netip.Addr
	ClientPort uint16 // 0: unknown, as when Client is from a forwarding header
	Status     uint16
	Reason     string // code of an answer of ours, "" when the node answered
	Cause      string // for operators: what went wrong, in words; "" when nothing did
	Fault      Fault  // of the last attempt
	ClosedBy   Closer // of a long connection
	BytesIn    int64  // body bytes from the client
	BytesOut   int64  // body bytes to the client
	Nanos      int64  // from the head's first byte to the answer's last
	NodeNanos  int64  // the last attempt, until its response head
	Queued     int64  // nanoseconds spent waiting for room
	Wait       int64  // nanoseconds that the call waited inside the node, as it reported (XXX-FXLB-WAIT); 0: it did not
	TraceID    TraceID
}

// Closer is the side that ended a long connection. The zero value is for other records.
type Closer uint8

const (
	ClosedByClient Closer = iota + 1
	ClosedByNode
	ClosedByRoost
)

func (c Closer) String() string { return [...]string{"none", "client", "node", "roost"}[c] }

// MoveCause is the reason why a long connection was moved. The zero value is for other records.
type MoveCause uint8

const (
	MovedByRebalance MoveCause = iota + 1 // any change of owner that has no other cause
	MovedByPin
	MovedByDrain
	MovedByKeyChange // a look_up file gives the client another group
	MovedByFailure
	MovedByRemoval
	MovedByDown // also a drain's deadline
	MovedByShutdown
)

func (c MoveCause) String() string {
	return [...]string{"none", "rebalance", "pin", "drain", "key_changed", "failure", "removed", "down", "shutdown"}[c]
}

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
