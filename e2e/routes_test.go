package e2e

import (
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"
)

const acceptHTML = "text/html,application/xhtml+xml,*/*;q=0.8"

var (
	randomID  = regexp.MustCompile(`^[0-9a-f]{32}$`)
	ownCookie = regexp.MustCompile(`^[0-9a-f]{24}\.[0-9a-f]{12}$`)
	shortHash = regexp.MustCompile(`^#[0-9a-f]{8}$`)
)

// adminSpellings are paths that some servers read as /admin/x.
var adminSpellings = []string{"/admin/x", "/x/../admin/x", "/admin/./x", "//admin/x", "/admin%2Fx", "/ADMIN/x", "/admin;a/x"}

func TestEdgeExample(t *testing.T) {
	t.Parallel()
	if n := strings.Count(readText(t, "../examples/edge.yaml"), "\n"); n > 25 {
		t.Errorf("examples/edge.yaml has %d lines, want at most 25", n)
	}
	s := serveExample(t, "edge.yaml")
	for major := 1; major <= 2; major++ {
		run := func(name, listener string, check func(*testing.T, *siteClient)) {
			t.Run(fmt.Sprintf("HTTP%d/%s", major, name), func(t *testing.T) { check(t, s.client(t, listener, major)) })
		}
		run("certbot", "plain", checkEdgeCertbot)
		run("allow", "web", checkEdgeAllow)
		run("respond", "web", checkEdgeRespond)
		run("redirect", "web", checkEdgeRedirect)
		run("rewrite", "web", checkEdgeRewrite)
		run("headers", "web", checkEdgeHeaders)
		run("error_page", "web", checkEdgeErrorPage)
		run("keys", "web", checkEdgeKeys)
		run("cookie", "web", checkEdgeCookie)
		run("log", "web", func(t *testing.T, c *siteClient) { checkEdgeLog(t, c, s.balancer) })
	}
	got := s.client(t, "web", 1).socket("/push/ws/a%2Fb?org=acme")
	if got.Target != "/ws/a%2Fb?org=acme" {
		t.Errorf("the node received a WebSocket for %s, want /ws/a%%2Fb?org=acme", got.Target)
	}
	expectHeader(t, "WebSocket handshake", got.Header, "X-Org", "acme", "X-Real-IP", "127.0.0.1")
}

func checkEdgeCertbot(t *testing.T, c *siteClient) {
	if got := c.get("/.well-known/acme-challenge/abc").seen(); got.Node != "10.0.3.1:8402" {
		t.Errorf("the ACME challenge went to %s, want 10.0.3.1:8402", got.Node)
	}
	for _, target := range []string{"/", "/push/x?a=b", "/admin/x", "/.well-known/acme-challenge/../../admin/x"} {
		c.get(target).expect(308, "Location", "https://example.com"+target)
	}
}

func checkEdgeAllow(t *testing.T, c *siteClient) {
	for _, target := range append([]string{"/admin", "/admin.json", "/push/..%2Fadmin/x"}, adminSpellings...) {
		c.get(target, "X-Forwarded-For", "10.0.0.1", "X-Real-IP", "10.0.0.1").expect(403).contains(`"code":"address_forbidden"`)
	}
	// /push/ leads to another pool.
	for _, target := range []string{"/administrator", "/docs/admin", "/push/admin/x"} {
		c.get(target).seen()
	}
}

func checkEdgeRespond(t *testing.T, c *siteClient) {
	c.get("/.well-known/matrix/server").expect(200, "Content-Type", "application/json", "Cache-Control", "max-age=3600").
		contains(readText(t, "../examples/matrix.json"))
	for _, target := range []string{"/api/v1/feed", "/api/v2/feed?until=3"} {
		c.get(target).expect(400, "Content-Type", "text/plain; charset=utf-8").contains("since is required")
	}
	for _, target := range []string{"/api/v1/feed?since=3", "/api/v2/feed?a=b&since=", "/api/v3/feed"} {
		c.get(target).seen()
	}
}

func checkEdgeRedirect(t *testing.T, c *siteClient) {
	c.get("/.well-known/caldav").expect(301, "Location", "/remote.php/dav/")
	c.get("/.well-known/carddav?a=b").expect(301, "Location", "/remote.php/dav/?a=b")
	c.get("/old").expect(307, "Location", "/")
	c.get("/old/a%2fb/c?d=%20").expect(307, "Location", "/a%2fb/c?d=%20")
	c.get("/old//evil.example").expect(307, "Location", "/evil.example")
	for _, target := range []string{`/old/\evil.example`, "/old///evil.example", `/old//\evil.example`} {
		c.get(target).expect(400, "Location", "").contains(`"code":"path_unsafe"`)
	}
}

