package config

import (
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

func TestOpenResultOfARestrictedRewriteIsAnError(t *testing.T) {
	const (
		admin  = "{ match: { path: /v1/admin/* }, allow: 10.0.0.0/8, rewrite: /admin/*, pool: app }, "
		closed = "{ match: { path: /admin/* }, respond: 403 }, "
		strip  = "{ match: { path: /v2/* }, rewrite: /*, pool: app }"
		site   = "{ pool: app }"
	)
	for routes, want := range map[string]bool{
		admin + site: true,
		"{ match: { host: admin.test }, allow: 10.0.0.0/8, rewrite: /admin/*, pool: app }, " + site:                                  true,
		"{ match: { host: admin.test }, allow: 10.0.0.0/8, rewrite: /admin/*, pool: app }, { match: { host: www.test }, pool: app }": true,
		"{ match: { host: admin.test }, allow: 10.0.0.0/8, rewrite: /admin/*, pool: app }, " + closed + site:                         false,
		admin + strip: true,
		admin + "{ match: { host: a.test }, pool: app }":                                                   true,
		"{ match: { path: /metrics }, allow: 10.0.0.0/8, rewrite: /actuator/metrics, pool: app }, " + site: true,
		admin + closed + site:  false,
		admin + closed + strip: false,
		admin + "{ match: { path: /v1/* }, rewrite: /*, pool: app }":                                                        false,
		admin + "{ pool: other }":                                                                                           false,
		admin + "{ " + publicMark + ", pool: app }":                                                                         false,
		admin + "{ match: { path: /admin/* }, pool: app }":                                                                  false,
		admin + "{ match: { path: /admin }, auth: { pool: other, path: /check }, pool: app }, " + site:                      false,
		"{ match: { path: /inner/* }, allow: 10.0.0.0/8, rewrite: /*, pool: app }, " + site:                                 false,
		"{ match: { path: '/app/{rest...}' }, allow: 10.0.0.0/8, rewrite: /index.html, pool: app }, " + site:                false,
		"{ match: { path: /sso }, auth: { pool: other, path: /check, copy: X-User }, rewrite: /login, pool: app }, " + site: false,
	} {
		if got := bypassOf(t, routes); strings.Contains(got, "the result of this rewrite") != want || (!want && got != "") {
			t.Errorf("routes %s: error %q, want one: %t", routes, got, want)
		}
	}
}

func TestClosingTheResultOfARewriteKeepsItsRouteUsable(t *testing.T) {
	cfg, diags := parseWithUsers(t, localListener, `{ match: { path: /v1/admin/* }, allow: 10.0.0.0/8, rewrite: /admin/*, pool: app },
  { match: { path: /admin/* }, respond: 403 }, { pool: app }`)
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %s", diags)
	}
	l := &cfg.Listeners[0]
	r := &core.Request{Method: "GET", Target: "/v1/admin/users", Client: addr("10.0.0.1")}
	if got := route.Match(&core.ListenerView{Routes: l.Routes, Settings: l.Settings}, r); got != l.Routes[0] {
		t.Errorf("an allowed client gets route %s, want %s", got.Name, l.Routes[0].Name)
	}
}

func TestExpressionThatSpellsOutAnEscapedSlashOpensNoRestrictedPath(t *testing.T) {
	cfg, diags := parseWithUsers(t, localListener, `{ match: { path_regex: '^/(@[^/]+%2F)?[^/]+$' }, pool: app }, { allow: 10.0.0.0/8, pool: app }`)
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %s", diags)
	}
	l := &cfg.Listeners[0]
	for target, want := range map[string]bool{"/left-pad": true, "/admin%2Fusers": false} {
		r := &core.Request{Method: "GET", Target: target, Client: addr("192.0.2.1")}
		if isOpen := route.Match(&core.ListenerView{Routes: l.Routes, Settings: l.Settings}, r) == l.Routes[0]; isOpen != want {
			t.Errorf("%s gets the open route: %t, want %t", target, isOpen, want)
		}
	}
}
