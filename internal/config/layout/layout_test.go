package layout_test

import (
	"fmt"
	"strings"
	"testing"

	"roost/internal/config"
	"roost/internal/config/layout"
	"roost/internal/config/layout/layouttest"
	"roost/internal/core"
)

const (
	admin   = `  - { match: { path: /admin }, key: none, pool: tenants, port: admin }` + "\n"
	ping    = `  - { match: { path: /v2 }, key: none, pool: tenants }` + "\n"
	tenants = `  - { match: { host: a.test, path: "/v2/*" }, key: "path[1]", pool: tenants }` + "\n"
	other   = `  - { match: { host: other.test, path: "/v2/*" }, key: "path[1]", pool: tenants }` + "\n"
	site    = `  - { pool: site }` + "\n"
	nodes   = `"a=10.0.0.1:80", "b=10.0.0.2:80", "c=10.0.0.3:80", "d=10.0.0.4:80", "spare=10.0.0.5:80"`
	base    = `listeners: { web: { address: ":80" } }
routes:
` + admin + ping + tenants + other + site + `pools:
  site: { nodes: [ "10.0.1.1:80" ] }
  tenants:
    nodes: [ ` + nodes + ` ]
    ports: { admin: 81 }
    keeps: data
    shards: [ a, b, c ]
    pins: { big: { nodes: [ d ] } }
`
)

func parse(t *testing.T, text string) *core.Config {
	t.Helper()
	cfg, diags := config.Parse("roost.yaml", []byte(text))
	if cfg == nil {
		t.Fatalf("the file is invalid: %v\n%s", diags, text)
	}
	return cfg
}

// edit applies pairs of replacements to base.
func edit(t *testing.T, pairs ...string) string {
	t.Helper()
	text := strings.NewReplacer(pairs...).Replace(base)
	if text == base {
		t.Fatalf("the file lacks %q", pairs[0])
	}
	return text
}

// departures accepts each file but the last in turn, and returns the departures of the last.
func departures(t *testing.T, files ...string) (found []layout.Departure) {
	t.Helper()
	set := &layout.Set{}
	for _, text := range files {
		if found != nil {
			t.Fatalf("an earlier file has the departures %v", found)
		}
		next := layout.Of(parse(t, text), nil)
		found = set.Departures(next, nil, noTables)
		set = stored(t, set.Accept(next, nil))
	}
	return found
}

func TestHarmlessChangesNeedNoConfirmation(t *testing.T) {
	t.Parallel()
	shard := assemble(t, parse(t, base)).Pool("tenants").Table.NodeWithoutPin([]byte("acme"))
	for name, pairs := range map[string][]string{
		"a new node":                     {nodes, nodes + `, "e=10.0.0.6:80"`},
		"a spare node moves":             {"10.0.0.5", "10.0.0.9"},
		"a source of spare nodes":        {nodes, nodes + `, "dns:spare.test:80"`},
		"the order of shards":            {"[ a, b, c ]", "[ c, a, b ]"},
		"a pin to the tenant's shard":    {"{ big:", fmt.Sprintf("{ acme: { nodes: [ %s ] }, big:", shard)},
		"another host":                   {"host: a.test", "host: [ b.test, a.test ]"},
		"a wider match":                  {`host: a.test, path: "/v2/*"`, `host: [ a.test, "*.example" ]`},
		"a further key":                  {`key: "path[1]"`, `key: [ "path[1]", "header:X-Org" ]`},
		"decode: false":                  {`key: "path[1]"`, `key: { from: "path[1]", decode: false }`},
		"a route for other paths":        {ping, `  - { match: { path: "/blog/*" }, pool: site }` + "\n" + ping},
		"a route for another host":       {ping, `  - { match: { host: b.test }, key: host, pool: tenants }` + "\n" + ping},
		"a response in front":            {ping, `  - { match: { methods: [ POST, PUT ] }, respond: 503 }` + "\n" + ping},
		"a route without key goes":       {ping, ""},
		"the route of another pool goes": {site, ""},
		"a limit":                        {`key: "path[1]"`, `key: "path[1]", rate: 10/s`},
		"another listener":               {`{ web:`, `{ next: { address: ":81" }, web:`},
		"the listener's address":         {`":80" }`, `":8080" }`},
	} {
		if got := departures(t, base, edit(t, pairs...)); got != nil {
			t.Errorf("%s: departures = %v, want none", name, got)
		}
	}
}

