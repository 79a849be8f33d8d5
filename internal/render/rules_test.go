package render_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/render"
)

// withRule returns a configuration with the given listener settings, and a route before one that
// takes all other requests.
func withRule(t *testing.T, listener, route string) *core.Config {
	t.Helper()
	cfg, diags := config.Parse("roost.yaml", []byte(`
listeners: { web: { address: "127.0.0.1:8080", `+listener+` } }
routes: [ { name: r, `+route+` }, { name: rest, pool: app } ]
pools: { first: { nodes: [ "10.0.0.9:80" ] }, app: { nodes: [ "10.0.0.1:80" ] } }`))
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %v", diags)
	}
	return cfg
}

var renders = map[string]core.Render{
	"nginx":    {Name: core.Nginx},
	"haproxy":  {Name: core.HAProxy},
	"template": {TemplateFile: "t", Template: "{{range .Pools}}{{.Name}}{{end}}"},
}

func TestRulesAreRenderedOrAnError(t *testing.T) {
	const all, admin, allow = "nginx haproxy template", "match: { path: /admin/* }, pool: app, ", "pool: app, allow: 10.0.0.0/8"
	const users = "auth: { users: ../../examples/admins.htpasswd }"
	for _, c := range []struct{ listener, route, fails, want string }{
		{"", "match: { path: /admin/* }, " + allow, "template", "route r: allow"},
		{"", "match: { path_regex: '[.]php$' }, respond: 404", all, "route r: match.path_regex"},
		{"", "match: { path_regex: '^/a' }, pool: first", all, "route r: match.path_regex"},
		{"", "match: { path_regex: [ '^/a', b ] }, redirect: /b", all, "route r: match.path_regex"},
		{"", "match: { path: /admin/* }, respond: 404", "template", "route r: respond"},
		{"", "match: { methods: POST }, " + allow, "nginx template", "route r: allow"},
		{"", "match: { query: { debug: } }, respond: 403", "nginx template", "route r: respond"},
		{"", "match: { headers: { X-Key: false } }, respond: 401", "nginx template", "route r: respond"},
		{"", "match: { headers: { X-Forwarded-User: false } }, respond: 401", all, "route r: respond"},
		{"", "match: { headers: { X-Key: a b } }, " + allow, all, "route r: allow"},
		{"", "match: { path: [ /a, /$metadata ] }, " + allow, all, "route r: allow"},
		{"", "match: { path: /" + strings.Repeat("a", 200) + " }, " + allow, all, "route r: allow"},
		{"", `match: { host: [ a.test, "::1" ] }, ` + allow, all, "route r: allow"},
		{"trusted_proxies: 10.0.0.1, trusted_header: forwarded", "match: { path: /a }, " + allow, all, "route r: allow"},
		{"", "match: { json: { model: big } }, pool: app", all, "route r: match.json"},
		{"", "match: { client: 10.0.0.0/8 }, pool: app", "nginx template", "route r: match.client"},
		{"", "match: { client: !!str 10.0.0.0/8 }, respond: 403", "template", "route r: match.client"},
		{"", "match: { client: !!str 10.0.0.0/8, methods: POST }, respond: 403", "nginx template", "route r: match.client"},
		{"trusted_proxies: 10.0.0.1, trusted_header: forwarded", "match: { client: 10.0.0.0/8 }, respond: 403", all, "route r: match.client"},
		{"", "match: { client: 10.0.0.0/8 }, redirect: /a", "nginx template", "route r: match.client"},
		{"", `match: { client: "::/0" }, pool: app`, all, "route r: match.client"},
		{"", `match: { client: [ 0.0.0.0/0, "::/0" ] }, pool: app`, "nginx template", "route r: match.client"},
		{"trusted_proxies: 10.0.0.1, trusted_header: forwarded", "match: { client: 10.0.0.0/8 }, pool: app", all, "route r: match.client"},
		{"compress: true", admin + "compress: false", "haproxy template", "compress"},
		{"", admin + "compress: true", "haproxy template", "compress"},
		{"compress: true", "match: { methods: PUT }, pool: app, compress: false", all, "route r: compress"},
		{"compress: true", admin + "key: none", "", ""},
		{"", admin + users, "haproxy template", "route r: auth"},
		{"", admin + users + `, request_headers: { X-User: "{user}" }`, "haproxy template", "route r: auth"},
		{`request_headers: { X-User: "{user}" }`, admin + "key: none", all, "listener web: request_headers"},
		{"", "match: { methods: POST }, pool: app, " + users, all, "route r: auth"},
		{"", "respond: 204, " + users, all, "route r: auth"},
		{"", admin + `auth: { users: ../../examples/admins.htpasswd, realm: "off" }`, all, "route r: auth"},
		{"", admin + "auth: { pool: first, path: /check }", all, "route r: auth"},
		{"", admin + "auth: { pool: first, host: app.test, path: /check }", all, "route r: auth"},
		{"", admin + "rate: 12/s", all, "route r: rate"},
		{"", "match: { path: /a }, respond: 204, rate: 12/s", all, "route r: rate"},
		{"", admin + "rewrite: /*", "template", "route r: rewrite"},
		{"", admin + `rewrite: "/index.php?p=*"`, all, "route r: rewrite"},
		{"", admin + "rewrite: /a-*", all, "route r: rewrite"},
		{"", "match: { methods: PUT }, pool: app, rewrite: /put", "nginx template", "route r: rewrite"},
		{"", `match: { methods: PUT }, pool: app, request_headers: { X-User: "" }`, "nginx template", "route r: request_headers"},
		{"", admin + `request_headers: { X-User: "{cookie:user}" }`, all, "route r: request_headers"},
		{"", admin + "response_headers: { Server: mine }", "nginx template", "route r: response_headers"},
		{`response_headers: { X-A: "{query:a}" }`, admin + "key: none", all, "listener web: response_headers"},
		{"", admin + `request_headers: { +X-User: "{cookie:user}" }`, "", ""},
		{"", "match: { methods: OPTIONS }, respond: 204", "nginx template", "route r: match"},
		{"", `match: { path: /a/* }, redirect: "/b?c=*"`, "", ""},
		{"redirect: https", "match: { methods: POST }, " + allow, "template", "route r: allow"},
		{"redirect: https, trusted_proxies: 10.0.0.1", "match: { listener: web, path: /a }, " + allow, "template", "route r: allow"},
	} {
		cfg := withRule(t, c.listener, c.route)
		for program, r := range renders {
			r.Listeners = []string{"web"}
			out, err := render.File(&r, cfg, render.Machine{})
			_, isRule := errors.AsType[render.RuleErrors](err)
			switch fails := strings.Contains(c.fails, program); {
			case fails != (err != nil), fails && (!isRule || !strings.Contains(err.Error(), c.want)):
				t.Errorf("%s with listener { %s } and route { %s }: error %v; want a rule error: %t (with %q)", program, c.listener, c.route, err, fails, c.want)
			case !fails && program != "template":
				accepts(t, program, out.Text)
			}
		}
	}
}

