package route

// Servers often pass the paths below a page to that page: PHP runs /tool.php for /tool.php/x. People also write
// /admin and mean all of it. A route that conceals its pages therefore covers the paths below its own.

import (
	"slices"

	"roost/internal/core"
)

// ExtendCover sets Subtree and CoversExtension for those patterns of rt that need them. A route for some clients gets them too,
// so that it exempts them from all that a later route with the same patterns covers.
func ExtendCover(rt *core.Route) {
	mayExempt := rt.Match.Clients != nil && !Restricts(rt)
	if !Conceals(rt) && !mayExempt {
		return
	}
	for i := range rt.Match.Paths {
		coverExtension(rt.Match.Paths[i].Segments)
		rt.Match.Paths[i].Subtree = subtreeOf(&rt.Match.Paths[i])
	}
}

// subtreeOf returns nil if p already ends with a star. It also does for patterns that name no page, such
// as / and /{page}, because the whole site lies below those.
func subtreeOf(p *core.Pattern) []core.Segment {
	if p.Regexp != nil {
		if MatchesRegexp(p.Regexp, "/anything") {
			return nil
		}
		return p.Segments
	}
	last := len(p.Segments) - 1
	isName := func(seg core.Segment) bool { return seg.Literal != "" }
	if p.Segments[last].Rest || !slices.ContainsFunc(p.Segments, isName) {
		return nil
	}
	parent := p.Segments
	if endsWithSlash := parent[last].Capture < 0 && parent[last].Literal == ""; endsWithSlash {
		parent = parent[:last]
	}
	return append(slices.Clone(parent), core.Segment{Rest: true, Capture: -1})
}

// IsBelow reports whether a normalized path, as it is written, lies in a subtree that m covers.
func IsBelow(m *core.Match, path string) bool {
	return !hasDotSegment(path) && slices.ContainsFunc(m.Paths, func(p core.Pattern) bool { return matchesSubtree(&p, path) })
}

// matchesSubtree reports whether p has a Subtree that holds a normalized path as it is written.
func matchesSubtree(p *core.Pattern, path string) bool {
	if p.Subtree == nil {
		return false
	}
	re := p.Regexp
	if re == nil {
		var captures [core.MaxCaptures]string
		return matchesPath(p.Subtree, path, &captures)
	}
	states := re.Start
	for i := range len(path) {
		if path[i] == '/' && i > 0 && acceptsWithSlash(re, states) {
			return true
		}
		states = advanceByte(re, states, path[i])
	}
	return false
}
