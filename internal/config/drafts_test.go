package config

import (
	"fmt"
	"reflect"
	"testing"
)

// Pools and routes are each read into one draft, whose declarations are reused.
func TestPoolsAndRoutesDoNotDependOnEarlierOnes(t *testing.T) {
	const node = `nodes: [ "10.0.0.1:80" ]`
	variants := []struct{ route, pool string }{
		{"", node},
		{", send_to: all", "service: shop"},
		{`, key: "cookie:id", on_missing_key: set_cookie, rate: 5/s, allow: 10.0.0.0/8`, node + ", homes: 1, protocol: h2c, allow_link_local: true"},
		{", rewrite: /x, compress: true, request_headers: { A: b }", node + ", keeps: rooms, hold_for: 1s, send_proxy: v2, relay: off"},
		{", key: conversation", node + ", health: { probe: /up, expect: 204, interval: 9s, fall: 7 }, limits: { in_flight: 4, idle_timeout: 3s }"},
		{", key: none", node + ", spread: false, queue: { length: 1 }, retry: { tries: 1, body: 1KiB, on_503: false }, tls: true"},
	}
	last := func(order ...int) []any {
		t.Helper()
		var routes, pools string
		for i, v := range order {
			name := fmt.Sprint("p", len(order)-i)
			routes += fmt.Sprintf("- { match: { host: %s.example }, pool: %[1]s%s }\n", name, variants[v].route)
			pools += fmt.Sprintf("  %s: { %s }\n", name, variants[v].pool)
		}
		text := "services: { shop: { command: [ \"true\" ], port: 3000 } }\nroutes:\n" + routes + "pools:\n" + pools
		cfg, diags := Parse("roost.yaml", []byte(text))
		if cfg == nil {
			t.Fatalf("cannot parse\n%s\n%v", text, diags)
		}
		route := *cfg.Routes[len(order)-1]
		route.Pool = 0 // an index
		return []any{route, cfg.Pools[len(order)-1]}
	}
	for v := range variants {
		want := last(v)
		for earlier := range variants {
			if got := last(0, 0, earlier, v); !reflect.DeepEqual(got, want) {
				t.Errorf("after %+v, %+v is read as\n%+v\nwant\n%+v", variants[earlier], variants[v], got, want)
			}
		}
	}
}

func TestRouteWithoutAnyListenerIsAnError(t *testing.T) {
	const text = `listeners: { shop: { address: ":8080", service: shop } }
services: { shop: { command: [ "true" ], port: 3000 } }
`
	const pool = `pools: { p: { nodes: [ "10.0.0.1:80" ] } }` + "\n"
	for _, rest := range []string{pool, pool + "routes: [ { pool: p } ]", "routes: [ { respond: 404 } ]"} {
		cfg, diags := Parse("roost.yaml", []byte(text+rest))
		if cfg != nil || len(diags) != 1 || diags[0].Code != CodeListener || diags[0].Line < 3 {
			t.Errorf("Parse with %q: diagnostics %v, want one error with the code %s at the pool or route", rest, diags, CodeListener)
		}
	}
}
