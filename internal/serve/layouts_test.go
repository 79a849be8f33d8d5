package serve

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"roost/internal/config"
	"roost/internal/testkit/porttest"
)

// tenantFile returns a file with the stores a and b, of which only a is a shard, and with a site.
func tenantFile(t *testing.T) string {
	a, _ := echo(t, "a")
	b, _ := echo(t, "b")
	site, _ := echo(t, "site")
	return fmt.Sprintf(`
listeners: { web: { address: %q } }
state: %s
admin: { listen: off }
routes: [ { match: { path: "/t/*" }, key: "path[1]", pool: tenants }, { pool: site } ]
pools:
  site: { nodes: [ %q ] }
  tenants: { nodes: [ "a=%s", "b=%s" ], keeps: data, shards: a }
`, porttest.Free(t), state(t), site, a, b)
}

func (lb *testBalancer) wantResponse(path, want string) {
	lb.t.Helper()
	if got, _ := dial(lb.t, lb.addr("web")).get(path); !strings.Contains(got, want) {
		lb.t.Errorf("GET %s = %q, want %q", path, got, want)
	}
}

func TestStartWithAnotherLayoutRefusesOnlyItsTenants(t *testing.T) {
	t.Parallel()
	right := tenantFile(t)
	start(t, right, testOptions{}).end()
	for _, wrong := range []string{strings.Replace(right, "shards: a", "shards: b", 1), strings.Replace(right, "/t/*", "/u/*", 1)} {
		start(t, wrong, testOptions{}).end() // the mistake must not count as accepted
		lb := start(t, wrong, testOptions{})
		lb.wantResponse("/t/acme", "layout_changed")
		lb.wantResponse("/index.html", "site /index.html")
		if got := lb.Status().Problems; len(got) != 1 || got[0].Code != "layout_changed" {
			t.Errorf("problems = %+v, want only layout_changed", got)
		}
		if r := lb.Reload(t.Context(), byAPI, false); r.OK {
			t.Error("a reload has accepted the file without --remap")
		}
		lb.write(right)
		lb.Reload(t.Context(), byAPI, false)
		lb.wantResponse("/t/acme", "a /t/acme")
		lb.end()
	}
	moved := strings.Replace(right, "shards: a", "shards: b", 1)
	lb := start(t, moved, testOptions{})
	lb.Remap(t.Context(), false)
	lb.wantResponse("/t/acme", "b /t/acme")
	lb.end()
	lb = start(t, moved, testOptions{})
	lb.wantResponse("/t/acme", "b /t/acme")
	lb.wantResponse("/t/ann%40x", "key_escaped")
	lb = start(t, strings.Replace(tenantFile(t), `match: { path: "/t/*" }`, `match: { methods: GET }`, 1), testOptions{})
	lb.wantResponse("/t/acme/./x", "a /t/acme/./x")
	lb.wantResponse("/t/./acme/x", "key_ambiguous")
	lb = start(t, strings.Replace(tenantFile(t), "{ pool: site }", "{ match: { host: site.test }, pool: site }, { key: none, pool: tenants }", 1), testOptions{})
	lb.wantResponse("/about", " /about")
	lb.wantResponse("//t/acme/x", "key_ambiguous")
}

// A reload that used the file would hang while its disk stalls.
func TestReloadUsesTheFileOfLayoutsOnlyIfTheyChange(t *testing.T) {
	t.Parallel()
	withData := tenantFile(t)
	withoutData := strings.Replace(tenantFile(t), "keeps: data, shards: a", "keeps: cache", 1)
	for _, file := range []string{withData, withoutData} {
		lb := start(t, file, testOptions{})
		const mark = "untouched"
		path := lb.layouts.file.Path()
		if err := os.WriteFile(path, []byte(mark), 0o600); err != nil {
			t.Fatal(err)
		}
		lb.write(strings.Replace(file, "site: { nodes:", "site: { retry: { tries: 1 }, nodes:", 1))
		if r := lb.Reload(t.Context(), byAPI, false); !r.OK {
			t.Fatalf("the reload failed: %+v", r.Errors)
		}
		if text, err := os.ReadFile(path); string(text) != mark {
			t.Errorf("after a reload with the same layouts, the file has %q, error %v; want %q", text, err, mark)
		}
		lb.write(strings.NewReplacer("shards: a", "shards: b", "keeps: cache", "keeps: data, shards: b").Replace(file))
		if r := lb.Remap(t.Context(), false); !r.OK {
			t.Fatalf("the remap failed: %+v", r.Errors)
		}
		if text, err := os.ReadFile(path); !strings.Contains(string(text), `"shards":["b"]`) {
			t.Errorf("after a reload with another shard, the file has %q, error %v; want the shard b", text, err)
		}
		lb.end()
	}
}

