package config

// This file warns about open routes that an earlier restriction covers, although it does not match their paths.

import (
	"cmp"
	"slices"

	"roost/internal/config/unreachable"
	"roost/internal/core"
	"roost/internal/traffic/route"
)

// checkCoveredRoutes warns about open routes whose paths lie below those of an earlier restriction, or add an extension to one.
func (f *configDraft) checkCoveredRoutes(d *decoder) {
	below := f.indexConcealed(pathsBelow)
	named := f.indexConcealed(nameWithExtensions)
	for i, r := range f.routes {
		if len(r.rt.Match.Paths) == 0 || r.rt.Allow != nil || r.rt.Auth != nil || r.refusesAll() {
			continue
		}
		warn := func(by *routeDraft, covered string) {
			rule := cmp.Or((by.rt.Rules() & (core.RuleAllow | core.RuleAuth)).First(), by.answer)
			d.warn(r.at, CodeUnreachable, "put this route first if it is open to all", "the %s of %s also covers %s", rule, by.at.path, covered)
		}
		if by := below.find(i, &r.rt.Match); by != nil {
			warn(by, "the paths below its own, and so this route")
			continue
		}
		for _, p := range r.rt.Match.Paths {
			bare, ok := withoutExtension(r.rt.Match, &p)
			if !ok {
				continue
			}
			if by := named.find(i, &bare); by != nil {
				warn(by, "its paths with a final extension, and so "+clip(p.Text))
				break
			}
		}
	}
}

// pathsBelow returns a pattern for the paths below p that it covers but does not match, or nil.
func pathsBelow(p *core.Pattern) []core.Segment {
	if p.Subtree == nil || p.Regexp != nil {
		return nil
	}
	below := slices.Clone(p.Subtree)
	below[len(below)-1].Capture = 0 // unlike a star, {rest...} leaves out the path itself
	return below
}

// nameWithExtensions returns a pattern for the paths that p also covers with an extension, or nil.
func nameWithExtensions(p *core.Pattern) []core.Segment {
	last := slices.IndexFunc(p.Segments, func(seg core.Segment) bool { return seg.CoversExtension })
	if last < 0 {
		return nil
	}
	return p.Segments[:last+1]
}

// withoutExtension returns m with the single pattern p, less its final extension. ok is false if p has none.
func withoutExtension(m core.Match, p *core.Pattern) (_ core.Match, ok bool) {
	last := len(p.Segments) - 1
	name, ok := route.WithoutExtension(p.Segments[last].Literal)
	if !ok || p.Segments[last].Choice {
		return m, false
	}
	bare := slices.Clone(p.Segments)
	bare[last].Literal = name
	m.Paths = []core.Pattern{{Segments: bare}}
	return m, true
}

// concealedPaths is an index of patterns that are derived from those of the concealing routes.
type concealedPaths struct {
	routes []*routeDraft
	order  *unreachable.Order // nil if there is no such pattern
	places map[*core.Route]int
}

func (f *configDraft) indexConcealed(derive func(*core.Pattern) []core.Segment) concealedPaths {
	c := concealedPaths{routes: f.routes, places: map[*core.Route]int{}}
	var derived []*core.Route
	for i, r := range f.routes {
		if !route.Conceals(&r.rt) {
			continue
		}
		m := r.rt.Match
		m.Paths = nil
		for _, p := range r.rt.Match.Paths {
			if segments := derive(&p); segments != nil {
				m.Paths = append(m.Paths, core.Pattern{Segments: segments})
			}
		}
		if m.Paths != nil {
			rt := &core.Route{Match: m}
			derived = append(derived, rt)
			c.places[rt] = i
		}
	}
	if derived != nil {
		c.order = unreachable.NewOrder(derived, nil)
	}
	return c
}

// find returns a route before route i that shares a listener with it, and whose derived patterns match all requests of m, or nil.
func (c concealedPaths) find(i int, m *core.Match) *routeDraft {
	if c.order == nil {
		return nil
	}
	place, found := c.places[c.order.First(m)]
	listeners := c.routes[i].onListeners
	if !found || place >= i || listeners.without(c.routes[place].onListeners) == listeners {
		return nil
	}
	return c.routes[place]
}
