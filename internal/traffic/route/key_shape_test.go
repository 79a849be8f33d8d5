package route_test

import (
	"fmt"
	"testing"

	"roost/internal/config"
	"roost/internal/traffic/route"
)

func TestFindMismatchReportsOnlyKeysThatNoRequestCanHave(t *testing.T) {
	const none = "none"
	for _, c := range []struct{ route, key, instead string }{
		{`key: path`, "/billing/report", none},
		{`key: path`, "billing/report", "/billing/report"},
		{`key: path`, "https://example.com/billing?id=1", "/billing"},
		{`key: url`, "/billing?id=1", none},
		{`key: url`, "billing?id=1", "/billing?id=1"},
		{`key: "path[0]"`, "billing", none},
		{`key: "path[0]"`, "/billing", "billing"},
		{`key: "path[0]"`, "/billing/report", ""},
		{`key: host`, "Example.com:8080", "example.com"},
		{`key: host`, "[::1]", none},
		{`key: "{host}{path}"`, "example.com", ""},
		{`key: "{host}{path}"`, "example.com/a", none},
		{`key: "org-{header:X-Org}"`, "acme", "org-acme"},
		{`key: "header:X-Org"`, "Any/Thing?", none},
		{`key: { from: "header:X-Org", lower: true }`, "Acme", "acme"},
		{`key: { from: path, regex: "^/t/([^/]+)" }`, "acme", none},
		{`key: client_ip`, "10.0.0.0/8", ""},
		{`key: client_ip`, "2001:DB8:0::1", "2001:db8::1"},
		{`key: [ path, "header:X-Org" ]`, "acme", none},
		{`key: "path[0]", on_missing_key: client_ip`, "10.0.0.1", none},
		{`key: none`, "acme", ""},
	} {
		text := fmt.Sprintf(`{ routes: [ { %s } ], pools: { app: { keeps: cache, nodes: [ "10.0.0.1:80" ] } } }`, c.route)
		cfg, found := config.Parse("roost.yaml", []byte(text))
		if cfg == nil {
			t.Fatalf("%s: %v", c.route, found)
		}
		m, mismatches := route.FindMismatch(cfg.Routes, c.key)
		if !mismatches {
			m.Instead = none
		}
		if m.Instead != c.instead || mismatches != (m.Cause != "") {
			t.Errorf("FindMismatch(%s, %q) = %+v, %t; want %q instead", c.route, c.key, m, mismatches, c.instead)
		}
	}
}
