package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// awaitRefusal waits until the page shows the login form with the given reason, and holds neither a token nor data.
func (p *tab) awaitRefusal(reason string) {
	p.t.Helper()
	p.await(fmt.Sprintf(`%s && document.getElementById("loginError").textContent.includes(%q) && !sessionStorage.token &&
		!document.body.innerText.includes("alpha")`, showsLogin, reason))
}

// wantStatus sends a request from the page, with its token if it has one.
func (p *tab) wantStatus(want int, method, path string) {
	p.t.Helper()
	var got int
	p.eval(fmt.Sprintf(`fetch(%q, {method: %q, headers: sessionStorage.token ? {Authorization: "Bearer " + sessionStorage.token} : {}}).then(r => r.status)`,
		"/api/v1"+path, method), &got)
	if got != want {
		p.t.Errorf("%s %s from the page: status %d, want %d", method, path, got, want)
	}
}

// awaitEvent waits for an event that contains a text.
func (p *tab) awaitEvent(method, text string) {
	p.t.Helper()
	waittest.Until(p.t, func() string {
		if all := fmt.Sprintf("%s", p.events(method)); !strings.Contains(all, text) {
			return fmt.Sprintf("no %s event contains %q; got %s", method, text, all)
		}
		return ""
	})
}

func TestWebPageRequiresLogin(t *testing.T) {
	c := startChromium(t)
	nodes := echoes(t, 2)
	b := serveConfig(t, 1, fmt.Sprintf(`
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: "header:X-Org", pool: default } ]
pools: { default: { keeps: sessions, nodes: [ "alpha=%s", "beta=%s" ] } }
admin: { listen: "ADMIN" }
`, nodes[0], nodes[1]))
	origin := "http://" + b.admin
	const drain = "/pools/default/nodes/alpha/drain"
	old := b.loginLink(t, "--lifetime", "1s")

	t.Run("keys are escaped and no external request is made", func(t *testing.T) {
		p := c.newTab(t).open(b.loginLink(t).URL)
		p.await(showsView + ` && !location.href.includes("#")`)
		const key = `<img src=x onerror=window.ran=1>`
		b.sendKeyUntil(t, "X-Org", key, func() (shown bool) {
			p.eval(fmt.Sprintf(`document.getElementById("keys").textContent.includes(%q)`, key), &shown)
			return shown
		})
		p.await(`!window.ran && !document.querySelector("img") && !localStorage.length`)
		p.awaitEvent("Network.requestWillBeSent", "/view/stream")
		for _, event := range p.events("Network.requestWillBeSent") {
			var e struct{ Request struct{ URL string } }
			json.Unmarshal(event, &e)
			if u := e.Request.URL; u != origin+"/ui" && !strings.HasPrefix(u, origin+"/api/v1/") && !strings.HasPrefix(u, "data:") {
				t.Errorf("the page requested %q, want only /ui, the API and data URLs", u)
			}
		}
		var jar struct{ Cookies []any }
		p.call("Network.getCookies", nil, &jar)
		if trouble := append(p.events("Log.entryAdded"), p.events("Runtime.exceptionThrown")...); len(trouble)+len(jar.Cookies) > 0 {
			t.Errorf("the page has the console errors %s and the cookies %v, want none", trouble, jar.Cookies)
		}
		p.eval(fmt.Sprintf(`fetch("http://%s/").catch(() => {})`, nodes[0]), nil)
		p.awaitEvent("Log.entryAdded", "connect-src")
	})

	t.Run("read-only, used and old links, no token", func(t *testing.T) {
		link := b.loginLink(t, "--read-only")
		p := c.newTab(t).open(link.URL)
		p.await(showsView)
		p.wantStatus(http.StatusOK, "POST", drain+"?dry_run=true")
		p.wantStatus(http.StatusForbidden, "POST", drain)
		p.wantStatus(http.StatusForbidden, "GET", "/config")

		p = c.newTab(t)
		p.open(link.URL).awaitRefusal("used already")
		time.Sleep(time.Until(old.Expires))
		p.open("about:blank").open(old.URL).awaitRefusal("used already")
		p.wantStatus(http.StatusUnauthorized, "GET", "/view")
		p.wantStatus(http.StatusUnauthorized, "GET", "/view/stream")
		p.wantStatus(http.StatusUnauthorized, "POST", drain)
	})

	t.Run("a foreign origin, and its frame", func(t *testing.T) {
		link := b.loginLink(t)
		p := c.newTab(t).open("http://" + newNode(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, "<html><iframe src=%q></iframe>", link.URL)
		})))
		p.awaitEvent("Log.entryAdded", "frame-ancestors")
		p.eval(fmt.Sprintf(`fetch(%q, {method: "POST"}).catch(() => {})`, origin+"/api/v1"+drain), nil)
		p.awaitEvent("Network.responseReceivedExtraInfo", `"statusCode":403`)
		_, secret, _ := strings.Cut(link.URL, "#")
		p.eval(fmt.Sprintf(`fetch(%q, {method: "POST", headers: {"Content-Type": "application/json"}, body: JSON.stringify({secret: %q})}).catch(() => {})`,
			origin+"/api/v1/session", secret), nil)
		p.open(link.URL).await(showsView) // neither the frame nor the request has consumed the link
	})
	if n := b.nodeStatus(t, "alpha"); n.AdminState == "draining" {
		t.Errorf("a refused request or a dry run has drained %+v", n)
	}

	t.Run("another port, an upgrade, a new admin token", func(t *testing.T) {
		// As with ssh -L, Host and Origin name a port on which the balancer does not listen.
		tunnel := newNode(t, &httputil.ReverseProxy{Transport: &http.Transport{DisableKeepAlives: true},
			Rewrite: func(r *httputil.ProxyRequest) {
				r.Out.URL.Scheme = "http"
				r.Out.URL.Host = b.admin
			}})
		p := c.newTab(t).open(strings.Replace(b.loginLink(t).URL, b.admin, tunnel, 1))
		p.await(showsView)
		p.wantStatus(http.StatusForbidden, "POST", "/upgrade")
		b.upgrade(t)
		b.awaitOld(t, 1)
		p.wantStatus(http.StatusOK, "POST", drain)
		p.await(showsView + ` && /alpha[^\n]*\s*drain(ing|ed)/.test(document.body.innerText)`)

		file := filepath.Join(b.state, "admin.token")
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
		b.must(t, "reload")
		p.awaitRefusal("expired")
		token, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		p.paste(string(token))
		p.press("Enter")
		p.await(showsView)
	})
}

