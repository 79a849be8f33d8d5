package inplace_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"roost/internal/config"
	"roost/internal/config/inplace"
	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
)

// folder is a directory with the files that the tests' configurations name.
type folder string

func newFolder(t testing.TB) folder {
	dir := t.TempDir()
	ca := pkitest.New(t, "ca")
	leaf := ca.Issue(t, nil, "a.test")
	for name, text := range map[string][]byte{"cert": slices.Concat(leaf.PEM, leaf.KeyPEM), "ca": ca.PEM, "ca2": pkitest.New(t, "other").PEM, "crl": ca.Revoke(t),
		"users": nil, "users2": nil, "key": []byte("MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=\n")} {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return folder(dir)
}

func (f folder) parse(text string) (*core.Config, config.Diagnostics) {
	return config.Parse(filepath.Join(string(f), "roost.yaml"), []byte(text))
}

func (f folder) mustParse(t testing.TB, text string) *core.Config {
	t.Helper()
	cfg, diags := f.parse(text)
	if cfg == nil {
		t.Fatalf("Parse of\n%s\nhas the errors %v, want none", text, diags)
	}
	return cfg
}

const pools = "pools: { app: { keeps: cache, nodes: 10.0.0.1:80 }, other: { nodes: 10.0.0.2:80 }, new: { nodes: 10.0.0.3:80 } }\n"

type edit struct{ name, was, now, want string }

func (f folder) checkEdits(t *testing.T, file func(string) string, edits []edit) {
	for _, e := range edits {
		t.Run(e.name, func(t *testing.T) {
			was := f.mustParse(t, file(e.was))
			if got := inplace.Lifted(was, f.mustParse(t, file(e.now))); got != e.want {
				t.Errorf("Lifted = %q, want %q", got, e.want)
			}
			if got := inplace.Lifted(was, f.mustParse(t, file(e.was))); got != "" {
				t.Errorf("Lifted without a change = %q, want none", got)
			}
		})
	}
}

func TestEditsOfRoutes(t *testing.T) {
	const (
		open    = "{ pool: app }"
		office  = "{ allow: 10.0.0.0/8, pool: app }"
		admin   = "{ match: { path: /admin/* }, allow: 10.0.0.0/8, pool: app }, "
		ofAdmin = "the allow list of route app (/admin/*)"
		siteA   = "{ match: { host: a.test }, allow: 10.0.0.0/8, pool: app }"
		siteB   = "{ match: { host: b.test }, pool: other }"
		login   = "{ auth: { pool: other, path: /check, copy: X-User }, pool: app }"
		health  = "{ name: health, match: { path: /admin/health }, pool: app }, "

		public    = "{ match: { path: /public/* }, pool: app }"
		ofClients = "the match.client of route app (/admin/*)"
	)
	from := func(clients string) string {
		return "{ match: { path: /admin/*, client: " + clients + " }, pool: app }, "
	}
	before := func(path string) string { return "{ name: n, match: { path: '" + path + "' }, pool: other }, " }
	refusal := func(match string) string { return "{ match: { " + match + " }, respond: 403 }, " + open }
	ruled := func(match string) string {
		return "{ match: { " + match + " }, allow: 10.0.0.0/8, pool: app }, " + open
	}
	newFolder(t).checkEdits(t, func(routes string) string { return pools + "routes: [ " + routes + " ]" }, []edit{
		{"allow is removed", office, open, "the allow list of route app"},
		{"allow is wider", office, "{ allow: 10.0.0.0/7, pool: app }", "the allow list of route app"},
		{"allow is narrower", office, "{ allow: 10.1.0.0/16, pool: app }", ""},
		{"allow becomes auth", office, "{ auth: { users: users }, pool: app }", "the allow list of route app"},
		{"allow becomes a refusal", office, "{ respond: 403 }", ""},
		{"a public mark is removed", "{ allow: [ 0.0.0.0/0, '::/0' ], pool: app }", open, ""},
		{"a restriction is added", open, admin + open, ""},
		{"a restricted route gets another pool and name", office, "{ name: x, allow: 10.0.0.0/8, pool: new }", ""},
		{"a rate is removed", "{ rate: 5/s, pool: app }", open, ""},
		{"auth is removed", login, open, "the auth of route app"},
		{"auth loses copy", login, "{ auth: { pool: other, path: /check }, pool: app }", "the auth of route app"},
		{"auth has other users", "{ auth: { users: users }, pool: app }", "{ auth: { users: users2 }, pool: app }", "the auth of route app"},
		{"auth has another realm", "{ auth: { users: users }, pool: app }", "{ auth: { users: users, realm: x }, pool: app }", ""},
		{"a refusal is removed", refusal("path: /a"), open, "the refusal of route respond (/a)"},
		{"a refusal has another status", refusal("path: /a"), "{ match: { path: /a }, respond: 404 }, " + open, ""},
		{"a refusal no longer covers the paths below", refusal("path: /a"), "{ match: { path: /a }, respond: 410 }, " + open, "the refusal of route respond (/a)"},
		{"a client is unblocked", refusal("client: [ 192.0.2.1, 192.0.2.2 ]"), refusal("client: 192.0.2.1"), "the refusal of route respond"},
		{"a client is blocked", refusal("client: 192.0.2.1"), refusal("client: [ 192.0.2.1, 192.0.2.2 ]"), ""},
		{"a path is lost", ruled("path: [ /a, /b ]"), ruled("path: /a"), "the allow list of route app (/a)"},
		{"a path is added", ruled("path: /a"), ruled("path: [ /a, /b ]"), ""},
		{"a path is wider", ruled("path: /a/b"), ruled("path: /a/*"), ""},
		{"a capture leaves out the paths below", ruled("path: /a"), ruled("path: '/{x}'"), "the allow list of route app (/a)"},
		{"a capture replaces an expression", ruled("path_regex: ^/a$"), ruled("path: '/{x}'"), "the allow list of route app (~ ^/a$)"},
		{"an expression is added", ruled("path_regex: ^/a$"), ruled("path_regex: [ ^/a$, ^/b$ ]"), ""},
		{"a host is lost", ruled("host: [ a.test, b.test ]"), ruled("host: a.test"), "the allow list of route app (a.test)"},
		{"hosts become a wildcard", ruled("host: [ a.test, b.test ]"), ruled("host: '*.test'"), ""},
		{"a condition is added", ruled("path: /a"), ruled("path: /a, headers: { X-A: b }"), "the allow list of route app (/a)"},
		{"an exception is added", admin + open, health + admin + open, ofAdmin + ", through the earlier route health (/admin/health)"},
		{"an exception is removed", health + admin + open, admin + open, ""},
		{"an exception is wider", before("/admin/a/b") + admin + open, before("/admin/a/*") + admin + open, ofAdmin + ", through the earlier route n (/admin/a/*)"},
		{"an exception is narrower", before("/admin/a/*") + admin + open, before("/admin/a/b") + admin + open, ""},
		{"another path comes first", admin + open, before("/static/*") + "{ match: { path: / }, pool: other }, " + admin + open, ""},
		{"another letter case comes first", admin + open, before("/Admin/*") + admin + open, ofAdmin + ", through the earlier route n (/Admin/*)"},
		{"an extension comes first", admin + open, before("/admin.json") + admin + open, ofAdmin + ", through the earlier route n (/admin.json)"},
		{"a rewrite leads inside", admin + open, "{ name: n, match: { path: /x }, rewrite: /admin/x, pool: app }, " + admin + open, ofAdmin + ", through the earlier route n (/x)"},
		{"a weaker restriction comes first", office, "{ name: n, match: { path: /a }, auth: { users: users }, pool: app }, " + office, "the allow list of route app, through the earlier route n (/a)"},
		{"a stricter restriction comes first", office, "{ name: n, match: { path: /a }, allow: 10.1.0.0/16, pool: app }, " + office, ""},
		{"overlapping restrictions are swapped", "{ match: { path: /admin/*, methods: [ GET, POST ] }, allow: 10.1.0.0/16, pool: app }, " + ruled("headers: { X-A: b }"),
			"{ match: { headers: { X-A: b } }, allow: 10.0.0.0/8, pool: app }, { match: { path: /admin/*, methods: [ GET, POST ] }, allow: 10.1.0.0/16, pool: app }, " + open,
			ofAdmin + ", through the earlier route app"},
		{"sites are swapped", siteA + ", " + siteB, siteB + ", " + siteA, ""},
		{"a site is added before", siteA, siteB + ", " + siteA, ""},
		{"a site is added after", siteA, siteA + ", " + siteB, ""},
		{"a site is added before a restriction of all hosts", office, siteB + ", " + office, "the allow list of route app, through the earlier route other (b.test)"},
		{"a site is added before a final 404", siteA + ", { respond: 404 }", siteA + ", " + siteB + ", { respond: 404 }", ""},
		{"a site opens a private pool", siteA, siteA + ", " + open, "the restrictions of all routes to pool app, through route app-2"},
		{"the only route loses its clients", "{ match: { client: 10.0.0.0/8 }, pool: app }", open, "the restrictions of all routes to pool app, through route app"},
		{"a page of a public pool loses its clients", from("10.0.0.0/8") + public, "{ match: { path: /admin/* }, pool: app }, " + public, ofClients},
		{"a client's address is cut short", from("10.0.0.12") + public, from("10.0.0.1") + public, ofClients},
		{"a page has fewer clients", from("10.0.0.0/8") + public, from("10.1.0.0/16") + public, ""},
		{"match.client becomes allow", from("10.0.0.0/8") + public, admin + public, ""},
		{"an open page matches more clients", from("10.0.0.0/8") + open, from("10.0.0.0/7") + open, ""},
		{"another page is added beside clients", from("10.0.0.0/8") + public, from("10.0.0.0/8") + "{ match: { path: /b }, pool: app }, " + public, ""},
		{"a token is no longer verified", "{ key: { from: 'jwt:sub', verify: ca }, on_missing_key: reject, pool: app }", "{ key: 'header:X', on_missing_key: reject, pool: app }", "the verified key of route app"},
	})
}

func TestEditsOfListeners(t *testing.T) {
	const (
		certificates = "certificates: [ { cert: cert, key: cert } ]"
		plain        = "web: { address: ':8080' }"
		toApp        = " }\nroutes: [ { pool: app } ]"
		toOffice     = " }\nroutes: [ { allow: 10.0.0.0/8, pool: app } ]"
		ofProxies    = "the restrictions that depend on trusted_proxies, trusted_header and proxy_protocol of listener web"
	)
	secure := func(more string) string { return "secure: { address: ':8443', tls: { " + certificates + more + " } }" }
	web := func(more string) string { return "web: { address: ':8080', " + more + " }" }
	strict := secure(", client_auth: required, client_ca: ca")
	withAdmin := func(match string) string {
		return plain + ", " + strict + " }\nroutes: [ { match: { path: /admin/*" + match + " }, pool: app }, { match: { path: /api/* }, pool: app } ]"
	}
	newFolder(t).checkEdits(t, func(rest string) string { return pools + strings.TrimPrefix("listeners: { "+rest, "listeners: {  }\n") }, []edit{
		{"TLS is removed", secure("") + toApp, "secure: { address: ':8443' }" + toApp, "the TLS of listener secure"},
		{"TLS is added", "secure: { address: ':8443' }" + toApp, strict + toApp, ""},
		{"client_auth is removed", strict + toApp, secure("") + toApp, "the client_auth of listener secure"},
		{"client_auth is optional", strict + toApp, secure(", client_auth: optional, client_ca: ca") + toApp, "the client_auth of listener secure"},
		{"a CA is added", strict + toApp, secure(", client_auth: required, client_ca: [ ca, ca2 ]") + toApp, "the client_ca of listener secure"},
		{"a CA is removed", secure(", client_auth: required, client_ca: [ ca, ca2 ]") + toApp, strict + toApp, ""},
		{"a CRL is removed", secure(", client_auth: required, client_ca: ca, client_crl: crl") + toApp, strict + toApp, "the client_crl of listener secure"},
		{"min_version is lost", secure(", min_version: '1.3'") + toApp, secure("") + toApp, "the min_version of listener secure"},
		{"legacy ciphers are added", secure("") + toApp, secure(", ciphers: legacy") + toApp, "the ciphers of listener secure"},
		{"the default listener takes over", secure("") + toApp, toApp, "the TLS of listener secure, through the new listener web"},
		{"the address is wider", "web: { address: '10.0.0.9:80' }" + toApp, toApp, "the limited address of listener web"},
		{"the address is narrower", plain + toApp, "web: { address: '10.0.0.9:81' }" + toApp, ""},
		{"a listener is renamed", strict + toApp, "x" + strict + toApp, ""},
		{"a listener is removed", plain + ", " + strict + toApp, strict + toApp, ""},
		{"a plain listener is added", strict + toApp, strict + ", " + plain + toApp, "the TLS of listener secure, through the new listener web"},
		{"a listener like another is added", plain + ", " + strict + toApp, plain + ", b: { address: ':81' }, " + strict + toApp, ""},
		{"a redirect is added", secure("") + toApp, secure("") + ", " + web("redirect: https") + toApp, ""},
		{"a redirect is lost", secure("") + ", " + web("redirect: https") + toApp, secure("") + ", " + plain + toApp, "the redirect to HTTPS of listener web"},
		{"a route skips the redirect", secure("") + ", " + web("redirect: https") + toApp,
			secure("") + ", " + web("redirect: https") + " }\nroutes: [ { match: { listener: [ web, secure ] }, pool: app } ]", "the TLS of listener secure for route app, through listener web"},
		{"a route loses its listener", withAdmin(", listener: secure"), withAdmin(""), "the TLS of listener secure for route app (/admin/*), through listener web"},
		{"a route gets a listener", withAdmin(""), withAdmin(", listener: secure"), ""},
		{"a new listener misses a restriction", plain + " }\nroutes: [ { match: { listener: web, path: /a }, respond: 403 }, { pool: app } ]",
			plain + ", b: { address: ':81' } }\nroutes: [ { match: { listener: web, path: /a }, respond: 403 }, { pool: app } ]", "the refusal of route respond (/a), through the new listener b"},
		{"a pool reaches a listener without its refusal", plain + ", b: { address: ':81' } }\nroutes: [ { match: { listener: web, path: /a }, respond: 403 }, { match: { listener: b, path: /b }, pool: other }, { match: { listener: web }, pool: app } ]",
			plain + ", b: { address: ':81' } }\nroutes: [ { match: { listener: web, path: /a }, respond: 403 }, { match: { listener: b, path: /b }, pool: other }, { pool: app } ]", "the refusal of route respond (/a), through listener b"},
		{"a new listener has its own pool", strict + " }\nroutes: [ { match: { listener: secure }, pool: app } ]",
			strict + ", " + plain + " }\nroutes: [ { match: { listener: secure }, pool: app }, { match: { listener: web }, pool: new } ]", ""},
		{"proxies are trusted", plain + toOffice, web("trusted_proxies: 192.0.2.0/24") + toOffice, ofProxies},
		{"proxies are no longer trusted", web("trusted_proxies: 10.0.0.1") + toOffice, plain + toOffice, ofProxies},
		{"proxy_protocol is lost", web("trusted_proxies: 10.0.0.1, proxy_protocol: true") + toOffice, web("trusted_proxies: 10.0.0.1") + toOffice, ofProxies},
		{"proxies are trusted without restrictions", plain + toApp, web("trusted_proxies: 10.0.0.1") + toApp, ""},
		{"a timeout changes", plain + toOffice, web("limits: { head_timeout: 3s }") + toOffice, ""},
	})
}

func TestEditsOfTLSToNodes(t *testing.T) {
	newFolder(t).checkEdits(t, func(tls string) string { return "pools: { app: { nodes: 10.0.0.1:443, tls: " + tls + " } }" }, []edit{
		{"TLS is removed", "true", "false", "the TLS of pool app"},
		{"TLS is added", "false", "true", ""},
		{"nodes are no longer verified", "true", "{ verify: false }", "the tls.verify of pool app"},
		{"the CA is lost", "{ ca: ca }", "true", "the tls.ca of pool app"},
		{"the CA is replaced", "{ ca: ca }", "{ ca: ca2 }", ""},
		{"min_version is lost", "{ min_version: '1.3' }", "true", "the tls.min_version of pool app"},
	})
}

func TestEditsOfAnnouncedRules(t *testing.T) {
	const all = "{ domains: '*.a.test', allow: 10.0.0.0/8 }"
	newFolder(t).checkEdits(t, func(rules string) string {
		return pools + "gossip: { key: key }\nroutes: [ { allow: 10.0.0.0/8, pool: app } ]\nannounced: [ " + rules + " ]"
	}, []edit{
		{"allow is wider", all, "{ domains: '*.a.test', allow: 10.0.0.0/7 }", "the allow list of the announced domain *.a.test"},
		{"allow is narrower", all, "{ domains: '*.a.test', allow: 10.0.0.0/9 }", ""},
		{"a stricter rule is lost", all + ", { domains: x.a.test, allow: 10.1.0.0/16 }", all, "the allow list of the announced domain x.a.test"},
		{"a weaker rule is added", all, all + ", { domains: x.a.test, auth: { users: users } }", "the allow list of the announced domain x.a.test"},
		{"the token is lost", "{ domains: '*.a.test', allow: 10.0.0.0/8, token: key }", all, "the token of the announced domain *.a.test"},
		{"TLS to the nodes is lost", "{ domains: '*.a.test', allow: 10.0.0.0/8, pool: { tls: true } }", all, "the TLS of the announced domain *.a.test"},
		{"a domain is added", all, all + ", { domains: b.test, allow: 10.0.0.0/8 }", ""},
		{"a domain precedes a restriction", all, all + ", { domains: b.test, allow: 192.0.2.0/24 }", "the allow list of route app, through the announced domain b.test"},
	})
}

func TestEditsOfTheAdminListener(t *testing.T) {
	const secure = "listen: ':9900', tls: { cert: cert, key: cert"
	newFolder(t).checkEdits(t, func(admin string) string { return pools + "routes: [ { pool: app } ]\nadmin: { " + admin + " }" }, []edit{
		{"the address is wider", "listen: '127.0.0.1:9900'", secure + " }", "the limited address of the admin listener"},
		{"TLS is removed", secure + " }", "listen: '127.0.0.1:9900'", "the TLS of the admin listener"},
		{"metrics are opened", secure + " }", secure + " }, open_metrics: true", "the token for the metrics of the admin listener"},
		{"metrics get a public address", secure + " }", secure + " }, metrics_listen: ':9901'", "the limited address of the admin listener"},
		{"the token is another file", secure + " }, token: key", secure + " }", "the token of the admin listener"},
		{"the port changes", "listen: '127.0.0.1:9900'", "listen: '127.0.0.1:9901'", ""},
	})
}

// manyRoutes returns a file with n restricted routes, after as many open ones as added.
func manyRoutes(match string, n, added int, allow string) string {
	var b strings.Builder
	b.WriteString(pools + "listeners: { a: { address: ':81' }, b: { address: ':82' } }\nroutes:\n")
	for i := range added {
		fmt.Fprintf(&b, "  - { match: { "+match+" }, pool: other }\n", n+i)
	}
	for i := range n {
		fmt.Fprintf(&b, "  - { match: { "+match+" }, allow: %s, pool: app }\n", i, allow)
	}
	return b.String()
}

func BenchmarkLifted(b *testing.B) {
	f := newFolder(b)
	for name, match := range map[string]string{"hosts": "host: s%d.test", "paths": "path: /api/s%d/*", "headers": "headers: { X-Tenant: t%d }"} {
		for _, n := range []int{1000, 10_000} {
			for change, counts := range map[string][2]int{"narrower": {n, 0}, "one added": {n - 1, 1}, "half added": {n / 2, n / 2}} {
				b.Run(fmt.Sprintf("%s/%s/%d", name, change, n), func(b *testing.B) {
					was := f.mustParse(b, manyRoutes(match, counts[0], 0, "10.0.0.0/8"))
					now := f.mustParse(b, manyRoutes(match, counts[0], counts[1], "10.0.0.0/9"))
					for b.Loop() {
						inplace.Judge(was, now, nil, nil)
					}
				})
			}
		}
	}
}

// Without the indexes, these files would exceed the limit on pairs of routes.
func TestThousandsOfNewSitesApply(t *testing.T) {
	f := newFolder(t)
	for _, match := range []string{"host: s%d.test", "path: /api/s%d/*"} {
		was := f.mustParse(t, manyRoutes(match, 1500, 0, "10.0.0.0/8"))
		if got := inplace.Lifted(was, f.mustParse(t, manyRoutes(match, 1500, 1500, "10.0.0.0/9"))); got != "" {
			t.Errorf("Lifted with %s = %q, want none", match, got)
		}
	}
}
