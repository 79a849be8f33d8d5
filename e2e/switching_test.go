package e2e

import (
	"crypto/md5"
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

func TestSwitchingInStepsMovesEachKeyOnce(t *testing.T) {
	t.Parallel()
	nodes := echoes(t, 2)
	b := serveConfig(t, 1, "admin: { listen: ADMIN }\n"+switchingRecipe(t, "Caches", "yaml",
		`"127.0.0.1:8080"`, `"127.0.0.1:0", debug_header: true`, "10.0.0.11:80", nodes[0], "10.0.0.12:80", nodes[1]))
	for name, directive := range map[string]string{"nginx": "hash $request_uri", "haproxy": "balance uri whole"} {
		t.Run(name, func(t *testing.T) {
			const keys = 600
			client := newClient(t, false)
			shifted := map[int]string{}
			for _, percent := range []int{10, 50, 100} {
				front := switchingRecipe(t, "Caches", name, "127.0.0.1:8080", b.addr, " 10", fmt.Sprint(" ", percent))
				addr := startOldProxy(t, name, front, directive, nodes...)
				for key := range keys {
					node := responseVia(t, client, fmt.Sprintf("http://%s/map?tile=%d", addr, key)).Header.Get("Roost-Node")
					if before, ok := shifted[key]; ok && node != before {
						t.Fatalf("at %d%%, key %d has Roost-Node %q, want %q as in the last step", percent, key, node, before)
					}
					if node != "" {
						shifted[key] = node
					}
				}
				if got := 100 * len(shifted) / keys; got < percent-8 || got > percent+8 || (percent == 100 && got != 100) {
					t.Errorf("Roost got %d%% of the keys, want about %d%%", got, percent)
				}
			}
		})
	}
}

func TestSwitchingWithPinsKeepsSessions(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, program, directive, option string }{
		{"haproxy", "haproxy", "balance roundrobin\ncookie SRV insert indirect nocache", " cookie "},
		{"haproxy with dates", "haproxy", "balance roundrobin\ncookie SRV insert indirect nocache maxidle 30m maxlife 8h", " cookie "},
		{"nginx with routes", "nginx-mainline", "sticky cookie SRV", " route="},
		{"nginx with hashes", "nginx-mainline", "sticky cookie SRV", ""},
		{"traefik", "traefik", "sticky: { cookie: { name: SRV } }", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			nodes := []string{porttest.Free(t), newNode(t, echo("n2"))}
			first := startProcess(t, "n1", nodes[0])
			values := []string{"s1", "s2"}
			var servers []string
			for i, node := range nodes {
				switch {
				case c.program == "traefik":
					values[i] = fmt.Sprintf("%.8x", sha256.Sum256([]byte("http://"+node)))
				case c.option == "":
					values[i] = fmt.Sprintf("%x", md5.Sum([]byte(node)))
				default:
					node += c.option + values[i]
				}
				servers = append(servers, node)
			}
			client := newClient(t, false)
			nodeOf := func(addr, cookie string) string {
				return responseVia(t, client, "http://"+addr, "Cookie", cookie).Header.Get("Node")
			}
			visit := func(addr string) (node, cookie string) {
				h := responseVia(t, client, "http://"+addr).Header
				cookie, _, _ = strings.Cut(h.Get("Set-Cookie"), ";")
				return h.Get("Node"), cookie
			}
			old := startOldProxy(t, c.program, "", c.directive, servers...)
			b := serveConfig(t, 1, "admin: { listen: ADMIN }\n"+switchingRecipe(t, "Sessions", "yaml", "0.0.0.0:80", "127.0.0.1:0",
				"10.0.0.11:80", nodes[0], "10.0.0.12:80", nodes[1], "s1", values[0], "s2", values[1]))
			for range 10 {
				for _, issuer := range []string{old, b.addr} {
					want, cookie := visit(issuer)
					if issuer == old && !regexp.MustCompile("^SRV=("+strings.Join(values, "|")+`)(\|.+)?$`).MatchString(cookie) {
						t.Fatalf("the old proxy set the cookie %q, want one of the pinned values %q", cookie, values)
					}
					if got := nodeOf(b.addr, cookie); got != want {
						t.Fatalf("the session with the cookie %q reached %s, want %s", cookie, got, want)
					}
				}
			}
			if c.program != "haproxy" {
				return // the rest does not depend on the old proxy
			}
			first.kill()
			if got := nodeOf(b.addr, "SRV=s1"); got != "n2" {
				t.Errorf("a pinned session of a failed node reached %s, want n2", got)
			}
			startProcess(t, "n1", nodes[0])
			waittest.For(t, "the pinned session to return", func() bool { return nodeOf(b.addr, "SRV=s1") == "n1" })
			b.must(t, "nodes", "drain", "a")
			if got := nodeOf(b.addr, "SRV=s1"); got != "n2" {
				t.Errorf("a pinned session of a drained node reached %s, want n2", got)
			}
		})
	}
}
