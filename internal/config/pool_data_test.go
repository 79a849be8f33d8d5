package config

import (
	"fmt"
	"strings"
	"testing"

	"roost/internal/core"
)

func parseDataFile(t *testing.T, route, pool string) (*core.Config, Diagnostics) {
	const file = `routes: [ { pool: tenants, %s }, { match: { host: other }, pool: other } ]
pools:
  tenants: { %s }
  other: { nodes: [ "10.0.0.9:80" ] }
`
	return parse("roost.yaml", fmt.Appendf(nil, file, "match: { host: tenants }, "+route, pool), testSystem(t))
}

func TestPoolThatKeepsDataRefusesWhatCouldMoveAKey(t *testing.T) {
	const (
		nodes = `nodes: [ "a=10.0.0.1:80", "b=10.0.0.2:80" ], `
		data  = nodes + "keeps: data, shards: [ b, a ]"
		key   = `key: "path[0]"`
	)
	for _, c := range []struct {
		route, pool string
		valid       bool
		message     string
	}{
		{key, data, true, ""},
		{"key: none", data, true, ""},
		{key, nodes + `keeps: data, shards: "a, b"`, true, ""},
		{key, data + ", homes: 1, fallback: refuse, hold_for: 0s", true, ""},
		{key, `nodes: [ "kubernetes:app" ], keeps: data, shards: [ app-0 ], pins: { acme: { nodes: [ app-1 ] } }`, true, ""},
		{key + ", on_missing_key: balance", data, false, "a write without a key could go to any node"},
		{key, `nodes: [ "a=10.0.0.1:80*2" ], keeps: data, shards: a`, true, "weights have no effect"},
		{key, nodes + "keeps: data", false, "needs a file that lists its tenants"},
		{key, nodes + "keeps: data, shards: [ a ], move_wait: 1m", false, "move_wait applies only to a pool with a tenants file"},
		{key, nodes + "keeps: rooms, tenants: t.csv", false, "tenants does not apply"},
		{key, `nodes: [ "Held=10.0.0.1:80" ], keeps: data, tenants: t.csv`, false, "cannot be named held"},
		{`key: [ "header:X-Org", { from: "query:org", lower: true } ]`, nodes + "keeps: data, tenants: t.csv", false, "differ in decode or lower"},
		{key, nodes + "keeps: data, shards: []", false, "shards"},
		{key, nodes + "shards: [ a ]", false, "write keeps: data"},
		{key, nodes + "keeps: data, shards: [ a, c ]", false, `has no node "c"`},
		{key, nodes + "keeps: data, shards: [ a, a ]", false, "appears twice"},
		{key, nodes + `keeps: data, shards: [ "a=10.0.0.1:80" ]`, false, "write only the name"},
		{key, data + ", moves: when_idle", false, "moves does not apply"},
		{key, data + ", strict: true", false, "strict does not apply"},
		{key, data + ", homes: 3", false, "one home"},
		{key, data + ", placement: by_name", false, "by its shards"},
		{key, data + ", max_nodes: 2", false, "max_nodes does not apply"},
		{key, data + ", fallback: other", false, "would lack the data"},
		{key, data + ", pins: { acme: { nodes: [ a, b ] } }", false, "exactly one node"},
		{key, data + ", pins: { acme: { homes: 1 } }", false, "exactly one node"},
		{key, `nodes: [ "kubernetes:prod/app", "kubernetes:next/app" ], keeps: data, shards: app-0`, false, "could give one name to two nodes"},
		{key, `nodes: [ "docker:store", agents ], keeps: data, shards: a`, false, "could give one name to two nodes"},
		{key, `nodes: [ "kubernetes:prod/app", "kubernetes:prod/big", "dns:spare.test:80" ], keeps: data, shards: app-0`, true, ""},
		{key, `nodes: [ "a=10.0.0.1:80", "consul:one", "consul:two" ], keeps: data, shards: [ a, "10.0.0.2:80" ]`, true, ""},
		{key, nodes + "keeps: rooms, moves: { when: idle, remember: 24h }", true, "the pool is frozen"},
		{key, nodes + "keeps: rooms, moves: { when: idle, remember: 23h }", true, ""},
		{"name: keyless", data, false, "the route has no key"},
		{`key: { from: "path[0]", look_up: "http://10.0.0.5/{key}" }`, data, false, "look_up could"},
	} {
		cfg, diags := parseDataFile(t, c.route, c.pool)
		if (cfg != nil) != c.valid || len(diags) != min(len(c.message), 1) || !strings.Contains(fmt.Sprint(diags), c.message) {
			t.Errorf("%s with %s: diagnostics %v, want valid = %t and the message %q", c.route, c.pool, diags, c.valid, c.message)
		}
	}
}

func TestRouteToDataRejectsRequestsWithoutAKey(t *testing.T) {
	cfg, diags := parseDataFile(t, `key: "header:X-Org"`, "keeps: data, shards: [ b, a ]")
	if cfg == nil {
		t.Fatal(diags)
	}
	if got := cfg.Routes[0].OnMissing; got != core.MissingReject {
		t.Errorf("on_missing_key = %v, want reject", got)
	}
	if got := fmt.Sprint(cfg.Pools[cfg.Routes[0].Pool].Intent.Shards); got != "[a b]" {
		t.Errorf("shards = %s, want [a b]", got)
	}
}

func TestKeyFromThePathRefusesEscapesUnlessDecodeIsWritten(t *testing.T) {
	for key, want := range map[string]bool{
		`"path[0]"`: true, `path`: true, `"header:X-Org"`: false, `{ from: "path[0]", decode: true }`: false, `{ from: "path[0]", decode: false }`: false,
	} {
		cfg, diags := parseDataFile(t, "key: "+key, "keeps: data, shards: a")
		if cfg == nil || cfg.Routes[0].Keys[0].RefusesEscapes != want {
			t.Errorf("key %s: RefusesEscapes is not %t; diagnostics %v", key, want, diags)
		}
	}
}
