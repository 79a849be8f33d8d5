package e2e

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
)

// decidingParts returns the parts of a request whose value affects the node that a proxy selects.
func decidingParts(t *testing.T, addr string) string {
	t.Helper()
	client := newClient(t, false)
	return decidingPartsFrom(t, addr, func(int) *http.Client { return client })
}

// proxyOfDirective returns the program that has a directive, and the part that users would copy into a key.
func proxyOfDirective(directive string) (name, argument string) {
	switch word, rest, _ := strings.Cut(directive, " "); word {
	case "balance":
		return "haproxy", strings.TrimPrefix(rest, "hash ")
	case "lb_policy":
		return "caddy", rest
	}
	return "nginx", strings.TrimPrefix(directive, "hash ")
}

// TestSwitchingAdviceGivesTheSameAffinity runs each directive in its own proxy, and in Roost the key that both roost check
// and the manual give for it.
func TestSwitchingAdviceGivesTheSameAffinity(t *testing.T) {
	t.Parallel()
	nodes := echoes(t, 3)
	fronts := map[string]string{
		"nginx":   "server { listen 0.0.0.0:80; set_real_ip_from 127.0.0.1; real_ip_header X-Forwarded-For; location / { proxy_pass http://app; } }",
		"haproxy": "frontend web\nbind 0.0.0.0:80\nhttp-request set-src hdr(x-forwarded-for)\ndefault_backend app\n",
	}
	page := strings.ToLower(readText(t, switchingPage))
	advised := regexp.MustCompile(`; write (?:key: )?"?([^\n,"]+)`)
	// The manual omits these directives. Each has the key of the row that it extends.
	unlisted := map[string]string{
		"url":             ", hash $request_uri consistent, lb_policy uri_hash",
		"host":            ", lb_policy header Host",
		"{host}{url}":     ", hash $host$request_uri consistent",
		"header:x-tenant": ", lb_policy header x-tenant",
		"query:room":      ", hash $arg_room consistent, balance url_param room check_post",
		"none":            ", random, balance random, lb_policy round_robin",
	}
	for _, c := range []struct{ key, parts, directives string }{
		{"url", "path room page", "hash $request_uri, balance uri whole"},
		{"path", "path", "hash $uri, balance uri"},
		{"host", "host", "hash $host, balance hdr(host)"},
		{"{host}{url}", "host path room page", "hash $host$request_uri, balance hash baseq"},
		{"header:x-tenant", "tenant", "hash $http_x_tenant, balance hdr(x-tenant)"},
		{"query:room", "room", "hash $arg_room, balance url_param room"},
		{"cookie:sid", "sid", "hash $cookie_sid, balance hash req.cook(sid)"},
		{"client_ip", "client", "hash $remote_addr, ip_hash, balance source"},
		{"none", "host path room page tenant sid client", "least_conn, balance leastconn"}, // any two requests may differ
	} {
		t.Run(c.parts, func(t *testing.T) {
			keeps := ""
			if slices.Contains([]string{"tenant", "room", "client"}, c.parts) { // these keys imply no kind
				keeps = "keeps: sessions, "
			}
			config := func(addr, key string) string {
				return fmt.Sprintf("listeners: { web: { address: %q, trusted_proxies: 127.0.0.1 } }\nroutes: [ { key: %q } ]\npools: { app: { %snodes: %q } }\n",
					addr, key, keeps, nodeList(nodes...))
			}
			compare := func(proxy, addr string) {
				if got := decidingParts(t, addr); got != c.parts {
					t.Errorf("%s selects nodes by %q, want %q", proxy, got, c.parts)
				}
			}
			compare("Roost", serveConfig(t, 1, "admin: { listen: ADMIN }\n"+config("127.0.0.1:0", c.key)).addr)
			for directive := range strings.SplitSeq(c.directives+unlisted[c.key], ", ") {
				name, argument := proxyOfDirective(directive)
				compare(directive, startOldProxy(t, name, fronts[name], directive, nodes...))
				listed := strings.Contains(c.directives, directive)
				row := regexp.MustCompile("`" + regexp.QuoteMeta(directive) + "`.*`key: \"?" + regexp.QuoteMeta(c.key) + "\"?`")
				if listed && !row.MatchString(page) {
					t.Errorf("%s has no row from %s to %s", switchingPage, directive, c.key)
				}
				file := files(t.TempDir()).write(t, "roost.yaml", []byte(config("127.0.0.1:0", argument)))
				out, errs, _ := command(t, patience, "", roostBinary(t), "check", file)
				if m := advised.FindStringSubmatch(out + errs); m == nil || m[1] != c.key {
					t.Errorf("roost check for %s printed %q, want the advice %s", directive, out+errs, c.key)
				}
				if listed && c.key == "url" {
					addr := porttest.Free(t)
					startRendered(t, name, addr, t.TempDir(), config(addr, c.key))
					compare("the rendered "+name, addr)
				}
			}
		})
	}
}

func TestURLInTemplatesYieldsToACaptureOfThatName(t *testing.T) {
	t.Parallel()
	node := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.Header().Set("Seen", r.Header.Get("X-URL")) }))
	config := func(addr, match string) string {
		return fmt.Sprintf(`listeners: { web: { address: %q } }
routes: [ { key: "{url}", request_headers: { X-URL: "{url}" }, %s } ]
pools: { app: { keeps: cache, nodes: %q } }
`, addr, match, node)
	}
	const target = "/a/b?x=%41+1&y"
	expect := func(proxy, addr, want string) {
		if got := responseVia(t, newClient(t, false), "http://"+addr+target).Header.Get("Seen"); got != want {
			t.Errorf("%s: {url} = %q, want %q", proxy, got, want)
		}
	}
	for match, want := range map[string]string{"": target, `match: { path: "/a/{url}" }`: "b"} {
		expect("Roost", serveConfig(t, 1, "admin: { listen: ADMIN }\n"+config("127.0.0.1:0", match)).addr, want)
	}
	for _, name := range []string{"nginx", "haproxy"} {
		addr := porttest.Free(t)
		startRendered(t, name, addr, t.TempDir(), config(addr, ""))
		expect(name, addr, target)
	}
}
