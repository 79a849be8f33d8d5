package render

// On a route that only inherits the cookie, a public response gets none; see route.IsPublic. HAProxy inserts its cookie and
// Cache-Control: private after the rules for a response, so the rules that run later take both back.

import (
	"slices"

	"roost/internal/core"
)

const (
	inheritsCookie = "{ var(txn.roost_inherits) -m found }"
	isPublic       = "{ res.hdr(cache-control) -i -m reg ^(public$|(max-age|s-maxage)=.*[1-9]) } !{ res.hdr(cache-control) -i -m beg private no-store }"
)

// markInheritedCookie writes the rule that marks the requests of a route, which meet the given condition.
func (h *haproxy) markInheritedCookie(r *core.Route, condition string) {
	if r.InheritsCookie {
		h.inheritingPools[int(r.Pool)] = true
		h.line("\thttp-request set-var(txn.roost_inherits) bool(1) if %s", condition)
	}
}

// restorePublicCaching writes the rules of a backend that give a public response its own Cache-Control back.
func (h *haproxy) restorePublicCaching(pool int) {
	if !h.inheritingPools[pool] {
		return
	}
	h.line("\thttp-response set-var(txn.roost_caching) res.fhdr(cache-control) if %s %s !{ res.fhdr(set-cookie) -m found }", inheritsCookie, isPublic)
	h.line("\thttp-after-response set-header Cache-Control %%[var(txn.roost_caching)] if { var(txn.roost_caching) -m found }")
}

// removePublicCookie writes the rule of a frontend that removes the cookie. It must follow the header rules, which may set Cache-Control.
func (h *haproxy) removePublicCookie(l *core.Listener) {
	if !slices.ContainsFunc(l.Routes, func(r *core.Route) bool { return r.InheritsCookie }) {
		return
	}
	h.line("\thttp-after-response del-header Set-Cookie if %s %s { res.fhdr_cnt(set-cookie) eq 1 } { res.fhdr(set-cookie) -m reg ^[^=]+=%s; }",
		inheritsCookie, isPublic, cookieValues)
}
