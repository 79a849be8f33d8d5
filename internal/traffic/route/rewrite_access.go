package route

// This file applies restrictions to the path that a node gets after a rewrite.

import (
	"strings"

	"roost/internal/core"
)

// MarkRewrites sets ChecksRewrite for those of a listener's routes whose pool may have restricted
// paths. Other rewrites are not searched again.
func MarkRewrites(routes []*core.Route) {
	pools := map[core.PoolID]bool{}
	all := false
	for _, rt := range routes {
		if restrictsNodePaths(rt) {
			pools[rt.PoolID] = true
			all = all || rt.Reply != nil
		}
	}
	for _, rt := range routes {
		rt.ChecksRewrite = rt.Rewrite != nil && (all || pools[rt.PoolID])
	}
}

// restrictsNodePaths reports whether rt restricts some, but not all, of the paths that nodes get. The
// patterns of a route with a rewrite describe other paths.
func restrictsNodePaths(rt *core.Route) bool {
	return Restricts(rt) && rt.Rewrite == nil && (rt.Reply == nil || refusesAll(rt)) && isForSomePaths(rt)
}

// SelectsSomePaths reports whether p is for a part of a site, unlike /*.
func SelectsSomePaths(p core.Pattern) bool {
	if p.Regexp != nil {
		return !p.Regexp.MatchesAll
	}
	return len(p.Segments) > 0 && !p.Segments[0].Rest
}

// checkRewrite searches the routes of rt's pool for the rewritten request, and applies their
// restrictions. It returns the route at which the search stops, or nil.
func (s *matcher) checkRewrite(lv *core.ListenerView, rt *core.Route, place uint32, r *core.Request) *core.Route {
	rewritten := Rewritten(rt, r)
	inner := matcher{mode: s.mode, body: s.body, scan: s.scan, lists: s.lists, covering: s.covering, rewriter: rt, rewriterPlace: place}
	found := inner.run(lv, &rewritten)
	if found != nil && !inner.stopsAt(found, r) {
		found = nil
	}
	s.covered = s.covered || inner.covered
	s.covering = inner.covering
	return found
}

// Rewritten returns a copy of r with the Target that the rewrite of its route rt yields. The
// result is valid until the next use of r.Scratch.
func Rewritten(rt *core.Route, r *core.Request) core.Request {
	rewritten := *r
	if buf := r.Scratch; buf != nil && buf.Text != nil {
		buf.Bytes, _ = AppendUnchecked(buf.Bytes[:0], rt.Rewrite, &rt.Match, r, "")
		rewritten.Target = buf.Text(buf.Bytes)
	} else {
		target, _ := AppendUnchecked(nil, rt.Rewrite, &rt.Match, r, "")
		rewritten.Target = string(target)
	}
	return rewritten
}

// skipsAfterRewrite reports whether the search for a rewritten request ignores rt.
func (s *matcher) skipsAfterRewrite(rt *core.Route, c candidate) bool {
	if Restricts(rt) {
		return !appliesAfter(s.rewriter, rt, c.patterns(&rt.Match), s.rewriterPlace < c.place)
	}
	return rt.Rewrite != nil || rt.PoolID != s.rewriter.PoolID || rt.Reply != nil
}

// appliesAfter reports whether the restrictions of rt apply to the results of rewriter. A rewriter that
// comes first and names one of the given patterns of rt is a deliberate exception, like any earlier route.
func appliesAfter(rewriter, rt *core.Route, patterns []core.Pattern, rewriterIsFirst bool) bool {
	return restrictsNodePaths(rt) && (rt.Reply != nil || rt.PoolID == rewriter.PoolID) &&
		!(rewriterIsFirst && alwaysLeadsTo(rewriter.Rewrite, patterns))
}

// closesOtherPool reports whether the fixed response at place stands in front of another pool than the
// given one. Its pool is that of the next route that would forward the request.
func (s *matcher) closesOtherPool(lv *core.ListenerView, place uint32, r *core.Request, pool core.PoolID) bool {
	for next, c := range s.candidates(lv, r, place+1) {
		m := &next.Match
		if next.Reply == nil && matchesConditions(m, r) && (len(m.Paths) == 0 || resemblesAny(c.patterns(m), r.Path, s.formOf(r))) {
			return next.PoolID != pool
		}
	}
	return false
}

// fixedPath returns the whole segments with which all results of a rewrite begin. isWhole is set if
// nothing follows them in the path.
func fixedPath(t *core.Template) (path string, isWhole bool) {
	path, _, hasQuery := strings.Cut(t.Ops[0].Name, "?")
	if hasQuery || t.Ops[1].From == core.FromRawQuery {
		return path, true
	}
	return path[:strings.LastIndexByte(path, '/')+1], false
}

// ReachesAnyPath reports whether the client chooses the first segment of a rewrite's result.
func ReachesAnyPath(t *core.Template) bool {
	return t.Ops[0].Name == "/" && t.Ops[1].From != core.FromRawQuery
}

// alwaysLeadsTo reports whether the fixed text of a rewrite suffices to match one of patterns.
func alwaysLeadsTo(t *core.Template, patterns []core.Pattern) bool {
	path, isWhole := fixedPath(t)
	var captures [core.MaxCaptures]string
	for i := range patterns {
		if re := patterns[i].Regexp; re != nil {
			if MatchesAllAfter(re, path) || (isWhole && resemblesRegexp(&patterns[i], path, false)) || matchesSubtree(&patterns[i], path) {
				return true
			}
			continue
		}
		pattern := patterns[i].Covered()
		if (isWhole && resembles(pattern, path, false)) || (pattern[len(pattern)-1].Rest && matchesPath(pattern, path, &captures)) {
			return true
		}
	}
	return false
}
