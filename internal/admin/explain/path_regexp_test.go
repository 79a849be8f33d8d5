package explain_test

import (
	"strings"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/config"
	"roost/internal/plan/control"
)

func TestExplainNamesTheRegexpThatMatches(t *testing.T) {
	t.Setenv("HUSH", "4711")
	cfg, diags := config.Parse("test.yaml", []byte(`
routes:
  - { match: { path_regex: [ '[.]sql$', '^/dump$' ] }, respond: 404 }
  - { match: { path_regex: [ '^/a', '^/b[0-9]', '^/c/${HUSH}' ] } }
pools: { app: { nodes: [ "a:1" ] } }
`))
	if diags.Failed() {
		t.Fatalf("the configuration is rejected: %v", diags)
	}
	snap, err := control.Assemble(cfg)
	if err != nil {
		t.Fatal(err)
	}
	for url, want := range map[string]string{
		"/x.sql":   "by the regular expression [.]sql$",
		"/x.SQL;a": "a node could read it as one that the route restricts",
		"/dump.gz": "a node could read the path as /dump, which route respond restricts; give a public file an earlier route",
		"/%621":    "by the regular expression ^/b[0-9]",
		"/c/4711":  "by the regular expression ^/c/${HUSH}",
	} {
		if a, _ := explainText(t, snap, api.Request{URL: url}); !strings.Contains(strings.Join(a.Notes, "\n"), want) {
			t.Errorf("notes for %s = %q, want %q", url, a.Notes, want)
		}
	}
}
