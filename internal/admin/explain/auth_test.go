package explain_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/admin/explain"
	"roost/internal/config"
	"roost/internal/plan/control"
)

func TestAuthStepsMatchGoldenFile(t *testing.T) {
	cfg, diags := config.Parse("test.yaml", []byte(`
routes:
  - { name: login, match: { path: /oauth2/* }, key: none, pool: login }
  - name: admin
    match: { path: /admin/* }
    allow: 192.0.2.0/24
    auth: { users: ../../../examples/admins.htpasswd }
    key: user
    request_headers: { X-User: "{user}" }
    pool: app
  - { name: public, match: { path: /public }, key: "header:X-Org", pool: app }
  - { name: site, auth: { pool: login, host: app.test, path: /oauth2/auth, copy: X-Org }, key: "header:X-Org", pool: app }
pools: { app: { nodes: [ a=10.0.0.1:80 ], keeps: cache }, login: { nodes: [ l=10.0.0.2:80 ] } }
`))
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %v", diags)
	}
	snap, err := control.Assemble(cfg)
	if err != nil {
		t.Fatal(err)
	}
	var got bytes.Buffer
	for _, q := range []api.Request{
		{URL: "/admin/x"},
		{URL: "/admin/x", Given: []string{"user=ann"}},
		{URL: "/admin/x", Client: "10.0.0.1"},
		{URL: "/ADMIN/x"},
		{URL: "/", Fields: []string{"X-Org: forged"}},
		{URL: "/", Given: []string{"header:X-Org=acme"}},
		{URL: "/public", Fields: []string{"X-Org: forged"}},
	} {
		a, err := explain.Explain(snap, q, nil)
		if err != nil {
			t.Fatal(err)
		}
		a.Candidates = nil
		for i := range a.Auth {
			a.Auth[i] = strings.ReplaceAll(a.Auth[i], cfg.Routes[1].Auth.Users, "FILE")
		}
		fmt.Fprintln(&got, "==", q.URL, q.Client, q.Fields, q.Given)
		explain.Text(&got, a)
		fmt.Fprintln(&got)
	}
	golden(t, "auth", got.Bytes())
}
