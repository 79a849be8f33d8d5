package compress

import (
	"cmp"
	"strings"
)

// Coding is a content coding (RFC 9110, 8.4.1).
type Coding uint8

const (
	Identity Coding = iota // not compressed
	Gzip
	Zstd
)

// String returns the coding's name in Content-Encoding.
func (c Coding) String() string { return [...]string{"identity", "gzip", "zstd"}[c] }

// Request holds the facts about a request that decide on compression. The zero value is a request
// without header fields.
type Request struct {
	// Weights from Accept-Encoding, in thousandths plus one. They are 0 for a name that is not listed.
	identity, gzip, zstd, other int

	ranged      bool
	noTransform bool
}

// AddField records one of the request's header fields.
func (r *Request) AddField(name, value string) {
	switch {
	case is(name, "accept-encoding"):
		r.addCodings(value)
	case is(name, "range"):
		r.ranged = true
	case is(name, "cache-control") && lists(value, "no-transform"):
		r.noTransform = true
	}
}

func (r *Request) addCodings(list string) {
	for element := range strings.SplitSeq(list, ",") {
		name, parameter, _ := strings.Cut(element, ";")
		weight := parseWeight(trim(parameter)) + 1
		switch name = trim(name); {
		case is(name, "gzip"), is(name, "x-gzip"):
			r.gzip = weight
		case is(name, "zstd"):
			r.zstd = weight
		case is(name, "identity"):
			r.identity = weight
		case name == "*":
			r.other = weight
		}
	}
}

// parseWeight returns the thousandths of a parameter such as q=0.5 (RFC 9110, 12.4.2). An invalid
// weight counts as 0, because every client can read an uncompressed response.
func parseWeight(parameter string) int {
	if parameter == "" {
		return 1000
	}
	name, value, _ := strings.Cut(parameter, "=")
	whole, fraction, _ := strings.Cut(trim(value), ".")
	if !is(trim(name), "q") || (whole != "" && whole != "0" && whole != "1") {
		return 0
	}
	weight := 0
	scale := 100
	for _, c := range []byte(fraction) {
		if c < '0' || c > '9' {
			return 0
		}
		weight += int(c-'0') * scale
		scale /= 10
	}
	if whole == "1" {
		return 1000
	}
	return weight
}

// Coding returns the coding that the client prefers. zstd wins a tie, because it takes less time,
// unless the body is streamed: pieces may then be small, and only gzip's refer to earlier ones.
func (r *Request) Coding(streamed bool) Coding {
	coding := Gzip
	if lead := r.weight(Zstd) - r.weight(Gzip); lead > 0 || (lead == 0 && !streamed) {
		coding = Zstd
	}
	if r.ranged || r.noTransform || !r.accepts(coding) || r.weight(coding) < r.identity {
		return Identity
	}
	return coding
}

// weight returns the weight of a coding that compresses. zstd must be listed by name, because many
// clients that send * cannot decode it.
func (r *Request) weight(c Coding) int {
	return [...]int{Gzip: cmp.Or(r.gzip, r.other), Zstd: r.zstd}[c]
}

func (r *Request) accepts(c Coding) bool { return r.weight(c) > 1 }

// is reports whether s equals name in any letter case.
func is(s, name string) bool { return len(s) == len(name) && strings.EqualFold(s, name) }

func trim(s string) string { return strings.Trim(s, " \t") }

// lists reports whether a comma-separated list has an element, in any letter case.
func lists(list, element string) bool {
	for e := range strings.SplitSeq(list, ",") {
		if is(trim(e), element) {
			return true
		}
	}
	return false
}
