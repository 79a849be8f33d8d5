package config

import (
	"net/netip"
	"strings"
	"testing"
)

func TestNodesThatLoopAreReported(t *testing.T) {
	one := func(listen, nodes string) string {
		return `{ listeners: { web: { address: "` + listen + `" } }, pools: { fn: { nodes: "` + nodes + `" } } }`
	}
	two := func(routes, back string) string {
		return `{ listeners: { outer: { address: ":80" }, inner: { address: "127.0.0.1:81" } }, routes: [ ` + routes +
			` ], pools: { front: { nodes: "127.0.0.1:81" }, back: { nodes: "` + back + `" } } }`
	}
	w := testSystem(t)
	w.ownIPs = func() []netip.Addr { return []netip.Addr{netip.MustParseAddr("10.0.0.5")} }
	for _, c := range []struct{ text, want string }{
		{one(":80", "127.0.0.1:80"), "error"},
		{one("0.0.0.0:80", "localhost:80 [::1]:80 10.0.0.5:80 lb1.example.com:80"), "error error error error"},
		{one("127.0.0.1:80", "localhost:80"), "error"},
		{one("localhost:80", "127.0.0.1:80"), "error"},
		{one("unix:/run/a", "unix:/run/a"), "error"},
		{one(":80", "127.0.0.1:80 10.0.0.6:80"), "warning"},
		{one(":80", "127.0.0.1:81 10.0.0.6:80 other:80"), ""},
		{one("127.0.0.1:80", "127.0.0.2:80 10.0.0.5:80"), ""},
		{one("10.0.0.5:80", "localhost:80"), ""},
		{two("{ match: { listener: outer }, pool: front }, { match: { listener: inner }, pool: back }", "a:1"), ""},
		{two("{ match: { listener: inner }, pool: back }, { pool: front }", "a:1"), ""},
		{two("{ match: { listener: inner, host: a }, pool: back }, { match: { host: a }, pool: front }", "a:1"), ""},
		{two("{ match: { listener: outer, host: a }, pool: front }, { match: { listener: inner, host: b }, pool: back }", "localhost:80"), ""},
		{two("{ match: { host: a }, pool: back }, { pool: front }", "a:1"), "warning"},
		{two("{ match: { listener: outer }, pool: front }, { match: { listener: inner, host: b }, pool: back }", "localhost:80 a:1"), "warning warning"},
		{`{ routes: [ { port: web } ], pools: { fn: { nodes: "localhost:1", ports: { web: 8080 } } } }`, "warning"},
		{`{ routes: [ { pool: a } ], pools: { a: { nodes: "a:1", fallback: b }, b: { nodes: "localhost:8080" } } }`, "warning"},
	} {
		cfg, found := parse("roost.yaml", []byte(c.text), w)
		var got []string
		for _, g := range found {
			if g.Code != CodeLoop {
				t.Errorf("%s: unexpected diagnostic %s, want only code %s", c.text, g.String(), CodeLoop)
			}
			got = append(got, string(g.Severity))
		}
		if strings.Join(got, " ") != c.want || (cfg == nil) != found.Failed() {
			t.Errorf("%s: severities of the diagnostics = %q, want %q", c.text, got, c.want)
		}
	}
}
