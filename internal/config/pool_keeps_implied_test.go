package config

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

func TestOnlyAnImpliedCacheWithAWrittenKeyKeepsConnections(t *testing.T) {
	for _, c := range []struct {
		route, pool string
		want        bool
	}{
		{"key: path", "", true},
		{`key: "{host}{url}"`, "", true},
		{"key: url", "spread: false", true},
		{"name: all", "", false},
		{"key: path", "keeps: cache", false},
		{"key: path", "concurrency: 8", false},
		{`key: "header:X-Id"`, "keeps: sessions", false},
	} {
		if got := readTwice(t, testSystem(t), fileWith("{ "+c.route+" }", c.pool)).Routes[0].KeepsConnections; got != c.want {
			t.Errorf("%+v: KeepsConnections = %t", c, got)
		}
	}
}

func TestSegmentsAreDecodedUnlessThePoolStoresData(t *testing.T) {
	for _, c := range []struct {
		key, pool string
		want      bool
	}{
		{`"path[0]"`, "keeps: sessions", true},
		{`"{host}/{path[0]}"`, "keeps: cache", true},
		{`{ from: "path[0]", lower: true }`, "keeps: rooms", true},
		{`{ from: "path[0]", decode: false }`, "keeps: sessions", false},
		{`"path[0]"`, `keeps: data, shards: "10.0.0.1:80"`, false},
		{`"path[0]"`, "keeps: rooms, moves: { when: idle, remember: 8760h }", false},
	} {
		key := &readTwice(t, testSystem(t), fileWith("{ key: "+c.key+" }", c.pool)).Routes[0].Keys[0]
		if got := key.Decodes(core.FromSegment); got != c.want || key.Decodes(core.FromHost) {
			t.Errorf("%+v: the segment is decoded: %t", c, got)
		}
	}
}

func TestKeyThatImpliesNoKindNeedsKeeps(t *testing.T) {
	const unclearKey = "the pool needs keeps, because the key of routes[0] does not imply"
	for _, c := range []struct{ routes, pool, want string }{
		{`{ key: "header:X-Tenant" }`, "", unclearKey},
		{`{ key: "query:sid" }`, "", unclearKey},
		{`{ key: "path[0]" }`, "", unclearKey},
		{`{ match: { path: "/orders/{id}" }, key: "{id}" }, { key: none }`, "", unclearKey},
		{`{ key: "json:room" }`, "", unclearKey},
		{`{ key: "jwt:sub" }`, "", unclearKey},
		{`{ key: client_ip }`, "", unclearKey},
		{`{ key: { from: path, regex: "^/([a-z]+)" } }`, "", unclearKey},
		{`{ key: [ "header:X-Id", "cookie:id" ] }`, "", unclearKey},
		{`{ key: "header:X-Tenant" }`, "remember: off", unclearKey},
		{`{ key: "header:X-Tenant" }`, "spread: false", unclearKey},
		{`{ match: { path: /a }, key: "cookie:id" }, { key: "query:id" }`, "", "the key of routes[1] does not imply"},
		{`{ match: { path: /a }, key: "cookie:id" }, { key: path }`, "", "the keys of its routes imply different kinds"},
	} {
		cfg, diags := parse("roost.yaml", []byte(fileWith(c.routes, c.pool)), testSystem(t))
		if cfg != nil || len(diags) != 1 || diags[0].Code != CodeKeeps || !strings.Contains(diags[0].Message, c.want) {
			t.Errorf("%s with %q: diagnostics %v, want only the error %q", c.routes, c.pool, diags, c.want)
			continue
		}
		for choice, edit := range map[string]string{
			"keeps: cache if":                   "keeps: cache",
			"keeps: sessions if":                "keeps: sessions",
			"keeps: sessions and remember: off": "keeps: sessions, remember: off",
		} {
			if !strings.Contains(diags[0].Fix, choice) {
				t.Errorf("%s: the remedy %q does not offer %q", c.routes, diags[0].Fix, choice)
			}
			readTwice(t, testSystem(t), fileWith(c.routes, edit))
		}
	}
}

func TestKeysThatImplyAKindNeedNoKeeps(t *testing.T) {
	for _, c := range []struct {
		routes, pool string
		want         core.Keeps
	}{
		{"{ name: all }", "", core.KeepsCache},
		{"{ key: none }", "", core.KeepsCache},
		{"{ key: path }", "", core.KeepsCache},
		{"{ key: url }", "", core.KeepsCache},
		{"{ key: host }", "", core.KeepsCache},
		{"{ key: sni }", "", core.KeepsCache},
		{`{ key: "header:X-Id" }`, "spread: true", core.KeepsCache},
		{`{ key: "header:X-Id" }`, "concurrency: 8", core.KeepsCache},
		{`{ key: "header:X-Id" }`, "max_nodes: 2", core.KeepsCache},
		{`{ key: "cookie:id" }`, "", core.KeepsSessions},
		{`{ key: [ "cookie:lb", "query:sid" ], on_missing_key: set_cookie }`, "", core.KeepsSessions},
		{`{ key: [ "header:X-Id", conversation ] }`, "", core.KeepsConversations},
	} {
		if got := readTwice(t, testSystem(t), fileWith(c.routes, c.pool)).Pools[0].Settings.Keeps; got != c.want {
			t.Errorf("%s with %q: the pool keeps %v, want %v", c.routes, c.pool, got, c.want)
		}
	}
}

