package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestPlacementSettingsAreRefusedWhereTheyCannotApply(t *testing.T) {
	for _, c := range []struct{ key, pool, want string }{
		{"path", "max_nodes: 3, placement: by_name", ""},
		{"path", "max_nodes: off, keeps: sessions", ""},
		{"path", "max_nodes: 0", "write off"},
		{"path", "max_nodes: 256", "out of range"},
		{"path", "max_nodes: 3, keeps: sessions", "this pool keeps sessions"},
		{"path", "max_nodes: 3, keeps: rooms", "one owner"},
		{"path", "max_nodes: 3, remember: 1m", "with remember"},
		{`"cookie:id"`, "max_nodes: 3", "implies keeps: sessions"},
		{`"cookie:id"`, "max_nodes: 3, keeps: cache", ""},
		{"client_ip", "max_nodes: 3", "already stays on one node"},
		{"client_ip", "max_nodes: 3, keeps: cache", ""},
		{"path", "placement: by_name, keeps: sessions", ""},
		{"path", "placement: by_name, keeps: conversations", "by load"},
		{"conversation", "placement: by_name", "by load"},
		{"path", "placement: by_name, remember: 1m", "by load"},
		{`"header:X-Id"`, "placement: by_name, keeps: sessions, new_keys: by_load", "by load"},
		{"path", "placement: by_name, keeps: rooms", "in steps"},
		{"path", "placement: by_name, keeps: rooms, moves: when_required", "in steps"},
		{"path", "placement: by_name, keeps: rooms, moves: off", ""},
	} {
		cfg, diags := parse("roost.yaml", []byte(fileWith("{ key: "+c.key+" }", c.pool)), testSystem(t))
		if (cfg != nil) != (c.want == "") || !strings.Contains(fmt.Sprint(diags), c.want) {
			t.Errorf("key %s with %s: diagnostics %v, want the error %q", c.key, c.pool, diags, c.want)
		}
	}
}

func TestPinThatNoRequestCanMatchGetsAWarning(t *testing.T) {
	const pools = `pools: { a: { nodes: [ "10.0.0.1:80" ], fallback: b }, b: { nodes: [ "10.0.0.2:80" ], pins: { %s: { homes: 2 } } } }`
	for key, want := range map[string]string{"/billing": "", "billing": `write "/billing"`} {
		cfg, diags := parse("roost.yaml", fmt.Appendf(nil, "routes: [ { pool: a } ]\n"+pools, key), testSystem(t))
		if cfg == nil || len(diags) != min(len(want), 1) || !strings.Contains(fmt.Sprint(diags), want) {
			t.Errorf("pin %s: diagnostics %v, want the warning %q", key, diags, want)
		}
	}
}
