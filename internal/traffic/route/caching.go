package route

import (
	"bytes"
	"slices"
	"strings"

	"roost/internal/core"
)

// Caching selects the header rules for caching that apply to a response. Rules are written for
// successful responses, and must not make caches keep an error.
type Caching uint8

const (
	AnyCaching  Caching = iota // all rules apply
	LessCaching                // rules that allow caching are skipped
	NoCaching                  // the response has the balancer's own no-store, and all rules for caching are skipped
)

// CachingOf returns the Caching for a response that a node or a route's respond setting has chosen.
func CachingOf(status uint16) Caching {
	if status >= 500 || status == 429 { // RFC 6585, 4 forbids storing a 429
		return LessCaching
	}
	return AnyCaching
}

// Skips reports whether a response header rule is left out.
func (c Caching) Skips(rule *core.HeaderRule) bool {
	switch {
	case c == AnyCaching:
		return false
	case isExpiryField(rule.Name):
		return c == NoCaching || slices.ContainsFunc(rule.Values, func(t core.Template) bool { return t.Text != "0" && t.Text != "-1" })
	case isCacheControlField(rule.Name):
		return c == NoCaching || slices.ContainsFunc(rule.Values, func(t core.Template) bool {
			return strings.Contains(t.Text, "{") || allowsCaching(t.Text) // a placeholder may yield anything
		})
	}
	return false
}

// EditFields is like the function [EditFields], but leaves out the rules that c skips.
func (c Caching) EditFields(dst []byte, start int, rules []core.HeaderRule, f *Facts) []byte {
	if c == AnyCaching {
		return EditFields(dst, start, rules, f)
	}
	for i := range rules {
		if !c.Skips(&rules[i]) {
			dst = RemoveFields(dst, start, rules[i:i+1])
		}
	}
	for i := range rules {
		if !c.Skips(&rules[i]) {
			dst = EditFields(dst, len(dst), rules[i:i+1], f)
		}
	}
	return dst
}

func isExpiryField(name string) bool {
	return SameField(name, "expires") || SameField(name, "x-accel-expires")
}

// isCacheControlField reports whether a field holds cache directives. The names of those for CDNs
// end in Cache-Control (RFC 9213), except for two older ones.
func isCacheControlField(name string) bool {
	const suffix = "cache-control"
	return SameField(name[max(0, len(name)-len(suffix)):], suffix) || SameField(name, "surrogate-control") || SameField(name, "edge-control")
}

// allowsCaching reports whether a Cache-Control value may let a cache reuse a response. Unknown
// directives count as allowing it.
func allowsCaching(value string) (allows bool) {
	for value != "" {
		var directive, name string
		directive, name, value = CutDirective(value)
		switch {
		case SameField(directive, "no-store"):
			return false
		case directive == "", SameField(name, "no-cache"), SameField(name, "private"), SameField(name, "no-transform"):
		case SameField(name, "must-revalidate"), SameField(name, "proxy-revalidate"):
		case SameField(directive, "max-age=0"), SameField(directive, "s-maxage=0"):
		default:
			allows = true
		}
	}
	return allows
}

// IsPublic reports whether the field lines of a response offer it to shared caches. Its Cache-Control must have public or a
// positive lifetime, and neither private nor no-store. A response that sets a cookie is not public.
func IsPublic(fields []byte) (isPublic bool) {
	for line := range bytes.Lines(fields) {
		field, value, _ := bytes.Cut(line, []byte(":"))
		if SameField(field, "set-cookie") {
			return false
		}
		for len(value) > 0 && SameField(field, "cache-control") {
			var directive, name []byte
			directive, name, value = CutDirective(value)
			switch {
			case SameField(name, "private"), SameField(name, "no-store"):
				return false
			case SameField(name, "public"):
				isPublic = true
			case SameField(name, "max-age"), SameField(name, "s-maxage"):
				isPublic = isPublic || bytes.ContainsAny(directive, "123456789")
			}
		}
	}
	return isPublic
}

// CutDirective cuts the first directive from a Cache-Control value (RFC 9111, 5.2). The directive
// includes its argument, and may be empty.
func CutDirective[T string | []byte](value T) (directive, name, rest T) {
	end := 0
	quoted := false
	for ; end < len(value) && (quoted || value[end] != ','); end++ {
		switch {
		case value[end] == '"':
			quoted = !quoted
		case value[end] == '\\' && quoted && end+1 < len(value):
			end++
		}
	}
	directive = trimSpace(value[:end])
	n := 0
	for n < len(directive) && directive[n] != '=' {
		n++
	}
	return directive, trimSpace(directive[:n]), value[min(end+1, len(value)):]
}

// trimSpace removes spaces and control characters from both ends of s.
func trimSpace[T string | []byte](s T) T {
	for len(s) > 0 && s[0] <= ' ' {
		s = s[1:]
	}
	for len(s) > 0 && s[len(s)-1] <= ' ' {
		s = s[:len(s)-1]
	}
	return s
}
