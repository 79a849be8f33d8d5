package route

import (
	"strings"
	"testing"

	"roost/internal/core"
)

func TestRouteThatKeepsClientsOutCoversThePathsBelow(t *testing.T) {
	for _, c := range []struct{ pattern, refused, open string }{
		{"/admin", "/admin /admin/ /admin/users /ADMIN/a/b /admin%2Fa", "/ /admins /x/admin"},
		{"/admin/", "/admin /admin/users", "/admins"},
		{"/u/{id}", "/u/1 /u/1/photo", "/u /x/1"},
		{"/", "/ //", "/a"},
		{"/{page}", "/a", "/a/b"},
		{`~\.php$`, "/a.php /a.php/x /x/a.PHP./y/z /a.php%2Fx", "/a.phpx/y /php/x"},
		{`~^/[^/]*$`, "/ /a", "/a/b"},
	} {
		for _, indexed := range []bool{false, true} {
			rt := &core.Route{Name: c.pattern}
			add := AddPattern
			text, isRegexp := strings.CutPrefix(c.pattern, "~")
			if isRegexp {
				add = AddRegexp
			}
			if err := add(&rt.Match, text); err != nil {
				t.Fatal(err)
			}
			ExtendCover(restricted(rt))
			lv := listenerWith(rt)
			if indexed {
				lv.ByPath = indexPaths(lv.Routes)
			}
			for want, targets := range map[string]string{c.pattern: c.refused, "last": c.open} {
				for target := range strings.FieldsSeq(targets) {
					if got := Match(lv, request("GET", "h", target, nil)).Name; got != want {
						t.Errorf("with %s restricted, indexed %t: Match(%s) = route %s, want %s", c.pattern, indexed, target, got, want)
					}
				}
			}
		}
	}
}

func TestPathBelowAForwardAuthRouteIsNotAmbiguous(t *testing.T) {
	guard := routeFor(t, "/admin")
	guard.Auth = &core.Auth{PoolID: "login"}
	ExtendCover(guard)
	lv := listenerWith(guard)
	for target, want := range map[string]bool{"/admin/users": false, "/ADMIN/users": true} {
		r := request("GET", "h", target, nil)
		own := Match(lv, r)
		if got := IsAmbiguous(own, guard, r); own == guard || !r.Covered || got != want {
			t.Errorf("%s: route %s, covered %t, ambiguous %t; want the last route, covered, and ambiguous: %t", target, own.Name, r.Covered, got, want)
		}
	}
}

func TestRateLimitDoesNotCoverThePathsBelow(t *testing.T) {
	rt := routeFor(t, "/login")
	rt.Rates = []core.Rate{{Count: 1}}
	ExtendCover(rt)
	r := request("GET", "h", "/login/logo.png", nil)
	if Match(listenerWith(rt), r); r.Covered {
		t.Error("the limit of /login covers /login/logo.png, want it not to")
	}
}

func TestExceptionFromAnAllowListDoesNotReachThePagesBelowIt(t *testing.T) {
	lv := listenerWith(routeFor(t, "/items/{id}"), restricted(routeFor(t, "/items/*")))
	for target, want := range map[string]string{"/items/5": "/items/{id}", "/items/5;jsessionid=a": "/items/{id}", "/items/%235": "/items/{id}",
		"/items/5%2Fedit": "/items/*", `/items/5\edit`: "/items/*"} {
		if got := Match(lv, request("GET", "h", target, nil)).Name; got != want {
			t.Errorf("Match(%s) = route %s, want %s", target, got, want)
		}
	}
}

func TestEscapedSlashLeavesAnExceptionFromA403ButNotFromA404(t *testing.T) {
	for status, want := range map[uint16]string{401: "/items/*", 403: "/items/*", 404: "/items/{id}"} {
		closed := routeFor(t, "/items/*")
		closed.Reply = &core.Reply{Status: status}
		lv := listenerWith(routeFor(t, "/items/{id}"), closed)
		if got := Match(lv, request("GET", "h", "/items/5%2Fedit", nil)).Name; got != want {
			t.Errorf("with status %d for /items/*: Match(/items/5%%2Fedit) = route %s, want %s", status, got, want)
		}
	}
}

func TestEscapedSlashBeforeANameOfTheExceptionIsAdmitted(t *testing.T) {
	const badge, secrets, rest = "/p/{id}/badge.svg", "/p/{id}/secrets/*", "/*"
	lv := listenerWith(routeFor(t, badge), restricted(routeFor(t, secrets)), restricted(routeFor(t, rest)))
	for target, want := range map[string]string{"/p/g%2Fp/badge.svg": badge, "/p/g%2Fsub%2Fp/badge.svg": badge, "/p/5%2Fsecrets/badge.svg": secrets,
		"/p/5%2Fedit;/badge.svg": rest, "/p/5%2Fedit%3F/badge.svg": rest, `/p/5\edit/badge.svg`: rest, "/p/%2F/badge.svg": rest, "/p/5%2F..%2Fx/badge.svg": rest} {
		if got := Match(lv, request("GET", "h", target, nil)).Name; got != want {
			t.Errorf("Match(%s) = route %s, want %s", target, got, want)
		}
	}
}

func TestOnlyResponsesThatDenyAccessCoverThePathsBelow(t *testing.T) {
	for status, want := range map[uint16]string{401: "/blog", 403: "/blog", 404: "/blog", 400: "last", 405: "last", 410: "last", 503: "last"} {
		rt := routeFor(t, "/blog")
		rt.Reply = &core.Reply{Status: status}
		ExtendCover(rt)
		if got := Match(listenerWith(rt), request("GET", "h", "/blog/post", nil)).Name; got != want {
			t.Errorf("with status %d for /blog: Match(/blog/post) = route %s, want %s", status, got, want)
		}
	}
}

func TestExceptionOpensThePathsBelowAndKeepsTheListingClosed(t *testing.T) {
	listing := routeFor(t, "/x")
	listing.Reply = &core.Reply{Status: 403}
	ExtendCover(listing)
	lv := listenerWith(routeFor(t, "/x/{name}/*"), listing)
	for target, want := range map[string]string{"/x": "/x", "/x/": "/x", "/x//": "/x", "/x/%2F/": "/x", "/x/;a": "/x",
		"/x/a": "/x/{name}/*", "/x/a/b": "/x/{name}/*", "/x/a%2Fb": "/x/{name}/*", "/x/a;v=1": "/x/{name}/*"} {
		if got := Match(lv, request("GET", "h", target, nil)).Name; got != want {
			t.Errorf("Match(%s) = route %s, want %s", target, got, want)
		}
	}
}
