package unreachable

// This file decides whether one path pattern covers another, if either is a regular expression. It finds
// only the simple cases, and never reports a cover that does not hold.

import (
	"roost/internal/core"
	"roost/internal/traffic/route"
)

func coversPattern(a, b *core.Pattern) bool {
	if a.Regexp == nil {
		return coversPath(a.Segments, enclosing(b))
	}
	if a.Text == b.Text {
		return true
	}
	path := ""
	for i, seg := range enclosing(b) {
		if seg.Rest || seg.Choice || seg.Capture >= 0 {
			matchesBarePath := b.Regexp == nil && i > 0 && seg.Rest && seg.Capture < 0 // as /a/* matches /a
			return route.MatchesAllAfter(a.Regexp, path+"/") && (!matchesBarePath || route.MatchesRegexp(a.Regexp, path))
		}
		path += "/" + seg.Literal
	}
	return route.MatchesRegexp(a.Regexp, path)
}

// enclosing returns segments that match at least the paths of p.
func enclosing(p *core.Pattern) []core.Segment {
	if p.Regexp != nil {
		return p.Regexp.Prefix
	}
	return p.Segments
}

// outline is like enclosing, but says more about an expression. Its literals may differ in letter case, so it only serves as an index.
func outline(p *core.Pattern) []core.Segment {
	if p.Regexp != nil {
		return p.Regexp.Outline
	}
	return p.Segments
}
