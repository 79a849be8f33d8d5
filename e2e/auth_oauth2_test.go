package e2e

import (
	"fmt"
	"hash/crc32"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

const (
	emailHeader = "X-Auth-Request-Email"
	orgHeader   = "X-Auth-Request-Groups"
)

// loginSite runs examples/login.yaml with the real oauth2-proxy.
type loginSite struct {
	*exampleSite
	origin      string
	provider    *identityProvider
	serviceAddr string
	service     *child
	browser     *chromium
}

func TestDocsShowTheTestedLoginFiles(t *testing.T) {
	docs := readText(t, "../docs/guide/authentication.md")
	for _, name := range []string{"login.yaml", "oauth2-proxy.cfg"} {
		if _, text, _ := strings.Cut(readText(t, "../examples", name), "\n"); !strings.Contains(docs, text) {
			t.Errorf("docs/guide/authentication.md does not contain examples/%s after its first line", name)
		}
	}
}

func TestOAuth2ProxyLogsUsersInThroughChromium(t *testing.T) {
	t.Parallel()
	s := &loginSite{provider: startIdentityProvider(t), serviceAddr: porttest.Free(t)}
	s.startService(t)
	s.browser = startChromium(t)
	s.exampleSite = serveExample(t, "login.yaml", "127.0.0.1:4180", s.serviceAddr)
	s.origin = "https://" + s.addrs["web"]
	const ann = "ann@acme.example"
	page, first := s.logIn(t, ann, "/reports/q%203?year=2026&tags=a%26b,c")

	// Each subtest uses the same tab, and reports its own failures.
	run := func(name string, f func(t *testing.T, page *tab)) {
		t.Run(name, func(t *testing.T) { f(t, &tab{t, page.browser, page.session}) })
	}
	run("one node for each organisation", func(t *testing.T, page *tab) {
		colleague, _ := s.logIn(t, "bob@acme.example", "/")
		for i := range 10 {
			for _, p := range []*tab{page, colleague} {
				if got := fetchSeen(p, fmt.Sprintf(`"/item/%d"`, i)); got.Node != first.Node {
					t.Fatalf("%s reached %s, want %s", got.Header.Get(emailHeader), got.Node, first.Node)
				}
			}
		}
		for i := range 40 {
			if _, got := s.logIn(t, fmt.Sprintf("eve@org%d.example", i), "/"); got.Node != first.Node {
				return
			}
		}
		t.Errorf("40 other organisations all reached node %s, want them spread over several nodes", first.Node)
	})
	t.Run("two tabs log in at once", func(t *testing.T) {
		one := s.browser.newTab(t)
		two := s.browser.newTab(t)
		s.beginLogin(one, "/one")
		s.beginLogin(two, "/two")
		s.finishLogin(t, one, ann, "/one")
		s.finishLogin(t, two, ann, "/two")
	})
	run("forged headers", func(t *testing.T, page *tab) {
		for i := range 10 {
			got := fetchSeen(page, fmt.Sprintf(`"/", {headers: {%q: "forged", %q: "forged%d", X_Auth_Request_Email: "forged"}}`, emailHeader, orgHeader, i))
			wantIdentity(t, got, ann)
			if got.Node != first.Node || strings.Contains(fmt.Sprint(got.Header), "forged") {
				t.Fatalf("%s received %v, want no forged value, on %s", got.Node, got.Header, first.Node)
			}
		}
		// The service sends no organisation for this user.
		loner, _ := s.logIn(t, "loner", "/")
		wantIdentity(t, fetchSeen(loner, fmt.Sprintf(`"/", {headers: {%q: "acme.example"}}`, orgHeader)), "loner")
		for _, major := range []int{1, 2} {
			c := s.client(t, "web", major)
			resp := c.get("/", emailHeader, ann, orgHeader, "acme.example", "X-Forwarded-Uri", "/oauth2/auth")
			if resp.StatusCode != http.StatusFound || !strings.HasPrefix(resp.Header.Get("Location"), s.provider.url) {
				t.Errorf("HTTP/%d GET without a session: %s to %q, want 302 to %s", major, resp.Status, resp.Header.Get("Location"), s.provider.url)
			}
			if resp := c.get("/", "Accept", "application/json"); resp.StatusCode != http.StatusUnauthorized {
				t.Errorf("HTTP/%d GET of JSON without a session: status %s, want 401", major, resp.Status)
			}
		}
	})
	run("upload", func(t *testing.T, page *tab) {
		const size = 5 << 20
		got := fetchSeen(page, fmt.Sprintf(`"/upload", {method: "POST", body: "x".repeat(%d)}`, size))
		wantIdentity(t, got, ann)
		if got.Method != http.MethodPost || got.Bytes != size || got.Sum != crc32.Checksum([]byte(strings.Repeat("x", size)), castagnoli) {
			t.Errorf("the node received a %s of %d bytes with CRC %x, want a POST with the %d bytes that were sent", got.Method, got.Bytes, got.Sum, size)
		}
	})
	run("WebSocket", func(t *testing.T, page *tab) {
		var got struct {
			Handshake seen
			Echo      string
		}
		page.eval(`new Promise((resolve, reject) => {
			const ws = new WebSocket("wss://" + location.host + "/ws");
			ws.onerror = () => reject(new Error("the WebSocket failed"));
			ws.onmessage = first => {
				ws.onmessage = second => resolve({handshake: JSON.parse(first.data), echo: second.data});
				ws.send("hello");
			};
		})`, &got)
		wantIdentity(t, got.Handshake, ann)
		if got.Handshake.Node != first.Node || got.Echo != "hello" {
			t.Errorf("%s echoed %q, want hello from %s", got.Handshake.Node, got.Echo, first.Node)
		}
	})
	run("refreshed cookies", func(t *testing.T, page *tab) {
		cookies := func() []string {
			got := fetchSeen(page, `"/"`)
			wantIdentity(t, got, ann)
			return strings.Split(got.Header.Get("Cookie"), "; ")
		}
		old := cookies()
		if len(old) < 2 {
			t.Fatalf("the session has %d cookies, want several", len(old))
		}
		waittest.For(t, "all cookies to be replaced", func() bool {
			return !slices.ContainsFunc(cookies(), func(c string) bool { return slices.Contains(old, c) })
		})
	})

	// The session outlives the service, because it is in the cookies.
	s.service.kill()
	waittest.Until(t, func() string {
		if status := fetchStatus(page); status != http.StatusServiceUnavailable {
			t.Fatalf("GET while oauth2-proxy is down: status %d, want 503", status)
		}
		for _, p := range s.status(t).Problems {
			if p.Code == "auth_failing" {
				return ""
			}
		}
		return fmt.Sprintf("problems = %v, want auth_failing", s.status(t).Problems)
	})
	s.startService(t)
	waittest.For(t, "the session to work again", func() bool { return fetchStatus(page) == http.StatusOK })

	page.open(s.origin + "/oauth2/sign_out")
	page.await(fmt.Sprintf(`location.origin == %q`, s.provider.url))
}

// startService starts oauth2-proxy with examples/oauth2-proxy.cfg. Flags replace the addresses, and shorten the refresh interval.
func (s *loginSite) startService(t testing.TB) {
	cmd := exec.Command(program(t, "oauth2-proxy"), "--config", "../examples/oauth2-proxy.cfg",
		"--http-address", s.serviceAddr, "--oidc-issuer-url", s.provider.url, "--cookie-refresh", "1s")
	cmd.Env = append(os.Environ(), "OAUTH2_PROXY_CLIENT_SECRET=secret", "OAUTH2_PROXY_COOKIE_SECRET="+strings.Repeat("k", 32))
	s.service = start(t, cmd)
	s.service.listens(t, s.serviceAddr)
}

// logIn opens a target in a new private tab, and signs in at the provider. It returns the request that then reaches a node.
func (s *loginSite) logIn(t testing.TB, email, target string) (page *tab, got seen) {
	t.Helper()
	page = s.browser.newPrivateTab(t)
	s.beginLogin(page, target)
	return page, s.finishLogin(t, page, email, target)
}

func (s *loginSite) beginLogin(page *tab, target string) {
	page.open(s.origin + target)
	page.await(fmt.Sprintf(`location.origin == %q && document.forms[0]`, s.provider.url))
}

func (s *loginSite) finishLogin(t testing.TB, page *tab, email, target string) (got seen) {
	t.Helper()
	page.eval(fmt.Sprintf(`document.forms[0].email.value = %q; setTimeout(() => document.forms[0].submit())`, email), nil)
	page.await(fmt.Sprintf(`location.href == %q && document.readyState == "complete"`, s.origin+target))
	got = pageSeen(page)
	wantIdentity(t, got, email)
	if got.Target != target {
		t.Errorf("after the login, the node received %s, want %s", got.Target, target)
	}
	return got
}

// fetchSeen calls fetch with the given arguments, and returns the response of inspect. It bypasses the browser's cache.
func fetchSeen(page *tab, args string) (got seen) {
	page.t.Helper()
	page.eval(`fetch(new Request(`+args+`), {cache: "no-store"}).then(r => r.ok ? r.json() : Promise.reject(new Error("status " + r.status)))`, &got)
	return got
}

func fetchStatus(page *tab) (status int) {
	page.t.Helper()
	page.eval(`fetch("/", {cache: "no-store"}).then(r => r.status)`, &status)
	return status
}

// wantIdentity checks that a node received exactly one address, and its domain as the organisation.
func wantIdentity(t testing.TB, got seen, email string) {
	t.Helper()
	emails := got.Header.Values(emailHeader)
	orgs := got.Header.Values(orgHeader)
	if !slices.Equal(emails, []string{email}) || !slices.Equal(orgs, strings.Split(email, "@")[1:]) {
		t.Errorf("the node received the users %q of the organisations %q, want %s", emails, orgs, email)
	}
}
