package config

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// bypassOf returns the first error of a file with the given routes, which must be a bypass, or "" if the file loads.
func bypassOf(t *testing.T, routes string) string {
	t.Helper()
	cfg, diags := Parse("roost.yaml", []byte(`listeners: { web: { address: ":8080" }, inner: { address: ":8081" } }
routes: [ `+routes+` ]
pools: { app: { nodes: [ "10.0.0.1:80" ] }, other: { nodes: [ "10.0.0.2:80" ] } }`))
	if cfg != nil {
		return ""
	}
	first := diags[slices.IndexFunc(diags, func(d Diagnostic) bool { return d.Severity == Error })]
	if first.Code != CodeBypass || first.Fix == "" {
		t.Errorf("routes %s: error %+v, want a bypass with a fix", routes, first)
	}
	return first.Message + "; " + first.Fix
}

func TestRestrictedPathThatAnotherHostReachesIsAnError(t *testing.T) {
	const admin, rest = "{ match: { host: a.test, path: /admin/* }, ", ", { pool: app }"
	const allow, site = admin + "allow: 10.0.0.0/8, pool: app }", ", { match: { host: a.test }, pool: app }"
	for routes, want := range map[string]bool{
		allow + rest: true,
		admin + "rate: 5/min, pool: app }" + rest:                                                     false,
		admin + "respond: 410 }" + rest:                                                               false,
		admin + "auth: { pool: other, path: /check }, pool: app }" + rest:                             true,
		admin + "auth: { pool: other, path: /check }, pool: app }, { " + publicMark + ", pool: app }": false,
		admin + "respond: 403 }" + rest:                                                               true,
		allow + site + rest:                                                                           true,
		allow + ", { match: { host: [ a.test, www.a.test ] }, pool: app }":                            true,
		allow + site + ", { match: { methods: GET }, pool: app }":                                     true,
		"{ match: { host: a.test, path: [ /admin/*, /api/admin/* ] }, respond: 403 }" + site + ", { match: { path: /api/* }, pool: app }": true,
		allow + site: false,
		allow + site + ", { match: { host: b.test }, pool: app }":                 false,
		allow + ", { pool: other }":                                               false,
		allow + ", { match: { path: /admin/* }, respond: 403 }" + rest:            false,
		allow + ", { allow: 10.0.0.0/8, pool: app }":                              false,
		admin + "respond: 403 }, { match: { host: a.test }, pool: other }" + rest: false,
		"{ match: { host: a.test }, allow: 10.0.0.0/8, pool: app }" + rest:        false,
		"{ match: { path: /admin/* }, allow: 10.0.0.0/8, pool: app }" + rest:      false,
	} {
		if got := bypassOf(t, routes); (got != "") != want {
			t.Errorf("routes %s: error %q, want one: %t", routes, got, want)
		}
	}
}