func TestDeparturesNameTheChange(t *testing.T) {
	t.Parallel()
	for want, pairs := range map[string][]string{
		"gain d, so about 25 %":                 {"[ a, b, c ]", "[ a, b, c, d ]"},
		"lose c, so about 33 %":                 {"[ a, b, c ]", "[ a, b ]"},
		"gain d and lose c, so about 50 %":      {"[ a, b, c ]", "[ a, b, d ]"},
		"no longer keeps data":                  {"keeps: data", "keeps: rooms", "shards: [ a, b, c ]", ""},
		"its frozen table":                      {"keeps: data", "keeps: rooms", "shards: [ a, b, c ]", "moves: { when: idle, remember: 24h }"},
		"pool site begins to keep data":         {`[ "10.0.1.1:80" ]`, `[ "s=10.0.1.1:80" ], keeps: data, shards: s`, site, ""},
		`"big" from d to spare`:                 {"nodes: [ d ]", "nodes: [ spare ]"},
		`1 tenant another node ("big" from d`:   {"big: { nodes: [ d ] }", ""},
		`1 tenant another node ("acme" from`:    {"{ big:", "{ acme: { nodes: [ d ] }, big:"},
		"a of pool tenants moves from 10.0.0.1": {"10.0.0.1", "10.0.0.2", "10.0.0.2", "10.0.0.1"},
		"d of pool tenants moves":               {"10.0.0.4", "10.0.0.9"},
		"so docker:store could give its name":   {`"b=10.0.0.2:80"`, `"docker:store"`},
		"the key path[2] instead of path[1]":    {"path[1]", "path[2]"},
		"path[1], decoded instead of":           {`"path[1]"`, `{ from: "path[1]", decode: true }`},
		"port admin=81 instead of":              {`"path[1]"`, `"path[1]", port: admin`},
		"/v2/* takes them without a key":        {"path: /v2 }", `path: "/v2/*" }`, tenants, tenants + `  - { key: host, pool: tenants }` + "\n", site, ""},
		"/v2/acme/* takes them to pool site":    {ping, `  - { match: { path: "/v2/acme/*" }, pool: site }` + "\n" + ping},
		"a.test/v2/* is removed, matches fewer": {`"/v2/*"`, `"/v3/*"`},
		"a.test/v2/* is removed, ":              {tenants, `  - { match: { host: a.test }, key: none, pool: site }` + "\n"},
	} {
		if got := departures(t, base, edit(t, pairs...)); len(got) != 1 || !strings.Contains(got[0].Text, want) {
			t.Errorf("departures = %v, want one with %q", got, want)
		}
	}
}

func TestSourcesThatSupplyShardsAreInTheLayout(t *testing.T) {
	t.Parallel()
	from := func(source string) string { return edit(t, nodes, source) }
	for want, files := range map[string][]string{
		"gets the source kubernetes:test/app": {from(`"kubernetes:prod/app"`), from(`"kubernetes:test/app"`)},
		"came from kubernetes:prod/app":       {from(`"kubernetes:prod/app"`), base},
		"gets the source agents":              {from(`"docker:store"`), from("")},
	} {
		if got := departures(t, files...); len(got) != 1 || !strings.Contains(got[0].Text, want) {
			t.Errorf("departures = %v, want one with %q", got, want)
		}
	}
}

func TestCorrectionOfAMistypedPoolNeedsNoConfirmation(t *testing.T) {
	t.Parallel()
	right := layout.Of(parse(t, base), nil)
	wrong := layout.Of(parse(t, edit(t, "tenants", "tenatns")), nil)
	held := right.Departures(wrong, nil, noTables)
	if len(held) != 2 {
		t.Errorf("departures = %v, want one for each name", held)
	}
	if got := right.Accept(wrong, held).Departures(right, nil, noTables); got != nil {
		t.Errorf("the correction has the departures %v, want none", got)
	}
}

func TestListenersCannotSwapTheirPools(t *testing.T) {
	t.Parallel()
	const file = `listeners: { one: { address: ":%d", protocol: tcp }, two: { address: ":%d", protocol: tcp } }
routes: [ { match: { listener: one }, key: client_ip, pool: p }, { match: { listener: two }, key: client_ip, pool: q } ]
pools: { p: { nodes: [ "a=10.0.0.1:80" ], keeps: data, shards: a }, q: { nodes: [ "a=10.0.0.2:80" ], keeps: data, shards: a } }`
	if got := departures(t, fmt.Sprintf(file, 1, 2), fmt.Sprintf(file, 2, 1)); len(got) != 2 {
		t.Errorf("departures = %v, want one for each pool", got)
	}
}

func TestPinByCommandCanBeWrittenIntoTheFile(t *testing.T) {
	t.Parallel()
	edits := &core.Edits{Pools: map[core.PoolID]core.PoolEdits{"tenants": {Pins: []core.PinIntent{{Key: "acme", Nodes: []core.NodeID{"spare"}}}}}}
	accepted := layout.Of(parse(t, base), edits)
	filed := parse(t, edit(t, "{ big:", "{ acme: { nodes: [ spare ] }, big:"))
	for name, c := range map[string]struct {
		cfg   *core.Config
		edits *core.Edits
		want  int
	}{"written": {filed, edits, 0}, "written and unpinned": {filed, nil, 0}, "lost": {parse(t, base), nil, 1}} {
		if got := accepted.Departures(layout.Of(c.cfg, c.edits), c.edits, noTables); len(got) != c.want {
			t.Errorf("%s: departures = %v, want %d", name, got, c.want)
		}
	}
}

