package explain

import (
	"roost/internal/core"
	"roost/internal/traffic/route"
)

// noteRegexp records the regular expression by which rt matches the path, if there is one.
func (s *report) noteRegexp(rt *core.Route) {
	for _, p := range rt.Match.Paths {
		if p.Regexp != nil && !s.a.Resembles && route.MatchesRegexp(p.Regexp, s.x.Request.Path) {
			s.note("the route matches the path by the regular expression %s", s.lv.Settings.Variables.In(".path_regex").Hide(p.Regexp.Source))
			return
		}
	}
}
