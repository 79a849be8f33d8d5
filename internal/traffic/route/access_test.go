package route

import (
	"net/netip"
	"net/url"
	"path"
	"regexp"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"roost/internal/core"
)

// routeFor returns a route that is named after its patterns.
func routeFor(t testing.TB, patterns ...string) *core.Route {
	t.Helper()
	rt := &core.Route{Name: strings.Join(patterns, " ")}
	for _, p := range patterns {
		if err := AddPattern(&rt.Match, p); err != nil {
			t.Fatal(err)
		}
	}
	return rt
}

func restricted(rt *core.Route) *core.Route {
	rt.Allow = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	return rt
}

func listenerWith(routes ...*core.Route) *core.ListenerView {
	return &core.ListenerView{Routes: append(routes, &core.Route{Name: "last"}), Settings: core.ListenerSettings{Restricted: true}}
}

func TestRestrictedRouteMatchesOtherSpellings(t *testing.T) {
	for _, c := range []struct{ pattern, refused, open string }{
		{"/admin/*", `/admin /admin/x /x/../admin/x /admin/./x //admin/x /admin%2Fx /admin%2fx /ADMIN/x /admin;a/x /;a/admin /%61dmin /admin\x
			/admin%5Cx /admin%252Fx /admin./x /admin%20/x /admin%09 /admin%00.png /admin%3Fx /x/..;/admin /x/%2e%2e/admin /x/%252e%252e/admin /admin/../x
			//x/admin ///x/admin/a /\x/admin //x\admin`,
			`/ /administrator /admin%20guide /x/admin //x/y/admin /x//admin /x%2Fy/admin /x/../y /admin.json`},
		{"/metrics", `/metrics/ //metrics// /Metrics /metrics;x /metrics/. /metrics/x/..`, `/metrics/x /metrics2`},
		{"/api/(v1|v2)/keys", `/api/V2/keys /api//v1%2Fkeys`, `/api/v3/keys /api/v1/x/keys /api/v1`},
		{"/t/{tenant}/admin/*", `/t/a/ADMIN /t/a%2Fb/Admin /t/a%2Fadmin /t//admin /t/a;x/admin;y`, `/t/a/b/admin /t/admin /t/a%2Fb/c`},
		{"/a%2Fb/c:d", `/a/b/c%3Ad`, `/a/c:d`},
	} {
		lv := listenerWith(restricted(routeFor(t, c.pattern)))
		for want, targets := range map[string]string{c.pattern: c.refused, "last": c.open} {
			for target := range strings.FieldsSeq(targets) {
				if got := Match(lv, request("GET", "h", target, nil)).Name; got != want {
					t.Errorf("with %s restricted: Match(%s) = route %s, want %s", c.pattern, target, got, want)
				}
			}
		}
	}
}

func TestAllowedClientsMatchOnlyThePatternItself(t *testing.T) {
	lv := listenerWith(restricted(routeFor(t, "/admin/*")))
	r := request("GET", "h", "/ADMIN/x", nil)
	r.Client = netip.MustParseAddr("::ffff:10.1.2.3")
	if got := Match(lv, r).Name; got != "last" {
		t.Errorf("Match(/ADMIN/x) for an allowed client = route %s, want last", got)
	}
	if Allows(lv.Routes[0], &core.Request{}) {
		t.Error("Allows for a client without an address = true, want false")
	}
}

func TestEarlierRouteDoesNotBypassARestriction(t *testing.T) {
	closed := routeFor(t, "/rooms/*")
	closed.Reply = &core.Reply{Status: 404}
	lv := listenerWith(routeFor(t, "/admin/public/*"), routeFor(t, "/{page}"), routeFor(t, "/rooms/{alias}"), restricted(routeFor(t, "/admin/*")), closed)
	for target, want := range map[string]string{
		"/admin/public/a%2Fb": "/admin/public/*", "/admin/public/%252e%252e/x": "/admin/*", "/admin/public/..%2Fx": "/admin/*",
		"/admin%2Fx": "/admin/*", "/about%2Fus": "/{page}", "/rooms/%23a%2Fb": "/rooms/{alias}", "/ROOMS/a/b": "/rooms/*",
	} {
		if got := Match(lv, request("GET", "h", target, nil)).Name; got != want {
			t.Errorf("Match(%s) = route %s, want %s", target, got, want)
		}
	}
}

func TestExceptionTakesAnEncodedSlashIfItAlsoMatchesTheDecodedPath(t *testing.T) {
	byPatterns := routeFor(t, "/{name}", "/{scope}/{name}")
	byRegexp := &core.Route{}
	if err := AddRegexp(&byRegexp.Match, `^/@[^/%]+(/|%2F)[^/]+$`); err != nil {
		t.Fatal(err)
	}
	for _, exception := range []*core.Route{byPatterns, byRegexp} {
		lv := listenerWith(concealing(routeFor(t, "/@acme/secret")), routeFor(t, "/@other/*"), exception, restricted(&core.Route{}))
		for want, targets := range map[bool]string{
			true:  `/@acme/ui /@acme%2fui /@acme%2Fu%20i`,
			false: `/@acme%2Fsecret /@other%2Fui /@acme/ui/settings /@acme%2Fui/settings /@acme%2Fui%252Fsettings /@acme%2F.. /@acme%2F /@acme%2Fui;x /@acme%2Fui%5Csettings`,
		} {
			for target := range strings.FieldsSeq(targets) {
				r := request("GET", "h", target, nil)
				r.Scratch = &core.Scratch{Text: func(b []byte) string { return string(b) }}
				if got := Match(lv, r) == exception; got != want {
					t.Errorf("exception %s takes %s: %t, want %t", exception.Match.Paths[0].Text, target, got, want)
				}
			}
		}
	}
	for _, exception := range []*core.Route{routeFor(t, "/{name}"), routeFor(t, "/{name}", "/{scope}/{name}")} {
		exception.Rewrite, _ = ParseRewrite("/packages/{name}", &exception.Match)
		if Match(listenerWith(exception, restricted(&core.Route{})), request("GET", "h", "/ui%2Fsettings", nil)) == exception {
			t.Errorf("exception %s rewrites /ui%%2Fsettings, want it refused", exception.Name)
		}
	}
}

