package route

// Rails and other frameworks take a final extension for a format, and serve /users for /users.json. A route that conceals its
// pages therefore covers the last name of each pattern with any extension. That may have further dots, because the normal form
// of /users.a%2Eb has them too. A rate limit covers no extension, because /login.css would use up the requests that /login allows.

import (
	"slices"
	"strings"

	"roost/internal/core"
)

// coverExtension sets CoversExtension for the last name of a pattern. A final capture matches an extension anyway.
func coverExtension(pattern []core.Segment) {
	for i, seg := range slices.Backward(pattern) {
		if seg.Rest || (seg.Capture < 0 && seg.Literal == "") {
			continue
		}
		pattern[i].CoversExtension = seg.Capture < 0
		return
	}
}

// hasExtension reports whether a segment consists of name, a dot, and any further text. It compares as sameName does.
func hasExtension(segment, name string) bool {
	for name != "" && segment != "" {
		got, n := decodeFully(segment)
		want, m := decodeFully(name)
		if lower(got) != lower(want) {
			return false
		}
		segment, name = segment[n:], name[m:]
	}
	if segment == "" {
		return false
	}
	next, _ := decodeFully(segment)
	return next == '.'
}

// isInLastSegment reports whether some node finds no segment after the one that s has reached. Rails does not decode an
// extension, so only a plain slash ends that segment.
func (s splitter[T]) isInLastSegment() bool {
	for len(s.rest) > 0 && s.rest[0] != '/' && !s.ambiguous {
		c, n := decodeFully(s.rest)
		s.ambiguous = beginsSuffix(c)
		s.rest = s.rest[n:]
	}
	return s.ambiguous || s.mayEnd()
}

// indexDot returns the start and the end of the first dot in a segment, however it is encoded, or -1.
func indexDot(segment string) (at, after int) {
	for at < len(segment) {
		c, n := decodeFully(segment[at:])
		if c == '.' {
			return at, at + n
		}
		at += n
	}
	return -1, -1
}

// WithoutExtension returns a normalized path up to the first dot after the name in its last segment. ok is false if there is none.
func WithoutExtension(path string) (bare string, ok bool) {
	path = strings.TrimRight(path, "/")
	start := min(strings.LastIndexByte(path, '/')+2, len(path))
	dot := strings.IndexByte(path[start:], '.')
	return path[:start+max(dot, 0)], dot >= 0
}
