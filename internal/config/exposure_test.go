package config

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

func TestEmptyValuesThatWouldOpenTheBalancerAreErrors(t *testing.T) {
	t.Setenv("EMPTY", "")
	const pools = "\npools: { app: { nodes: 10.0.0.1:80 } }"
	for text, want := range map[string]string{
		`routes: [ { match: { headers: { X-Secret: "${EMPTY}" } } } ]` + pools: "write ${EMPTY:-} if",
		`listeners: { web: { address: "${EMPTY}:8080" } }` + pools:             "write ${EMPTY:-} if",
		`listeners: { web: { address: "${EMPTY:-}:8080" } }` + pools:           "",
		`listeners: { web: { address: ":8080", tls: } }` + pools:               "tls: false for clear text",
		`listeners: { web: { address: ":8080", tls: false } }` + pools:         "",
		`pools: { app: { nodes: 10.0.0.1:80, tls: } }`:                         "tls: false for clear text",
		`tls:` + pools: "add acme or certificates",
	} {
		cfg, diags := Parse("roost.yaml", []byte(text))
		if (cfg == nil) != (want != "") || (cfg == nil && !strings.Contains(diags[0].Fix, want)) {
			t.Errorf("%s\ndiagnostics %v, want an error with the fix %q", text, diags, want)
		}
	}
}

func TestForwardAuthSendsTheNameOfItsSource(t *testing.T) {
	for login, want := range map[string]string{
		`nodes: "dns:auth.internal:9091"`:                          "auth.internal:9091",
		`nodes: "srv:_http._tcp.auth.internal"`:                    "auth.internal",
		`nodes: "dns:auth_service:9091"`:                           "",
		`nodes: "10.0.0.2:9091"`:                                   "",
		`nodes: "dns:auth.internal:9091", tls: { server_name: a }`: "",
		`nodes: [ "dns:a.internal:80", "dns:b.internal:80" ]`:      "write for example host: a.internal:80 in auth",
	} {
		cfg, diags := Parse("roost.yaml", []byte(`routes: [ { auth: { pool: login, path: /check }, pool: app } ]
pools: { app: { nodes: 10.0.0.1:80 }, login: { `+login+` } }`))
		if (cfg != nil && cfg.Routes[0].Auth.Host != want) || (cfg == nil && diags[0].Fix != want) {
			t.Errorf("login pool { %s }: configuration loads: %t, diagnostics %v; want the Host or fix %q", login, cfg != nil, diags, want)
		}
	}
}

func TestHeadersFromTokensAndCertificatesAreReservedOnAllRoutesOfThePool(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "secret"), []byte(strings.Repeat("s", 40)), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, diags := Parse(filepath.Join(dir, "roost.yaml"), []byte(`
listeners:
  devices: { address: ":8443", request_headers: { X-Device: "{cert:cn}" } }
  web: { address: ":8080" }
routes:
  - { match: { path: /api/* }, key: { from: "jwt:sub", secret: secret }, request_headers: { X-User: "{jwt:sub}", X-Ip: "{client_ip}" }, pool: app }
  - { match: { listener: web, path: /blog/* }, pool: blog }
  - { match: { listener: web }, pool: app }
pools: { app: { keeps: sessions, nodes: 10.0.0.1:80 }, blog: { nodes: 10.0.0.2:80 } }`))
	if cfg == nil {
		t.Fatal(diags)
	}
	if got, want := cfg.Routes[2].Reserved, []string{"X-User", "X-Device"}; !slices.Equal(got, want) || cfg.Routes[1].Reserved != nil {
		t.Errorf("reserved headers of the open route = %q, and of the other pool %q; want %q, and none", got, cfg.Routes[1].Reserved, want)
	}
}

func TestPoolWithItsOwnNodesTakesAgentsOnlyIfItListsThem(t *testing.T) {
	for nodes, want := range map[string]bool{"[]": false, "agents": false, "[ 10.0.0.1:80, Agents ]": false, "10.0.0.1:80": true, "'dns:a.test:80'": true} {
		cfg, diags := Parse("roost.yaml", []byte("pools: { app: { nodes: "+nodes+" } }"))
		if cfg == nil || cfg.Pools[0].NoAgents != want {
			t.Errorf("nodes: %s: diagnostics %v; want it to load with NoAgents = %t", nodes, diags, want)
		}
	}
}

func TestListenerFinderKnowsTheAdminSocketByAnyPath(t *testing.T) {
	dir := t.TempDir()
	socket := filepath.Join(dir, "roost.sock")
	if os.WriteFile(socket, nil, 0o600) != nil || os.Symlink(dir, filepath.Join(dir, "link")) != nil {
		t.Fatal("cannot create the files")
	}
	find := ListenerFinder(&core.Config{Admin: core.Admin{Socket: socket}})
	for name, want := range map[string]string{"roost.sock": "admin.socket", "link/roost.sock": "admin.socket", "app.sock": ""} {
		if got := find("unix:" + filepath.Join(dir, name)); got != want {
			t.Errorf("listener at %s = %q, want %q", name, got, want)
		}
	}
}
