package config

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/config/changes"
	"roost/internal/core"
)

// describeKeeps lists the settings that keeps decides.
func describeKeeps(p *core.Pool) string {
	s := &p.Settings
	return fmt.Sprintf("%v spread=%t remember=%v owner=%t", s.Keeps, !s.NoSpread, s.Remember, p.Intent.Policy.Owner != core.Shared)
}

const (
	keepsCache         = "cache spread=true remember=0s owner=false"
	keepsSessions      = "sessions spread=false remember=30m0s owner=false"
	keepsConversations = "conversations spread=true remember=10m0s owner=false"
	keepsRooms         = "rooms spread=true remember=0s owner=true"
)

func fileWith(routes, pool string) string {
	return fmt.Sprintf("routes: [ %s ]\npools: { app: { nodes: [ \"10.0.0.1:80\" ], %s } }", routes, pool)
}

func TestKeepsChoosesDefaults(t *testing.T) {
	const (
		cookie = `{ key: "cookie:id" }`
		header = `{ key: "header:X-Id" }`
	)
	for _, c := range []struct{ name, routes, pool, want string }{
		{"no key", "{ name: all }", "", keepsCache},
		{"key: none", "{ key: none }", "", keepsCache},
		{"a cookie", cookie, "", keepsSessions},
		{"Roost's cookie", `{ key: "cookie:lb", on_missing_key: set_cookie }`, "", keepsSessions},
		{"a conversation among the keys", `{ key: [ "header:X-Id", conversation ] }`, "", keepsConversations},
		{"a route without a key suits any pool", `{ match: { path: /v1/models }, key: none }, { key: conversation }`, "", keepsConversations},
		{"a conversation and a default key", `{ match: { path: /v1/models } }, { key: conversation }`, "", keepsConversations},
		{"a header with concurrency", header, "concurrency: 8", keepsCache},
		{"a header with max_nodes", header, "max_nodes: 3", keepsCache},
		{"a cookie with spread: true", cookie, "spread: true", keepsCache},
		{"a cookie with remember", cookie, "remember: 5m", "sessions spread=false remember=5m0s owner=false"},
		{"a conversation with remember", `{ key: conversation }`, "remember: 5m", "conversations spread=true remember=5m0s owner=false"},
		{"a conversation with concurrency", `{ key: conversation }`, "concurrency: 8", keepsConversations},
		{"a cookie with keeps: cache", cookie, "keeps: cache", keepsCache},
		{"sessions", header, "keeps: sessions", keepsSessions},
		{"conversations", header, "keeps: conversations", keepsConversations},
		{"rooms", header, "keeps: rooms", keepsRooms},
		{"sessions with remember", header, "keeps: sessions, remember: 8h", "sessions spread=false remember=8h0m0s owner=false"},
		{"conversations without spread", header, "keeps: conversations, spread: off", "conversations spread=false remember=10m0s owner=false"},
	} {
		t.Run(c.name, func(t *testing.T) {
			cfg := readTwice(t, testSystem(t), fileWith(c.routes, c.pool))
			if got := describeKeeps(&cfg.Pools[0]); got != c.want {
				t.Errorf("pool settings = %s, want %s", got, c.want)
			}
			if word, _, _ := strings.Cut(c.want, " "); !strings.Contains(string(cfg.Effective), "keeps: "+word) {
				t.Errorf("the effective configuration lacks keeps: %s\n%s", word, cfg.Effective)
			}
		})
	}
}

// A login may be on a route that has no key.
func TestAllRoutesOfAPoolLearnItsCookies(t *testing.T) {
	cfg := read(t, fileWith(`{ match: { path: /login }, key: none }, { match: { path: /a }, key: "cookie:id" }, { key: [ "cookie:id", "cookie:old" ] }`, ""))
	for _, rt := range cfg.Routes {
		var got []string
		for _, k := range rt.Learns {
			got = append(got, k.Text)
		}
		if !slices.Equal(got, []string{"cookie:id", "cookie:old"}) {
			t.Errorf("route %s learns %q, want cookie:id and cookie:old", rt.Name, got)
		}
	}
}

