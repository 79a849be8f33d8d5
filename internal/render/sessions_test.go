package render_test

import (
	"regexp"
	"strings"
	"testing"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/render"
)

const ownCookie = `{ key: "cookie:lb", on_missing_key: set_cookie }`

func withRoutes(t *testing.T, routes, pool string) *core.Config {
	t.Helper()
	cfg, diags := config.Parse("test.yaml", []byte(`
listeners: { web: { address: "127.0.0.1:8080" } }
routes: [ `+routes+` ]
pools: { app: { `+pool+` } }
`))
	if diags.Failed() {
		var report strings.Builder
		diags.Text(&report)
		t.Fatalf("the configuration is rejected:\n%s", &report)
	}
	return cfg
}

func TestUnsupportedAffinitySettingsAreNoted(t *testing.T) {
	for _, c := range []struct{ routes, pool, nginx, haproxy string }{
		{ownCookie, "", "set_cookie is not applied", "across a reload but not a restart"},
		{ownCookie, "keeps: cache", "set_cookie is not applied", "set_cookie is not applied"},
		{`{ key: "cookie:sid" }`, "", "keeps: sessions is not applied", "on each machine separately"},
		{`{ key: "header:X-Job" }`, "keeps: sessions", "keeps: sessions is not applied", "is not learned from responses"},
		{`{ key: "header:X-Chat" }`, "keeps: conversations", "keeps: conversations is not applied", "keeps: conversations is not applied"},
		{`{ send_to: all }`, "", "send_to: all is not applied", "send_to: all is not applied"},
		{`{ key: "cookie:lb", on_missing_key: set_cookie, cookie: { max_age: 1h } }`, "", "set_cookie is not applied", "does not renew the cookie lb"},
		{`{ key: "cookie:lb", on_missing_key: set_cookie, cookie: { path: "/a'%b" } }`, "", "set_cookie is not applied", "set_cookie is not applied"},
		{`{ match: { path: /a }, key: "cookie:other", on_missing_key: set_cookie }, ` + ownCookie, "", "set_cookie is not applied", "set_cookie is not applied"},
		{`{ match: { path: /a }, key: "cookie:lb", on_missing_key: set_cookie, cookie: { path: /a } }, ` + ownCookie, "", "set_cookie is not applied", "gets the attributes of route"},
	} {
		cfg := withRoutes(t, c.routes, "nodes: [ a=10.0.0.1:80 ], "+c.pool)
		cfg.Pools[0].Announced = true // otherwise some of these are errors
		for program, want := range map[string]string{"nginx": c.nginx, "haproxy": c.haproxy} {
			out := programs[program](cfg)
			if !strings.Contains(strings.Join(out.Notes, "\n"), want) {
				t.Errorf("%s with routes %s and pool { %s }: notes %q, want one with %q", program, c.routes, c.pool, out.Notes, want)
			}
			accepts(t, program, out.Text)
		}
	}
}

func TestHAProxyKeepsDrainingNodeForItsSessions(t *testing.T) {
	server := regexp.MustCompile(`(?m)^\tserver b .* weight 0 `)
	for routes, want := range map[string]bool{ownCookie: true, `{ key: "cookie:sid" }`: true, `{ key: path }`: false} {
		cfg := withRoutes(t, routes, "nodes: [ a=10.0.0.1:80, b=10.0.0.2:80 ]")
		cfg.Pools[0].Intent.Nodes[1].Holds = []core.Hold{{Kind: core.Draining}}
		out := mustHAProxy(cfg, render.Machine{})
		if server.Match(out.Text) != want {
			t.Errorf("%s: want a server with weight 0: %v, got\n%s", routes, want, out.Text)
		}
		accepts(t, "haproxy", out.Text)
	}
}

func TestServerWithCookieIsAddedByReload(t *testing.T) {
	for _, c := range []struct {
		routes, nodes string
		reload        bool
	}{
		{ownCookie, "a=10.0.0.1:80, b=10.0.0.2:80", true},
		{ownCookie, "a=10.0.0.9:80*2", false},
		{`{ key: "cookie:sid" }`, "a=10.0.0.1:80, b=10.0.0.2:80", false}, // a reload would empty the stick table
	} {
		before := file(t, bySocket, withRoutes(t, c.routes, "nodes: [ a=10.0.0.1:80 ]"))
		after := file(t, bySocket, withRoutes(t, c.routes, "nodes: [ "+c.nodes+" ]"))
		if got := before.Mark != after.Mark; got != c.reload {
			t.Errorf("%s with %s: reload is %v, want %v", c.routes, c.nodes, got, c.reload)
		}
	}
}

func TestPortsOfAPoolShareOneStickTable(t *testing.T) {
	cfg := withRoutes(t, `{ match: { path: /ws }, key: "cookie:sid", port: ws }, { key: "cookie:sid" }`, "nodes: [ a=10.0.0.1:80 ], ports: { ws: 81 }")
	out := mustHAProxy(cfg, render.Machine{})
	if text := string(out.Text); strings.Count(text, "stick-table") != 1 || !strings.Contains(text, "res.cook(sid),sha1 table roost_app\n") {
		t.Errorf("want one stick-table, and the cookie sid stored in table roost_app, got:\n%s", text)
	}
	accepts(t, "haproxy", out.Text)
}