// The test models a node that applies any of the usual path normalizations, in any order.
func TestPathNormalizationDoesNotBypassARestriction(t *testing.T) {
	params := regexp.MustCompile(`;[^/]*`)
	readings := []func(string) string{
		func(p string) string { decoded, _ := url.PathUnescape(p); return decoded },
		func(p string) string { return strings.ReplaceAll(p, `\`, "/") },
		func(p string) string { return params.ReplaceAllString(p, "") },
		func(p string) string { return strings.ReplaceAll(p, "//", "/") },
		func(p string) string { before, _, _ := strings.Cut(p, "?"); return before },
		strings.ToLower,
		path.Clean,
	}
	pieces := []string{"/", "/", "/", "/a", "/b", "/x", "/A", "a", "b", "/..", "/.", "%2F", "%252F", `\`, "%5C", ";", ";p", "%3B", "%3F", "%2e", "%252e"}
	rapid.Check(t, func(t *rapid.T) {
		rt := restricted(&core.Route{})
		AddPattern(&rt.Match, rapid.SampledFrom([]string{"/a/*", "/a", "/a/b", "/a/{x}/b/*", "/{x}/a", "/(a|b)/x"}).Draw(t, "pattern"))
		for range 50 {
			target := "/" + strings.Join(rapid.SliceOfN(rapid.SampledFrom(pieces), 0, 6).Draw(t, "target"), "")
			seen := target
			for _, i := range rapid.SliceOfN(rapid.IntRange(0, len(readings)-1), 0, 6).Draw(t, "readings") {
				seen = readings[i](seen)
			}
			reaches := matchesPath(rt.Match.Paths[0].Segments, seen, new([core.MaxCaptures]string))
			if reaches && Match(listenerWith(rt), request("GET", "h", target, nil)) != rt {
				t.Fatalf("%s does not match the restricted route, but a node may read it as %s", target, seen)
			}
		}
	})
}

func TestOnlyRoutesThatNameTheListenerPrecedeItsRedirect(t *testing.T) {
	named := routeFor(t, "/.well-known/*", "/admin/*")
	named.NamesListener = true
	lv := listenerWith(&core.Route{Name: "all"}, restricted(routeFor(t, "/admin/*")), named)
	for target, want := range map[string]*core.Route{"/.well-known/x": named, "/x": nil, "/admin/x": nil} {
		if got := MatchBeforeRedirect(lv, request("GET", "h", target, nil)); got != want {
			t.Errorf("MatchBeforeRedirect(%s) = %+v, want %+v", target, got, want)
		}
	}
}

func TestPathListsChoicesAndQueryConditions(t *testing.T) {
	rt := routeFor(t, "/(r0|v3)/{user}/{room}", "/x/{room}")
	rt.Match.Query = []core.FieldMatch{{Name: "since", Absent: true}, {Name: "a b", Exact: "c d"}, {Name: "any"}}
	const query = "?a+b=c%20d&any"
	for target, want := range map[string]string{
		"/r0/u/r" + query: "u r", "/v3/u/r" + query: "u r", "/x/r" + query: " r",
		"/v1/u/r" + query: "none", "/r0|v3/u/r" + query: "none", "/x/r" + query + "&since=": "none", "/x/r?any": "none", "/x/r?a+b=c&any": "none",
	} {
		r := request("GET", "h", target, nil)
		got := "none"
		if Match(listenerWith(rt), r) == rt {
			got = r.Captures[0] + " " + r.Captures[1]
		}
		if got != want {
			t.Errorf("captures for %s = %q, want %q", target, got, want)
		}
	}
}

func TestDecodeAndLowerGiveOneKeyForEverySpelling(t *testing.T) {
	rt, _ := compile(t, core.Match{Paths: patterns(t, "/p/{pad...}")}, "query:pad", "{pad}")
	for i := range rt.Keys {
		rt.Keys[i].Decode = true
		rt.Keys[i].Lower = true
	}
	for want, targets := range map[string]string{
		"größe ä": "/p/Gr%C3%B6%C3%9Fe%20%C3%84 /p/gr%c3%b6%c3%9fe%20%c3%a4 /p/?pad=GR%C3%96%C3%9FE+%C3%A4",
		"a+b":     "/p/a+b /p/a%2Bb /p/?pad=a%2Bb",
		"100%41":  "/p/100%2541 /p/?pad=100%2541",
		"5%":      "/p/5% /p/5%25 /p/?pad=5%",
		"\xffk":   "/p/%FF%E2%84%AA",
	} {
		for target := range strings.FieldsSeq(targets) {
			r := request("GET", "h", target, nil)
			Match(listenerWith(rt), r)
			if key, _ := Extract(rt, r, nil, 0); string(key) != want {
				t.Errorf("key of %s = %q, want %q", target, key, want)
			}
		}
	}
}