func TestRouteWithoutAPoolDoesNotUseTheFirstPool(t *testing.T) {
	cfg := withRule(t, "", "match: { path: /ping }, respond: 204")
	for _, write := range programs {
		expectText(t, write(cfg), "204", "!roost_first")
	}
	out := file(t, core.Render{TemplateFile: "t", Template: "{{range .Routes}}{{.Name}}:{{.Pool.Name}} {{end}}"}, cfg)
	if string(out.Text) != "rest:app " || len(out.Notes) != 1 {
		t.Errorf("the template rendered %q with notes %q, want \"rest:app \" and one note", out.Text, out.Notes)
	}
}

func TestTemplateGetsOneRouteForEachPath(t *testing.T) {
	r := core.Render{TemplateFile: "t", Template: "{{range .Listeners}}{{range .Routes}}{{.Name}}={{.PathRegexp}} {{end}}{{end}}"}
	got := file(t, r, withRule(t, "", `match: { path: [ /a, "/(b|c.d)/*" ] }, pool: first`)).Text
	if want := "r=^/a$ r_2=^/(b|c[.]d)(/|$) rest= "; string(got) != want {
		t.Errorf("rendered routes = %q, want %q", got, want)
	}
}

func TestTemplateCannotListRoutesOfOtherListenersWithoutTheirRestrictions(t *testing.T) {
	cfg := withRule(t, "", "match: { path: /admin/* }, respond: 403")
	for text, fails := range map[string]bool{"{{range .Pools}}{{.Name}}{{end}}": false, "{{range .Routes}}{{.Name}}{{end}}": true} {
		_, err := render.File(&core.Render{TemplateFile: "t", Template: text}, cfg, render.Machine{})
		if _, isRule := errors.AsType[render.RuleErrors](err); isRule != fails {
			t.Errorf("File with template %s = %v, want a rule error: %t", text, err, fails)
		}
	}
}

func TestUnsupportedRouteSettingsAreNoted(t *testing.T) {
	for route, want := range map[string]string{
		`redirect: "/b#c"`:         "its redirect cannot be rendered, so its requests get a 503",
		`respond: { text: "a\0" }`: "get a 503 without it",
		"respond: { status: 410, text: " + strings.Repeat("a", 5000) + " }": "get a 410 without it",
		`pool: app, response_headers: { +X-A: "{path}" }`:                   "does not add X-A",
	} {
		for program, write := range programs {
			out := write(withRule(t, "", "match: { path: /a }, "+route))
			if !strings.Contains(strings.Join(out.Notes, "\n"), want) {
				t.Errorf("%s: notes %q, want one with %q", program, out.Notes, want)
			}
			accepts(t, program, out.Text)
		}
	}
}

