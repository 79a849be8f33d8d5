package config

import (
	"fmt"
	"strings"
	"testing"

	"roost/internal/core"
)

func describeTimes(p *core.Pool) string {
	s := &p.Settings
	h := &p.Health
	return fmt.Sprintf("head=%v body=%v queue=%d/%v check=%v/%v rise=%d", s.HeadTimeout, s.BodyTimeout, s.QueueLen, s.QueueTimeout, h.Timeout, h.Interval, h.Rise)
}

const (
	generalTimes      = "head=1m0s body=1m0s queue=128/5s check=1s/2s rise=2"
	conversationTimes = "head=10m0s body=5m0s queue=1024/2m0s check=5s/5s rise=1"
)

func TestConversationDefaultsApplyToSettingsThatAreNotWritten(t *testing.T) {
	for _, c := range []struct{ key, pool, want string }{
		{"conversation", "", conversationTimes},
		{"conversation", "remember: 5m", conversationTimes},
		{"path", "keeps: conversations", conversationTimes},
		{"conversation", "keeps: sessions", generalTimes},
		{"conversation", "keeps: cache", generalTimes},
		{"conversation", "keeps: rooms", generalTimes},
		{"conversation", "Limits: { head-timeout: 60s }, queue: { length: 0 }", "head=1m0s body=5m0s queue=0/2m0s check=5s/5s rise=1"},
		{"conversation", "health: { interval: 3s }", "head=10m0s body=5m0s queue=1024/2m0s check=3s/3s rise=1"},
		{"conversation", "health: { timeout: 4s, rise: 2 }", "head=10m0s body=5m0s queue=1024/2m0s check=4s/5s rise=2"},
	} {
		cfg := readTwice(t, testSystem(t), fileWith("{ key: "+c.key+" }", c.pool))
		if got := describeTimes(&cfg.Pools[0]); got != c.want {
			t.Errorf("key %s, pool %q: got %s, want %s", c.key, c.pool, got, c.want)
		}
	}
}

// Pools share the effective nodes of their defaults, and may share blocks through aliases.
func TestConversationDefaultsDoNotReachOtherPools(t *testing.T) {
	cfg := readTwice(t, testSystem(t), `
routes:
  - { match: { path: /web }, pool: web }
  - { key: conversation, pool: llm }
pools:
  web: { nodes: [ "10.0.0.1:80" ], queue: &queue { length: 128 } }
  llm: { nodes: [ "10.0.0.2:80" ], queue: *queue }`)
	want := map[core.PoolID]string{"web": generalTimes, "llm": strings.Replace(conversationTimes, "1024", "128", 1)}
	for _, p := range cfg.Pools {
		if got := describeTimes(&p); got != want[p.ID] {
			t.Errorf("pool %s: got %s, want %s", p.ID, got, want[p.ID])
		}
	}
}

func TestConversationDefaultsApplyToFlags(t *testing.T) {
	cfg, diags := fromFlags(Flags{Key: "conversation", Nodes: []string{"10.0.0.1:80"}}, testSystem(t))
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %v", diags)
	}
	if got := describeTimes(&cfg.Pools[0]); got != conversationTimes {
		t.Errorf("pool settings with --key conversation = %s, want %s", got, conversationTimes)
	}
}

func TestConversationDefaultsApplyToAnnouncedServices(t *testing.T) {
	text := strings.Replace(announcingConfig, `listener: inner }`, `listener: inner, pool: { limits: { head_timeout: 60s } } }`, 1)
	cfg, diags := parseWithToken(t, text)
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %v", diags)
	}
	for key, want := range map[string]string{"path": generalTimes, "conversation": strings.Replace(conversationTimes, "10m", "1m", 1)} {
		for _, file := range []string{text, string(cfg.Effective)} {
			pools := baseOf(t, file).Extend(announcers("1 shop shop.internal key=" + key)).Config().Pools
			if got := describeTimes(&pools[len(pools)-1]); got != want {
				t.Errorf("key %s: got %s, want %s\n%s", key, got, want, file)
			}
		}
	}
}

func TestReferenceGivesEveryConversationDefault(t *testing.T) {
	docs := map[string]string{}
	for _, s := range settings() {
		docs[s.name] = s.doc
	}
	for _, def := range keepsDefaults() {
		if def.keeps != core.KeepsConversations {
			continue
		}
		var p core.Pool
		def.set(&p)
		if want := "With `keeps: conversations` the default is " + def.text(&p); !strings.Contains(docs["pools.NAME."+def.name], want) {
			t.Errorf("the description of %s lacks %q", def.name, want)
		}
	}
}
