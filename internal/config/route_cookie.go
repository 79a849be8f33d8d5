package config

import (
	"slices"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/pick/sticky"
	"roost/internal/traffic/route"
)

// maxCookieAge is the longest lifetime that browsers accept (RFC 6265bis, 5.5).
const maxCookieAge = 400 * 24 * time.Hour

// readCookie declares the attributes of Roost's own cookie. on_missing_key must be read first.
func (r *routeDraft) readCookie(d *decoder, v value) {
	r.cookie = v
	if r.rt.OnMissing != core.MissingSetCookie && d.collect == nil {
		if v.written() && !d.hasErrorIn(r.onMissing) {
			d.fail(v, CodeConflict, "write on_missing_key: set_cookie, or leave it out", "cookie applies only to the cookie that Roost sets itself")
		}
		return
	}
	c := &r.rt.Cookie
	var sameSite, path value
	d.section(v,
		choice(d, "same_site", "auto", []string{"auto", "lax", "strict", "none", "unset"}, []core.SameSite{core.SameSiteAuto, core.SameSiteLax, core.SameSiteStrict, core.SameSiteNone, core.SameSiteUnset}, &c.SameSite,
			"The attribute `SameSite`. `auto` is `none` under HTTPS, and otherwise `unset`. The cookie grants no access, so it should come with every request. With `none` it also does when visitors return from a login site by POST, or the site runs in a frame of another. That adds `Secure`, and so needs HTTPS. A second copy is `Partitioned`, for browsers that block third-party cookies. `unset` leaves the attribute out, as most other proxies do. It also works over HTTP, and the browser decides: Chromium then sends the cookie with a POST from another site for its first two minutes.").storeIn(&sameSite),
		setting{name: "domain", kind: "host", read: func(v value) {
			if text, ok := d.text(v); ok {
				c.Domain = lowerASCII(strings.TrimPrefix(strings.Trim(text, spaces), "."))
				if at, why := hostnameProblem(c.Domain); why != "" {
					d.fail(v.atOffset(at), CodeValue, "write for example example.com", "%s is not a valid domain: %s", quoted(text), why)
				}
			}
		}, doc: "The attribute `Domain`, which shares the cookie with all subdomains. By default only the host that set the cookie gets it."},
		setting{name: "path", kind: "path", def: "/", read: func(v value) {
			text, ok := d.text(v)
			if ok && (!strings.HasPrefix(text, "/") || len(text) > 1024 || strings.ContainsFunc(text, func(c rune) bool { return c <= ' ' || c > '~' || c == ';' })) {
				d.fail(v, CodeValue, "write for example /app", "%s is not a path of up to 1024 visible ASCII characters without a semicolon", quoted(text))
			} else if text != "/" {
				if prefix, ok := strings.CutSuffix(text, "*"); ok {
					d.advise(v, CodeValue, mistake("browsers compare this * literally", "write "+clip(prefix)+", which includes all paths below"))
				}
				c.Path = text
			}
		}, doc: "The attribute `Path`. A request for another path lacks the cookie. If the route matches it, it goes to any node, and its response replaces the cookie."}.storeIn(&path),
		d.durationOrOff("max_age", off, time.Second, maxCookieAge, &c.MaxAge,
			"How long a browser keeps the cookie. In a pool that keeps sessions, Roost renews a cookie that is in use after half of this time. With `off` it lasts until the browser is closed."),
	)
	if r.pathOK && matchesOutside(&r.rt.Match, c.Path) && !strings.HasSuffix(c.Path, "*") {
		d.warn(path, CodeValue, "give paths that need no session a route with key: none, or leave path out and rename the cookie; ignore this if a proxy in front removes the prefix",
			"the route also matches paths outside %s; browsers send those requests without the cookie, so each of them moves the session", quoted(c.Path))
	}
	if sameSite.written() && isOff(sameSite.n.Value) {
		d.advise(sameSite, CodeValue, doubt("the cookie gets SameSite=None, so browsers also send it from other sites", "write none if this is intended, unset to leave the attribute out, or lax"))
	}
}

// obeyCookiePrefix applies the rules that browsers have for the name of Roost's cookie (RFC 6265bis, 4.1.3).
func (r *routeDraft) obeyCookiePrefix(d *decoder) {
	c := &r.rt.Cookie
	name := lowerASCII(route.StickyCookie(&r.rt))
	isForHost := strings.HasPrefix(name, "__host-")
	c.Secure = isForHost || strings.HasPrefix(name, "__secure-") || strings.HasPrefix(name, "__http-")
	if isForHost && (c.Domain != "" || c.Path != "") {
		d.fail(r.cookie, CodeConflict, "leave out domain and path, or begin the name with __Secure-", "browsers reject a cookie whose name begins with __Host- if it has a domain or a path")
	}
}

// matchesOutside reports whether m matches a path to which browsers do not send a cookie with the attribute Path=scope.
// It does not judge regular expressions.
func matchesOutside(m *core.Match, scope string) bool {
	if scope == "" {
		return false
	}
	isOutside := func(p core.Pattern) bool { return p.Regexp == nil && !sticky.InPath(p.Text, scope) }
	return len(m.Paths) == 0 || slices.ContainsFunc(m.Paths, isOutside)
}