func TestStoredTableStandsInForAMissingLayout(t *testing.T) {
	t.Parallel()
	snap := assemble(t, parse(t, base))
	tables := func(id core.PoolID) *core.Table { return snap.Pool(id).Table }
	for text, want := range map[string]int{base: 0, edit(t, "[ a, b, c ]", "[ a, b ]"): 1, edit(t, "[ d ]", "[ spare ]"): 1} {
		cfg := parse(t, text)
		if got := new(layout.Set).WithTables(cfg, tables).Departures(layout.Of(cfg, nil), nil, tables); len(got) != want {
			t.Errorf("%s\ndepartures = %v, want %d", text, got, want)
		}
	}
}

func TestHoldRefusesOnlyTheRequestsOfTenants(t *testing.T) {
	t.Parallel()
	accepted := layout.Of(parse(t, base), nil)
	for _, pairs := range [][]string{{tenants, ""}, {"tenants", "stores"}, {"[ a, b, c ]", "[ a, b ]"}, {tenants, "", `":80" }`, `"0.0.0.0:80" }`}} {
		cfg := parse(t, edit(t, pairs...))
		snap := assemble(t, accepted.Hold(cfg, accepted.Departures(layout.Of(cfg, nil), nil, noTables)))
		for path, want := range map[string]string{"/v2/acme": "", "/index.html": "any"} {
			if got, _ := destination(snap, layouttest.Request{Method: "GET", Host: "a.test", Path: path}); got != want {
				t.Errorf("with %q, %s goes to %q, want %q", pairs, path, got, want)
			}
		}
	}
}

func TestHoldForARouteServesTheRequestsThatKeepTheirKey(t *testing.T) {
	t.Parallel()
	old := parse(t, edit(t, "host: a.test", "host: [ a.test, b.test ]"))
	accepted := layout.Of(old, nil)
	docs := "  - { match: { host: a.test, path: /v2/docs/* }, pool: site }\n"
	cfg := parse(t, edit(t, tenants, docs+tenants))
	held := accepted.Hold(cfg, accepted.Departures(layout.Of(cfg, nil), nil, noTables))
	snap := assemble(t, held)
	for q, isServed := range map[layouttest.Request]bool{
		{Method: "GET", Host: "a.test", Path: "/v2/acme"}:   true,
		{Method: "GET", Host: "a.test", Path: "/v2/docs/x"}: false,
		{Method: "GET", Host: "b.test", Path: "/v2/acme"}:   false,
	} {
		if got, _ := destination(snap, q); (got != "") != isServed {
			t.Errorf("%v goes to %q, want it served: %t", q, got, isServed)
		}
	}
	if got, want := held.TenantRoutes["tenants"], layout.EncodeRoutes(old)["tenants"]; got != want {
		t.Errorf("the other balancers learn the routes %s, want %s", got, want)
	}
}

func TestBalancersAgreeOnRoutesUnlessARequestHasTwoPlaces(t *testing.T) {
	t.Parallel()
	routesOf := func(text string) string { return layout.EncodeRoutes(parse(t, text))["tenants"] }
	for text, want := range map[string]bool{
		edit(t, "host: a.test", "host: [ b.test, a.test ]"): true,
		edit(t, "host: a.test", "host: b.test"):             true,
		edit(t, `":80" }`, `"10.0.9.9:80" }`):               true,
		edit(t, "path[1]", "path[2]"):                       false,
		edit(t, `"path[1]"`, `"path[1]", port: admin`):      false,
	} {
		if a, b := routesOf(base), routesOf(text); layout.RoutesAgree(a, b) != want || layout.RoutesAgree(b, a) != want {
			t.Errorf("RoutesAgree(%s, %s) is not %t in both orders", a, b, want)
		}
	}
}

func FuzzRoutesOfAPeer(f *testing.F) {
	f.Add(`{":80":[{"paths":["/v2/*"],"pool":"p","keys":["path[1]"]}]}`, `{":81":[{"hosts":["*.a"],"paths":["~ x$"],"pool":"q"}]}`)
	f.Fuzz(func(t *testing.T, a, b string) {
		if layout.RoutesAgree(a, b) != layout.RoutesAgree(b, a) {
			t.Errorf("RoutesAgree(%q, %q) depends on the order", a, b)
		}
	})
}

func BenchmarkCompareTenThousandRoutes(b *testing.B) {
	for name, match := range map[string]string{"hosts": "host: h%d.test", "paths": `path: "/p%d/*"`} {
		var routes strings.Builder
		for i := range 9_990 {
			fmt.Fprintf(&routes, "  - { match: { "+match+" }, key: 'path[1]', pool: tenants }\n", i)
		}
		was, _ := config.Parse("roost.yaml", []byte(strings.Replace(base, tenants, routes.String(), 1)))
		now, _ := config.Parse("roost.yaml", []byte(strings.Replace(base, tenants, routes.String()+tenants, 1)))
		accepted := layout.Of(was, nil)
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				accepted.Departures(layout.Of(now, nil), nil, noTables)
			}
		})
	}
}
