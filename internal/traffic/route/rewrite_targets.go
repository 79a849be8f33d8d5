package route

// This file predicts, without a request, which restrictions apply to the results of rewrites.

import (
	"slices"
	"strings"

	"roost/internal/core"
)

// RestrictionsAfterRewrites returns, for each of a listener's routes, the ascending indexes of the routes whose restrictions
// may apply to the results of its rewrite. It compares only pools and the rewrite's fixed text.
func RestrictionsAfterRewrites(routes []*core.Route) [][]int {
	var responses restrictionGroup // they may stand in front of any pool
	byPool := map[core.PoolID]*restrictionGroup{}
	for i, rt := range routes {
		if byPool[rt.PoolID] == nil {
			byPool[rt.PoolID] = &restrictionGroup{}
		}
		switch {
		case !restrictsNodePaths(rt):
		case rt.Reply != nil:
			responses.places = append(responses.places, i)
		default:
			byPool[rt.PoolID].places = append(byPool[rt.PoolID].places, i)
		}
	}
	found := make([][]int, len(routes))
	for i, rt := range routes {
		if rt.Rewrite != nil {
			found[i] = append(responses.after(routes, i), byPool[rt.PoolID].after(routes, i)...)
			slices.Sort(found[i])
		}
	}
	return found
}

// restrictionGroup holds some of a listener's routes that restrict a part of the paths that nodes get (restrictsNodePaths).
type restrictionGroup struct {
	places  []int
	indexes map[int]*core.PathIndex // of the patterns after cutPatterns, by its depth
}

// after returns the indexes of the group's routes that may apply after the rewrite of routes[i].
func (g *restrictionGroup) after(routes []*core.Route, i int) (found []int) {
	path, isWhole := fixedPath(routes[i].Rewrite)
	depth := -1
	if !isWhole {
		depth = strings.Count(path, "/") - 1
	}
	var paths pathCandidates
	paths.find(g.index(routes, depth), path, false)
	for c, ok := paths.seek(0); ok; c, ok = paths.seek(c.place + 1) {
		j := g.places[c.place]
		m := &routes[j].Match
		if appliesAfter(routes[i], routes[j], m.Paths, i < j) && resemblesAny(cutPatterns(c.patterns(m), depth), path, encodedPath) {
			found = append(found, j)
		}
	}
	return found
}

func (g *restrictionGroup) index(routes []*core.Route, depth int) *core.PathIndex {
	if g.indexes == nil {
		g.indexes = map[int]*core.PathIndex{}
	}
	if g.indexes[depth] == nil {
		var cut []*core.Route
		for _, j := range g.places {
			cut = append(cut, &core.Route{Match: core.Match{Paths: cutPatterns(routes[j].Match.Paths, depth)}})
		}
		g.indexes[depth] = indexPaths(cut)
	}
	return g.indexes[depth]
}

// cutPatterns returns patterns that end with a star after at most depth segments. A negative depth leaves
// them unchanged.
func cutPatterns(patterns []core.Pattern, depth int) []core.Pattern {
	if depth < 0 {
		return patterns
	}
	patterns = slices.Clone(patterns)
	for i := range patterns {
		if re := patterns[i].Regexp; re != nil {
			patterns[i] = core.Pattern{Segments: re.Prefix}
		}
		covered := patterns[i].Covered()
		n := min(depth, len(covered))
		patterns[i] = core.Pattern{Segments: append(covered[:n:n], core.Segment{Rest: true, Capture: -1})}
	}
	return patterns
}
