package explain

import (
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/format/human"
	"roost/internal/traffic/rate"
	"roost/internal/traffic/route"
)

// noteCovering records why the restrictions of rt apply, although rt is not the first route that matches.
func (s *report) noteCovering(rt *core.Route) {
	r := s.x.Request
	if own := s.matchUnrestricted(&r); own != nil && own.Rewrite != nil && !route.Resembles(&rt.Match, r.Path) {
		target, _ := route.AppendUnchecked(nil, own.Rewrite, &own.Match, &r, "")
		s.note("route %s rewrites the request to %s, which route %s restricts", own.Name, target, rt.Name)
		return
	}
	if route.IsBelow(&rt.Match, r.Path) {
		s.a.Resembles = s.a.Resembles || rt.Name == s.a.Route
		s.note("the path lies below one that route %s restricts", rt.Name)
		return
	}
	bare, hasExtension := route.WithoutExtension(r.Path)
	coversOtherNames := route.Resembles(&rt.Match, bare+"-other") // then the extension is not the reason
	if hasExtension && route.Resembles(&rt.Match, bare) && !coversOtherNames {
		s.a.Resembles = s.a.Resembles || rt.Name == s.a.Route
		s.note("a node could read the path as %s, which route %s restricts; give a public file an earlier route", bare, rt.Name)
		return
	}
	if rt.Name == s.a.Route {
		s.a.Resembles = true
		s.note("the path does not match the route as it is written, but a node could read it as one that the route restricts")
		return
	}
	s.note("a node could read the path as one that route %s restricts", rt.Name)
}

// matchUnrestricted returns the route that r would have if no route had a restriction, or nil.
func (s *report) matchUnrestricted(r *core.Request) *core.Route {
	lv := *s.lv
	lv.Routes = slices.Clone(lv.Routes)
	lv.Settings.Restricted = false
	for i, rt := range lv.Routes {
		if route.Restricts(rt) {
			open := *rt
			open.Allow = nil
			open.Rates = nil
			open.Auth = nil
			open.Reply = nil
			lv.Routes[i] = &open
		}
	}
	return route.MatchBody(&lv, r, s.found.MustRedirect, s.x.Members)
}

// describeRates lists the limits of the request's route, or of one that covers it. byKey names the
// subject of limits by key; if it is empty, they are left out.
func (s *report) describeRates(rt *core.Route, byKey string) {
	for _, r := range rt.Rates {
		text := rate.Text(r)
		subject := s.rateClient()
		if rt != s.x.Record.Route {
			text += " of route " + rt.Name
		}
		if r.ByKey {
			subject = byKey
		}
		if subject != "" {
			s.a.Rates = append(s.a.Rates, fmt.Sprintf("%s with a burst of %d, counted for %s", text, r.Burst, subject))
		}
	}
}

func (s *report) rateClient() string {
	return "client " + rate.NetworkText(rate.Client(s.x.Request.Client).Network())
}

// describeCovering lists the restrictions of the other routes that cover the request.
func (s *report) describeCovering() {
	r := s.x.Request
	for _, rt := range route.AppendCovering(nil, s.lv, &r, s.found.MustRedirect, s.x.Members) {
		s.noteCovering(rt)
		s.describeAuth(rt.Auth, ", for route "+rt.Name)
		subject := s.rateClient()
		if _, hasKey := route.CoveringKey(rt, &r, nil, s.x.Record.Offset.Unix(s.now)); hasKey {
			subject = "that route's key"
		}
		s.describeRates(rt, subject)
	}
}

// describeAuth lists a, if it is the next check that the dry run has passed.
func (s *report) describeAuth(a *core.Auth, suffix string) {
	if slices.Index(s.x.Checks, a) != len(s.a.Auth) {
		return
	}
	text := fmt.Sprintf("a 2xx for %s from pool %s", a.Path, a.PoolID)
	if a.Port != "" {
		text += " at port " + a.Port
	}
	if a.Host != "" {
		text += " with Host " + a.Host
	}
	text += " within " + human.DurationExact(a.Timeout)
	if a.IsBasic() {
		text = fmt.Sprintf("a password from %s, in realm %q", a.Users, a.Realm)
	} else if len(a.Copy) > 0 {
		text += ", which supplies " + strings.Join(a.Copy, ", ")
	}
	s.a.Auth = append(s.a.Auth, text+suffix)
}