func TestKeyOfAnAnnouncedServiceImpliesKeeps(t *testing.T) {
	for _, c := range []struct{ pool, key, want string }{
		{"{}", "path", keepsCache},
		{"{}", "cookie:id", keepsSessions},
		{"{}", "header:X-Id", keepsSessions},
		{"{ remember: 5m }", "path", keepsCache},
		{"{ concurrency: 8 }", "header:X-Id", keepsCache},
		{"{ limits: { head_timeout: 5m } }", "conversation", keepsConversations},
		{"{ remember: 5m }", "conversation", "conversations spread=true remember=5m0s owner=false"},
		{"{ remember: 5m }", "cookie:id", "sessions spread=false remember=5m0s owner=false"},
		{"{ keeps: cache }", "cookie:id", keepsCache},
		{"{ keeps: sessions }", "header:X-Id", keepsSessions},
	} {
		text := strings.Replace(announcingConfig, `{ domains: "*.internal", listener: inner }`, `{ domains: "*.internal", listener: inner, pool: `+c.pool+" }", 1)
		pools := baseOf(t, text).Extend(announcers("1 shop shop.internal key=" + c.key)).Config().Pools
		if got := describeKeeps(&pools[len(pools)-1]); got != c.want {
			t.Errorf("pool %s, key %s: got %s, want %s", c.pool, c.key, got, c.want)
		}
	}
}

func TestCookieAttributesAreRead(t *testing.T) {
	cfg := readTwice(t, testSystem(t), fileWith(`{ match: { path: /app/* }, key: "cookie:lb", on_missing_key: set_cookie, cookie: { same_site: none, domain: .Example.com, path: /app, max_age: 12h } }`, ""))
	want := core.Cookie{SameSite: core.SameSiteNone, Domain: "example.com", Path: "/app", MaxAge: 12 * time.Hour}
	if got := cfg.Routes[0].Cookie; got != want {
		t.Errorf("cookie attributes = %+v, want %+v", got, want)
	}
}

func TestRouteWiderThanItsCookieGetsAWarning(t *testing.T) {
	for match, warns := range map[string]bool{
		``:                           true,
		`path: [ /app/*, /login ]`:   true,
		`path: /apple/*`:             true,
		`path: "/{tenant}/*"`:        true,
		`path: [ /app, /app/api/* ]`: false,
		`path_regex: ^/app/`:         false,
	} {
		route := `{ match: { ` + match + ` }, key: "cookie:lb", on_missing_key: set_cookie, cookie: { path: /app } }`
		_, diags := parse("roost.yaml", []byte(fileWith(route, "")), testSystem(t))
		hasWarning := len(diags) == 1 && diags[0].Severity == Warning && strings.Contains(diags[0].Message, `paths outside "/app"`)
		if hasWarning != warns || (!warns && len(diags) > 0) {
			t.Errorf("match { %s }: diagnostics %v, want a warning about the cookie's path: %t", match, diags, warns)
		}
	}
}

func TestMistakesInSessionAndPurgeRoutesAreReported(t *testing.T) {
	const sticky = `key: "cookie:lb", on_missing_key: set_cookie, `
	for route, want := range map[string]Code{
		`key: "cookie:lb", cookie: { path: /app }`:   CodeConflict,
		sticky + `cookie: { path: "/a; Secure" }`:    CodeValue,
		sticky + `cookie: { path: app }`:             CodeValue,
		sticky + `cookie: { domain: "a.com; b" }`:    CodeValue,
		`send_to: all, allow: 10.0.0.0/8, key: path`: CodeConflict,
		`send_to: all`: CodeOpenRoute,
	} {
		if _, diags := parse("roost.yaml", []byte(fileWith("{ "+route+" }", "")), testSystem(t)); len(diags) != 1 || diags[0].Code != want {
			t.Errorf("route { %s }: diagnostics %v, want one with code %v", route, diags, want)
		}
	}
}

func TestRouteWithoutAKeyInheritsThePoolsCookie(t *testing.T) {
	for _, key := range []string{`"cookie:id"`, `[ "cookie:id", path ]`, `{ from: "cookie:id", lower: true }`} {
		routes := `{ match: { path: /admin } }, { key: ` + key + ` }`
		cfg := readTwice(t, testSystem(t), fileWith(routes, "remember: 2h"))
		if got := cfg.Routes[0].Keys; len(got) != 1 || got[0].Text != "cookie:id" {
			t.Errorf("beside %s: keys = %+v, want cookie:id", key, got)
		}
		if changes.ClusterDigest(cfg) == changes.ClusterDigest(read(t, fileWith(routes, "keeps: cache"))) {
			t.Errorf("beside %s: the digest equals that of a cache", key)
		}
	}
}