func TestEarlierRouteMustBeAnExceptionFromARestriction(t *testing.T) {
	const admin, allow, closed = "path: /admin/*", "allow: 10.0.0.0/8, pool: app", "respond: 404"
	for _, c := range []struct {
		earlier, itsRules, restricted, rules string
		isError                              bool
	}{
		{"", "pool: app", admin, allow, true},
		{"", "pool: other", admin, closed, true},
		{"", "pool: app", "path: /login", "rate: 5/min, pool: app", true},
		{"", "allow: 192.168.0.0/16, pool: app", admin, allow, true},
		{"", "allow: 10.1.0.0/16, pool: app", admin, allow, false},
		{"", "redirect: 'https://b.test/'", admin, allow, false},
		{"path: /p/a", "pool: app", "path: /p/*", "allow: 10.0.0.0/8, respond: 200", false},
		{"host: a.test", "pool: app", admin, allow, true},
		{"host: a.test", publicMark + ", pool: app", admin, allow, false},
		{"host: a.test", "pool: app", admin, "rate: 5/min, pool: app", false},
		{"methods: GET", "pool: app", admin, "respond: 405", false},
		{"path: /api/*", "pool: app", "path: [ /login, /api/login ]", "rate: 5/min, pool: app", true},
		{"host: a.test", "pool: app", "methods: POST", allow, true},
		{"host: a.test", "pool: app", "", allow, false},
		{"host: a.test", "pool: other", admin, allow, false},
		{"host: a.test", "pool: other", "host: [ a.test, b.test ]", allow, true},
		{"host: a.test, " + admin, "pool: app", admin, allow, false},
		{"path: /api/*", "pool: app", "path: [ /admin/*, /api/admin/* ]", allow, true},
		{"path: /admin/logo.png", "pool: app", admin, allow, false},
		{"path: '/admin/{name}/*'", "pool: app", "path: /admin", allow, false},
		{"path: /healthz", "pool: app", "host: a.test", allow, false},
		{"path: '/{tenant}/public/*'", "pool: app", admin, allow, true},
		{"path: '/{tenant}/public/*'", "pool: other", admin, allow, false},
		{"path: '/{a}/{b}'", "pool: app", "path: /tool.php", closed, true},
		{"methods: GET", "pool: other", admin, allow, true},
		{"methods: GET", "pool: app", "methods: POST, " + admin, allow, false},
		{"methods: GET, " + admin, "pool: app", admin, allow, false},
		{"methods: OPTIONS", "pool: app", admin, allow, false},
		{"headers: { X-Canary: '1' }", "pool: other", admin, allow, true},
		{"headers: { X-Token: abcdef }", "pool: app", admin, allow, true},
		{"headers: { X-Token: abcdef }", publicMark + ", pool: app", admin, allow, false},
		{"query: { author: ann }", "pool: app", admin, allow, true},
		{"client: 192.0.2.0/24", "pool: app", admin, closed, false},
		{"listener: inner", "pool: app", admin, closed, false},
		{`path_regex: '\.css$'`, "pool: app", admin, allow, true},
		{`path_regex: '\.css$'`, "pool: other", admin, allow, false},
		{`path_regex: '^/admin/.*\.css$'`, "pool: app", admin, allow, false},
		{`path_regex: '^/img/'`, "pool: app", admin, allow, false},
		{`path_regex: '\.css$'`, "pool: app", `path_regex: '/admin/'`, allow, true},
		{`path_regex: '^/pub/.*\.sql$'`, "pool: app", `path_regex: '\.sql$'`, closed, false},
		{"path: /static/*", "pool: app", `path_regex: '\.sql$'`, closed, true},
		{"path: /static/a.sql", "pool: app", `path_regex: '\.sql$'`, closed, false},
		{"path: /login", "pool: app", `path_regex: '\.sql$'`, closed, false},
	} {
		routes := fmt.Sprintf("{ match: { %s }, %s }, { match: { %s }, %s }, { pool: app }", c.earlier, c.itsRules, c.restricted, c.rules)
		got := bypassOf(t, routes)
		if strings.Contains(got, "put this route before routes[0]") != c.isError || (!c.isError && got != "") {
			t.Errorf("routes %s: error %q, want one that says to move the route: %t", routes, got, c.isError)
		}
	}
}

func TestRoutesTogetherDecideWhetherARestrictionHolds(t *testing.T) {
	const admin = "{ match: { path: /admin/* }, allow: 10.0.0.0/8, pool: app }"
	for routes, want := range map[string]bool{
		"{ match: { listener: web }, pool: app }, { match: { listener: inner }, pool: app }, " + admin:                               true,
		"{ match: { host: a.test, path: /admin/* }, respond: 403 }, { match: { host: a.test }, pool: app }, " + admin:                false,
		"{ match: { path: /pub/* }, rewrite: /*, pool: app }, { allow: 10.0.0.0/8, pool: app }":                                      true,
		"{ match: { host: b.test, path: /x/* }, rewrite: /*, pool: app }, { match: { host: a.test }, allow: 10.0.0.0/8, pool: app }": false,
		"{ match: { host: a.test }, allow: 10.0.0.0/8, pool: app }, { match: { path: /pub/* }, rewrite: /*, pool: app }":             false,
		"{ match: { path: /pub/* }, rewrite: /*, pool: app }, { allow: [ 0.0.0.0/0, '::/0' ], pool: app }":                           false,
	} {
		if got := bypassOf(t, routes); (got != "") != want {
			t.Errorf("routes %s: error %q, want one: %t", routes, got, want)
		}
	}
}

