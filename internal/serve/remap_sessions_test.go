package serve

import (
	"strings"
	"testing"
)

const loneSessions = `
listeners: { web: { address: "127.0.0.1:0" } }
admin: off
cluster: one
routes: [ { key: "header:X-User" } ]
pools: { app: { keeps: sessions, nodes: [ "a=127.0.0.1:1", "b=127.0.0.1:2" ], health: { probe: none } } }
`

func TestReloadThatMovesSessionsNeedsRemap(t *testing.T) {
	balanced := strings.Replace(loneSessions, "health:", "placement: balanced, health:", 1)
	byName := strings.Replace(loneSessions, "health:", "placement: by_name, health:", 1)
	cache := strings.Replace(loneSessions, "keeps: sessions", "keeps: cache", 1)
	for _, c := range []struct {
		name, file, old, new string
		byName, isRefused    bool
	}{
		{"the pool's name", loneSessions, "app:", "shop:", false, true},
		{"a written placement", loneSessions, "health:", "placement: by_name, health:", false, true},
		{"the placement in effect", loneSessions, "health:", "placement: balanced, health:", false, false},
		{"rooms in place of sessions", loneSessions, "keeps: sessions", "keeps: rooms", false, false},
		{"the cluster of a table by name", byName, "one", "two", true, false},
		{"the cluster of a balanced table", balanced, "one", "two", false, true},
		{"no placement for a stored table", balanced, "placement: balanced, ", "", false, false},
		{"the cluster of a cache", cache, "one", "two", false, false},
	} {
		lb := start(t, c.file, testOptions{})
		lb.write(strings.Replace(c.file, c.old, c.new, 1))
		r := lb.Reload(t.Context(), BySignal, false)
		if isRefused := !r.OK && r.Errors[0].Code == codeRemap; isRefused != c.isRefused || r.OK == isRefused {
			t.Errorf("%s: reload has the errors %+v, want a refusal: %t", c.name, r.Errors, c.isRefused)
		}
		if byName := lb.snapshot.Load().Pools[0].Table.PlacesByName(); byName != c.byName {
			t.Errorf("%s: the table places by name: %t, want %t", c.name, byName, c.byName)
		}
		lb.end()
	}
}
