package render

// This file builds regular expressions (PCRE) for the raw path, which may be followed by a query.
// The programs route by a decoded path but pass on the raw one, so restrictions and rewrites cannot
// rely on their routing. The expressions mirror route.Match, and refuse more where they differ.
// For example, /admin/* also refuses /shop/admin;a, and any path with an escape whose digits are
// encoded too, such as %25%36%31.

import (
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
)

// Parts of expressions. They must be matched without regard to case.
const (
	escape     = `%(?:25)*+` // a percent sign, however often it was encoded
	separator  = `(?:[/\x5c]|` + escape + `(?:2f|5c))`
	suffix     = `(?:[;\x23]|` + escape + `(?:3b|3f|23|00))` // some nodes ignore the text after it
	boundary   = `(?:[/\x5c;\x23]|` + escape + `(?:2f|5c|3b|3f|23|00))`
	pathEnd    = `(?:[?]|$)`
	segmentEnd = `(?=[?]|$|` + boundary + `)`
	padding    = `(?:[.\x00-\x20\x85\xa0]|` + escape + `(?:2e|0[1-9a-f]|1[0-9a-f]|20|85|a0))*+`
	dot        = `(?:[.]|` + escape + `2e)`
	dotSegment = separator + dot + `{1,2}` + segmentEnd
	extension  = dot + `[^/?]*+`
	// leadingHost matches what a node that parses the target as a relative URL takes for a host.
	leadingHost = `(?:[/\x5c]{2,}+[^/\x5c?\x23]*+)?`
	// nestedEscape matches an escape whose hex digits are encoded too. It could stand for anything.
	nestedEscape = `%(?:25)*[0-9a-f]?%[346][0-9a-f]`
	// noDots asserts at the start of a path that no node finds a dot segment in it.
	noDots = `(?![^?]*?(?i:` + dotSegment + `|` + nestedEscape + `))`
)

// maxToken limits an expression or a text in a file. nginx reads at most 4,096 bytes per token.
const maxToken = 4000

// resemblingPaths returns expressions for the paths that some node could take for one of m. Each
// must be matched at the start of the path. The result is nil if m matches all paths. The literals
// of m must have passed pathRegexp.
func resemblingPaths(m *core.Match) (exprs []string, ok bool) {
	if len(m.Paths) == 0 || (len(pathOf(m).Segments) > 0 && pathOf(m).Segments[0].Rest) {
		return nil, true
	}
	// Segments are compared by position. If nodes disagree on the positions, it is enough that the
	// literals occur in order.
	var byPosition, inOrder string
	ambiguous := dotSegment + "|" + suffix
	end := separator + "*+" + pathEnd
	for _, s := range m.Paths[0].Covered() {
		switch {
		case s.Rest:
			end = segmentEnd
		case s.Capture >= 0:
			byPosition += separator + "++[^/?]++"
			ambiguous = dotSegment + "|" + suffix + `|//|\x5c|` + escape + "(?:2f|5c)"
		case s.Literal != "":
			var names []string
			for _, name := range alternatives(s) {
				names = append(names, encodings(strings.TrimRight(name, "."), escape, true))
			}
			name := "(?:" + strings.Join(names, "|") + ")"
			var atEnd, anywhere string
			if s.CoversExtension {
				atEnd = "(?:" + extension + "(?=" + separator + "*+" + pathEnd + "))?"
				anywhere = "(?:" + extension + ")?"
			}
			byPosition += separator + "++" + name + atEnd + padding
			inOrder += "(?>[^?]*?" + boundary + name + anywhere + padding + segmentEnd + ")"
		}
	}
	exprs = []string{"(?i:" + leadingHost + byPosition + end + ")", "(?i:[^?]*?" + nestedEscape + "|(?=[^?]*?(?:" + ambiguous + "))" + inOrder + ")"}
	return exprs, !slices.ContainsFunc(exprs, func(expr string) bool { return len(expr) > maxToken })
}

func alternatives(s core.Segment) []string {
	if s.Choice {
		return strings.Split(s.Literal, "|")
	}
	return []string{s.Literal}
}

// encodings returns an expression for text in which any byte may be percent-encoded. The text must
// be plain.
func encodings(text, percent string, eitherCase bool) string {
	var b strings.Builder
	for _, c := range []byte(text) {
		hex := fmt.Sprintf("%02x", c)
		if eitherCase && 'a' <= c|0x20 && c|0x20 <= 'z' {
			hex = fmt.Sprintf("[%x%x]%x", c>>4&^2, c>>4|2, c&15)
		} else if !eitherCase && hex[1] >= 'a' {
			hex = fmt.Sprintf("%c[%c%c]", hex[0], hex[1], hex[1]&^0x20)
		}
		fmt.Fprintf(&b, "(?:%s|%s%s)", strings.ReplaceAll(string(c), ".", "[.]"), percent, hex)
	}
	return b.String()
}

// literalRegexp returns an expression for a segment without a capture.
func literalRegexp(s core.Segment) (expr string, ok bool) {
	if slices.ContainsFunc(alternatives(s), func(name string) bool { return (name != "" || s.Choice) && !isPlain(name, "._~:@=-") }) {
		return "", false
	}
	expr = strings.ReplaceAll(s.Literal, ".", "[.]")
	if s.Choice {
		expr = "(" + expr + ")"
	}
	return expr, true
}

// exactPath returns an expression for the paths that all nodes read as one of m, or "" if m has no
// path. Such a request is exempt from the restrictions of later routes.
func exactPath(m *core.Match) string {
	if len(m.Paths) == 0 {
		return ""
	}
	return rawPath(m, func(_ int, s core.Segment) string {
		switch {
		case !s.Rest:
			return `/(?:(?!(?i:` + boundary + `))[^?])++`
		case s.Capture < 0:
			return `(?:/[^?]*)?`
		}
		return `/[^?]*`
	})
}

// undecodedPath returns an expression for the paths that match m in Roost, where an encoded slash
// does not end a segment. m must have a path.
func undecodedPath(m *core.Match) (expr string, ok bool) {
	expr = "^"
	for _, s := range pathOf(m).Segments {
		switch {
		case s.Rest && s.Capture < 0:
			expr += `(?:/[^?]*)?`
		case s.Rest:
			expr += `/[^?]*`
		case s.Capture >= 0:
			expr += `/[^/?]+`
		default:
			var names []string
			for _, name := range alternatives(s) {
				names = append(names, encodings(name, "%", false))
			}
			expr += "/(?:" + strings.Join(names, "|") + ")"
		}
	}
	return expr + pathEnd, len(expr) <= maxToken
}

// rawPath returns an expression for the paths that match m as they are written, and have no dot
// segment. m must have a path. variable returns the expression for a capture or star, including the
// slash before it.
func rawPath(m *core.Match, variable func(i int, s core.Segment) string) string {
	expr := "^" + noDots
	for i, s := range pathOf(m).Segments {
		if s.Rest || s.Capture >= 0 {
			expr += variable(i, s)
		} else {
			literal, _ := literalRegexp(s)
			expr += "/" + literal
		}
	}
	return expr + pathEnd
}
