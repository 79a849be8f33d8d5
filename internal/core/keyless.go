package core

// MayLackKey reports whether requests of r may be served without a key, although it has one.
func (r *Route) MayLackKey() bool { return r.OnMissing == MissingBalance && len(r.Keys) > 0 }

// WatchesKey reports whether the requests of r that lack a key are sampled.
func (r *Route) WatchesKey() bool { return len(r.Keys) > 0 && r.OnMissing != MissingClientIP }

// Likeness is how strongly a request without a key suggests that its route's key is wrong.
type Likeness uint8

const (
	NoEvidence     Likeness = iota // health checks, crawlers and anonymous visitors have no key either
	FromClient                     // the request is of a kind that usually has the key
	RejectedCookie                 // a browser would not store the cookie that its response sets
	OtherLogin                     // it has a cookie whose name is typical of sessions
	Similar                        // a name differs from the key's by one letter, or by an X- before or an ID after it
	Respelled                      // a name differs only in letter case or separators, or is in another part of the request
)

// MaxSentName is the length of the longest name that can resemble a key's.
const MaxSentName = 48

// KeylessSample describes a request in which its route found no key. It never holds a value of the request.
type KeylessSample struct {
	Route    *Route
	Wanted   *KeyOp // the part of the key that Sent resembles; nil if there is no such name
	Likeness Likeness
	SentIn   KeySource // FromField, FromCookie or FromQuery
	SentLen  uint8
	Sent     [MaxSentName]byte
}
