package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestPlacementSettingsAreRefusedWhereTheyCannotApply(t *testing.T) {
	for _, c := range []struct{ key, pool, want string }{
		{"path", "max_nodes: 3, placement: by_name", ""},
		{"path", "max_nodes: 0", "write off"},
		{"path", "max_nodes: 256", "out of range"},
		{"path", "max_nodes: 3, keeps: sessions", "max_nodes does not apply to a pool that keeps sessions"},
		{"path", "remember: 1m", "write keeps: sessions or keeps: conversations"},
		{`"cookie:id"`, "max_nodes: 3", "which by default keeps sessions"},
		{`"cookie:id"`, "max_nodes: 3, keeps: cache", ""},
		{`"header:X-Id"`, "spread: false", "the pool needs keeps"},
		{"conversation", "remember: off", "cannot be off"},
		{"client_ip", "max_nodes: 3", ""},
		{"path", "owner: available", "write keeps: rooms in its place"},
		{"path", "owner: strict", "write keeps: rooms and strict: true"},
		{"path", "placement: by_name, keeps: sessions", ""},
		{"path", "placement: by_name, keeps: conversations", "by load"},
		{"conversation", "placement: by_name", "by load"},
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

func TestPinThatNoRequestCanMatchIsRefused(t *testing.T) {
	const pools = `pools: { a: { nodes: [ "10.0.0.1:80" ], fallback: b }, b: { nodes: [ "10.0.0.2:80" ], pins: { %s: { homes: 2 } } } }`
	for key, want := range map[string]string{"/billing": "", "billing": `write "/billing"`} {
		cfg, diags := parse("roost.yaml", fmt.Appendf(nil, "routes: [ { pool: a } ]\n"+pools, key), testSystem(t))
		if (cfg == nil) != (want != "") || len(diags) != min(len(want), 1) || !strings.Contains(fmt.Sprint(diags), want) {
			t.Errorf("pin %s: diagnostics %v, want the error %q", key, diags, want)
		}
	}
}
