package route

// This file compares the value of an input that routes and keys read with those that nodes may read.

import (
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
)

// disagreement is a set of ways in which a node's reading of an input may differ.
type disagreement uint8

const (
	agreed     disagreement = 0
	onValue    disagreement = 1 << 0 // a node may read another value
	onPresence disagreement = 1 << 1 // a node may find the input, although routes and keys do not
)

// readings collects the values that a request has for one input.
type readings struct {
	first      string
	count      int
	differ     bool
	isReadable bool // routes and keys find the input
}

func (v *readings) add(value string, equal func(a, b string) bool) {
	if v.count == 0 {
		v.first = value
	}
	v.differ = v.differ || (value != v.first && !equal(value, v.first))
	v.count++
}

func (v *readings) disagreement() disagreement {
	switch {
	case v.count > 0 && !v.isReadable:
		return onPresence
	case v.differ:
		return onValue
	}
	return agreed
}

func isIdentical(a, b string) bool { return a == b }

// compareFields compares all occurrences of a header field or a cookie. Servers that follow CGI take X_Role for X-Role. Only the
// first Cookie field is read for a key.
func compareFields(in core.Input, h *h1.Head, text string) disagreement {
	fieldName := in.Name
	if in.From == core.FromCookie {
		fieldName = "cookie"
	}
	var v readings
	isFirst := true
	for i := range h.Fields {
		f := &h.Fields[i]
		if f.Name.Len() != len(fieldName) || !SameField(f.Name.In(text), fieldName) {
			continue
		}
		if in.From == core.FromField {
			v.isReadable = v.isReadable || equalFold(f.Name.In(text), fieldName)
			v.add(f.Value.In(text), isIdentical)
			continue
		}
		for pair := range strings.SplitSeq(f.Value.In(text), ";") {
			if name, _, _ := strings.Cut(pair, "="); strings.Trim(name, " \t") == in.Name {
				v.isReadable = v.isReadable || isFirst
				v.add(cookie(pair, in.Name), isIdentical)
			}
		}
		isFirst = false
	}
	return v.disagreement()
}

// compareParams compares all parameters of a query that some server takes for the one with the given name.
func compareParams(name, query string) disagreement {
	var v readings
	if value, ok := findParam(query, name); ok {
		v.isReadable = true
		v.add(value, decodeAlike)
	}
	var wantBuf, gotBuf [maxFolded]byte
	want := appendFolded(wantBuf[:0], name)
	for query != "" {
		var other, value string
		other, value, query = cutParam(query)
		if string(appendFolded(gotBuf[:0], other)) == string(want) {
			v.add(value, decodeAlike)
		}
	}
	return v.disagreement()
}

// cutParam returns the raw name and value of the first parameter in a query. Like Rack 2 and Perl's CGI, it also ends a
// parameter at a semicolon.
func cutParam(query string) (name, value, rest string) {
	end := 0
	for end < len(query) && query[end] != '&' && query[end] != ';' {
		end++
	}
	name, value, _ = strings.Cut(query[:end], "=")
	return name, value, query[min(end+1, len(query)):]
}

// maxFolded is the length up to which the names of parameters are told apart by appendFolded.
const maxFolded = 64

// appendFolded appends a form of a parameter's raw name that is equal for all its spellings. ASP.NET ignores letter case. PHP
// drops leading spaces and the text after a NUL, and takes dots and spaces for underscores. PHP, Rails and Express take
// action[] for a list of values of action.
func appendFolded(dst []byte, raw string) []byte {
	for raw != "" && len(dst) < maxFolded {
		var c byte
		c, raw = decodeOctet(raw)
		switch {
		case c == 0, c == '[' && (strings.HasPrefix(raw, "]") || equalFold(raw[:min(len(raw), 3)], "%5D")):
			return dst
		case c == ' ' && len(dst) == 0:
		case c == ' ', c == '.', c == '[', c == '+': // a name from the configuration is not encoded, so its + arrives as a space
			dst = append(dst, '_')
		default:
			dst = append(dst, lower(c))
		}
	}
	return dst
}

// decodeAlike reports whether two form-encoded values decode to the same text.
func decodeAlike(a, b string) bool {
	for a != "" && b != "" {
		var ca, cb byte
		ca, a = decodeOctet(a)
		cb, b = decodeOctet(b)
		if ca != cb {
			return false
		}
	}
	return a == b
}
