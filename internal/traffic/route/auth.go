package route

import (
	"slices"
	"strings"

	"roost/internal/core"
)

// Copies reports whether a, which may be nil, replaces the request field with the given name.
func Copies(a *core.Auth, name string) bool {
	return a != nil && slices.ContainsFunc(a.Copy, func(copied string) bool { return SameField(copied, name) })
}

// KeyNeedsAuth reports whether a key of rt has a part that the route's authentication supplies.
func KeyNeedsAuth(rt *core.Route) bool {
	for i := range rt.Keys {
		for j := range rt.Keys[i].Ops {
			if op := &rt.Keys[i].Ops[j]; op.From == core.FromUser || Copies(rt.Auth, op.Field) {
				return true
			}
		}
	}
	return false
}

// redirectsForAuth reports whether the listener's redirect to HTTPS takes precedence, because the covering
// route rt would otherwise request credentials in clear text.
func (s *matcher) redirectsForAuth(rt *core.Route) bool {
	return s.beforeRedirect && rt.Auth != nil && !rt.NamesListener
}

// IsAmbiguous reports whether a node could read a path in r that is not among the Readings for the
// authentication service of guard. guard is own, the route of r, or a route that covers r.
//
// An escaped slash is common in names, so it is accepted unless it hides a dot segment or a pattern of guard.
func IsAmbiguous(own, guard *core.Route, r *core.Request) bool {
	if !IsPlainPath(r) && (strings.ContainsAny(r.Path, `\#`) || strings.Contains(r.Path, "%00") || hasDots(r.Path)) {
		return true
	}
	if guard == own {
		return false
	}
	if own.Rewrite != nil {
		rewritten := Rewritten(own, r)
		splitTarget(&rewritten)
		if onlyResembles(&guard.Match, rewritten.Path) {
			return true
		}
	}
	return onlyResembles(&guard.Match, r.Path)
}

// onlyResembles reports whether path resembles a pattern of m, but is neither one of its pages nor below one. It ignores a
// final extension, repeated slashes, and parameters without escapes. An escaped slash ends a parameter only on some nodes.
func onlyResembles(m *core.Match, written string) bool {
	path := written
	if _, suffix, _ := strings.Cut(path, ";"); AsWritten.Next(path) == cleaned && !strings.Contains(suffix, "%") {
		path = string(cleaned.Append(nil, path))
	}
	if isAtOrBelow(m, path) {
		return false
	}
	if bare, ok := WithoutExtension(path); ok && !strings.ContainsAny(path[len(bare):], "%;") && isAtOrBelow(m, bare) {
		return false
	}
	return resemblesAny(m.Paths, written, classify(written))
}

// isAtOrBelow reports whether a normalized path matches a pattern of m, with or without a final slash, or lies below one.
func isAtOrBelow(m *core.Match, path string) bool {
	var captures [core.MaxCaptures]string
	for i := range m.Paths {
		p := &m.Paths[i]
		if matchesSubtree(p, path) {
			return true
		}
		if re := p.Regexp; re != nil {
			if acceptsWithSlash(re, statesAfter(re, path)) || MatchesRegexp(re, strings.TrimSuffix(path, "/")) {
				return true
			}
			continue
		}
		if matchesPath(p.Segments, path, &captures) || matchesPath(p.Segments, strings.TrimSuffix(path, "/"), &captures) ||
			path == strings.TrimSuffix(p.Text, "/") {
			return true
		}
	}
	return false
}

// GuardsRewritten reports whether a service must also admit the path to which own rewrites r. The service must
// do so if it guards this path of the pool on a route without a rewrite. Otherwise the path is not a
// URL of the application, and the service's rules for that path are meant for another application.
//
// ok is false if the service would not see that the rewrite changes the text after a semicolon, which a
// node may drop: /img/a.db; yields /data/a.db if /img/{name} is rewritten to /data/{name}.png.
func GuardsRewritten(lv *core.ListenerView, service core.PoolID, own *core.Route, r *core.Request) (guards, ok bool) {
	rewritten := Rewritten(own, r)
	splitTarget(&rewritten)
	var s matcher
	for rt := range s.candidates(lv, &rewritten, 0) {
		if rt.Auth != nil && rt.Auth.PoolID == service && rt.Rewrite == nil && rt.PoolID == own.PoolID && Resembles(&rt.Match, rewritten.Path) {
			return true, true
		}
	}
	_, before, had := strings.Cut(r.Path, ";")
	_, after, has := strings.Cut(rewritten.Path, ";")
	return false, !had || !has || after == before
}
