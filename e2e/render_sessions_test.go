package e2e

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// sessionSite is HAProxy with a rendered file, in front of nodes that respond with their name.
type sessionSite struct {
	t    *testing.T
	addr string
}

// loginNodes starts nodes that set a new cookie sid for the path /login. It returns them as list items.
func loginNodes(t *testing.T, names ...string) (nodes []string) {
	var logins atomic.Int64
	for _, name := range names {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/login" {
				w.Header().Set("Set-Cookie", fmt.Sprintf("sid=user%d; Path=/", logins.Add(1)))
			}
			io.WriteString(w, name)
		}))
		t.Cleanup(s.Close)
		nodes = append(nodes, fmt.Sprintf(`"%s=%s"`, name, s.Listener.Addr()))
	}
	return nodes
}

func startSessionSite(t *testing.T, route string, nodes []string) sessionSite {
	addr := porttest.Free(t)
	startRendered(t, "haproxy", addr, t.TempDir(), fmt.Sprintf(`
listeners: { web: { address: %q, trusted_proxies: 127.0.0.1/32 } }
routes: [ { %s } ]
pools: { app: { nodes: [ %s ] } }
`, addr, route, strings.Join(nodes, ", ")))
	return sessionSite{t, addr}
}

// send returns the node that responded, and the response's Set-Cookie fields.
func (s sessionSite) send(method, path string, fields ...string) (node, setCookie string) {
	s.t.Helper()
	r, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+s.addr+path, nil)
	if err != nil {
		s.t.Fatal(err)
	}
	r.Host = "shop.test"
	for _, f := range fields {
		name, value, _ := strings.Cut(f, ": ")
		r.Header.Set(name, value)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		s.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != 200 {
		s.t.Fatalf("%s %s: status %d, error %v; want 200", method, path, resp.StatusCode, err)
	}
	return string(body), strings.Join(resp.Header.Values("Set-Cookie"), "\n")
}

func cookieField(setCookie string) string {
	pair, _, _ := strings.Cut(setCookie, ";")
	return "Cookie: " + pair
}

func TestRenderedHAProxyCookieNamesItsNode(t *testing.T) {
	t.Parallel()
	const route = `key: "cookie:lb", on_missing_key: set_cookie`
	nodes := loginNodes(t, "a", "b", "c", "d")
	before, after := startSessionSite(t, route, nodes[:2]), startSessionSite(t, route, nodes[1:]) // a is replaced by c and d
	started := map[string]int{}
	failedOver := map[string]int{}
	for range 30 {
		first, cookie := before.send("GET", "/")
		started[first]++
		if node, again := before.send("POST", "/", cookieField(cookie)); node != first || again != "" {
			t.Fatalf("the session with %q went to %s and got the cookie %q, want %s and no new cookie", cookie, node, again, first)
		}
		node, again := after.send("GET", "/", cookieField(cookie))
		if first == "b" {
			if node != "b" || again != "" {
				t.Fatalf("after nodes were added, a session on b went to %s and got the cookie %q, want b and no new cookie", node, again)
			}
			continue
		}
		failedOver[node]++
		if next, _ := after.send("GET", "/", cookieField(again)); again == "" || next != node {
			t.Fatalf("a session that failed over to %s got the cookie %q and then went to %s, want a new cookie and the same node", node, again, next)
		}
	}
	if len(started) != 2 || len(failedOver) < 2 {
		t.Errorf("sessions started on %v, and those of a moved to %v; want 2 nodes, and at least 2", started, failedOver)
	}
}

