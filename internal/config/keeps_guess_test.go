package config

import (
	"testing"
)

func TestGuessedCacheGetsANote(t *testing.T) {
	for _, c := range []struct {
		key, pool string
		note      bool
	}{
		{"header:X-User", "", true},
		{"path[0]", "", true},
		{"{host}/{query:org}", "concurrency: 8", true},
		{"header:X-User", "keeps: cache", false},
		{"header:X-User", "keeps: sessions", false},
		{"header:X-User", "owner: strict", false},
		{"header:X-User", "spread: true", false},
		{"cookie:id", "", false},
		{"client_ip", "", false},
		{"path", "", false},
		{"{host}{url}", "", false},
		{"none", "", false},
	} {
		if note := GuessNote(read(t, fileWith(`{ key: "`+c.key+`" }`, c.pool))); (note != "") != c.note {
			t.Errorf("%+v: GuessNote = %q", c, note)
		}
	}
}

func TestExamplesWriteKeeps(t *testing.T) {
	for _, name := range examples(t) {
		cfg, diags, err := Load(name)
		if cfg == nil {
			t.Fatalf("%s: %v, %v", name, diags, err)
		}
		if note := GuessNote(cfg); note != "" {
			t.Errorf("%s: %s", name, note)
		}
	}
}
