package roost

import "time"

// Route is a rule, compiled: a match, and how to find the key in what matched. It is data, not code, so that a snapshot
// can be compared, printed and explained. Package route compiles and runs it.
type Route struct {
	Name      string
	Pool      PoolRef
	PoolID    PoolID
	Match     Match
	Keys      []KeyProgram // tried in order; the first that yields a key wins
	OnMissing OnMissing
	Port      string    // of the nodes, by name; "": their own address
	Redirect  *Redirect // nil: a client whose group moves is closed

	DefaultKey bool // it is for an announced service that names no key
}

// Reads reports whether a key of the route has a part from that source.
func (r *Route) Reads(from KeySource) bool {
	for i := range r.Keys {
		for j := range r.Keys[i].Ops {
			if r.Keys[i].Ops[j].From == from {
				return true
			}
		}
	}
	return false
}

// ReadsMessage reports whether a key of the route may be in a client's first message.
func (r *Route) ReadsMessage() bool { return r.Reads(FromMQTT) || r.Reads(FromJSON) }

// Match selects requests. Every part that is set must hold.
type Match struct {
	Host    string   // exact, or "*.example.com"; "" any. Compared without port and case
	Hosts   []string // further ones, beside Host: one of all must be the request's. None when Host is ""
	Path    []Segment
	Text    string   // the path pattern as written; "" any path
	Methods []string // case-sensitive (RFC 9110, 9.1); none: any. GET takes HEAD too
	Fields  []FieldMatch
}

// HostCount is how many hosts a match names; 0: it takes any.
func (m *Match) HostCount() int {
	if m.Host == "" {
		return 0
	}
	return 1 + len(m.Hosts)
}

// HostAt returns the i-th host that a match names.
func (m *Match) HostAt(i int) string {
	if i == 0 {
		return m.Host
	}
	return m.Hosts[i-1]
}

// FieldMatch asks for a request field.
type FieldMatch struct {
	Want  int    // slot in Request.Want
	Name  string // lower case
	Exact string // "" means: present
}

// Segment is one part of a path pattern, between slashes.
type Segment struct {
	Literal string // normalised; set when Capture is -1
	Capture int    // slot in Request.Captures, or -1
	Name    string // the capture's name
	Rest    bool   // only the last. {name...}: the rest of the path, slashes included; * when Capture is -1: the path before it, too
}

// OnMissing says what to do with a request that has no key.
type OnMissing uint8

const (
	MissingBalance  OnMissing = iota // the better of two nodes
	MissingReject                    // 400 key_missing
	MissingClientIP                  // the client's address is the key
)

func (o OnMissing) String() string {
	switch o {
	case MissingReject:
		return "reject"
	case MissingClientIP:
		return "client_ip"
	}
	return "balance"
}

// MaxKey bounds a key's bytes; what is longer is cut there. Equal requests still come together, and a scratch buffer of
// this size never grows. Names of tenants, functions and rooms are far shorter.
const MaxKey = 4096

// MaxFirst bounds how many of a raw connection's first bytes a key may look at: they are waited for and held.
const MaxFirst = 4096

// MaxMessage is the same for a CONNECT of MQTT and for JSON. Either may be longer, if its key is within so many bytes.
const MaxMessage = 64 << 10

// KeyProgram yields a key or nothing: the values of its parts one after another. A part without a value: no key.
type KeyProgram struct {
	Ops    []KeyOp
	Regexp Matcher // over the parts' text; nil: all of it. Else its first group, or the whole match when it has none
	Text   string  // as written
	Lookup *Lookup // of what the above yield; nil: that is the key
}

// Unverified tells that the key rests on a JWT whose signature nobody checks: the client may claim what it likes.
func (p *KeyProgram) Unverified() bool {
	for i := range p.Ops {
		if p.Ops[i].From == FromJWT && p.Ops[i].Verify == nil {
			return true
		}
	}
	return false
}

// KeySource is where a part of a key comes from.
type KeySource uint8

const (
	FromLiteral KeySource = iota // Name is the text
	FromPath                     // the whole path
	FromCapture                  // Index: the capture
	FromSegment                  // Index: path segment, 0-based; negative counts from the end
	FromHost                     // without port, lower case
	FromMethod
	FromQuery    // Name: the parameter
	FromField    // Index: slot in Request.Want
	FromCookie   // Index: slot of "cookie"; Name: the cookie
	FromJWT      // Name: the claim, Token: where the token is
	FromClientIP // Request.Client, without zone
	FromSNI      // lower case
	FromCert     // Name: which of the names in the client's verified certificate, as Request.Cert has them
	FromBytes    // Request.First: from Index to End or, with End 0, up to Name, which is a delimiter
	FromProxyTLV // Index: the type, or two of them in two bytes, the second inside the first
	FromMQTT     // Request.First is a CONNECT. Index: which field; Name: the user property
	FromJSON     // Request.First is JSON. Name: the path
)

// KeyOp is one part of a key program.
type KeyOp struct {
	From   KeySource
	Index  int
	End    int // FromBytes: one behind the last
	Name   string
	Field  string // the request field whose slot Index is, lower case; "" when none is looked at
	Token  Token
	Verify Verifier // FromJWT; nil: the claim is used unverified
}

// Token says where a request carries its JWT. The field is its KeyOp's.
type Token struct {
	From KeySource // FromField, FromCookie or FromQuery
	Name string    // the cookie or parameter
}

// Matcher is a compiled regular expression, of RE2's linear time. *regexp.Regexp has this method.
type Matcher interface {
	FindSubmatchIndex(b []byte) []int
}

// Verifier checks a JWT's signature and its times at now (Unix seconds).
type Verifier interface {
	Verify(token string, now int64) bool
}

// Lookup turns what a client says, such as its serial number, into its key. It has a File or a URL.
type Lookup struct {
	File   string
	Groups map[string]string // what the file held when the configuration was read

	URL     string
	Timeout time.Duration // of one call
	Cache   time.Duration // after which an answer is asked for again
}

// Redirect says how the clients of a route are told their node. With neither Text nor Ask, in the words of their protocol.
type Redirect struct {
	Text    string        // with the placeholders {node.name}, {node.host}, {node.port}, {node.address}, {key} and {balancer}
	Ask     string        // URL of the user's callback
	Timeout time.Duration // of one call of it; 0: two seconds
	AtStart bool          // every new client is told at once, and not only when its group moves
	// Balancer is host:port at which clients reach the balancers; "": what the client has connected to.
	Balancer string
}
