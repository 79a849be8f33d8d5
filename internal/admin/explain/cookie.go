package explain

import (
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/pick/sticky"
	"roost/internal/traffic/route"
)

// noteNewCookie explains set_cookie for a request without a key.
func (s *report) noteNewCookie(rt *core.Route) {
	switch name := route.StickyCookie(rt); {
	case s.x.Switched:
	case !s.found.NewCookie:
		s.a.CookieWithheld = true
		s.note("a browser withholds the cookie %s from this cross-site request, so the response does not replace it; with cookie.same_site: none it would be sent", name)
	case s.found.OnlySpare:
		s.a.CookieWithheld = true
		if s.a.HasKey {
			s.a.KeyProgram = "set_cookie (on_missing_key)"
		}
		s.note("a browser withholds the cookie %s from this request, so the response sets only %s, which counts while that is absent", name, name+sticky.SpareSuffix)
	case s.a.HasKey:
		s.a.KeyProgram = "set_cookie (on_missing_key)"
		s.note("the request has no key, so the response sets the cookie %s to a random one; the key and the node shown are an example", name)
	default:
		s.note("the visitor is new, so the response sets the cookie %s, which names the node that responds", name)
	}
}

// describeCookie records the cookie that the response sets, and why it replaces an older one.
func (s *report) describeCookie(rt *core.Route) {
	a := s.a
	a.SetCookie = route.StickyCookie(rt)
	if rt.InheritsCookie {
		s.note("the route only inherits the cookie, so a public response does not set it")
	}
	if s.found.OnlySpare {
		a.SetCookie += sticky.SpareSuffix
	}
	a.CookieAttributes = strings.TrimPrefix(string(sticky.AppendAttributes(nil, &rt.Cookie, s.found.Scheme == "https")), "; ")
	switch {
	case a.Remembered == nil || s.found.NewCookie:
	case a.Choice != a.Remembered.Node:
		s.note("the response sets the cookie %s again, to name %s", a.SetCookie, a.Choice)
	default:
		s.note("the cookie %s is past half of its max_age, so the response renews it", a.SetCookie)
	}
}
