package e2e

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
)

// hostileText has the syntax of both programs, and the placeholder of the file's checksum.
const hostileText = `a "b" 'c' \n \ $uri ${HOME} %[src] 5% #d; <mark>  é if`

// rulesConfig takes the addresses of its listeners, the node's address and hostileText.
const rulesConfig = `
listeners:
  web:
    address: %[1]q
    trusted_proxies: [ 127.0.0.2, 10.9.0.0/16 ]
    request_headers: { X-Client: "{client_ip} {scheme} {method} {host}", X_User: "", X-Both: listener }
    response_headers: { X-Frame: deny, X-Powered-By: "" }
  plain: { address: %[2]q, redirect: https }
  proxied: { address: %[3]q, proxy_protocol: true, trusted_proxies: [ 127.0.0.1, 10.9.0.0/16 ] }
routes:
  - { match: { client: [ 198.51.100.7, "2001:db9::/32" ] }, respond: { status: 410, text: blocked } }
  - { match: { client: 198.51.100.8, path: /shop/* }, respond: 403 }
  - { match: { host: inner.test }, allow: 10.0.0.0/8 }
  - { match: { path: /admin/public/* } }
  - { match: { path: [ /admin/*, "/t/{tenant}/(keys|users)" ] }, allow: [ 10.0.0.0/8, 127.0.0.3, "2001:db8::/32" ] }
  - { match: { path: /acme/secret }, respond: 404 }
  - { match: { listener: plain, path: /acme/* } }
  - { match: { path: /gone/* }, respond: { status: 410, text: gone }, response_headers: { X-Route: gone } }
  - { match: { path: /text.html }, respond: { text: %[6]q } }
  - { match: { path: /typed }, respond: { text: "{}" }, response_headers: { Content-Type: application/jrd+json } }
  - { match: { path: [ /caldav, /carddav ] }, redirect: /dav/ }
  - { match: { path: /old/* }, redirect: { to: /*, status: 301 } }
  - { match: { path: /away/* }, redirect: "{scheme}://www.{host}/*" }
  - { match: { path: /push/* }, rewrite: /* }
  - { match: { path: "/u/{user}/*" }, rewrite: "/users/{user}/files/*" }
  - match: { path: /edit }
    request_headers: { X-Both: route, X-Text: !!str %[5]q, +X-List: two, Host: node.test, X-Id: "{request_id}" }
    response_headers: { X-Frame: "", X-Route: !!str %[5]q, +X-Node: balancer }
  - { match: { path: "/p/{pad}" }, request_headers: { X-Pad: "" } }
  - { match: { path: /bare }, response_headers: { X-Frame: "" } }
  - { match: { path: "/{page}" } }
  - {}
pools:
  app: { nodes: [ %[4]q ] }
`

