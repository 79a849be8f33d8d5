package route

import (
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"roost/internal/core"
)

func regexpRoute(t testing.TB, text string) *core.Route {
	t.Helper()
	rt := &core.Route{Name: text}
	if err := AddRegexp(&rt.Match, text); err != nil {
		t.Fatal(err)
	}
	return rt
}

// expectRoute checks the route that an outsider gets for each of some paths, with and without a path index.
func expectRoute(t *testing.T, lv *core.ListenerView, paths, want string) {
	t.Helper()
	for _, index := range []*core.PathIndex{nil, indexPaths(lv.Routes)} {
		lv.ByPath = index
		for path := range strings.FieldsSeq(paths) {
			r := core.Request{Method: "GET", Target: path, Client: netip.MustParseAddr("192.0.2.1")}
			if got := Match(lv, &r).Name; got != want {
				t.Errorf("with the first route %s, %s takes route %s, want %s", lv.Routes[0].Name, path, got, want)
			}
		}
	}
}

func TestPathRegexpAgreesWithPackageRegexp(t *testing.T) {
	parts := strings.Fields(`/ / a b A \. . .* [^/]+ [a-b]? (a|b/) (/|$) (^|/) ^ ^/ ^/a $ (?i) a{2,3} (a*)* \d`)
	rapid.Check(t, func(t *rapid.T) {
		text := strings.Join(rapid.SliceOfN(rapid.SampledFrom(parts), 1, 6).Draw(t, "parts"), "")
		var m core.Match
		err := AddRegexp(&m, text)
		model := regexp.MustCompile(text)
		for _, path := range rapid.SliceOfN(rapid.StringMatching(`/[/abA.1]{0,6}`), 20, 20).Draw(t, "paths") {
			want := model.MatchString(path)
			if got := err == nil && MatchesRegexp(m.Paths[0].Regexp, path); got != want {
				t.Fatalf("%s matches %s: %t, want %t (error: %v)", text, path, got, want, err)
			}
			if want && (!Resembles(&m, path) || !matchesPath(m.Paths[0].Regexp.Prefix, path, nil)) {
				t.Fatalf("%s matches %s, which does not resemble it or lacks its prefix", text, path)
			}
			if want && !fitsOutline(m.Paths[0].Regexp.Outline, path) {
				t.Fatalf("%s matches %s, which does not fit its outline %v", text, path, m.Paths[0].Regexp.Outline)
			}
		}
	})
}

func fitsOutline(outline []core.Segment, path string) bool {
	names := strings.Split(strings.ToLower(path), "/")[1:]
	for i, seg := range outline[:len(outline)-1] {
		if i >= len(names) || (seg.Capture < 0 && seg.Literal != names[i]) {
			return false
		}
	}
	return true
}

func TestPathRegexpMatchesTheNormalizedPath(t *testing.T) {
	lv := listenerWith(regexpRoute(t, `^/api/v\d+/[^/]+$`))
	expectRoute(t, lv, "/api/v1/a /%61pi/v%312/a%2fb /api/v1/a?b/c", lv.Routes[0].Name)
	expectRoute(t, lv, "/API/v1/a /api/v1/a/ /api%2Fv1/a /api/v1/.. /x?/api/v1/a", "last")
}

func TestRestrictedRegexpMatchesOtherSpellings(t *testing.T) {
	for _, c := range []struct{ text, refused, open string }{
		{`^/admin/`, `/admin/x /admin /x/../admin/x /./admin/x //admin/x /admin%2Fx /ADMIN/x /admin;a/x /;a/admin/ /%2561dmin/ /admin\x /admin%5Cx
			/admin%252Fx /admin./x /admin%20/x /admin%00.png /admin%3Fx /x/..;/admin/ /x/%2e%2e/admin/ /x/%252e%252e/admin/ /admin/../x`,
			"/ /admins /x/admin/ /admin.json /x/../y"},
		{`\.php$`, `/a.php /a.PHP /a%2Ephp /a.php/ /a.php. /a.php%20 /a.php;x /a.php%00.png /a.php%3F.png /a.php/. /a.php/x/.. /a%0A.php`,
			"/a.phpx /aphp /a.php.png /a?b.php"},
		{`^/a/\d+/Edit$`, `/a/1/Edit /a/1/edit /a//1/Edit /a;x/1;y/Edit /a/1/x/../Edit /a;x%2Fy/1/Edit`, "/a/x/Edit /a/1/x/Edit"},
		{`^/a%40b/c@d`, `/a@b/c%40d`, "/ab/cd"},
		{`^/.*x$`, "/a%0Ax", "/a"},
		{`%2F`, "/a%2fb /a%252Fb", "/a/b"},
		{`[^a-z/]`, "/A /a-b", "/a/b"},
		{`./$`, "/a/", "/a"},
		{`//`, "/a//b", "/a/ /a/b"},
		{`^/a/.+`, "/a/b", "/a /a/"},
	} {
		lv := listenerWith(restricted(regexpRoute(t, c.text)))
		expectRoute(t, lv, c.refused, c.text)
		expectRoute(t, lv, c.open, "last")
	}
}

func TestSpellingCannotUseARegexpToSkipLaterRestrictions(t *testing.T) {
	const open = `\.css$|^/public/`
	for _, later := range []*core.Route{routeFor(t, "/admin/*"), regexpRoute(t, "^/admin"), {Name: "all"}} {
		lv := listenerWith(regexpRoute(t, open), restricted(later))
		expectRoute(t, lv, "/admin/a.css /admin/a%20b.css /public/a;b /public/a%2Fb", open)
		expectRoute(t, lv, "/admin/a;.css /admin/a%3F.css /admin/a%00.css /public/../admin /public/%252e%252e/admin", later.Name)
	}
}

func TestRestrictedRegexpCoversRewrites(t *testing.T) {
	rewriting := func(pattern, target string) *core.Route {
		rt := routeFor(t, pattern)
		var err error
		rt.Rewrite, err = ParseRewrite(target, &rt.Match)
		if err != nil {
			t.Fatal(err)
		}
		return rt
	}
	lv := listenerWith(rewriting("/status", "/admin/status"), rewriting("/app/*", "/*"), restricted(regexpRoute(t, "^/admin/")))
	MarkRewrites(lv.Routes)
	expectRoute(t, lv, "/app/admin/x /app/ADMIN/x", "^/admin/")
	expectRoute(t, lv, "/app/x", "/app/*")
	expectRoute(t, lv, "/status", "/status")
}

func TestPathRegexpDoesNotAllocate(t *testing.T) {
	lv := listenerWith(restricted(regexpRoute(t, `\.php$`)), regexpRoute(t, `(a+)+\.css$`))
	r := core.Request{Method: "GET", Target: "/a;b/" + strings.Repeat("a", 8000) + ".css"}
	if n := testing.AllocsPerRun(10, func() { Match(lv, &r) }); n != 0 {
		t.Errorf("Match allocates %v times, want 0", n)
	}
}

func TestInvalidPathRegexpsAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"":         "empty",
		"(":        "missing closing )",
		"~* ^/a":   "(?i)",
		"^/(?!a)":  "earlier route",
		`/a\b`:     "(/|$)",
		`/a\?b=c`:  "match.query",
		"/é":       "%C3%A9",
		"^api":     "matches no path",
		"/a{1000}": "at most 254",
	} {
		if err := AddRegexp(new(core.Match), text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("AddRegexp(%q) = %v, want an error with %q", text, err, want)
		}
	}
}
