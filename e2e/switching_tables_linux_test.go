package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"roost/internal/testkit/waittest"
)

// switchingSection returns the text below a heading of the page.
func switchingSection(t *testing.T, heading string) string {
	_, section, _ := strings.Cut(readText(t, switchingPage), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	return section
}

// codeSpans returns the contents of the code spans in Markdown text.
func codeSpans(text string) (spans []string) {
	for _, m := range regexp.MustCompile("``(.+?)``|`([^`]+)`").FindAllStringSubmatch(text, -1) {
		spans = append(spans, m[1]+m[2])
	}
	return spans
}

// switchingRows returns the rows of the table below a heading, without its head. Each cell is a list of its code spans.
func switchingRows(t *testing.T, heading string) (rows [][][]string) {
	_, table, _ := strings.Cut(switchingSection(t, heading), "---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	for line := range strings.Lines(table) {
		var row [][]string
		for _, cell := range strings.Split(line, "|")[1:] {
			row = append(row, codeSpans(cell))
		}
		rows = append(rows, row)
	}
	return rows
}

// clientsByAddress returns a function that creates a client with a loopback address of its own for each number.
func clientsByAddress(t *testing.T) func(int) *http.Client {
	return func(i int) *http.Client {
		client := newClient(t, false)
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, byte(i), 1)}}
		client.Transport.(*http.Transport).DialContext = dialer.DialContext
		return client
	}
}

// observeAffinity returns the parts of a request that select its node. The client's address is that of the connection.
func observeAffinity(t *testing.T, addr string) string {
	return decidingPartsFrom(t, addr, clientsByAddress(t))
}

// observeCookies describes the cookie that new visitors get, and checks that it keeps each of them on one node.
func observeCookies(t *testing.T, addr string) string {
	client := newClient(t, false)
	nodes := map[string]bool{}
	kinds := map[string]bool{}
	for range 30 {
		first := responseVia(t, client, "http://"+addr)
		node := first.Header.Get("Node")
		nodes[node] = true
		for _, c := range first.Cookies() {
			kinds[fmt.Sprintf("%s for %d s on %s", c.Name, c.MaxAge, c.Path)] = true
			for i := range 3 {
				if got := responseVia(t, client, fmt.Sprintf("http://%s/p%d", addr, i), "Cookie", c.Name+"="+c.Value).Header.Get("Node"); got != node {
					t.Errorf("the session with the cookie %s reached %s, want %s", c, got, node)
				}
			}
		}
	}
	return fmt.Sprint(slices.Sorted(maps.Keys(kinds)), slices.Sorted(maps.Keys(nodes)))
}

// observeNodes returns the nodes that serve a series of requests.
func observeNodes(t *testing.T, addr string) string {
	client := newClient(t, false)
	nodes := map[string]bool{}
	for i := range 60 {
		if resp, _, err := do(client, "GET", fmt.Sprintf("http://%s/p%d", addr, i), nil); err == nil {
			nodes[resp.Header.Get("Node")] = true
		}
	}
	return fmt.Sprint(slices.Sorted(maps.Keys(nodes)))
}

// observePaths returns, for a series of targets, the target and X-Forwarded-Prefix that the node got, or else the status.
func observePaths(t *testing.T, addr string) string {
	client := newClient(t, false)
	var results []string
	for _, target := range []string{"/api/", "/api/a%2Fb?c=d", "/api", "/api2"} {
		resp, body, err := do(client, "GET", "http://"+addr+target, nil)
		if err != nil {
			t.Fatal(err)
		}
		if resp.StatusCode != http.StatusOK {
			body = fmt.Sprint(resp.StatusCode)
		}
		results = append(results, strings.TrimSpace(body+" "+resp.Header.Get("Prefix")+resp.Header.Get("Location")))
	}
	return strings.Join(results, ", ")
}