func ruleRequests() []ruleRequest {
	const proxy, unlisted, forwardedFor, plain, proxied = "127.0.0.2", "127.0.0.3", "X-Forwarded-For: ", 1, 2
	const upgrade = "Connection: Upgrade\nUpgrade: websocket\nSec-WebSocket-Version: 13\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA=="
	return []ruleRequest{
		{target: "/", fields: "X-User: root\nX_User: root\nX-Both: client", want: "200 X-Frame=deny X-Node=node | a.test / X-Both=listener X-Client=127.0.0.1 http GET a.test"},
		{target: "/", from: proxy, fields: forwardedFor + "192.0.2.7\nX-Forwarded-Proto: https", want: "X-Client=192.0.2.7 https"},
		{target: "/admin", want: "403 X-Frame=deny"},
		{target: "/admin/x", from: "127.0.0.3", want: "200"},
		{target: "//admin/x", from: "127.0.0.3", want: "200"},
		{target: "/admin/public/a%20b", want: "200"},
		{target: "/administrator?/admin", want: "200"},
		{target: "/x/admin", want: "200"},
		{target: "/t/a/users.json", want: "403"},
		{target: "/t/a/users.json", from: unlisted, want: "200"},
		{target: "/t/a/users.a%2Eb", want: "403"},
		{target: "/t/a/users.a%2Fb", want: "403"},
		{target: "/t/a/users.d/x", want: "200"},
		{target: "/acme/secret.txt?a.b", want: "404"},
		{target: "/push/admin.json", want: "403"},
		{target: "/gone.html", want: "200"},
		{target: "/files/100%25;v=1", want: "200"},
		{target: "/t/a/users", want: "403"},
		{target: "/t/a/rooms", want: "200"},
		{target: "/admin", fields: forwardedFor + "10.0.0.1", want: "403"},
		{target: "/admin", from: proxy, want: "403"},
		{target: "/admin", from: proxy, fields: forwardedFor + "10.0.0.1", want: "200"},
		{target: "/admin", from: proxy, fields: forwardedFor + "2001:db8::1", want: "200"},
		{target: "/admin", from: proxy, fields: forwardedFor + "10.0.0.1, 192.0.2.7", want: "403"},
		{target: "/admin", from: proxy, fields: forwardedFor + "10.0.0.1\n" + forwardedFor + "192.0.2.7", want: "403"},
		{target: "/admin", from: proxy, fields: forwardedFor + "10.0.0.1, unknown", want: "403"},
		{target: "/admin", from: proxy, fields: forwardedFor + "192.0.2.7, 10.9.0.1", want: "403"},
		{target: "/admin", from: proxy, fields: forwardedFor + "192.0.2.7" + strings.Repeat(", 10.9.0.1", 12), want: "403"},
		{target: "/admin", from: proxy, fields: forwardedFor + "192.168.0.7, 10.0.0.1, 10.9.0.1", want: "200"},
		{target: "/admin", from: proxy, fields: forwardedFor + "192.0.2.7, 10.0.0.1, 10.9.0.1", want: "403"},
		{target: "/admin", from: proxy, fields: forwardedFor + "192.0.2.7, 2001:db8::1\nX-Real-IP: 192.0.2.7", want: "200"},
		{target: "/admin", from: unlisted, fields: forwardedFor + "192.0.2.7", want: "403"},
		{target: "//ADMIN", from: unlisted, fields: forwardedFor + "2001:db8::1, 192.0.2.7:80, 100.64.0.1", want: "403"},
		{target: "/admin", from: unlisted, fields: forwardedFor + "192.0.2.7\n" + forwardedFor + "172.16.0.1", want: "403"},
		{target: "/admin", from: unlisted, fields: forwardedFor + "2001:db8::1\nX-Real-IP: 2001:db9::1", want: "403"},
		{target: "/admin", from: unlisted, fields: `Forwarded: for="[2001:db9::1]:80";proto=http`, want: "403"},
		{target: "/admin", from: unlisted, fields: forwardedFor + "2001:db8::1, 172.31.0.1, unknown", want: "200"},
		{target: "/admin", from: unlisted, fields: "Forwarded: for=10.0.0.1;by=192.0.2.7", want: "200"},
		{target: "/", from: unlisted, fields: forwardedFor + "192.0.2.7", want: "200"},
		{target: "/", fields: "X-Original-URL: /admin\nX-Rewrite-URL: /admin", want: "GET a.test"},
		{target: "//x/admin/a", want: "403"},
		{target: `/\x/admin/a`, want: "403"},
		{target: "/t/a/users/1", want: "403"},
		{target: "/acme/secret/x", want: "404"},
		{target: "/push/admin/x", want: "403"},
		{target: "/push/ADMIN;a/x", want: "403"},
		{target: "/push/admin/x", from: unlisted, want: "a.test /admin/x "},
		{target: "/push/admin/public/a", want: "a.test /admin/public/a "},
		{target: "/push/acme/secret/x", want: "404"},
		{target: "/push/shop/a", from: proxy, fields: forwardedFor + "198.51.100.8", want: "403"},
		{target: "/push/shop/a", want: "a.test /shop/a "},
		{target: "/admin", listener: proxied, proxyFor: "10.0.0.1", want: "200"},
		{target: "/admin", listener: proxied, proxyFor: "192.0.2.7", fields: forwardedFor + "10.0.0.1", want: "403"},
		{target: "/admin", listener: proxied, proxyFor: "10.9.0.1", fields: forwardedFor + "192.0.2.7", want: "403"},
		{target: "/", from: proxy, fields: forwardedFor + "198.51.100.7", want: "| blocked"},
		{target: "/", from: proxy, fields: forwardedFor + "[2001:db9::1]:4711", want: "| blocked"},
		{target: "/", from: proxy, fields: forwardedFor + "::ffff:198.51.100.7, 10.9.0.1", want: "| blocked"},
		{target: "/", fields: forwardedFor + "198.51.100.7", want: "200"},
		{target: "/", listener: proxied, proxyFor: "198.51.100.7", want: "| blocked"},
		{target: "/shop/a", from: proxy, fields: forwardedFor + "198.51.100.8", want: "403"},
		{target: "//SHOP/a", from: proxy, fields: forwardedFor + "198.51.100.8", want: "403"},
		{target: "/shop/a", from: proxy, fields: forwardedFor + "198.51.100.9", want: "200"},
		{target: "/", from: proxy, fields: forwardedFor + "198.51.100.8", want: "200"},
		{target: "/", host: "INNER.test.:80", want: "403"},
		{target: "/gone/x", want: "410 X-Frame=deny X-Route=gone"},
		{target: "//GONE/x", want: "| gone"},
		{target: "/text.html", want: "Content-Type=text/plain; charset=utf-8 X-Frame=deny | " + hostileText + "\n}"},
		{target: "/typed", want: "Content-Type=application/jrd+json"},
		{target: "/carddav?a=%26", want: "307 Location=/dav/?a=%26"},
		{target: "/old", want: "301 Location=/ "},
		{target: "/old/a%2Fb/?c", want: "Location=/a%2Fb/?c"},
		{target: `/old/\evil.example`, want: "400"},
		{target: "/away/a", want: "Location=http://www.a.test/a "},
		{target: "/away/a", host: "a.test:8080", want: "Location=http://www.a.test:8080/a "},
		{target: "/push", want: "307 Location=/push/ "},
		{target: "/push?a=/b", want: "307 Location=/push/?a=/b "},
		{target: "/push", fields: upgrade, want: "a.test / "},
		{target: "/push/", want: "a.test / "},
		{target: "/push/why%3F.", want: "a.test /why%3F. "},
		{target: "/push/a%2Fb%41//c?d=%26", want: "a.test /a%2Fb%41//c?d=%26 "},
		{target: "/push/a", fields: upgrade, want: "a.test /a "},
		{target: "/u/a%20b", want: " /users/a%20b/files "},
		{target: "/u/a/b/", want: " /users/a/files/b/ "},
		{target: "/edit", fields: "X-List: one\nX-Text: client\nX-User: root", want: "X-Id=ID X-List=one,two X-Text=" + hostileText},
		{target: "/edit", fields: upgrade, want: "X-Node=node,balancer X-Route=" + hostileText + " | node.test /edit X-Both=route"},
		{target: "/bare", want: "200 X-Node=node |"},
		{target: "/acme/token", listener: plain, want: "200"},
		{target: "/acme/secret", listener: plain, want: "308 Location=https://a.test/acme/secret"},
		{target: "/admin", listener: plain, want: "308"},
		{target: "/text.html", listener: plain, want: "308"},
		{target: "/acme/token", listener: plain, host: "inner.test", want: "308"},
	}
}

