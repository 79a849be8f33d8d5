package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestCopiedHeadersAreReservedOnAllRoutesToTheSameNodes(t *testing.T) {
	cfg, diags := Parse("roost.yaml", []byte(`
routes:
  - { match: { path: /login }, pool: login }
  - { match: { path: /public }, pool: app }
  - { match: { path: /spare }, pool: spare }
  - { match: { path: /health }, respond: 200 }
  - { match: { path: /api }, auth: { pool: login, path: /a, copy: [ x-user, Authorization ] }, pool: app }
  - { auth: { pool: login, path: /a, copy: [ X-User, X-Org ] }, pool: app }
pools: { app: { nodes: [ "10.0.0.1:80" ], fallback: spare }, spare: { nodes: [ "10.0.0.2:80" ] }, login: { nodes: [ "10.0.0.3:80" ] } }`))
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %v", diags)
	}
	var got []string
	for _, rt := range cfg.Listeners[0].Routes {
		got = append(got, fmt.Sprint(rt.Reserved))
	}
	if want := "[] [x-user X-Org] [x-user X-Org] [] [X-Org] []"; strings.Join(got, " ") != want {
		t.Errorf("reserved headers by route = %s, want %s", got, want)
	}
}

func TestUseOfTheClientsValueOfACopiedHeaderIsAWarning(t *testing.T) {
	const site = ", { auth: { pool: login, path: /a, copy: X-Org }, key: 'header:X-Org', pool: app }"
	for first, want := range map[string]string{
		"{ match: { path: /a }, pool: app }":                      "",
		"{ match: { headers: { x-org: acme } }, pool: app }":      "matches the client's own X-Org",
		"{ match: { path: /a }, key: 'header:X-Org', pool: app }": "the key never has X-Org",
	} {
		if _, got := parseWithUsers(t, localListener, first+site); !strings.Contains(got, want) || (want == "" && got != "") {
			t.Errorf("route %s: diagnostics %q, want %q", first, got, want)
		}
	}
}
