package config

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func TestKeysThatGiveNoAffinityGetAWarning(t *testing.T) {
	for _, c := range []struct{ routes, pool, want string }{
		{"{ key: path }", "keeps: sessions", ""},
		{"{ name: all }", "keeps: rooms", ""},
		{`{ match: { path: /ws/* } }, { key: "json:room" }`, "keeps: rooms", "miss the rooms"},
		{`{ match: { path: /ws/* }, key: none }, { key: "query:room" }`, "keeps: rooms", ""},
		{`{ key: { from: "header:Cookie", regex: "id=([0-9]+)" } }`, "keeps: sessions", ""},
	} {
		cfg, diags := parse("roost.yaml", []byte(fileWith(c.routes, c.pool)), testSystem(t))
		if cfg == nil || len(diags) != min(len(c.want), 1) || !strings.Contains(fmt.Sprint(diags), c.want) {
			t.Errorf("%s with %s: diagnostics %v, want the warning %q", c.routes, c.pool, diags, c.want)
		}
	}
}

func TestSessionsAndConversationsWithoutAnyKeyAreRefused(t *testing.T) {
	for pool, want := range map[string]string{"keeps: sessions": "each path is a session", "keeps: conversations": "write key: conversation"} {
		cfg, diags := parse("roost.yaml", []byte(fileWith("{ name: all }", pool)), testSystem(t))
		if cfg != nil || !strings.Contains(fmt.Sprint(diags), want) {
			t.Errorf("%s: diagnostics %v, want an error that asks for a key", pool, diags)
		}
	}
}

func TestOnlyARouteThatOmitsOnMissingKeyInheritsTheCookie(t *testing.T) {
	const main = `{ key: "cookie:lb", on_missing_key: set_cookie }`
	for static, want := range map[string]bool{"": true, `, key: "cookie:lb", on_missing_key: set_cookie`: false, ", on_missing_key: balance": false} {
		cfg := readTwice(t, testSystem(t), fileWith("{ match: { path: /static/* }"+static+" }, "+main, ""))
		if cfg.Routes[0].InheritsCookie != want || cfg.Routes[1].InheritsCookie {
			t.Errorf("%q: InheritsCookie = %t and %t, want %t and false", static, cfg.Routes[0].InheritsCookie, cfg.Routes[1].InheritsCookie, want)
		}
	}
}

func TestRouteWithoutAKeyBehavesLikeThePoolsOtherRoute(t *testing.T) {
	for other, pool := range map[string]string{
		`key: "header:X-User"`: "keeps: sessions",
		`key: [ "query:user", { from: "jwt:sub", lower: true } ]`: "keeps: sessions",
		`key: host`: "",
		`key: "query:user", on_missing_key: client_ip`:                                 "keeps: sessions",
		`key: "cookie:__Host-lb", on_missing_key: set_cookie, cookie: { max_age: 1h }`: "",
	} {
		cfg := readTwice(t, testSystem(t), fileWith("{ match: { path: /login } }, { "+other+" }", pool))
		got, want := cfg.Routes[0], cfg.Routes[1]
		if !reflect.DeepEqual(got.Keys, want.Keys) || got.OnMissing != want.OnMissing || got.Cookie != want.Cookie || got.KeepsConnections != want.KeepsConnections {
			t.Errorf("beside %s: route = %+v, want the keys of %+v", other, got, want)
		}
	}
}

func TestKeysThatCannotWorkAreRefused(t *testing.T) {
	for routes, want := range map[string]string{
		`{ key: "header:Cookie" }`:            "write cookie:NAME",
		`{ key: "header:Sec-WebSocket-Key" }`: "is random",
		`{ match: { path: /login } }, { match: { path: /a }, key: "header:A" }, { key: "header:B" }`: "have different keys",
		`{ key: "cookie:__Host-lb", on_missing_key: set_cookie, cookie: { domain: a.test } }`:        "browsers reject",
		`{ match: { path_regex: '^/a\s' }, key: path }`:                                              "percent-encoded",
		`{ match: { path_regex: '^/caf\xc3\xa9' }, key: path }`:                                      "percent-encoded",
	} {
		if cfg, diags := parse("roost.yaml", []byte(fileWith(routes, "keeps: sessions")), testSystem(t)); cfg != nil || !strings.Contains(fmt.Sprint(diags), want) {
			t.Errorf("%s: diagnostics %v, want the error %q", routes, diags, want)
		}
	}
}

func TestTagKeepsATextThatLooksLikeAMistake(t *testing.T) {
	for _, route := range []string{
		`request_headers: { X-A: TAG $host }`,
		`request_headers: { TAG remove: x }`,
		`match: { path: TAG "/a/..." }`,
		`match: { path: /a/* }, rewrite: TAG /b/`,
		`match: { methods: [ TAG METH_POST ] }`,
	} {
		cfg, diags := parse("roost.yaml", []byte(fileWith("{ "+strings.Replace(route, "TAG ", "", 1)+" }", "")), testSystem(t))
		if cfg != nil || !strings.Contains(fmt.Sprint(diags), "!!str") {
			t.Errorf("%s: diagnostics %v, want an error that names the tag", route, diags)
		}
		readTwice(t, testSystem(t), fileWith("{ "+strings.Replace(route, "TAG", "!!str", 1)+" }", ""))
	}
}