func TestConnectionsOfATenantThatMovesAreClosed(t *testing.T) {
	t.Parallel()
	restored, _ := echo(t, "restored")
	for name, c := range map[string]struct {
		old, new  string
		othersEnd bool
	}{
		"pin":     {"shards: a", "shards: a, pins: { acme: { nodes: b } }", false},
		"address": {`"a=`, `"a=` + restored + `", "old=`, true},
		"key":     {"path[1]", "path[2]", true},
		"pool":    {"tenants", "renamed", true},
	} {
		file := tenantFile(t)
		lb := start(t, file, testOptions{})
		acme := dial(t, lb.addr("web"))
		acme.upgrade("/t/acme")
		other := dial(t, lb.addr("web"))
		other.upgrade("/t/other")
		lb.write(strings.ReplaceAll(file, c.old, c.new))
		if r := lb.Remap(t.Context(), false); !r.OK {
			t.Fatalf("%s: %+v", name, r.Errors)
		}
		if err := acme.ended(); err != nil {
			t.Errorf("%s: the connection of the tenant stays open: %v", name, err)
		}
		check := other.echoes
		if c.othersEnd {
			check = other.ended
		}
		if err := check(); err != nil {
			t.Errorf("%s: the connection of another tenant: %v", name, err)
		}
		other.Close()
		acme.Close()
		lb.end()
	}
}

func TestOldRecipeForTenantsNeedsAStoredTable(t *testing.T) {
	t.Parallel()
	rooms := strings.Replace(tenantFile(t), "keeps: data, shards: a", "keeps: rooms, moves: { when: idle, remember: 1h }", 1)
	recipe := strings.Replace(rooms, "1h", "8760h", 1)
	cfg, _ := config.Parse("roost.yaml", []byte(recipe))
	if _, err := Open(cfg, Options{}); err == nil || !strings.Contains(err.Error(), "write keeps: data") {
		t.Fatalf("Open without a table = %v, want an error that names keeps: data", err)
	}
	start(t, rooms, testOptions{}).end()
	lb := start(t, recipe, testOptions{})
	table := lb.tableInEffect("tenants")
	if !table.IsFrozen() {
		t.Fatal("the table is not frozen")
	}
	lb.end()
	for _, mistake := range []string{rooms, strings.Replace(rooms, "keeps: rooms, moves: { when: idle, remember: 1h }", "keeps: cache", 1)} {
		lb = start(t, mistake, testOptions{})
		lb.wantResponse("/t/acme", "layout_changed")
		lb.end()
	}
	if got := start(t, recipe, testOptions{}).tableInEffect("tenants"); got.Digest != table.Digest {
		t.Errorf("after the mistakes, the table is %v, want %v", got.Digest, table.Digest)
	}
}

func TestStartWithAFurtherRouteServesTheOtherTenants(t *testing.T) {
	t.Parallel()
	text := tenantFile(t)
	start(t, text, testOptions{}).end()
	lb := start(t, strings.Replace(text, "routes: [", `routes: [ { match: { path: "/t/docs/*" }, pool: site },`, 1), testOptions{})
	lb.wantResponse("/t/acme", "a /t/acme")
	lb.wantResponse("/t/docs/intro", "layout_changed")
	lb.Remap(t.Context(), false)
	lb.wantResponse("/t/docs/intro", "site /t/docs/intro")
}
