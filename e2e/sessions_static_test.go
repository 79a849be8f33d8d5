package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
)

func TestPublicResponseOfARouteThatInheritsTheCookieStaysPublic(t *testing.T) {
	t.Parallel()
	node := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header()["Cache-Control"] = strings.FieldsFunc(r.Header.Get("X-Caching"), func(c rune) bool { return c == '|' })
		w.Header()["Set-Cookie"] = r.Header["X-Cookie"]
	}))
	file := func(addr string) string {
		return fmt.Sprintf(`
listeners: { web: { address: %q } }
routes:
  - { match: { path: /static/* } }
  - { match: { path: /fonts/* }, response_headers: { Cache-Control: "max-age=600" } }
  - { key: "cookie:lb", on_missing_key: set_cookie }
pools: { app: { nodes: [ %q ] } }
`, addr, node)
	}
	for proxy, start := range map[string]func(*testing.T) string{
		"roost": func(t *testing.T) string {
			return serveConfig(t, 1, "admin: { listen: ADMIN }"+file("127.0.0.1:0")).addr
		},
		"haproxy": func(t *testing.T) string {
			addr := porttest.Free(t)
			startRendered(t, "haproxy", addr, t.TempDir(), file(addr))
			return addr
		},
	} {
		t.Run(proxy, func(t *testing.T) {
			addr := start(t)
			client := newClient(t, false)
			for _, c := range []struct {
				path   string
				fields []string
				public string // the Cache-Control of a response without Roost's cookie; "" if it gets the cookie
			}{
				{"/static/a.js", []string{"X-Caching", "public, max-age=60"}, "public, max-age=60"},
				{"/static/a.js", []string{"X-Caching", "max-age=60"}, "max-age=60"},
				{"/static/a.js", []string{"X-Caching", "max-age=60|public, immutable"}, "max-age=60, public, immutable"},
				{"/fonts/a.woff", nil, "max-age=600"},
				{"/static/a.js", nil, ""},
				{"/static/a.js", []string{"X-Caching", "max-age=0"}, ""},
				{"/static/a.js", []string{"X-Caching", "private, max-age=60"}, ""},
				{"/static/a.js", []string{"X-Caching", "public", "X-Cookie", "cart=1"}, ""},
				{"/", []string{"X-Caching", "public, max-age=60"}, ""},
			} {
				h := responseVia(t, client, "http://"+addr+c.path, c.fields...).Header
				hasCookie := strings.Contains(strings.Join(h["Set-Cookie"], "\n"), "lb=")
				caching := strings.Join(h["Cache-Control"], ", ")
				isRight := !hasCookie && caching == c.public
				if c.public == "" {
					isRight = hasCookie && strings.Contains(caching, "private")
				}
				if !isRight {
					t.Errorf("GET %s with %q: Set-Cookie %q, Cache-Control %q; want the cookie and private, or else only %q", c.path, c.fields, h["Set-Cookie"], caching, c.public)
				}
			}
		})
	}
}
