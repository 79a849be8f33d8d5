package route

// This file compares the value of an input that routes and keys read with those that nodes may read.

import (
	"bytes"
	"slices"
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
	name       string // of a parameter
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

// compareFields compares all occurrences of a header field or a cookie. Servers that follow CGI take X_Role for X-Role, and PHP
// takes the cookie my.db for my_db. Only the first Cookie field is read for a key.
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
			name, _, _ := strings.Cut(pair, "=")
			name = strings.Trim(name, " \t")
			if SameField(name, in.Name) {
				v.isReadable = v.isReadable || (isFirst && name == in.Name)
				v.add(cookie(pair, name), isIdentical)
			}
		}
		isFirst = false
	}
	return v.disagreement()
}

// appendParamReadings appends the readings of each input that some server finds in a query. inputs is core.Inputs.Params.
func appendParamReadings(dst []readings, inputs map[string][]core.Input, query string) []readings {
	for rest := query; rest != ""; {
		start := len(query) - len(rest)
		var raw, value string
		raw, value, rest = cutParam(rest)
		var sentBuf, wantBuf [maxFolded]byte
		sent := appendFolded(sentBuf[:0], raw)
		for _, in := range inputs[string(firstWord(sent))] {
			if !isSpellingOf(sent, appendFolded(wantBuf[:0], in.Name)) {
				continue
			}
			at := slices.IndexFunc(dst, func(v readings) bool { return v.name == in.Name })
			if at < 0 {
				at = len(dst)
				dst = append(dst, readings{name: in.Name})
			}
			v := &dst[at]
			v.add(value, decodeAlike)
			followsSemicolon := start > 0 && query[start-1] == ';'
			if !v.isReadable && !followsSemicolon && (raw == in.Name || decodesTo(raw, in.Name)) {
				var whole string // with any semicolons
				whole, v.isReadable = findParam(firstPair(query[start:]), in.Name)
				v.add(whole, decodeAlike)
			}
		}
	}
	return dst
}

func firstPair(query string) string {
	pair, _, _ := strings.Cut(query, "&")
	return pair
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

// appendFolded appends a parameter's raw name without the differences that some servers ignore. ASP.NET ignores letter case.
// PHP drops leading spaces and the text after a NUL, and takes dots and spaces for underscores. Rails drops leading brackets.
// Other brackets in a row become one [.
func appendFolded(dst []byte, raw string) []byte {
	for raw != "" && len(dst) < maxFolded {
		var c byte
		c, raw = decodeOctet(raw)
		isBracket := c == '[' || c == ']'
		switch {
		case c == 0:
			return dst
		case len(dst) == 0 && (c == ' ' || isBracket), isBracket && dst[len(dst)-1] == '[':
		case isBracket:
			dst = append(dst, '[')
		case c == ' ', c == '.', c == '+': // a name from the configuration is not encoded, so its + arrives as a space
			dst = append(dst, '_')
		default:
			dst = append(dst, lower(c))
		}
	}
	return dst
}

// firstWord returns the part of a folded name that is equal in all its spellings.
func firstWord(folded []byte) []byte {
	if end := bytes.IndexAny(folded, "_["); end >= 0 {
		return folded[:end]
	}
	return folded
}

// isSpellingOf compares two folded names. Servers take action[] and action[x] for values of action, and PHP takes a lone
// bracket for an underscore.
func isSpellingOf(sent, name []byte) bool {
	name = bytes.TrimSuffix(name, []byte("["))
	if len(sent) < len(name) || (len(sent) > len(name) && sent[len(name)] != '[') {
		return false
	}
	for i, c := range name {
		if sent[i] != c && (sent[i] != '[' || c != '_') {
			return false
		}
	}
	return true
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
