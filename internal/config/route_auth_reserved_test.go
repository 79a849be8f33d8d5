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

func TestUseOfTheClientsValueOfACopiedHeaderIsReported(t *testing.T) {
	const auth, matches = "auth: { pool: login, path: /a, copy: X-Org }", "matches the client's own X-Org"
	for _, c := range []struct {
		first, want string
		isError     bool
	}{
		{"match: { path: /a }", "", false},
		{"match: { headers: { x-org: acme } }", matches, true},
		{"match: { headers: { x-org: acme } }, " + auth, matches, true},
		{"match: { headers: { x-org: false } }, " + auth, matches, true},
		{"match: { headers: { x-org: acme } }, allow: 10.0.0.0/8", matches, false},
		{"match: { headers: { x-org: acme } }, " + auth + ", " + publicMark, matches, false},
		{"match: { headers: { x-org: acme } }, " + publicMark, "", false},
		{"match: { path: /a }, key: 'header:X-Org'", "the key never has X-Org", false},
	} {
		cfg, got := parseWithUsers(t, localListener, "{ "+c.first+", pool: app }, { "+auth+", key: 'header:X-Org', pool: app }")
		if (cfg == nil) != c.isError || !strings.Contains(got, c.want) || (c.want == "" && got != "") {
			t.Errorf("route { %s }: diagnostics %q, want %q, as an error: %t", c.first, got, c.want, c.isError)
		}
	}
}

func TestOtherIdentityHeadersOfAKnownServiceAreReserved(t *testing.T) {
	cfg, got := parseWithUsers(t, localListener, "{ auth: { pool: login, path: /a, copy: [ remote-email, X-Org ] }, pool: app }")
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %s", got)
	}
	if got, want := fmt.Sprint(cfg.Routes[0].Reserved), "[Remote-User Remote-Groups Remote-Name]"; got != want {
		t.Errorf("reserved headers = %s, want %s", got, want)
	}
}
