package unreachable

// This file decides whether two matches have requests in common.

import (
	"net/netip"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// PathRelation describes the paths of a pattern in terms of those that a restricted pattern covers.
type PathRelation uint8

const (
	Apart    PathRelation = iota // no path is in both
	Narrower                     // all of its paths are restricted ones
	Same                         // it has all paths of the restricted pattern, and no unrestricted one
	Wider                        // it has all paths of the restricted pattern, and others
	Crossing                     // it has some restricted paths, and others
)

// Relate compares the paths of p with those of restricted. For expressions, it may take Narrower or Wider for Crossing.
func Relate(p, restricted *core.Pattern) PathRelation {
	overlaps, leaves := compare(p, restricted)
	switch isWider := overlaps && coversPattern(p, restricted); {
	case !overlaps:
		return Apart
	case isWider && leaves:
		return Wider
	case isWider:
		return Same
	case leaves:
		return Crossing
	}
	return Narrower
}

// compare reports whether p matches paths that restricted covers, and whether it may match others.
func compare(p, restricted *core.Pattern) (overlaps, leaves bool) {
	covered := restricted.Covered()
	switch {
	case p.Regexp != nil && restricted.Regexp != nil:
		return route.CompareRegexps(p, restricted)
	case p.Regexp != nil:
		return route.RegexpMeets(p.Regexp, covered, false), !coversPath(covered, p.Regexp.Prefix)
	case restricted.Regexp != nil:
		isBelow := route.IsBelow(&core.Match{Paths: []core.Pattern{*restricted}}, fixedStart(p.Segments))
		return route.RegexpMeets(restricted.Regexp, p.Segments, restricted.Subtree != nil), !isBelow && !coversPattern(restricted, p)
	}
	return pathsOverlap(p.Segments, covered), !coversPath(covered, p.Segments)
}

// fixedStart returns the text with which all paths of a pattern begin.
func fixedStart(pattern []core.Segment) (path string) {
	for _, seg := range pattern {
		if seg.Rest || seg.Choice || seg.Capture >= 0 {
			return path + "/"
		}
		path += "/" + seg.Literal
	}
	return path
}

func pathsOverlap(a, b []core.Segment) bool {
	if len(a) > len(b) {
		a, b = b, a
	}
	for i := range a {
		if a[i].Rest || b[i].Rest {
			return true
		}
		if !segmentsOverlap(&a[i], &b[i]) {
			return false
		}
	}
	return len(a) == len(b) || (b[len(a)].Rest && b[len(a)].Capture < 0) // /a/* matches /a
}

func segmentsOverlap(a, b *core.Segment) bool {
	isEmpty := func(s *core.Segment) bool { return s.Capture < 0 && s.Literal == "" }
	if a.Capture >= 0 || b.Capture >= 0 {
		return !isEmpty(a) && !isEmpty(b)
	}
	if !a.Choice {
		return coversLiteral(b, a)
	}
	for choice := range strings.SplitSeq(a.Literal, "|") {
		if coversLiteral(b, &core.Segment{Literal: choice}) {
			return true
		}
	}
	return false
}

// Overlap reports whether one request may match both a and b, ignoring hosts.
func Overlap(a, b *core.Match) bool {
	if !ConditionsOverlap(a, b) || !clientsOverlap(a.Clients, b.Clients) {
		return false
	}
	for i := range a.Paths {
		for j := range b.Paths {
			other := b.Paths[j]
			other.Subtree = nil
			if overlaps, _ := compare(&a.Paths[i], &other); overlaps {
				return true
			}
		}
	}
	return len(a.Paths) == 0 || len(b.Paths) == 0
}

func clientsOverlap(a, b core.Networks) bool {
	within := func(inner, outer core.Networks) bool {
		return slices.ContainsFunc(inner, func(p netip.Prefix) bool { return outer.Contains(p.Addr()) })
	}
	return a == nil || b == nil || within(a, b) || within(b, a)
}

// ConditionsOverlap reports whether one request can have the method, the fields, the query and the body for both a and b.
func ConditionsOverlap(a, b *core.Match) bool {
	return methodsOverlap(a.Methods, b.Methods) && fieldsOverlap(a.Fields, b.Fields) && fieldsOverlap(a.Query, b.Query) && membersOverlap(a.JSON, b.JSON)
}

func methodsOverlap(a, b []string) bool {
	inBoth := func(method string) bool { return route.MatchesMethod(a, method) && route.MatchesMethod(b, method) }
	return len(a) == 0 || slices.ContainsFunc(a, inBoth) || slices.ContainsFunc(b, inBoth)
}

func fieldsOverlap(a, b []core.FieldMatch) bool {
	for i := range a {
		for j := range b {
			valuesDiffer := a[i].Exact != "" && b[j].Exact != "" && a[i].Exact != b[j].Exact
			if (valuesDiffer || a[i].Absent != b[j].Absent) && a[i].Name == b[j].Name {
				return false
			}
		}
	}
	return true
}

func membersOverlap(a, b []core.MemberMatch) bool {
	for i := range a {
		for j := range b {
			if a[i].Path == b[j].Path && !hasValueOf(&a[i], &b[j]) && !hasValueOf(&b[j], &a[i]) {
				return false
			}
		}
	}
	return true
}

// hasValueOf reports whether a accepts one of the values that b accepts.
func hasValueOf(a, b *core.MemberMatch) bool {
	accepted := func(value string) bool { return a.Any || slices.Contains(a.Values, value) }
	return (a.Absent && b.Absent) || (a.Any && b.Any) || slices.ContainsFunc(b.Values, accepted)
}

// CoversHost reports whether the host pattern a matches all hosts that b does.
func CoversHost(a, b string) bool {
	suffix, isWildcard := strings.CutPrefix(a, "*")
	return a == b || (isWildcard && strings.HasSuffix(b, suffix))
}