func TestOnlyARewriteThatMayLeadToARestrictedPathGetsASecondGuard(t *testing.T) {
	for rewrite, want := range map[string]bool{"/*": true, "/admin/x/*": true, "/admin": true, "/shop/*": false, "/shop": false} {
		cfg := withRule(t, "", "match: { path: /admin/* }, allow: 10.0.0.0/8, pool: app }, { match: { path: /push/* }, pool: app, rewrite: "+rewrite)
		for program, write := range programs {
			text := write(cfg).Text
			if got := strings.Contains(string(text), "$roost_rewritten") || strings.Contains(string(text), "the results of this rewrite"); got != want {
				t.Errorf("%s with rewrite %s: the new path is checked: %t, want %t", program, rewrite, got, want)
			}
			accepts(t, program, text)
		}
	}
}

func TestBothProgramsAcceptAnAllowListOnAUnixSocket(t *testing.T) {
	cfg := withRule(t, "", "allow: 10.0.0.0/8, pool: app")
	cfg.Listeners[0].Address = "unix:/tmp/roost-test.sock"
	for program, write := range programs {
		accepts(t, program, write(cfg).Text)
	}
}

func TestFileWithACredentialIsMarked(t *testing.T) {
	t.Setenv("ORIGIN", "a%b")
	t.Setenv("STAGE", "production")
	for rule, want := range map[string]bool{`X-Stage: "${STAGE}"`: false, `X-Cache-Key: "{host}{url}"`: false,
		`X-Origin: "${ORIGIN}"`: true, "Authorization: Bearer abc": true, `Authorization: ""`: false, "X-Site: shop": false} {
		for program, write := range programs {
			if got := write(withRule(t, "", "pool: app, request_headers: { "+rule+" }")).HasSecrets; got != want {
				t.Errorf("%s with the header rule %s: HasSecrets = %t, want %t", program, rule, got, want)
			}
		}
	}
}

func TestOnlyAVariableThatMayBeACredentialMarksTheFile(t *testing.T) {
	t.Setenv("AUTH_DOMAIN", "login.shop.example.com")
	t.Setenv("VERSION", "1.2.3-beta")
	t.Setenv("HOOK", "c9f27be41d0a6583c9f2")
	t.Setenv("BOT_TOKEN", "c9f27be4")
	for rule, want := range map[string]bool{
		`match: { host: "${AUTH_DOMAIN}" }`:               false,
		`match: { path: "/${VERSION}/*" }`:                false,
		`request_headers: { Host: "${AUTH_DOMAIN}" }`:     false,
		`response_headers: { X-Version: "${VERSION}" }`:   false,
		`match: { headers: { X-Verify: "${VERSION}" } }`:  true,
		`match: { path: "/hook/${HOOK}" }`:                true,
		`match: { path: /bot }, rewrite: "/${BOT_TOKEN}"`: true,
	} {
		for program, write := range programs {
			if got := write(withRule(t, "", "pool: app, "+rule)).HasSecrets; got != want {
				t.Errorf("%s with %s: HasSecrets = %t, want %t", program, rule, got, want)
			}
		}
	}
}

func TestMarkPlaceholderInAResponseBodyIsNotReplaced(t *testing.T) {
	cfg := withRule(t, "", `match: { path: /a }, respond: { text: "<mark>" }`)
	for program := range programs {
		out := file(t, core.Render{Name: program}, cfg)
		if n := strings.Count(string(out.Text), out.Mark); n != 1 {
			t.Errorf("the %s file has the mark %d times, want once:\n%s", program, n, out.Text)
		}
	}
}

func TestTCPListenerWithAllowIsLeftOutOrAnError(t *testing.T) {
	cfg := withRule(t, "protocol: tcp", "match: { host: a.test }, pool: app, allow: 10.0.0.0/8")
	for _, write := range programs {
		expectText(t, write(cfg), "listener web is left out", "!8080")
	}
	r := renders["template"]
	r.Listeners = []string{"web"}
	if _, err := render.File(&r, cfg, render.Machine{}); err == nil {
		t.Error("File with a template succeeded, want an error because it cannot enforce the allow list of a TCP listener")
	}
}