func TestSettingOfRoomsOrDataNamesItsKindInPlaceOfTheChoices(t *testing.T) {
	for pool, want := range map[string]string{"moves: off": "write keeps: rooms", `shards: "10.0.0.1:80"`: "write keeps: data"} {
		cfg, diags := parse("roost.yaml", []byte(fileWith(`{ key: "header:X-Id" }`, pool)), testSystem(t))
		if cfg != nil || len(diags) != 1 || !strings.Contains(diags[0].Fix, want) {
			t.Errorf("%s: diagnostics %v, want only one with the remedy %q", pool, diags, want)
		}
	}
}

func TestKeyFlagThatImpliesNoKindNeedsTheFlagKeeps(t *testing.T) {
	flags := Flags{Nodes: []string{"10.0.0.1:80"}, Key: "header:X-Tenant"}
	cfg, diags := fromFlags(flags, testSystem(t))
	if cfg != nil || len(diags) != 1 || diags[0].Path != "--keeps" || !strings.Contains(diags[0].Fix, "--keeps sessions") {
		t.Errorf("diagnostics %v, want only an error that asks for --keeps", diags)
	}
	flags.Keeps = "sessions"
	if cfg, diags := fromFlags(flags, testSystem(t)); cfg == nil {
		t.Errorf("with --keeps: %v", diags)
	}
}

// The sweep has each key, each value of keeps, and all sets of up to three other settings.
func TestNoPlacementSettingOverrulesKeeps(t *testing.T) {
	settings := []string{"spread: true", "spread: false", "concurrency: 8", "max_nodes: 2", "remember: 5m", "remember: off", "new_keys: by_load",
		"strict: true", "moves: off", "hold_for: 1s", `shards: "10.0.0.1:80"`, "placement: by_name", "homes: 1"}
	sets := [][]string{nil}
	for _, s := range settings {
		for _, set := range sets {
			if len(set) < 3 {
				sets = append(sets, append(slices.Clone(set), s))
			}
		}
	}
	w := testSystem(t)
	files, loaded := 0, 0
	for _, key := range []string{"path", `"header:X-Id"`, `"cookie:id"`, "conversation"} {
		for _, keeps := range []string{"", "cache", "sessions", "conversations", "rooms", "data"} {
			for _, set := range sets {
				if keeps != "" {
					set = append(slices.Clone(set), "keeps: "+keeps)
				}
				text := fileWith("{ key: "+key+" }", strings.Join(set, ", "))
				cfg, diags := parse("roost.yaml", []byte(text), w)
				files++
				if cfg == nil {
					if diags[0].Fix == "" && diags[0].Code != CodeDuplicate {
						t.Errorf("%s\nthe error names no edit: %v", text, diags)
					}
					continue
				}
				loaded++
				p := &cfg.Pools[0]
				if shown := p.Settings.Keeps.String(); keeps != "" && shown != keeps {
					t.Errorf("%s\nthe pool keeps %s", text, shown)
				}
				if other := otherRule(p); other != "" {
					t.Errorf("%s\nthe pool keeps %v, but %s", text, p.Settings.Keeps, other)
				}
			}
		}
	}
	t.Logf("%d of %d files load", loaded, files)
	if loaded < 100 {
		t.Errorf("only %d files load", loaded)
	}
}

// otherRule returns how a pool departs from the rule of its kind, or "".
func otherRule(p *core.Pool) string {
	s := &p.Settings
	view := core.PoolView{Settings: *s, Table: &core.Table{Policy: p.Intent.Policy, Sharded: p.KeepsData()}}
	view.Seal()
	remembers := s.Keeps == core.KeepsSessions || s.Keeps == core.KeepsConversations
	switch {
	case view.Kind != s.Keeps:
		return fmt.Sprint("its rule is that of ", view.Kind)
	case view.Spreads() && s.Keeps != core.KeepsCache && s.Keeps != core.KeepsConversations:
		return "its keys spread"
	case s.Remember > 0 && !remembers, s.Remember == 0 && s.Keeps == core.KeepsConversations:
		return fmt.Sprint("it remembers keys for ", s.Remember)
	case s.MaxNodes > 0 && s.Keeps != core.KeepsCache:
		return "it has max_nodes"
	}
	return ""
}
