package config

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

// parseWithUsers parses a configuration with the pools app and login, next to the files users, empty and md5.
func parseWithUsers(t *testing.T, listener, routes string) (*core.Config, string) {
	t.Helper()
	valid, err := os.ReadFile("../../examples/admins.htpasswd")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, text := range map[string]string{"users": string(valid), "empty": "", "md5": string(valid) + "bob:$apr1$a$b\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cfg, diags := Parse(filepath.Join(dir, "roost.yaml"), []byte("listeners: { web: { "+listener+" } }\nroutes: [ "+routes+` ]
pools: { app: { keeps: cache, nodes: [ "10.0.0.1:80" ] }, login: { nodes: [ "10.0.0.2:80" ] } }`))
	var messages []string
	for _, d := range diags {
		if d.Code != CodeUnusedPool {
			messages = append(messages, d.Message+"; "+d.Fix)
		}
	}
	return cfg, strings.Join(messages, "\n")
}

const localListener = `address: "127.0.0.1:8080"`

func TestInvalidAuthIsAnError(t *testing.T) {
	for settings, want := range map[string]string{
		"auth: {}":                                           "auth needs users or a pool",
		"auth: ":                                             "auth needs users or a pool",
		"auth: users":                                        "expected: a block of settings",
		"auth: { users: '' }":                                "",
		"auth: { users: missing }":                           "create it with htpasswd -cB",
		"auth: { users: users, pool: login }":                "pool cannot be combined with users",
		"auth: { users: users, copy: X-A }":                  "copy cannot be combined with users",
		`auth: { users: users, realm: 'a"b' }`:               "without double quotes",
		"auth: { pool: login }":                              "needs the path",
		"auth: { pool: logn, path: /a }":                     `did you mean "login"`,
		"auth: { pool: login, path: 'http://a/b' }":          "this is a URL",
		"auth: { pool: login, path: '/a b' }":                "not a valid request path",
		"auth: { users: users, host: a.test }":               "host cannot be combined with users",
		"auth: { pool: login, path: /a, host: '{host}' }":    "write a fixed name",
		"auth: { pool: login, path: /a, host: 'http://a' }":  "not a host with an optional port",
		"auth: { pool: login, path: /a, host: 'a:b' }":       "not a host with an optional port",
		"auth: { pool: login, path: /a, host: '*.a.test' }":  "not a valid host",
		`auth: { pool: login, path: /a, host: "a\r\nX" }`:    "",
		"auth: { pool: login, path: /a, port: web }":         "has no port",
		"auth: { pool: login, path: /a, copy: X-* }":         "list the name of each header",
		"auth: { pool: login, path: /a, copy: Host }":        "cannot be copied",
		"auth: { pool: login, path: /a, copy: TE }":          "controls framing",
		"auth: { pool: login, path: /a, copy: [A-b, a_B] }":  "appears twice",
		"auth: { pool: login, path: /a }, key: user":         "user needs basic auth",
		"request_headers: { X-User: '{user}' }":              "user",
		"match: { path: '/{user}' }, auth: { users: users }": "give the capture another name",
		"basic_auth: x":                                      "write auth: { users: FILE }",
	} {
		if cfg, got := parseWithUsers(t, localListener, "{ pool: app, "+settings+" }"); cfg != nil || !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want an error with %q", settings, got, want)
		}
	}
	if cfg, got := parseWithUsers(t, localListener+", protocol: tcp", "{ pool: app, auth: { users: users } }"); cfg != nil || !strings.Contains(got, "auth applies only to HTTP") {
		t.Errorf("auth on a TCP listener: diagnostics %q, want the error \"auth applies only to HTTP\"", got)
	}
}

func TestUnsafeAuthIsReported(t *testing.T) {
	const (
		public  = `address: ":8080"`
		basic   = "auth: { users: users }, pool: app }"
		forward = "auth: { pool: login, path: /oauth2/auth }"
		site    = "{ " + forward + ", pool: app }"
		pages   = "{ match: { path: /oauth2/* }, pool: login }, "
		admin   = "{ match: { host: a.test, path: /admin/* }, " + basic
	)
	for _, c := range []struct{ listener, routes, want string }{
		{public, "{ " + basic, "clear text"},
		{public + ", redirect: https", "{ match: { listener: web }, " + basic, "clear text"},
		{public + ", redirect: https", "{ " + basic, ""},
		{public + ", trusted_proxies: 10.0.0.1", "{ " + basic, ""},
		{localListener, "{ key: user, request_headers: { X-User: '{user}' }, " + basic, ""},
		{localListener, "{ auth: { users: empty }, pool: app }", "has no users"},
		{localListener, "{ auth: { users: md5 }, pool: app }", "md5:2: the password is hashed with MD5, but only bcrypt is supported; this user cannot log in; set the password again"},
		{localListener, "{ match: { path: /admin/ }, rate: 5/s, " + basic + ", { pool: app }", "matches only this path"},
		{localListener, admin + ", { pool: app }", "does not hold for any other host"},
		{localListener, admin + ", { rate: 5/s, pool: app }", "does not hold for any other host"},
		{localListener, admin + ", " + pages + site, "does not hold for any other host"},
		{localListener, admin + ", { " + basic, ""},
		{localListener, "{ match: { path: /pub/* }, rewrite: /*, pool: app }, { " + basic, "reaches every path"},
		{localListener, "{ match: { path: /pub/* }, rewrite: /static/*, pool: app }, { " + basic, ""},
		{localListener, "{ match: { path: /home }, rewrite: /, pool: app }, { " + basic, ""},
		{public, site, "put this route first: { match: { path: /oauth2/* }, pool: login }"},
		{public, site + ", " + strings.TrimSuffix(pages, ", "), "never reached"},
		{public, "{ match: { path: /oauth2/* }, " + forward + ", pool: login }, " + site, "nobody can log in"},
		{public, pages + site, ""},
		{public, "{ auth: { pool: login, path: /api/authz/forward-auth }, pool: app }", "Authelia chooses its policy"},
		{public, "{ match: { host: '*.a.test' }, auth: { pool: login, path: /api/verify }, pool: app }", "Authelia chooses its policy"},
		{public, pages + "{ auth: { pool: login, path: /outpost.goauthentik.io/auth/caddy }, pool: app }", "authentik chooses its policy"},
		{public, "{ match: { host: a.test }, auth: { pool: login, path: /api/authz/forward-auth }, pool: app }", ""},
		{public, "{ auth: { pool: login, path: /check }, pool: app }", ""},
		{public, "{ auth: { pool: app, path: /check }, pool: app }", ""},
	} {
		cfg, got := parseWithUsers(t, c.listener, c.routes)
		isBypass := strings.Contains(c.want, "does not hold") || strings.Contains(c.want, "every path") || strings.Contains(c.want, "its policy") || c.want == "never reached"
		if (cfg == nil) != isBypass || !strings.Contains(got, c.want) || (c.want == "" && got != "") {
			t.Errorf("routes %s on listener { %s }: diagnostics %q, want %q, as an error: %t", c.routes, c.listener, got, c.want, isBypass)
		}
	}
}

func TestAuthWithRedirectToNodeGetsAWarning(t *testing.T) {
	cfg, diags := Parse("roost.yaml", []byte(`routes: [ { auth: { pool: app, path: /check }, redirect_to_node: auto } ]
pools: { app: { nodes: [ { address: "10.0.0.1:80", public: a.test } ], keeps: rooms } }`))
	if cfg == nil || !slices.ContainsFunc(diags, func(d Diagnostic) bool { return d.Code == CodeBypass }) {
		t.Errorf("diagnostics %v, want a warning with the code %s", diags, CodeBypass)
	}
}

func TestUsersFileIsNotWatched(t *testing.T) {
	cfg, got := parseWithUsers(t, localListener, "{ auth: { users: users }, pool: app }")
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %s", got)
	}
	if a := cfg.Routes[0].Auth; !filepath.IsAbs(a.Users) || a.Realm != defaultRealm || slices.Contains(cfg.Files, a.Users) {
		t.Errorf("auth = %+v, watched files = %q; want the default realm, and an absolute users file that is not watched", a, cfg.Files)
	}
}

func TestPoolOfForwardAuthIsCheckedLikeThatOfARoute(t *testing.T) {
	const site, own = "{ auth: { pool: login, path: /check }, pool: app }", `{ nodes: [ "127.0.0.1:8080" ] }`
	for _, c := range []struct {
		routes, login string
		want          Code
	}{
		{site, own, CodeLoop},
		{"{ match: { path: /check }, pool: app }, " + site, own, ""},
		{"{ auth: { pool: login, port: web, path: /check }, pool: app }", "{ nodes: [ 10.0.0.2 ], ports: { web: 80 }, fallback: app }", ""},
		{"{ auth: { pool: login, port: api, path: /check }, pool: app }", "{ nodes: [ 10.0.0.2 ], ports: { web: 80 } }", CodeNodePort},
	} {
		_, diags := Parse("roost.yaml", []byte("listeners: { web: { "+localListener+" } }\nroutes: [ "+c.routes+` ]
pools: { app: { nodes: [ "10.0.0.1:80" ] }, login: `+c.login+" }"))
		if (c.want == "" && len(diags) > 0) || (c.want != "" && (len(diags) == 0 || diags[0].Code != c.want)) {
			t.Errorf("routes %s with login pool %s: diagnostics %v, want code %q", c.routes, c.login, diags, c.want)
		}
	}
}
