package explain_test

import (
	"strings"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/admin/explain"
	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/plan/control"
)

func TestExplainUsesGivenValuesLookupsAndNamedPorts(t *testing.T) {
	cfg, diags := config.Parse("test.yaml", []byte(`
listeners:
  web: { address: "127.0.0.1:0" }
routes:
  - { key: { from: "mqtt:username", regex: "^([^/]+)/" }, pool: fleet, port: ws }
pools:
  fleet:
    keeps: sessions
    nodes: [ { name: a, address: "10.0.0.1:80", ports: { ws: 8083 } } ]
`))
	if diags.Failed() {
		t.Fatalf("the configuration is rejected: %v", diags)
	}
	snap, err := control.Assemble(cfg)
	if err != nil {
		t.Fatal(err)
	}
	file := &core.Lookup{File: "orgs.csv", Groups: map[string]string{"Acme": "acme"}}
	for _, c := range []struct {
		lookup           *core.Lookup
		given, key, note string
	}{
		{file, "mqtt:username=Acme/7", "acme", `orgs.csv maps "Acme" to the group "acme"`},
		{file, "mqtt:username=x/7", "x", "does not list"},
		{&core.Lookup{URL: "http://directory.example"}, "mqtt:username=x/7", "x", "which explain does not do"},
		{nil, "", "", "first message"},
	} {
		snap.Listeners[0].Routes[0].Keys[0].Lookup = c.lookup
		a, err := explain.Explain(snap, api.Request{URL: "/", Given: strings.Fields(c.given)}, nil)
		if err != nil || a.Key != c.key || !strings.Contains(strings.Join(a.Notes, "\n"), c.note) || (a.HasKey && a.Candidates[0].Address != "10.0.0.1:8083") {
			t.Errorf("Explain with given %q = %+v, %v; want key %q, a note with %q, and port 8083 if there is a key", c.given, a, err, c.key, c.note)
		}
	}
	for _, bad := range []string{"mqtt:username", "mqtt:user=x", "mqtt:client_id=x"} {
		if _, err := explain.Explain(snap, api.Request{URL: "/", Given: []string{bad}}, nil); err == nil {
			t.Errorf("Explain accepted the given value %q, want an error", bad)
		}
	}
}
