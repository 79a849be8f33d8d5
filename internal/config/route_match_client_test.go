package config

import (
	"fmt"
	"strings"
	"testing"

	"roost/internal/config/changes"
	"roost/internal/core"
)

func parseWithClients(listeners, routes string) (*core.Config, Diagnostics) {
	return Parse("roost.yaml", []byte("listeners: { "+listeners+" }\nroutes: [ "+routes+" ]\npools: { app: { nodes: [ '10.0.0.1:80' ] } }"))
}

func TestDiagnosticsOfClientConditions(t *testing.T) {
	const web, local, raw = "web: { address: ':8080' }", "web: { address: '127.0.0.1:8080'", "raw: { address: ':5432', protocol: tcp }"
	const office, rest = "{ match: { client: 10.1.0.0/16 } }", ", {}"
	for _, c := range []struct{ listeners, routes, want string }{
		{web, office + rest, ""},
		{web, office + ", { match: { client: 10.0.0.0/8 } }" + rest, ""},
		{web, "{ match: { client: [ 0.0.0.0/0, '::/0' ] } }" + rest, ""},
		{web, "{ match: { client: 10.1.0.0/16 }, send_to: all }" + rest, ""},
		{web, "{ match: { client: [] } }", "no network is given"},
		{web, "{ match: { client: } }", "no network is given"},
		{web, "{ match: { client: office } }", "is not a network"},
		{web, "{ match: { client: '::ffff:10.0.0.0/104' } }", "matches no client"},
		{web, "{}, " + office, "never reached: routes[0]"},
		{web, office + ", { match: { client: 10.1.2.3, path: /a }, respond: 200 }", "never reached: routes[0]"},
		{web, office + ", { match: { client: [ 10.1.2.3, 10.1.2.4, 192.0.2.7 ] }, respond: 403 }", "clients in 10.1.2.3/32 never reach"},

		{local + " }", office + ", { match: { client: 10.2.0.0/16 } }", "trusted_proxies"},
		{local + ", trusted_proxies: 127.0.0.1 }", office, ""},
		{local + ", trusted_proxies: 127.0.0.1, protocol: tcp }", office, "proxy_protocol: true"},
		{local + " }", "{ match: { client: 127.0.0.2 } }", ""},
		{local + " }, other: { address: ':8081' }", office, ""},
		{"web: { address: 'unix:/run/web.sock' }", office, "have no address"},
		{"web: { address: 'unix:/run/web.sock', proxy_protocol: true }", office, ""},

		{raw + ", " + web, "{ match: { client: 192.0.2.7 }, respond: 403 }, { key: none }", ""},
		{raw, "{ match: { client: 192.0.2.7 }, respond: 200 }" + rest, "respond applies only to HTTP"},
		{raw, office + ", { respond: 503 }", "respond applies only to HTTP"},
	} {
		_, diags := parseWithClients(c.listeners, c.routes)
		if len(diags) != min(len(c.want), 1) || (len(diags) > 0 && !strings.Contains(diags[0].String(), c.want)) {
			t.Errorf("listeners %s, routes %s: diagnostics %v, want %q", c.listeners, c.routes, diags, c.want)
		}
	}
}

func TestClientsArePartOfTheDigestAndOfTheIdentityOfALimit(t *testing.T) {
	identify := func(routes string) (core.Digest, uint64) {
		cfg, diags := parseWithClients("web: { address: ':8080' }", routes)
		if cfg == nil {
			t.Fatalf("the configuration is rejected: %v", diags)
		}
		return changes.ClusterDigest(cfg), cfg.Routes[len(cfg.Routes)-1].Rates[0].ID
	}
	digest, id := identify("{ match: { client: [ 10.0.0.0/8, 192.0.2.7 ] }, rate: 5/s }")
	if d, i := identify("{ match: { client: [ 192.0.2.7/32, 10.0.0.0/8 ] }, rate: 5/s }"); d != digest || i != id {
		t.Error("reordering the networks changed the digest or the rate limit's ID")
	}
	if d, i := identify("{ match: { client: 10.0.0.0/8 }, rate: 5/s }"); d == digest || i == id {
		t.Error("removing a network did not change both the digest and the rate limit's ID")
	}
	_, alone := identify("{ rate: 5/s }")
	if _, i := identify("{ match: { client: 10.0.0.0/8 }, rate: 5/s }, { rate: 5/s }"); i != alone {
		t.Error("adding a route for some clients changed the rate limit's ID on the other route")
	}
}

func TestAnnouncedRoutesFollowBlocksAndPrecedeFallbacksForSomeClients(t *testing.T) {
	text := strings.Replace(announcingConfig, "  - { name: rest,", `  - { name: blocked, match: { client: 192.0.2.7 }, respond: 403 }
  - { name: office, match: { listener: web, client: 10.0.0.0/8 }, pool: site }
  - { name: rest,`, 1)
	var names []string
	for _, rt := range baseOf(t, text).Extend(announcers("1 shop shop.example.com")).Config().Routes {
		names = append(names, rt.Name)
	}
	if got := strings.Join(names, " "); got != "own acme blocked shop office rest" {
		t.Errorf("order of routes = %s, want own acme blocked shop office rest", got)
	}
}

func TestReloadDescribesChangedClients(t *testing.T) {
	before, _ := parseWithClients("web: { address: ':8080' }", "{ match: { client: 10.0.0.0/8 } }")
	after, _ := parseWithClients("web: { address: ':8080' }", "{ match: { client: [ 10.0.0.0/8, 192.0.2.7 ] } }")
	if got := fmt.Sprint(changes.Between(before, after)); !strings.Contains(got, "match.client") || !strings.Contains(got, "192.0.2.7") {
		t.Errorf("changes = %s, want them to name match.client and 192.0.2.7", got)
	}
}
