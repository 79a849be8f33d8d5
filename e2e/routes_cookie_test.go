package e2e

import (
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"os"
	"strings"
	"testing"
)

func TestStickyCookieWorksAcrossBalancers(t *testing.T) {
	t.Parallel()
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 4)...))
	for _, m := range ms {
		m.more = `routes: [ { key: "cookie:lb", on_missing_key: set_cookie } ]`
	}
	boot(t, ms...)
	agree(t, ms)
	client := newClient(t, false)
	moved := few{t: t}
	defer moved.close()
	cookies := map[string]bool{}
	visitors := map[string]int{}
	for i := range 1000 {
		client.Jar, _ = cookiejar.New(nil) // cookies ignore ports, so the three balancers count as one site
		first, _ := get(t, client, ms[i%3].url("/first"))
		second, _ := get(t, client, ms[(i+1+i/3%2)%3].url("/second"))
		if a, b := first.Header.Get("Node"), second.Header.Get("Node"); a != b || len(second.Cookies()) > 0 {
			moved.Errorf("visitor %d went to %s and then to %s (%s), with new cookies %v; want one node and no new cookie", i, a, b, second.Header.Get("Roost-Why"), second.Cookies())
		}
		cookies[first.Header.Get("Set-Cookie")] = true
		visitors[first.Header.Get("Node")]++
	}
	if len(cookies) != 1000 || len(visitors) != 4 {
		t.Errorf("1,000 visitors received %d different cookies and went to %v, want 1,000 cookies and all 4 nodes", len(cookies), visitors)
	}
}

func TestChromiumKeepsTheStickyCookie(t *testing.T) {
	t.Parallel()
	browser := startChromium(t)
	secure := serveExample(t, "edge.yaml")
	plain := serveExample(t, "edge.yaml", ", redirect: https", "", "cookie:lb", "cookie:plain")
	for name, site := range map[string]string{"lb": "https://" + secure.addrs["web"], "plain": "http://" + plain.addrs["plain"]} {
		p := browser.newTab(t).open(site + "/first")
		p.await(`document.body.innerText.includes("/first")`)
		var first seen
		p.eval(`JSON.parse(document.querySelector("pre").textContent)`, &first)
		var key string
		for i := range 10 {
			var next seen
			p.eval(fmt.Sprintf(`fetch("/next%d").then(r => r.json())`, i), &next)
			cookie, err := (&http.Request{Header: next.Header}).Cookie(name)
			if err != nil || next.Node != first.Node || (i > 0 && cookie.Value != key) {
				t.Fatalf("%s: request %d went to %s with cookies %q, want %s and an unchanged cookie %s", site, i, next.Node, next.Header["Cookie"], first.Node, name)
			}
			key = cookie.Value
		}
		p.await(`document.cookie == ""`) // HttpOnly
	}
}

// A visitor returns from a payment site by POST, and the browser withholds the cookie.
func TestCrossSitePostDoesNotOverwriteTheStickyCookie(t *testing.T) {
	t.Parallel()
	b := serveConfig(t, 1, fmt.Sprintf(`
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: "cookie:lb", on_missing_key: set_cookie, cookie: { same_site: lax } } ]
pools: { shop: { nodes: [ %q, %q ] } }
admin: { listen: "ADMIN" }`, newNode(t, inspect("n1")), newNode(t, inspect("n2"))))
	p := startChromium(t).newTab(t).open(b.url("/first"))
	var before, post, after seen
	p.await(`document.body.innerText.includes("/first")`)
	p.eval(`fetch("/cart").then(r => r.json())`, &before)

	p.open(fmt.Sprintf(`data:text/html,<form method="post" action=%q><button>Pay</button></form>`, b.url("/paid")))
	p.click("button")
	p.await(`document.body.innerText.includes("/paid")`)
	p.eval(`JSON.parse(document.querySelector("pre").textContent)`, &post)
	if post.Method != http.MethodPost || post.Header.Get("Cookie") != "" {
		t.Fatalf("the form sent a %s with cookies %q, want a POST without any", post.Method, post.Header["Cookie"])
	}

	p.eval(`fetch("/cart").then(r => r.json())`, &after)
	was := before.Header.Get("Cookie")
	is, _, _ := strings.Cut(after.Header.Get("Cookie"), "; lb-spare=")
	if was == "" || is != was || after.Node != before.Node {
		t.Errorf("the cookie was %q on %s, and after the POST is %q on %s; want the same cookie and node", was, before.Node, is, after.Node)
	}
}

// Two balancers without a cluster serve two applications, each on its own listener, with one cookie name.
func TestSharedCookieNameSurvivesAFailoverWithoutACluster(t *testing.T) {
	t.Parallel()
	nodes := echoes(t, 3)
	config := fmt.Sprintf(`
listeners: { web: { address: "127.0.0.1:0" }, wiki: { address: "127.0.0.2:0" } }
routes:
  - { match: { listener: web }, key: "cookie:lb", on_missing_key: set_cookie, pool: app }
  - { match: { listener: wiki }, key: "cookie:lb", on_missing_key: set_cookie, pool: wiki }
pools: { app: { nodes: [ "n1=%s", "n2=%s" ] }, wiki: { nodes: [ "n3=%s" ] } }
admin: { listen: "ADMIN" }`, nodes[0], nodes[1], nodes[2])
	first, second := serveConfig(t, 2, config), serveConfig(t, 2, config)
	client := newClient(t, false)
	client.Jar, _ = cookiejar.New(nil) // cookies ignore ports, so the balancers count as one site
	visit := func(b *balancer) string { return responseVia(t, client, "http://"+b.addrs["web"]).Header.Get("Node") }

	before := visit(first)
	if got := visit(second); got != before {
		t.Fatalf("the second balancer chose %s, want %s", got, before)
	}
	first.must(t, "nodes", "down", before, "--pool", "app")
	after := visit(first)
	if got := visit(second); after == before || got != after {
		t.Errorf("the session moved from %s to %s, and the second balancer chose %s; want both to use the new node", before, after, got)
	}
}

// A private tab blocks third-party cookies. The application's unpartitioned cookie is the control: it must not come back.
func TestStickyCookieWorksInAFrameOfAnotherSite(t *testing.T) {
	t.Parallel()
	browser := startChromium(t)
	app := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Set-Cookie", "plain=1; SameSite=None; Secure")
		if r.URL.Path == "/cookies" {
			fmt.Fprint(w, r.Header.Get("Cookie"))
			return
		}
		fmt.Fprint(w, `<script>fetch("/cookies").then(r => r.text()).then(text => parent.postMessage(text, "*"))</script>`)
	}))
	b := serveConfig(t, 1, fmt.Sprintf(`
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: "cookie:lb", on_missing_key: set_cookie, cookie: { same_site: none } } ]
pools: { app: { nodes: [ %q ] } }
admin: { listen: "ADMIN" }`, app))
	outer := t.TempDir() + "/outer.html"
	page := fmt.Appendf(nil, `<script>onmessage = e => window.sent = e.data</script><iframe src=%q></iframe>`, b.url("/"))
	if err := os.WriteFile(outer, page, 0o644); err != nil {
		t.Fatal(err)
	}
	p := browser.newPrivateTab(t).open("file://" + outer)
	p.await(`typeof sent == "string"`)
	var sent string
	p.eval("sent", &sent)
	if !strings.HasPrefix(sent, "lb=") || strings.Contains(sent, ";") {
		t.Errorf("the frame sent the cookies %q, want only lb", sent)
	}
}
