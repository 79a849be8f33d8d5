package changes

import "testing"

func TestDigestCoversTheSettingsInEffect(t *testing.T) {
	for _, c := range []struct {
		key, one, other string
		same            bool
	}{
		{"cookie:id", "", "keeps: cache", false},
		{"cookie:id", "", "keeps: sessions", true},
		{"cookie:id", "", "keeps: cache, spread: off", false},
		{"client_ip", "keeps: sessions", "keeps: cache", false},
		{"conversation", "", "keeps: cache", false},
		{"conversation", "", "keeps: conversations", true},
		{"conversation", "", "remember: 10m", true},
		{"path", "", "keeps: cache", false},
		{"conversation", "remember: 5m", "remember: 6m", false},
		{"conversation", "", "limits: { head_timeout: 11m }", false},
		{"path", "keeps: rooms", "keeps: rooms", true},
		{"path", "", "spread: off", false},
		{"path", "", "keeps: sessions", false},
		{"path", "keeps: sessions, remember: 10m", "keeps: conversations", false},
	} {
		file := func(settings string) string {
			return `{ routes: [ { key: "` + c.key + `" } ], pools: { app: { nodes: [ "10.0.0.1:80" ], ` + settings + " } } }"
		}
		if same := ClusterDigest(parse(t, file(c.one))) == ClusterDigest(parse(t, file(c.other))); same != c.same {
			t.Errorf("key %s with %q and %q: same digest = %t, want %t", c.key, c.one, c.other, same, c.same)
		}
	}
}