// sendKeyUntil sends requests with a header field until their key is shown.
func (b *balancer) sendKeyUntil(t *testing.T, field, value string, shown func() bool) {
	t.Helper()
	client := newClient(t, false)
	waittest.Until(t, func() string {
		req, _ := http.NewRequest(http.MethodGet, b.url("/"), nil)
		req.Header.Set(field, value)
		resp, err := client.Do(req)
		if err != nil {
			return err.Error()
		}
		io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
		if !shown() {
			return fmt.Sprintf("the view does not show the key of %s: %s in the expected form", field, value)
		}
		return ""
	})
}

func TestReloadEnablesTheWebPageAndShowKeys(t *testing.T) {
	file := filepath.Join(t.TempDir(), "roost.yaml")
	node := echoes(t, 1)[0]
	configure := func(admin string) {
		text := fmt.Sprintf("listeners: { web: { address: '127.0.0.1:0' } }\nroutes: [ { key: 'cookie:id', pool: p } ]\npools: { p: { nodes: [ '%s' ] } }\nadmin: { %s }\n", node, admin)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	configure("listen: off")
	b := launch(t, 1, porttest.Free(t), "-c", file)
	if _, stderr, code := b.roost(t, "web"); code != 1 || !strings.Contains(stderr, "admin: { listen: ") {
		t.Errorf("roost web without an admin listener: exit code %d, stderr %q; want 1 and advice to set admin.listen", code, stderr)
	}
	for _, show := range []string{"auto", "all", "none"} {
		configure("listen: " + b.admin + ", show_keys: " + show)
		b.must(t, "reload")
		b.sendKeyUntil(t, "Cookie", "id=s3cret", func() bool {
			var v api.View
			_, _, body := b.ask(t, "/api/v1/view")
			return json.Unmarshal([]byte(body), &v) == nil && len(v.Keys) == 1 && strings.Contains(body, "s3cret") == (show == "all")
		})
	}
	if out := b.must(t, "web"); !strings.Contains(out, "http://"+b.admin+"/ui#") || !strings.Contains(out, "ssh -N -L ") {
		t.Errorf("roost web: want a login link to %s and an ssh -L command; got:\n%s", b.admin, out)
	}
}
