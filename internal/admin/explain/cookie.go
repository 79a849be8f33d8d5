package explain

import (
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
	"roost/internal/traffic/sticky"
)

// exampleCookie stands for the random key of set_cookie, so that explanations are repeatable.
const exampleCookie = "0123456789abcdef0123456789abcdef"

// offerCookie explains set_cookie for a request without a key. It returns the key that the request
// gets, or nil if it is balanced by load.
func (s *steps) offerCookie(rt *core.Route, p *core.PoolView) *core.Key {
	a, name := s.a, route.StickyCookie(rt)
	if s.mayHaveCookie(rt) {
		a.CookieWithheld = true
		a.Notes = append(a.Notes, fmt.Sprintf("a browser withholds the cookie %s from this cross-site request, so the response does not replace it; with cookie.same_site: none it would be sent", name))
		return nil
	}
	s.setCookie(rt)
	if p.KeepsSessions() {
		a.Notes = append(a.Notes, fmt.Sprintf("the visitor is new, so the response sets the cookie %s, which names the node that responds", name))
		return nil
	}
	a.Key = exampleCookie
	a.HasKey = true
	a.KeyProgram = "set_cookie (on_missing_key)"
	a.Notes = append(a.Notes, fmt.Sprintf("the request has no key, so the response sets the cookie %s to a random one; the key and the node shown are an example", name))
	return &core.Key{Bytes: []byte(exampleCookie)}
}

// mayHaveCookie reports whether a browser would have left the route's cookie out of the request.
func (s *steps) mayHaveCookie(rt *core.Route) bool {
	r := sticky.Request{Method: s.facts.Request.Method, Host: route.Hostname(s.facts.Request.Host),
		Origin: s.field("origin"), Site: s.field("sec-fetch-site"), Dest: s.field("sec-fetch-dest")}
	if _, authority, ok := strings.Cut(r.Origin, "://"); ok {
		r.Origin = route.Hostname(authority)
	}
	return sticky.Withheld(r, rt.Cookie.SameSite)
}

// field returns the value of the request's first header field with the given name, or "".
func (s *steps) field(name string) string {
	for _, f := range s.fields {
		if before, value, _ := strings.Cut(f, ":"); strings.EqualFold(strings.TrimSpace(before), name) {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

func (s *steps) setCookie(rt *core.Route) {
	s.a.SetCookie = route.StickyCookie(rt)
	s.a.CookieAttributes = strings.TrimPrefix(string(sticky.AppendAttributes(nil, &rt.Cookie, s.facts.Scheme == "https")), "; ")
}

// renewCookie explains why the response to a request with Roost's own cookie replaces it, if it does.
// The node must have been chosen. k may be nil.
func (s *steps) renewCookie(rt *core.Route, k *core.Key, now int64) {
	a := s.a
	if k == nil || !k.Cookie || a.Remembered == nil || a.Choice == "" {
		return
	}
	switch _, named := sticky.Node(k.Bytes); {
	case !named:
	case a.Choice != a.Remembered.Node:
		s.setCookie(rt)
		a.Notes = append(a.Notes, fmt.Sprintf("the response sets the cookie %s again, to name %s", a.SetCookie, a.Choice))
	case rt.Cookie.MaxAge > 0 && sticky.Age(k.Bytes, now) >= rt.Cookie.MaxAge/2:
		s.setCookie(rt)
		a.Notes = append(a.Notes, fmt.Sprintf("the cookie %s is past half of its max_age, so the response renews it", a.SetCookie))
	}
}

// noteLearning adds a note on the application's cookies that a response binds to its node.
func (s *steps) noteLearning(rt *core.Route) {
	var names []string
	for i := range rt.Learns {
		name := route.CookieOf(&rt.Learns[i])
		own := rt.OnMissing == core.MissingSetCookie && name == route.StickyCookie(rt)
		if !own && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if len(names) > 0 {
		s.a.Notes = append(s.a.Notes, fmt.Sprintf("if the response sets the cookie %s, requests with that value go to the same node", strings.Join(names, " or ")))
	}
}