// TestSwitchingRowsForTraefikBehaveAlike runs each row of the page in Traefik and in Roost, and sends both the same requests.
func TestSwitchingRowsForTraefikBehaveAlike(t *testing.T) {
	t.Parallel()
	var nodes []string
	for i, ready := range []int{http.StatusOK, http.StatusFound, http.StatusServiceUnavailable} {
		nodes = append(nodes, newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/ready" {
				http.Redirect(w, r, "/", ready)
				return
			}
			w.Header().Set("Prefix", r.Header.Get("X-Forwarded-Prefix"))
			echo(fmt.Sprint("n", i+1)).ServeHTTP(w, r)
		})))
	}
	const anyPart = "host path room page tenant sid client"
	// By the start of Traefik's setting. Roost has a result of its own only if the page names the difference.
	checks := map[string]struct {
		observe     func(t *testing.T, addr string) string
		want, roost string
	}{
		"strategy: wrr": {observe: observeAffinity, want: anyPart},
		"strategy: p2c": {observe: observeAffinity, want: anyPart},
		"strategy: hrw": {observe: observeAffinity, want: "client"},
		"sticky:":       {observe: observeCookies, want: "[SRV for 3600 s on /] [n1 n2 n3]"},
		"healthCheck:":  {observe: observeNodes, want: "[n1 n2]"},
		"rule:":         {observePaths, "/api/, /api/a%2Fb?c=d, /api, /api2", "/api/, /api/a%2Fb?c=d, /api, 404"},
		"stripPrefix:":  {observePaths, "/ /api, /a%2Fb?c=d /api, / /api, /2 /api", "/, /a%2Fb?c=d, 307 /api/, 404"},
	}
	for _, row := range switchingRows(t, "Traefik") {
		for _, setting := range row[0] {
			name := regexp.MustCompile(`^(strategy: \w+|\w+:)`).FindString(setting)
			check, ok := checks[name]
			if !ok {
				t.Fatalf("the row for %q has no check", setting)
			}
			delete(checks, name)
			t.Run(name, func(t *testing.T) {
				expect := func(proxy, addr, want string) {
					compare := func() string {
						if got := check.observe(t, addr); got != want {
							return fmt.Sprintf("%s: got %q, want %q", proxy, got, want)
						}
						return ""
					}
					if name == "healthCheck:" { // takes effect after the first checks
						waittest.Until(t, compare)
					} else if problem := compare(); problem != "" {
						t.Error(problem)
					}
				}
				expect("Traefik", startTraefik(t, setting, nodes...), check.want)
				b := serveConfig(t, 1, fmt.Sprintf(`admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { pool: app, %s } ]
pools: { app: { nodes: %q, %s } }
`, strings.Join(row[1], ", "), nodeList(nodes...), strings.Join(row[2], ", ")))
				expect("Roost", b.addr, cmp.Or(check.roost, check.want))
			})
		}
	}
	for name := range checks {
		t.Errorf("%s has no row for Traefik's %q", switchingPage, name)
	}
}

func TestSwitchingBehindTraefikAddsAffinityByHeaderAndPath(t *testing.T) {
	t.Parallel()
	nodes := echoes(t, 2)
	spans := codeSpans(switchingSection(t, "Traefik"))
	for key, deciding := range map[string]string{`key: "header:X-Tenant"`: "tenant", `key: "path[1]"`: "room"} {
		if !slices.Contains(spans, key) {
			t.Errorf("%s does not advise %s", switchingPage, key)
		}
		b := serveConfig(t, 1, "admin: { listen: ADMIN }\n"+switchingRecipe(t, "Caches", "yaml",
			"key: url", key, "app: { nodes", "app: { keeps: sessions, nodes", "127.0.0.1:8080", "127.0.0.1:0", "10.0.0.11:80", nodes[0], "10.0.0.12:80", nodes[1]))
		addr := startTraefik(t, "", b.addr)
		client := newClient(t, false)
		for _, part := range []string{"tenant", "room", "message"} {
			reached := map[string]bool{}
			for i := range 24 {
				v := map[string]int{part: i}
				url := fmt.Sprintf("http://%s/rooms/%d/messages/%d", addr, v["room"], v["message"])
				reached[responseVia(t, client, url, "X-Tenant", fmt.Sprint(v["tenant"])).Header.Get("Node")] = true
			}
			if got, want := len(reached) > 1, part == deciding; got != want {
				t.Errorf("with %s, the %s selects the node: %t, want %t", key, part, got, want)
			}
		}
	}
}

// TestSwitchingRowsForSGLangGiveTheirKeys checks only Roost's side of the rows.
func TestSwitchingRowsForSGLangGiveTheirKeys(t *testing.T) {
	t.Parallel()
	dir := files(t.TempDir())
	chat := dir.write(t, "chat.json", []byte(`{"messages": [{"role": "user", "content": "Hello"}]}`))
	generate := dir.write(t, "generate.json", []byte(`{"text": "Hello"}`))
	// By the first policy of each row: patterns for the keys of a chat, and of a call of /generate with both headers.
	const hash = "[0-9a-f]{16}"
	rows := map[string][2]string{"cache_aware": {hash, ""}, "consistent_hashing": {hash, "r1"}, "session_aware": {hash, "s1"}, "random": {"", ""}}
	for _, row := range switchingRows(t, "SGLang's router") {
		policy := row[0][0]
		config := dir.write(t, "roost.yaml", fmt.Appendf(nil,
			"routes: [ { %s } ]\npools: { app: { nodes: [ a:8000, b:8000 ], keeps: conversations, health: { probe: /health } } }\n", row[1][0]))
		for i, request := range [][]string{
			{"--body", chat, "/v1/chat/completions"},
			{"--body", generate, "-H", "X-SMG-Routing-Key: r1", "-H", "X-Session-ID: s1", "/generate"},
		} {
			var got struct{ Key string }
			out := mustRun(t, "", roostBinary(t), append([]string{"explain", "-o", "json", "-c", config}, request...)...)
			if err := json.Unmarshal([]byte(out), &got); err != nil {
				t.Fatal(err)
			}
			if want := rows[policy][i]; !regexp.MustCompile("^" + want + "$").MatchString(got.Key) {
				t.Errorf("roost explain %q with the row for %s: key = %q, want %q", request, policy, got.Key, want)
			}
		}
		delete(rows, policy)
	}
	for policy := range rows {
		t.Errorf("%s has no row for SGLang's %s", switchingPage, policy)
	}
}