func checkEdgeRewrite(t *testing.T, c *siteClient) {
	c.get("/push?a=b").expect(307, "Location", "/push/?a=b")
	for target, want := range map[string]string{
		"/push/":                        "/",
		"/push/why%3F.":                 "/why%3F.",
		"/push/a/b/?c=d":                "/a/b/?c=d",
		"/%70ush/%21a%3ab/%7e//x?q=%2f": "/%21a%3ab/%7e//x?q=%2f",
		"/push/..%2Fsecret":             "/push/..%2Fsecret", // matches only the last route
	} {
		if got := c.get(target).seen().Target; got != want {
			t.Errorf("the node received %s as %s, want %s", target, got, want)
		}
	}
}

func checkEdgeHeaders(t *testing.T, c *siteClient) {
	resp := c.get("/", "X-Real-IP", "10.0.0.1", "X-Request-ID", "forged", "X-Debug", "1", "X_Debug", "1", "X-Other", "kept")
	resp.expect(200, "Strict-Transport-Security", "max-age=31536000", "Server", "", "Vary", "Accept, Cookie")
	id := resp.Header.Get("X-Request-ID")
	if next := c.get("/").Header.Get("X-Request-ID"); !randomID.MatchString(id) || next == id {
		t.Errorf("two requests have the IDs %q and %q, want different IDs of 32 hex digits", id, next)
	}
	expectHeader(t, "request", resp.seen().Header, "X-Real-IP", "127.0.0.1", "X-Request-ID", id, "X-Debug", "", "X_Debug", "", "X-Other", "kept")

	for query, want := range map[string]string{"": "public", "?org=a+b": "a b", "?org=a%0D%0AX-Debug:%201": "public"} {
		expectHeader(t, "request with "+query, c.get("/push/x"+query, "X-Org", "forged").seen().Header, "X-Org", want, "X-Debug", "")
	}
	c.get("/admin").expect(403, "Strict-Transport-Security", "max-age=31536000")
}

func checkEdgeErrorPage(t *testing.T, c *siteClient) {
	page := c.get("/admin", "Accept", acceptHTML).expect(403, "Content-Type", "text/html; charset=utf-8")
	page.contains("<h1>example.com ", "403 address_forbidden", "<code>"+page.Header.Get("X-Request-ID")+"</code>", "body { font-family")
	for _, accept := range []string{"*/*", "application/json, text/html"} {
		c.get("/admin", "Accept", accept).expect(403, "Content-Type", "application/json").contains(`{"error":{"code":"address_forbidden"`)
	}
	c.get("/fail", "Accept", acceptHTML).expect(404).contains("the node's own error")
}

func checkEdgeKeys(t *testing.T, c *siteClient) {
	checkOneNodeEach(t, 3, func(name string) (nodes []string) {
		for _, room := range pathSpellings(name, strings.ToLower(name), strings.ToUpper(name)) {
			nodes = append(nodes, c.get("/room/"+room+"/state").seen().Node)
		}
		return nodes
	})
}

func checkEdgeCookie(t *testing.T, c *siteClient) {
	first := c.get("/").expect(200, "Cache-Control", "private, max-age=60")
	cookie, err := http.ParseSetCookie(first.Header.Get("Set-Cookie"))
	if err != nil || cookie.Name != "lb" || !ownCookie.MatchString(cookie.Value) || cookie.Path != "/" || !cookie.HttpOnly || !cookie.Secure ||
		cookie.SameSite != http.SameSiteNoneMode {
		t.Fatalf("Set-Cookie = %q, want lb=ID.TAG with Path=/, HttpOnly, Secure and SameSite=None", first.Header.Get("Set-Cookie"))
	}
	for i := range 10 {
		next := c.get(fmt.Sprint("/page", i), "Cookie", "lb="+cookie.Value).expect(200, "Set-Cookie", "", "Cache-Control", "public, max-age=60")
		if a, b := first.seen().Node, next.seen().Node; a != b {
			t.Errorf("a request with the cookie went to %s, want %s like the first request", b, a)
		}
	}
}

