package config

import (
	"fmt"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

func TestDoubtfulConditionIsAnErrorOnARestrictedRoute(t *testing.T) {
	for match, isError := range map[string]bool{
		"methods: [ POST, DELTE ]":           true,
		`query: { debug: "*" }`:              true,
		`headers: { User-Agent: "^curl" }`:   true,
		`json: { /model: big }`:              true,
		`json: { model: "big*" }`:            true,
		`path_regex: '^/%61dmin'`:            true,
		`path: "/users/(admin)/edit"`:        true,
		`path: !!str "/chunks/(admin)/a.js"`: false,
		"methods: [ PURGE, LOCK, MKCOL, MOVE, COPY, REPORT, SEARCH, TRACK, BAN, QUERY ]": false,
	} {
		for rules, restricts := range map[string]bool{"allow: 10.0.0.0/8, pool: app": true, "respond: 403": true, "pool: login": false, "rate: 5/s, pool: app": false} {
			cfg, got := parseWithUsers(t, localListener, "{ match: { "+match+" }, "+rules+" }, { pool: app }")
			if want := isError && restricts; (cfg == nil) != want || strings.Contains(got, "!!str") != want || (isError && got == "") {
				t.Errorf("match { %s } with %s: diagnostics %q, want an error that names !!str: %t", match, rules, got, want)
			}
		}
	}
}

func TestDoubtfulConditionStaysAWarningIfItsRestrictionHolds(t *testing.T) {
	for _, match := range []string{"path: /api//admin/*", "path: /admin;", "methods: TRACE|CONNECT"} {
		if cfg, got := parseWithUsers(t, localListener, "{ match: { "+match+" }, respond: 403 }, { pool: app }"); cfg == nil || got == "" {
			t.Errorf("match { %s }: diagnostics %q, want only a warning", match, got)
		}
	}
}

func TestEachRefusedConditionNamesItsEditAndCanBeWrittenLiterally(t *testing.T) {
	const web = "web: { address: ':8080' }"
	for _, c := range []struct{ listeners, match, edit, literal string }{
		{web, "client: 10.0.0.0", "10.0.0.0/24, or /32", "client: 10.0.0.0/32"},
		{web, "client: '10.0.0.0, 10.0.1.1'", "10.0.0.0/24, or /32", "client: !!str '10.0.0.0, 10.0.1.1'"},
		{web, "client: [ 192.0.2.1, 10.1.2.3/8 ]", "10.0.0.0/8 for the network", "client: [ 192.0.2.1, !!str 10.1.2.3/8 ]"},
		{web, "client: 'fe80::1%eth0'", "write fe80::1", "client: !!str 'fe80::1%eth0'"},
		{"web: { address: '127.0.0.1:8080' }", "client: 192.0.2.7", "trusted_proxies", "client: !!str 192.0.2.7"},
		{"web: { address: 'unix:/run/web.sock' }", "client: [ 192.0.2.7, 192.0.2.9 ]", "proxy_protocol: true", "client: [ !!str 192.0.2.7, 192.0.2.9 ]"},
		{web, "host: 0.0.0.0", "leave host out", "host: !!str 0.0.0.0"},
		{web, `path_regex: '/^\/admin/'`, "write only the expression", `path_regex: !!str '/^\/admin/'`},
		{web, `path_regex: '/\.php$/'`, "write only the expression", `path_regex: '\.php$'`},
		{web, `path_regex: '#^/a|^/b#'`, "write only the expression", `path_regex: '^/a|^/b|(^|/)c($|/)'`},
		{web, `path_regex: '/\/admin/'`, "write only the expression", `path_regex: '/admin/'`},
		{web, `path_regex: '/v\d+/i'`, "(?i)", `path_regex: !!str '/v\d+/i'`},
		{web, "headers: { X-Role: admin,owner }", `write X-Role: "admin, owner"`, "headers: { X-Role: admin, owner: }"},
		{web, "query: { role: admin,owner }", "put a colon after owner", "query: { role: admin, !!str owner }"},
		{web, "json: { id: 7 }", "put it in quotes", "json: { id: '7' }"},
	} {
		parse := func(match, rules string) (isAccepted bool, diagnostics string) {
			cfg, diags := parseWithClients(c.listeners, "{ Match: { "+match+" }, "+rules+" }, {}")
			if cfg != nil {
				if again, diags := Parse("roost.yaml", cfg.Effective); again == nil {
					t.Errorf("match { %s } with %s: the effective configuration is refused: %v", match, rules, diags)
				}
			}
			return cfg != nil, fmt.Sprint(diags)
		}
		for rules, conceals := range map[string]bool{"allow: 10.0.0.0/8": true, "respond: 404": true, "respond: 410": false, "rate: 5/s": false, publicMark: false} {
			if isAccepted, got := parse(c.match, rules); isAccepted == conceals || !strings.Contains(got, c.edit) {
				t.Errorf("match { %s } with %s: diagnostics %s, want %q, as an error: %t", c.match, rules, got, c.edit, conceals)
			}
		}
		if isAccepted, got := parse(c.literal, "respond: 403"); !isAccepted || got != "[]" {
			t.Errorf("match { %s } with respond: 403: diagnostics %s, want none", c.literal, got)
		}
	}
}

func TestRootPathIsAnErrorOnARestrictedRoute(t *testing.T) {
	const allow = ", allow: 10.0.0.0/8"
	for route, want := range map[string]string{
		"match: { path: / }" + allow:                            "write /* for all paths; to keep it as it is, write !!str before it",
		"match: { path: / }, auth: { users: users }":            "write /* for all paths",
		"match: { path: /, client: 127.0.0.2 }, respond: 403":   "write /* for all paths",
		"match: { path: /, listener: web }, respond: 404":       "write /* for all paths",
		"match: { path: !!str / }" + allow:                      "",
		"match: { path: [ /, /index.html ] }" + allow:           "",
		"match: { path: / }, respond: 404":                      "",
		"match: { path: /, methods: POST }, respond: 405":       "",
		"match: { path: !!str /, methods: POST }, respond: 404": "",
	} {
		if !strings.Contains(route, "respond") {
			route += ", pool: app"
		}
		cfg, got := parseWithUsers(t, localListener, "{ "+route+" }, { pool: app }")
		if (cfg == nil) != (want != "") || (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("route { %s }: diagnostics %q, want the error %q", route, got, want)
		}
	}
}

func TestWarningsOfOpenRoutesHideNoErrorOfARestrictedOne(t *testing.T) {
	var many strings.Builder
	for i := range maxDiagnostics + 1 {
		fmt.Fprintf(&many, "{ match: { path: /%d//a } }, ", i)
	}
	for _, routes := range []string{
		"{ match: { client: 192.0.2.1 } }, { match: { client: 192.0.2.7 }, respond: 403 }",
		"{ match: { path: /a, query: &q { a: '*' } } }, { match: { path: /b, query: *q }, respond: 403 }",
		many.String() + "{ match: { path: /b, json: { id: 7 } }, respond: 403 }",
	} {
		if cfg, _ := parseWithClients("web: { address: '127.0.0.1:8080' }", routes+", {}"); cfg != nil {
			t.Errorf("routes %s are accepted, want an error", clip(routes))
		}
	}
}

func TestAnyWarningAboutAConditionOfARestrictedRouteIsAnError(t *testing.T) {
	for path, want := range map[string]bool{"routes[0].match.new": true, "routes[0].match.new[1]": true, "routes[1].match.new": false, "routes[0].allow": false} {
		d := &decoder{conceals: map[string]bool{"routes[0]": true, "routes[1]": false}}
		d.warn(value{n: &yaml.Node{Kind: yaml.ScalarNode}, path: path}, CodeValue, "fix it", "it is doubtful")
		if len(d.found) != 1 || d.found.Failed() != want {
			t.Errorf("warn at %s adds %v, want one diagnostic, as an error: %t", path, d.found, want)
		}
	}
}
