package route

import (
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

func concealing(rt *core.Route) *core.Route {
	ExtendCover(restricted(rt))
	return rt
}

func TestConcealingRouteCoversAFinalExtension(t *testing.T) {
	const users = `/users.json /users.csv/ //USERS.JSON /users%2Ejson /users%252ejson /users..json /users.json. /users.json;v=1 /users.json/x/.. //x/users.json
		/users.a%2Eb /users.a%252Eb /users.a%2Fb /users.a\b /users.a%2Fb;c/d`
	const others = `/users-guide /users2.json /users.json/x /x/users.json /.json /.well-known`
	for _, c := range []struct{ pattern, refused, open string }{
		{"/users/*", users, others},
		{"/users", users, others},
		{"/users/", users, others},
		{"/(users|keys)", users + " /keys.pem", others},
		{"~^/users$", users, others},
		{"~^/users/", users, others},
		{"/t/{tenant}/export", "/t/a/export.csv /t/a.b/export.csv", "/t.csv /t/a.csv /t.x/a/export"},
		{"/users/{id}", "/users/1.json", "/users.json"},
		{"/tool.v1.php", "/tool.v1.php.json /tool.v1.php%252Ea.b", "/tool.v1.json /tool.json"},
		{`~\.config$`, "/web.config", "/js/app.config.js"},
		{"/.env", "/.env.local", "/.envrc"},
		{"/", "/", "/.json /index.html"},
		{"~^/$", "/", "/.json /index.html"},
		{"~^/[^.]*$", "/app", "/app.js"},
	} {
		rt := &core.Route{Name: "restricted"}
		add := AddPattern
		text, isRegexp := strings.CutPrefix(c.pattern, "~")
		if isRegexp {
			add = AddRegexp
		}
		if err := add(&rt.Match, text); err != nil {
			t.Fatal(err)
		}
		linear := listenerWith(concealing(rt))
		indexed := *linear
		indexed.ByPath = indexPaths(linear.Routes)
		for want, targets := range map[string]string{"restricted": c.refused, "last": c.open} {
			for target := range strings.FieldsSeq(targets) {
				for _, lv := range []*core.ListenerView{linear, &indexed} {
					if got := Match(lv, request("GET", "h", target, nil)).Name; got != want {
						t.Errorf("with %s restricted, and index %p: Match(%s) = route %s, want %s", c.pattern, lv.ByPath, target, got, want)
					}
				}
			}
		}
	}
}

func TestRatesAndOtherErrorsCoverNoExtension(t *testing.T) {
	limited := routeFor(t, "/login")
	limited.Rates = []core.Rate{{}}
	gone := routeFor(t, "/old")
	gone.Reply = &core.Reply{Status: 410}
	ExtendCover(limited)
	ExtendCover(gone)
	for _, target := range []string{"/login.css", "/old.html"} {
		r := request("GET", "h", target, nil)
		if got := Match(listenerWith(limited, gone), r).Name; got != "last" || r.Covered {
			t.Errorf("Match(%s) = route %s, covered %t; want last, and not covered", target, got, r.Covered)
		}
	}
}

func TestEarlierRouteOpensAFileBesideARestrictedPage(t *testing.T) {
	lv := listenerWith(routeFor(t, "/app.js"), concealing(routeFor(t, "/app/*")))
	for target, want := range map[string]string{"/app.js": "/app.js", "/app.json": "/app/*"} {
		if got := Match(lv, request("GET", "h", target, nil)).Name; got != want {
			t.Errorf("Match(%s) = route %s, want %s", target, got, want)
		}
	}
}

func TestLoginServiceIsAskedAboutAPageWithAnExtension(t *testing.T) {
	guard := routeFor(t, "/users/*")
	guard.Auth = &core.Auth{PoolID: "login"}
	ExtendCover(guard)
	lv := listenerWith(guard)
	for target, want := range map[string]bool{"/users.json": false, "/users.json/": false, "/USERS.json": true, "/users.json%2F": true} {
		r := request("GET", "h", target, nil)
		own := Match(lv, r)
		if !slices.Contains(AppendCovering(nil, lv, r, false, nil), guard) || IsAmbiguous(own, guard, r) != want {
			t.Errorf("%s: covered %t, IsAmbiguous = %t; want it covered, and %t", target, r.Covered, IsAmbiguous(own, guard, r), want)
		}
	}
}
