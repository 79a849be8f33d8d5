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

func TestSessionsWithoutAnyKeyAreRefused(t *testing.T) {
	cfg, diags := parse("roost.yaml", []byte(fileWith("{ name: all }", "keeps: sessions")), testSystem(t))
	if cfg != nil || !strings.Contains(fmt.Sprint(diags), "each path is a session") {
		t.Errorf("diagnostics %v, want an error that asks for a key", diags)
	}
}

func TestRouteWithoutAKeyBehavesLikeThePoolsOtherRoute(t *testing.T) {
	for _, other := range []string{
		`key: "header:X-User"`,
		`key: [ "query:user", { from: "jwt:sub", lower: true } ]`,
		`key: host`,
		`key: "query:user", on_missing_key: client_ip`,
		`key: "cookie:__Host-lb", on_missing_key: set_cookie, cookie: { max_age: 1h }`,
	} {
		cfg := readTwice(t, testSystem(t), fileWith("{ match: { path: /login } }, { "+other+" }", ""))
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
		if cfg, diags := parse("roost.yaml", []byte(fileWith(routes, "")), testSystem(t)); cfg != nil || !strings.Contains(fmt.Sprint(diags), want) {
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
