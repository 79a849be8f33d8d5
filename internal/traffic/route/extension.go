package route

// Rails and other frameworks take a final extension for a format, and serve /users for /users.json. A route that conceals its
// pages therefore covers the last name of each pattern with any extension. A rate limit does not, because /login.css would use
// up the requests that /login allows.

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

// cutExtension returns a segment without its final extension. ok is false if it has none, or no name before it.
func cutExtension(segment string) (name string, ok bool) {
	end := 0
	lastDot := 0
	for i := 0; i < len(segment); {
		c, n := decodeFully(segment[i:])
		if c == '.' {
			lastDot = i
		} else if !isPaddingByte(c) {
			end = lastDot
		}
		i += n
	}
	return segment[:end], end > 0
}

// isFinalExtension reports whether rest, which follows a dot in a path, may be the extension with which the path ends.
func isFinalExtension(rest string, dotted bool) bool {
	hasText := false
	hasDot := false
	for rest != "" {
		c, n := decodeFully(rest)
		if c == '/' || c == '\\' || beginsSuffix(c) {
			break
		}
		hasDot = hasDot || c == '.'
		if hasDot && (!hasText || !isPaddingByte(c)) { // a later dot begins the extension
			return false
		}
		hasText = hasText || !isPaddingByte(c)
		rest = rest[n:]
	}
	return hasText && (&splitter[string]{rest: rest, ambiguous: dotted}).mayEnd()
}

// WithoutExtension returns a normalized path without the extension of its last segment. ok is false if it has none.
func WithoutExtension(path string) (bare string, ok bool) {
	path = strings.TrimRight(path, "/")
	start := strings.LastIndexByte(path, '/') + 1
	name, ok := cutExtension(path[start:])
	return path[:start+len(name)], ok
}
