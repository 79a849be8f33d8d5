package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
)

// TestRenderedNginxAndHAProxyKeepKeyAffinity starts nginx and HAProxy with the configuration that Roost writes for them.
func TestRenderedNginxAndHAProxyKeepKeyAffinity(t *testing.T) {
	t.Parallel()
	var nodes []string
	for i := range 3 {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, "%d %s %s", i, r.Host, r.Header.Get("X-Forwarded-For"))
		}))
		t.Cleanup(s.Close)
		nodes = append(nodes, s.Listener.Addr().String())
	}
	for _, name := range []string{"nginx", "haproxy"} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			addr := porttest.Free(t)
			conf := fmt.Sprintf(`
listeners: { web: { address: %q } }
routes:
  - { match: { host: closed.example.com }, pool: empty }
  - { match: { path: "/r/{app}/{fn...}" }, key: "{app}/{fn}", pool: fn }
  - { match: { path: "/rooms/*" }, key: [ "header:X-Room", "query:room", "path[1]" ], pool: fn }
  - { match: { path: /strict }, key: "cookie:room", on_missing_key: reject, pool: fn }
pools:
  fn: { nodes: [ %s ], keeps: cache }
  empty: { nodes: [ "docker:app=none" ] }
`, addr, `"`+strings.Join(nodes, `", "`)+`"`)
			if notes := startRendered(t, name, addr, dir, conf); !strings.Contains(notes, "note: the nodes of docker:app=none are discovered at run time") {
				t.Errorf("roost render printed the notes %q, want one about the nodes of docker:app=none", notes)
			}
			ask := func(target, host string, fields ...string) (status int, body string) {
				r, err := http.NewRequestWithContext(t.Context(), "GET", "http://"+addr+target, nil)
				if err != nil {
					t.Fatal(err)
				}
				r.Host = host
				for i := 0; i < len(fields); i += 2 {
					r.Header.Set(fields[i], fields[i+1])
				}
				resp, err := http.DefaultClient.Do(r)
				if err != nil {
					t.Fatal(err)
				}
				defer resp.Body.Close()
				text, err := io.ReadAll(resp.Body)
				if err != nil {
					t.Fatal(err)
				}
				return resp.StatusCode, string(text)
			}
			used := map[string]int{}
			for key := range 60 {
				room := fmt.Sprint("room", key)
				var at [2]string
				for range 5 {
					for i, got := range []func() (int, string){
						func() (int, string) { return ask("/r/app/"+room, "fn.example.com:80", "X-Forwarded-For", "192.0.2.1") },
						func() (int, string) { return ask("/rooms/x", "fn.example.com:80", "X-Room", room) },
						func() (int, string) { return ask("/rooms/x?room="+room, "fn.example.com:80") },
						func() (int, string) { return ask("/rooms/"+room+"/a", "fn.example.com:80") },
						func() (int, string) { return ask("/strict", "fn.example.com:80", "Cookie", "a=b; room="+room) },
					} {
						status, body := got()
						if status != 200 || !strings.HasSuffix(body, " fn.example.com:80 127.0.0.1") {
							t.Fatalf("request %d for %s = %d %q, want 200 with host fn.example.com:80 and client 127.0.0.1", i, room, status, body)
						}
						which := min(i, 1) // the first route has a different key
						if at[which] == "" {
							at[which] = body
							used[body]++
						}
						if at[which] != body {
							t.Fatalf("request %d for %s got %q, want %q from the same node as before", i, room, body, at[which])
						}
					}
				}
			}
			if len(used) != 3 {
				t.Errorf("120 keys by node = %v, want all 3 nodes", used)
			}
			t.Logf("keys by server: %v", used)
			for _, c := range []struct {
				target, host string
				status       int
			}{{"/r/a/b", "closed.example.com", 503}, {"/other", "fn.example.com", 404}, {"/strict", "fn.example.com", 400}} {
				if status, body := ask(c.target, c.host); status != c.status {
					t.Errorf("GET %s%s: status %d, want %d\n%s", c.host, c.target, status, c.status, body)
				}
			}
		})
	}
}

// Clients get the certificate for their server name, even from nginx, which selects certificates only by server block.
func TestRenderedNginxAndHAProxyChooseCertificatesByHost(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"nginx", "haproxy"} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			addr := porttest.Free(t)
			authority := newCA(t)
			var files []string
			for i, hosts := range [][]string{{"example.com", "*.example.com"}, {"example.org"}} {
				p := authority.issue(t, int64(10+i), hosts...)
				files = append(files, fmt.Sprintf("{ cert: %q, key: %q }", p.cert, p.key))
				if err := os.Symlink(p.key, p.cert+".key"); err != nil { // as the rendered HAProxy file instructs
					t.Fatal(err)
				}
			}
			startRendered(t, name, addr, dir, fmt.Sprintf(`
listeners: { web: { address: %q, tls: { certificates: [ %s ] } } }
pools: { fn: { nodes: [ %q ] } }
`, addr, strings.Join(files, ", "), porttest.Free(t)))
			for host, want := range map[string]string{"example.com": "10", "www.example.com": "10", "example.org": "11"} {
				if got, err := serialOf(addr, host, authority.trust()); got != want {
					t.Errorf("handshake for %s: certificate serial %s, error %v; want %s", host, got, err, want)
				}
			}
		})
	}
}