func checkEdgeLog(t *testing.T, c *siteClient, b *balancer) {
	resp := c.get("/cart?page=2&access_token=hunter2", "Cookie", "lb=hunter2", "User-Agent", `agent "7"`,
		"Referer", "https://example.org/a?token=hunter2")
	line := b.logLine(t, resp.Header.Get("X-Request-ID"))
	hash := fmt.Sprint(line["key"])
	if !shortHash.MatchString(hash) || strings.Contains(fmt.Sprint(line), "hunter2") {
		t.Errorf("access log line = %v, want a hashed key and no secret hunter2", line)
	}
	for field, want := range map[string]string{
		"request_id": resp.Header.Get("X-Request-ID"),
		"user_agent": `agent "7"`,
		"target":     "/cart?page=2&access_token=" + hash,
		"referer":    "https://example.org/a?token=" + hash,
	} {
		if line[field] != want {
			t.Errorf("the access log has %s %q, want %q", field, line[field], want)
		}
	}
}

func TestEdgeExampleServesAllowedClients(t *testing.T) {
	t.Parallel()
	c := serveExample(t, "edge.yaml", allowLoopback...).client(t, "web", 1)
	for _, target := range adminSpellings {
		if got := c.get(target).seen().Target; got != target {
			t.Errorf("the node received %s as %s, want it unchanged", target, got)
		}
	}
}

func TestRespondSendsTheLargestFile(t *testing.T) {
	t.Parallel()
	var content []byte
	for i := 0; len(content) < 1<<20; i++ {
		content = fmt.Appendf(content, "%07d\n", i)
	}
	s := serveExample(t, "edge.yaml", "matrix.json", files(t.TempDir()).write(t, "large.txt", content))
	for major := 1; major <= 2; major++ {
		c := s.client(t, "web", major)
		for range 3 { // on one connection
			if got := c.get("/.well-known/matrix/server").expect(200).body; got != string(content) {
				t.Errorf("HTTP/%d: received %d bytes that differ from the file's %d", major, len(got), len(content))
			}
		}
	}
}

func TestAllowOnTCPListeners(t *testing.T) {
	t.Parallel()
	b := serveConfig(t, 2, fmt.Sprintf(`
admin: { listen: "ADMIN" }
log: { access: stdout }
listeners:
  open: { address: "127.0.0.1:0", protocol: tcp }
  closed: { address: "127.0.0.1:0", protocol: tcp }
routes:
  - { match: { listener: open }, allow: [ 10.0.0.0/8, 127.0.0.1 ] }
  - { match: { listener: closed }, allow: 10.0.0.0/8 }
pools: { db: { nodes: [ %q ] } }
`, greeter(t, "hello")))
	if open, closed := readGreeting(t, b.addrs["open"]), readGreeting(t, b.addrs["closed"]); open != "hello" || closed != "" {
		t.Errorf("the allowed client received %q, and the other %q; want \"hello\" and nothing", open, closed)
	}
	if line := b.logLine(t, `"listener":"closed"`); line["reason"] != "address_forbidden" || line["node"] != nil {
		t.Errorf("access log line = %v, want reason address_forbidden and no node", line)
	}
}

func TestListenerHeadersApplyToAnnouncedServices(t *testing.T) {
	t.Parallel()
	m := newMember(t, "lb1", "", freePorts(t, 3))
	m.key = gossipKey(t)
	m.config = strings.Replace(announcingConfig, "debug_header: true",
		`request_headers: { X-Real-IP: "{client_ip}" }, response_headers: { X-Frame-Options: DENY, Server: "" }`, 1)
	boot(t, m)
	c := &siteClient{t, clientOf(t, m.web, new(net.Dialer).DialContext), "http", 1}
	startLocalAgent(t, "app1", m, "--name", "shop", "--domains", "shop.example.com", "--port", portIn(newNode(t, standIn("shop"))))
	awaitAnswer(t, c.client, "shop.example.com", http.StatusOK)
	resp, body := get(t, c.client, "http://shop.example.com/")
	got := siteResponse{resp, t, "/", body}.expect(200, "X-Frame-Options", "DENY", "Server", "").seen()
	expectHeader(t, "request", got.Header, "X-Real-IP", "127.0.0.1")
	c.get("/").expect(404, "X-Frame-Options", "DENY")
}