func TestRouteWithoutAKeyInAPoolWithWrittenKeeps(t *testing.T) {
	for _, c := range []struct {
		others, keeps, want string
		warnings            int
	}{
		{`{ key: "cookie:id" }`, "sessions", "cookie:id", 0},
		{`{ match: { path: /api }, key: "header:X-Id" }, { key: "cookie:id" }`, "sessions", "cookie:id", 0},
		{`{ key: conversation }`, "conversations", "", 0},
		{`{ key: "header:X-Id" }`, "sessions", "header:X-Id", 0},
		{`{ key: "path[0]" }`, "sessions", "", 1},
		{`{ key: "header:X-Id" }`, "conversations", "header:X-Id", 0},
		{`{ key: "cookie:id" }`, "cache", "path", 0},
		{`{ key: "cookie:id" }`, "rooms", "cookie:id", 0},
		{`{ key: "json:room" }`, "rooms", "path", 1},
	} {
		text := fileWith(`{ match: { path: /admin } }, `+c.others, "keeps: "+c.keeps)
		cfg, diags := parse("roost.yaml", []byte(text), testSystem(t))
		var got string
		for _, k := range cfg.Routes[0].Keys {
			got += k.Text
		}
		if got != c.want || len(diags) != c.warnings {
			t.Errorf("%s\nkey = %q, diagnostics %v; want %q and %d warnings", text, got, diags, c.want, c.warnings)
		}
		withPath := read(t, strings.Replace(text, "/admin }", "/admin }, key: path", 1))
		if same := changes.ClusterDigest(cfg) == changes.ClusterDigest(withPath); same != (got == "path") {
			t.Errorf("%s\nthe key is %q, and the digest equals that with key: path: %t", text, got, same)
		}
	}
}

func TestPoolsThatWouldOverwriteACookieShareIt(t *testing.T) {
	const file = `
routes:
  - { %s, key: "cookie:lb", on_missing_key: set_cookie, pool: a }
  - { match: { %s }, key: "cookie:lb", on_missing_key: set_cookie, pool: b }
pools: { a: { nodes: "10.0.0.1:80" }, b: { nodes: "10.0.0.1:%d" } }`
	for _, c := range []struct {
		first, second string
		port          int
		want          bool
	}{
		{"match: { path: /a/* }", "", 81, true},
		{"match: { path: /a/* }", "", 80, false},
		{"match: { path: /a/* }, cookie: { path: /a }", "", 81, false},
		{"match: { path: /a/* }", "host: a.test", 81, true},
		{"match: { host: a.test }", "", 81, false},
		{"match: { host: a.test, path: /a/* }", "host: b.test", 81, false},
		{"match: { host: a.b.test, path: /a/* }", "host: '*.b.test'", 81, true},
	} {
		for _, p := range readTwice(t, testSystem(t), fmt.Sprintf(file, c.first, c.second, c.port)).Pools {
			var want core.PoolCookie
			if c.want {
				want = map[core.PoolID]core.PoolCookie{"a": 0xe8b7be43, "b": 0x71beeff9}[p.ID] // browsers keep these names
			}
			if p.Settings.PoolCookie != want {
				t.Errorf("%+v: PoolCookie of pool %s = %x, want %x", c, p.ID, p.Settings.PoolCookie, want)
			}
		}
	}
}

func TestConcurrencyWarnsWhereItCannotApply(t *testing.T) {
	for settings, want := range map[string]string{
		"concurrency: 8": "",
		"concurrency: 8, limits: { in_flight: 8 }":    "",
		"concurrency: 8, limits: { in_flight: 7 }":    "above limits.in_flight",
		"concurrency: auto, limits: { in_flight: 2 }": "",
		"concurrency: 0": "out of range",
	} {
		_, diags := parse("roost.yaml", []byte(fileWith("{ key: path }", settings)), testSystem(t))
		if len(diags) != min(len(want), 1) || !strings.Contains(fmt.Sprint(diags), want) {
			t.Errorf("%s: diagnostics %v, want %q", settings, diags, want)
		}
	}
}