func TestRenderedFilesKeepTheRulesOfRoutes(t *testing.T) {
	t.Parallel()
	if ln, err := net.Listen("tcp", "127.0.0.2:0"); err != nil {
		missing(t, "this system has a single loopback address")
	} else {
		ln.Close()
	}
	node := rulesNode(t)
	configure := func() (a [3]string, conf string) {
		a = [3]string{porttest.Free(t), porttest.Free(t), porttest.Free(t)}
		value := strings.NewReplacer("${", "$${{", "{", "{{", "}", "}}").Replace(hostileText)
		return a, fmt.Sprintf(rulesConfig, a[0], a[1], a[2], node, value, strings.ReplaceAll(hostileText, "${", "$${")+"\n}")
	}
	own, conf := configure()
	serveConfig(t, 1, `admin: { listen: "ADMIN" }`+conf)
	results := map[ruleRequest]string{}
	for _, q := range ruleRequests() {
		results[q] = q.send(t, own)
		if !strings.Contains(results[q], q.want) {
			t.Errorf("request %+v to Roost: got %q, want it to contain %q", q, results[q], q.want)
		}
	}
	refused := slices.DeleteFunc(restrictedSpellings(), func(target string) bool {
		return !strings.HasPrefix(ruleRequest{target: target}.send(t, own), "403")
	})
	if len(refused) < 800 {
		t.Errorf("Roost refuses %d spellings of restricted paths, want at least 800", len(refused))
	}
	for _, name := range []string{"nginx", "haproxy"} {
		t.Run(name, func(t *testing.T) {
			addresses, conf := configure()
			startRendered(t, name, addresses[0], t.TempDir(), conf)
			for _, q := range ruleRequests() {
				if got := q.send(t, addresses); got != results[q] {
					t.Errorf("request %+v to %s:\n got %s\nwant %s, as from Roost", q, name, got, results[q])
				}
			}
			for _, target := range []string{"/p/a", "/p/a%2Fb", "/%70/a%2fb"} {
				if got := (ruleRequest{target: target, fields: "X-Pad: forged"}).send(t, addresses); strings.Contains(got, "forged") {
					t.Errorf("GET %s: got %q, want the client's X-Pad header removed", target, got)
				}
			}
			rejected := []ruleRequest{{target: "http://a.test/", host: "inner.test"}, {target: "/old//evil.example"}, {target: "/push/..%2Fx/../push/x"}, {target: "/u/a/.%2e/a"}}
			for _, target := range refused {
				rejected = append(rejected, ruleRequest{target: target})
			}
			for _, q := range rejected {
				if got := q.send(t, addresses); !strings.HasPrefix(got, "403") && !strings.HasPrefix(got, "400") {
					t.Errorf("GET %.100s: got %.100s, want 403 or 400", q.target, got)
				}
			}
		})
	}
}

