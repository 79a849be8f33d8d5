package config

import (
	"strings"
	"testing"

	"roost/internal/config/changes"
	"roost/internal/core"
)

const withCredentials = `
listeners: { web: { address: ":8080", request_headers: { X-Api-Key: hush1 } } }
routes:
  - match: { headers: { X-Origin-Secret: hush2, X-Site: shop, Cookie: false }, query: { token: hush3 } }
    request_headers: { Authorization: "Bearer hush4", X-Token: "{cookie:sid}", X-Auth: "${HIDDEN_1}" }
    response_headers: { WWW-Authenticate: Basic realm=shop }
    pool: environment
  - { match: { path: /maps }, rewrite: "/v1?lang=en&key=hush5", pool: app }
  - { match: { json: { auth.token: [ hush6, hush7 ] } }, pool: app }
pools:
  environment: { service: s }
  app: { nodes: [ "10.0.0.1:80" ], health: { probe: "/ready?token=hush8" } }
services:
  s:
    command: [ server, "--password=hush9 hush10", --api-key, hush11, --no-auth, --verbose, "run --secret hush12" ]
    port: 1234
    environment: { DB_PASSWORD: "hush$${13}", DATABASE_URL: "postgres://app:hush@14@db/app", AUTH_ENABLED: true, PIN_SECRET: 987654, MODE: fast }
`

func parseWithCredentials(t *testing.T, text string) (*core.Config, system) {
	t.Helper()
	w := testSystem(t)
	w.env = func(name string) (string, bool) { return "from the environment", name == "HIDDEN_1" }
	cfg, ds := parse("roost.yaml", []byte(text), w)
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %v", ds)
	}
	return cfg, w
}

func TestLiteralCredentialsStayOutOfTheEffectiveConfiguration(t *testing.T) {
	cfg, w := parseWithCredentials(t, withCredentials)
	shown := string(cfg.Effective)
	if strings.Contains(shown, "hush") || strings.Contains(shown, "987654") {
		t.Errorf("the effective configuration has a credential:\n%s", shown)
	}
	for _, want := range []string{"X-Site: shop", "Cookie: false", "Bearer ${HIDDEN_", "{cookie:sid}", "realm=shop", "lang=en", "--verbose", "@db/app", "AUTH_ENABLED: 'true'", "MODE: fast"} {
		if !strings.Contains(shown, want) {
			t.Errorf("the effective configuration lacks %q:\n%s", want, shown)
		}
	}
	if diff := roundTrip(cfg, w); diff != "" {
		t.Errorf("with the hidden values: %s", diff)
	}
	if again, _ := parse("roost.yaml", cfg.Effective, w); again != nil {
		t.Error("the effective configuration loads without the hidden values, want an error")
	}
}

func TestLiteralCredentialsStayOutOfTheListOfChanges(t *testing.T) {
	was, _ := parseWithCredentials(t, withCredentials)
	now, _ := parseWithCredentials(t, strings.ReplaceAll(withCredentials, "hush", "hushed"))
	lines := strings.Join(changes.Between(was, now), "\n")
	if strings.Contains(lines, "hush") || !strings.Contains(lines, "match.headers") {
		t.Errorf("want the changed settings without their credentials, got:\n%s", lines)
	}
}