func TestRenderedHAProxyCookieHasItsAttributes(t *testing.T) {
	t.Parallel()
	nodes := loginNodes(t, "a")
	const (
		lax, strict = "Path=/; HttpOnly; SameSite=Lax", "Path=/; HttpOnly; SameSite=Strict"
		cross, page = "Sec-Fetch-Site: cross-site", "Sec-Fetch-Dest: document"
	)
	type request struct {
		method string
		fields []string
		want   string // the attributes; "" for no cookie
	}
	for settings, requests := range map[string][]request{
		"same_site: lax": {
			{"GET", nil, lax},
			{"GET", []string{"X-Forwarded-Proto: https"}, lax + "; Secure"},
			{"GET", []string{cross, page}, lax},
			{"GET", []string{cross, "Sec-Fetch-Dest: iframe"}, ""},
			{"POST", []string{cross, page}, ""},
			{"POST", []string{"Origin: https://bank.test"}, ""},
			{"POST", []string{"Origin: null"}, ""},
			{"POST", []string{"Origin: http://shop.test"}, lax},
			{"POST", nil, lax},
			{"GET", []string{"Cookie: lb=from-the-application"}, ""},
		},
		"same_site: unset":  {{"GET", nil, "Path=/; HttpOnly"}, {"POST", []string{cross, page}, ""}},
		"same_site: strict": {{"GET", nil, strict}, {"GET", []string{cross, page}, ""}},
		"same_site: none, domain: shop.test, path: /app, max_age: 1h": {
			{"POST", []string{cross, page}, "Domain=shop.test; Path=/app; Max-Age=3600; HttpOnly; SameSite=None; Secure"},
		},
	} {
		site := startSessionSite(t, `key: "cookie:lb", on_missing_key: set_cookie, cookie: { `+settings+` }`, nodes)
		for _, r := range requests {
			_, cookie := site.send(r.method, "/", r.fields...)
			if _, got, _ := strings.Cut(cookie, "; "); got != r.want {
				t.Errorf("%s: %s with %q got the cookie %q, want %s", settings, r.method, r.fields, cookie, cmp.Or(r.want, "none"))
			}
		}
	}
}

func TestRenderedHAProxyKeepsLearnedSessionsAcrossAReload(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has abstract sockets")
	}
	dir := t.TempDir()
	site := sessionSite{t, porttest.Free(t)}
	nodes := loginNodes(t, "a", "b", "c")
	render := func(nodes []string) string {
		file, _ := writeRendered(t, "haproxy", dir, fmt.Sprintf(`
listeners: { web: { address: %q } }
routes: [ { key: "cookie:sid" } ]
pools: { app: { nodes: [ %s ] } }
`, site.addr, strings.Join(nodes, ", ")))
		return file
	}
	socket := filepath.Join(shortDir(t), "stats")
	global := filepath.Join(dir, "global.cfg")
	if err := os.WriteFile(global, []byte("global\n\tstats socket "+socket+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	haproxy := start(t, exec.Command(program(t, "haproxy"), "-W", "-db", "-f", global, "-f", render(nodes[1:])))
	haproxy.listens(t, site.addr)
	waittest.For(t, "HAProxy to stop waiting for a predecessor, before which it hands nothing over", func() bool { return hasResynced(socket) })
	sessions := map[string]string{}
	for range 20 {
		node, cookie := site.send("POST", "/login")
		sessions[cookieField(cookie)] = node
	}
	render(nodes)
	haproxy.signal(t, syscall.SIGUSR2)
	haproxy.stderr.await(t, 1, "the end of the old worker", func(line string) bool { return strings.Contains(line, "Former worker") })
	for cookie, was := range sessions {
		if node, _ := site.send("GET", "/", cookie, "Connection: close"); node != was {
			t.Errorf("after the reload, the session with %s is on node %s, want %s", cookie, node, was)
		}
	}
}

func TestRenderedHAProxyLearnsTheApplicationsCookie(t *testing.T) {
	t.Parallel()
	nodes := loginNodes(t, "a", "b", "c")
	for _, route := range []string{`key: "cookie:sid"`, `key: "cookie:sid", on_missing_key: set_cookie`} {
		site := startSessionSite(t, route, nodes)
		used := map[string]int{}
		for range 30 {
			first, cookie := site.send("POST", "/login")
			used[first]++
			node, replaced := site.send("POST", "/login", cookieField(cookie))
			last, extra := site.send("GET", "/", cookieField(replaced))
			if node != first || last != first || extra != "" || !strings.HasPrefix(replaced, "sid=user") {
				t.Fatalf("%s: a session went to %s, %s and %s, with the cookies %q, %q and %q; want one node, and only the application's two cookies",
					route, first, node, last, cookie, replaced, extra)
			}
		}
		if len(used) != 3 {
			t.Errorf("%s: sessions started on %v, want all 3 nodes", route, used)
		}
	}
}

// hasResynced reports whether the HAProxy at a stats socket has finished the first synchronization of its peers.
func hasResynced(socket string) bool {
	c, err := net.Dial("unix", socket)
	if err != nil {
		return false
	}
	defer c.Close()
	io.WriteString(c, "show peers\n")
	text, _ := io.ReadAll(c)
	_, rest, _ := strings.Cut(string(text), " flags=")
	var flags uint
	fmt.Sscanf(rest, "0x%x", &flags)
	const localAndRemote = 3
	return flags&localAndRemote == localAndRemote
}