func TestRenderedHAProxyMatchesQueriesAndConvertsKeys(t *testing.T) {
	t.Parallel()
	var nodes []string
	for i := range 4 {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, i) }))
		t.Cleanup(s.Close)
		nodes = append(nodes, s.Listener.Addr().String())
	}
	addresses := [3]string{porttest.Free(t)}
	startRendered(t, "haproxy", addresses[0], t.TempDir(), fmt.Sprintf(`
listeners: { web: { address: %q } }
routes:
  - { match: { query: { mode: debug } }, respond: 403 }
  - { match: { methods: [ POST, DELETE ] }, allow: 10.0.0.0/8 }
  - { match: { path: /staff, headers: { X-Role: admin }, query: { sub_page: "" } }, respond: 403 }
  - { match: { path: /app/* }, rewrite: /* }
  - { match: { path: /inner, client: 127.0.0.0/8 }, respond: 202 }
  - { match: { path: /sync, query: { since: false }, headers: { X-Old: false } }, respond: 204 }
  - { match: { path: "/p/{pad}" }, key: { from: "{pad}", decode: true, lower: true } }
  - { key: { from: "query:pad", lower: true } }
pools: { pads: { keeps: sessions, nodes: [ "%s" ] } }
`, addresses[0], strings.Join(nodes, `", "`)))
	for _, q := range []ruleRequest{
		{target: "/?a&%6Dode=d%65bug", want: "403"}, {target: "/?mode=debugger", want: "200"}, {target: "/?mode&mode=debug", want: "400"},
		{target: "/?mode=a&MODE=debug", want: "400"}, {target: "/?+mode[]=debug", want: "400"}, {target: "/?a;mode=debug", want: "400"}, {target: "/?a=1&a=2", want: "200"},
		{target: "/staff?sub_page&sub_page=2", fields: "X-Role: admin", want: "403"}, {target: "/staff?sub.page", fields: "X-Role: admin", want: "400"},
		{target: "/staff", fields: "X-Role: user\nX-Role: admin", want: "400"}, {target: "/staff", fields: "X_Role: admin", want: "400"},
		{target: "/?[mode]=debug", want: "400"}, {target: "/app/staff?sub.page", want: "400"}, {target: "/app/staff", want: "200"},
		{target: "/staff", fields: "X-Role: user", want: "200"}, {target: "/?sub.page", fields: "X-Role: user\nX-Role: admin", want: "200"},
		{target: "/?amode=debug", want: "200"}, {target: "/sync", want: "204"}, {target: "/sync?a=since", want: "204"},
		{target: "/sync?a&since", want: "200"}, {target: "/sync", fields: "X-Old: 1", want: "200"},
		{method: "DELETE", target: "/", want: "403"}, {method: "delete", target: "/", want: "403"},
		{target: "/inner", fields: "X-Forwarded-For: 10.0.0.1", want: "202"}, {target: "/inner", fields: "X-Forwarded-For: 192.0.2.7", want: "403"},
	} {
		if got := q.send(t, addresses); !strings.HasPrefix(got, q.want) {
			t.Errorf("request %+v: got %q, want status %s", q, got, q.want)
		}
	}
	for i := range 20 {
		page := ruleRequest{target: fmt.Sprint("/p/My%20Pad", i)}
		socket := ruleRequest{target: fmt.Sprint("/socket?pad=my+pad", i)}
		if a, b := page.send(t, addresses), socket.send(t, addresses); a != b {
			t.Errorf("pad %d: the path key got %q, and the query key %q; want the same node", i, a, b)
		}
	}
}

func TestRenderAndCheckFailForARestrictionThatWouldBeDropped(t *testing.T) {
	t.Parallel()
	const conf = `
routes:
  - { name: writes, match: { methods: [ POST, PUT ] }, allow: 10.0.0.0/8 }
  - {}
pools: { app: { nodes: [ "127.0.0.1:9" ] } }
`
	dir := t.TempDir()
	for verb, more := range map[string]string{"render nginx -c": "", "check": "render: { nginx: { file: roost.conf } }"} {
		if err := os.WriteFile(filepath.Join(dir, "roost.yaml"), []byte(conf+more), 0o600); err != nil {
			t.Fatal(err)
		}
		out, errs, code := command(t, patience, dir, roostBinary(t), append(strings.Fields(verb), "roost.yaml")...)
		if code != 1 || strings.Contains(out, "server") || !strings.Contains(out+errs, "route writes: allow cannot be rendered: nginx matches routes only by host and path") {
			t.Errorf("roost %s: exit code %d, want 1 with \"allow cannot be rendered\" and no rendered file\n%s%s", verb, code, out, errs)
		}
	}
}
