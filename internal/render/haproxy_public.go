package render

// HAProxy inserts its cookie after the rules for a response. The rules in this file run later, and after the header rules, which
// may set Cache-Control.

import (
	"slices"

	"roost/internal/core"
)

// keepCookieFromCaches writes the rules of a frontend that make a response with the cookie private. On a route that only inherits
// the cookie, a public response loses the cookie instead; see route.IsPublic.
func (h *haproxy) keepCookieFromCaches(l *core.Listener) {
	const (
		hasCookie      = "{ res.fhdr(set-cookie) -m reg ^[^=]+=" + cookieValues + "; }"
		hasOtherCookie = "{ res.fhdr_cnt(set-cookie) gt 1 }"
		allowsCaching  = "{ res.hdr(cache-control) -i -m reg ^(public$|(max-age|s-maxage)=.*[1-9]) }"
		isPrivate      = "{ res.hdr(cache-control) -i -m beg private no-store }"
	)
	if !slices.ContainsFunc(l.Routes, func(r *core.Route) bool { return r.Reply == nil && h.cookieRoute(int(r.Pool)) != nil }) {
		return
	}
	for i, r := range l.Routes {
		if r.InheritsCookie {
			h.line("\thttp-after-response del-header Set-Cookie if%s %s !%s %s !%s", routedTo(i+1), hasCookie, hasOtherCookie, allowsCaching, isPrivate)
		}
	}
	h.line("\thttp-after-response add-header Cache-Control private if %s !%s", hasCookie, isPrivate)
}