func TestFixedResponseGuardsThePoolsOfTheSitesAfterIt(t *testing.T) {
	const start = "{ match: { host: a.test }, pool: app }, { match: { path: /metrics }, respond: 404 }"
	for rest, want := range map[string]bool{
		", { match: { host: b.test }, pool: other }":                                         false,
		", { match: { host: b.test }, pool: other }, { match: { host: c.test }, pool: app }": true,
		", { match: { path: /img/* }, pool: other }":                                         true,
		", { respond: 404 }": true,
		"":                   true,
	} {
		if got := bypassOf(t, start+rest); (got != "") != want || (want && !strings.Contains(got, publicMark)) {
			t.Errorf("routes %s: error %q, want one that names the mark for public routes: %t", start+rest, got, want)
		}
	}
}

func TestRateLimitThatMissesSomeRequestsGetsAWarning(t *testing.T) {
	for _, routes := range []string{
		"{ match: { host: a.test }, pool: app }, { match: { path: /login }, rate: 5/min, pool: app }",
		"{ match: { host: a.test, path: /login }, rate: 5/min, pool: app }, { pool: app }",
	} {
		if cfg, got := parseWithUsers(t, localListener, routes); cfg == nil || !strings.Contains(got, publicMark) {
			t.Errorf("routes %s: diagnostics %q, want a warning that names the mark for public routes", routes, got)
		}
	}
}

func TestOpenRouteBelowARestrictedPathGetsAWarning(t *testing.T) {
	_, got := parseWithUsers(t, localListener, "{ match: { path: /admin }, allow: 10.0.0.0/8, pool: app }, { match: { path: /admin/static/* }, pool: app }")
	if want := "the allow of routes[0] also covers the paths below its own, and so this route; put this route first"; !strings.Contains(got, want) {
		t.Errorf("diagnostics %q, want %q", got, want)
	}
}

func TestOpenRouteForARestrictedPathWithAnExtensionGetsAWarning(t *testing.T) {
	const app, script = "{ match: { path: /app/* }, allow: 10.0.0.0/8, pool: app }", "{ match: { path: [ /logo.png, /app.js ] }, pool: app }"
	const warning = "the allow of routes[0] also covers its paths with a final extension, and so /app.js; put this route first"
	for routes, want := range map[string]bool{app + ", " + script: true, script + ", " + app: false} {
		if cfg, got := parseWithUsers(t, localListener, routes); cfg == nil || strings.Contains(got, "final extension") != want || (want && !strings.Contains(got, warning)) {
			t.Errorf("routes %s: diagnostics %q, want the warning %q: %t", routes, got, warning, want)
		}
	}
}

func TestFieldsThatNameAnotherPathAreDroppedOnlyWhereTheyCouldBypassARestriction(t *testing.T) {
	const allow, app = "allow: 10.0.0.0/8, pool: app }, ", "{ pool: app }"
	for routes, want := range map[string]string{
		"{ rate: 9/s, pool: app }":                                                                  "[false]",
		"{ match: { path: /login }, rate: 9/s, pool: app }, " + app:                                 "[false false]",
		"{ match: { path: /verify }, pool: app }, { respond: 404 }":                                 "[false false]",
		"{ match: { path: /verify }, " + allow + "{ respond: 404 }":                                 "[false false]",
		"{ match: { path: /old }, respond: 410 }, " + app:                                           "[false false]",
		"{ match: { path: /admin }, respond: 404 }, " + app:                                         "[false true]",
		"{ match: { path: /admin }, " + allow + "{ match: { path: /verify }, pool: other }, " + app: "[false false true]",
		"{ match: { path: /healthz }, pool: app }, { " + allow:                                      "[true false]",
		"{ match: { host: a.test, path: /x }, respond: 403 }, { match: { host: a.test }, pool: app }, { match: { host: b.test }, pool: other }": "[false true false]",
	} {
		cfg, diags := Parse("roost.yaml", []byte("routes: [ "+routes+" ]\npools: { app: { nodes: 10.0.0.1:80 }, other: { nodes: 10.0.0.2:80 } }"))
		if cfg == nil {
			t.Fatalf("routes %s: %v", routes, diags)
		}
		var got []bool
		for _, rt := range cfg.Listeners[0].Routes {
			got = append(got, rt.DropsPathFields)
		}
		if fmt.Sprint(got) != want {
			t.Errorf("routes %s: DropsPathFields = %v, want %s", routes, got, want)
		}
	}
}
