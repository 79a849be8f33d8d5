package config

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

func TestOnlyAGuessedCacheWithAWrittenKeyKeepsConnections(t *testing.T) {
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
		{`key: "header:X-Id"`, "", false},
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
		{`"path[0]"`, "", true},
		{`"{host}/{path[0]}"`, "keeps: cache", true},
		{`{ from: "path[0]", lower: true }`, "keeps: rooms", true},
		{`{ from: "path[0]", decode: false }`, "", false},
		{`"path[0]"`, `keeps: data, shards: "10.0.0.1:80"`, false},
		{`"path[0]"`, "keeps: rooms, moves: { when: idle, remember: 8760h }", false},
	} {
		key := &readTwice(t, testSystem(t), fileWith("{ key: "+c.key+" }", c.pool)).Routes[0].Keys[0]
		if got := key.Decodes(core.FromSegment); got != c.want || key.Decodes(core.FromHost) {
			t.Errorf("%+v: the segment is decoded: %t", c, got)
		}
	}
}

func TestExamplesWriteKeeps(t *testing.T) {
	for _, name := range examples(t) {
		cfg, diags, err := Load(name)
		if cfg == nil {
			t.Fatalf("%s: %v, %v", name, diags, err)
		}
		for _, p := range cfg.Pools {
			if p.GuessedSessions {
				t.Errorf("%s: pool %s keeps sessions only by default", name, p.ID)
			}
		}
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