func TestRulesThatAllowCachingSkipErrors(t *testing.T) {
	cfg := withRule(t, "response_headers: { Cache-Control: max-age=60, CDN-Cache-Control: no-store }", "match: { path: /a }, pool: app")
	for program, want := range map[string][]string{
		"nginx":   {`Cache-Control "max-age=60";`, `CDN-Cache-Control "no-store" always;`},
		"haproxy": {`Cache-Control "max-age=60" if { status lt 400 }`, "CDN-Cache-Control \"no-store\"\n"},
	} {
		text := programs[program](cfg)
		expectText(t, text, want...)
		accepts(t, program, text.Text)
	}
}

func TestHeaderThatAnotherListenerCopiesIsRemoved(t *testing.T) {
	cfg, diags := config.Parse("roost.yaml", []byte(`
listeners: { own: { address: ":8080" }, web: { address: ":8081" } }
routes: [ { match: { listener: own }, auth: { pool: app, path: /check, copy: X-Org } }, {} ]
pools: { app: { nodes: [ "10.0.0.1:80" ] } }`))
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %v", diags)
	}
	for name, want := range map[string]string{"nginx": `proxy_set_header X-Org "";`, "haproxy": "del-header"} {
		r := renders[name]
		r.Listeners = []string{"web"}
		out, err := render.File(&r, cfg, render.Machine{})
		if err != nil {
			t.Fatal(err)
		}
		isRule := func(line string) bool {
			return strings.Contains(line, want) && strings.Contains(strings.ToLower(line), "org")
		}
		if !slices.ContainsFunc(strings.Split(string(out.Text), "\n"), isRule) {
			t.Errorf("the %s file does not remove the header X-Org:\n%s", name, out.Text)
		}
	}
}

func TestPoolThatKeepsDataIsAnError(t *testing.T) {
	cfg := withRule(t, "", "match: { path: /ping }, respond: 204")
	app := &cfg.Pools[cfg.Routes[1].Pool]
	app.Intent.Shards = []core.NodeID{app.Intent.Nodes[0].ID}
	_, errOfNginx := render.Nginx(cfg, render.Machine{})
	_, errOfHAProxy := render.HAProxy(cfg, render.Machine{})
	for _, err := range []error{errOfNginx, errOfHAProxy} {
		if err == nil || !strings.HasPrefix(err.Error(), "route rest: keeps: data cannot be rendered") {
			t.Errorf("rendering a pool that keeps data: error %v, want one for the route rest alone", err)
		}
	}
}

func TestRulesThatWouldMisrouteAreErrors(t *testing.T) {
	for _, c := range []struct{ routes, keeps, fails string }{
		{`{ match: { headers: { X-Stage: test } }, pool: b }, { pool: a }`, "cache", "nginx"},
		{`{ match: { methods: PUT }, key: "query:a", pool: a }, { key: "query:b", pool: a }`, "sessions", "nginx"},
		{`{ match: { methods: PUT }, key: "query:a", pool: a }, { key: "query:b", pool: a }`, "cache", ""},
		{`{ key: "cookie:id", pool: a }`, "sessions", "nginx"},
		{`{ key: "cookie:id", pool: a }`, "cache", ""},
		{`{ key: "jwt:sub", pool: a }`, "rooms", "nginx haproxy"},
		{`{ key: "jwt:sub", pool: a }`, "cache", ""},
	} {
		cfg, diags := config.Parse(t.TempDir()+"/roost.yaml", []byte("routes: [ "+c.routes+" ]\npools: { a: { nodes: 10.0.0.1:80, keeps: "+c.keeps+" }, b: { nodes: 10.0.0.2:80 } }"))
		if cfg == nil {
			t.Fatalf("%+v is rejected: %v", c, diags)
		}
		for program, r := range map[string]core.Render{"nginx": renders["nginx"], "haproxy": renders["haproxy"]} {
			r.Listeners = []string{"web"}
			if _, err := render.File(&r, cfg, render.Machine{}); (err != nil) != strings.Contains(c.fails, program) {
				t.Errorf("%+v: %s gives the error %v", c, program, err)
			}
		}
	}
}

func TestFieldsThatNameAnotherPathAreRemovedOnlyIfARouteDropsThem(t *testing.T) {
	for route, want := range map[string]bool{
		"match: { path: /admin/* }, allow: 10.0.0.0/8, pool: app":   true,
		"match: { path: /admin/* }, allow: 10.0.0.0/8, pool: first": false,
		"match: { path: /old/* }, respond: 410":                     false,
	} {
		for program, write := range programs {
			text := string(write(withRule(t, "", route)).Text)
			if got := strings.Contains(strings.ToLower(text), "original"); got != want {
				t.Errorf("route { %s }: the file for %s removes X-Original-URL: %t, want %t", route, program, got, want)
			}
		}
	}
}
