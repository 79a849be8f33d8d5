package route

// A capture holds one segment of the path as it is written. A node that decodes %2F or drops ;parameters may find more
// segments there, or none, and so serve a page that the pattern does not name.

import (
	"slices"
	"strings"

	"roost/internal/core"
)

// captureSplit classifies a request by the pages that nodes may find for its captures. A greater value is less safe.
type captureSplit uint8

const (
	unsplit          captureSplit = iota // all nodes agree on the segments
	splitInPlace                         // common servers still find a page with the names of the pattern
	splitToOtherPage                     // they may find another, as /items/5/edit for /items/{id}
	splitToParent                        // they may find no name at all, as /items/ for /items/%2F
)

// splitOfCaptures returns the greatest split among the captures of a pattern.
func splitOfCaptures(pattern []core.Segment, captures *[core.MaxCaptures]string) (split captureSplit) {
	for i, seg := range pattern {
		if seg.Capture >= 0 && !seg.Rest {
			split = max(split, splitOf(captures[seg.Capture], pattern[i+1:]))
		}
	}
	return split
}

// splitOf classifies one capture. following holds the pattern's segments after it.
func splitOf(capture string, following []core.Segment) captureSplit {
	if firstName(capture) == capture {
		return unsplit
	}
	name, _, hasParameter := strings.Cut(capture, ";")
	hasSlash := hasDecoded(capture, func(c byte) bool { return c == '/' })
	hasBackslash := hasDecoded(capture, func(c byte) bool { return c == '\\' })
	precedesStar := len(following) == 1 && following[0].Rest && following[0].Capture < 0
	precedesName := slices.ContainsFunc(following, func(seg core.Segment) bool { return seg.Literal != "" })
	switch {
	case firstName(name) == "" && (hasSlash || hasBackslash || hasParameter):
		return splitToParent
	case hasBackslash:
		return splitToOtherPage
	case precedesStar: // the star matches any further segments
		return splitInPlace
	case hasParameter && len(following) > 0:
		return splitToOtherPage
	case hasSlash && (!precedesName || hasDecoded(capture, beginsSuffix)):
		return splitToOtherPage
	}
	return splitInPlace
}

// takesDecoded reports whether rt, the route of r, would also get the path with a slash for each %2F, and nodes can find no
// further reading. The client could then send that path as well. The path must have no dot segment.
func (s *matcher) takesDecoded(lv *core.ListenerView, rt *core.Route, r *core.Request) bool {
	if rt.Rewrite != nil || !strings.Contains(r.Path, "%2F") { // a rewrite may treat the two paths differently
		return false
	}
	for part := range strings.SplitSeq(r.Path, "%2F") {
		for name := range strings.SplitSeq(part, "/") {
			if firstName(name) != name {
				return false
			}
		}
	}
	decoded := *r
	decoded.Path = decodeSlashes(r.Path, r.Scratch)
	search := matcher{beforeRedirect: s.beforeRedirect, mode: assuming, rewriter: s.rewriter, rewriterPlace: s.rewriterPlace}
	first, _ := search.first(lv, &decoded)
	return first == rt && !strings.Contains(decoded.Path, "//") && matchesPaths(&rt.Match, withAllPatterns(0, rt), &decoded)
}

// decodeSlashes replaces each %2F in path. The result lies behind the text in scratch, which may hold path itself.
func decodeSlashes(path string, scratch *core.Scratch) string {
	if scratch == nil || scratch.Text == nil {
		return strings.ReplaceAll(path, "%2F", "/")
	}
	start := len(scratch.Bytes)
	text := scratch.Bytes
	for part := range strings.SplitSeq(path, "%2F") {
		text = append(append(text, part...), '/')
	}
	scratch.Bytes = text[:start]
	return scratch.Text(text[start : len(text)-1])
}

func firstName(text string) string { return (&splitter[string]{rest: text}).next() }

// hasDecoded reports whether text has a byte for which f holds, however that is encoded.
func hasDecoded(text string, f func(byte) bool) bool {
	for text != "" {
		c, n := decodeFully(text)
		if f(c) {
			return true
		}
		text = text[n:]
	}
	return false
}
