package e2e

import (
	"bytes"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

func TestPurgeReachesAllNodesOfACache(t *testing.T) {
	t.Parallel()
	var reached atomic.Int64
	cache := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		reached.Add(1)
		if r.URL.Path == "/forbidden" {
			w.WriteHeader(http.StatusMethodNotAllowed)
		}
	})
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { match: { path: /one }, send_to: one }, { name: rest } ]
pools: { caches: { nodes: %q } }
`, nodeList(newNode(t, cache), newNode(t, cache), newNode(t, cache))))
	client := newClient(t, false)
	for _, c := range []struct {
		method, path string
		status       int
		nodes        int64
	}{
		{"PURGE", "/page", 200, 3},
		{"BAN", "/page", 200, 3},
		{"GET", "/page", 200, 1},
		{"PURGE", "/one", 200, 1},
		{"PURGE", "/forbidden", 405, 3},
	} {
		resp, _, err := do(client, c.method, b.url(c.path), nil)
		if err != nil {
			t.Fatal(err)
		}
		if nodes := reached.Swap(0); resp.StatusCode != c.status || nodes != c.nodes {
			t.Errorf("%s %s = %d from %d nodes, want %d from %d", c.method, c.path, resp.StatusCode, nodes, c.status, c.nodes)
		}
	}
}

func TestSessionWhoseKeyCannotBeReadIsRefused(t *testing.T) {
	t.Parallel()
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: "json:id" } ]
pools: { app: { keeps: sessions, nodes: %q } }
`, nodeList(echoes(t, 2)...)))
	client := newClient(t, false)
	for _, c := range []struct {
		contentType, encoding, body string
		want                        int
	}{
		{"", "identity", `{"id":"a"}`, 200},
		{"", "identity", `{"other":"a"}`, 200},
		{"", "gzip", "\x1f\x8b", 415},
		{"application/vnd.api+JSON", "gzip", "\x1f\x8b", 415},
		{"application/json; charset=utf-16le", "", "{\x00}\x00", 415},
		{"", "identity", `{"data":"` + strings.Repeat("x", 32<<20) + `","id":"a"}`, 413},

		// These bodies cannot hide a key.
		{"application/json; charset=windows-1252", "", `{"other":"a"}`, 200},
		{"text/csv; charset=windows-1252", "", "a,b", 200},
		{"text/csv; name=a.json", "gzip", "\x1f\x8b", 200},
		{"image/png; charset=binary", "", "\x89PNG", 200},
		{"", "aws-chunked", "0\r\n\r\n", 200},
		{"application/json", "", `["` + strings.Repeat("x", 32<<20) + `"]`, 200},
	} {
		req, _ := http.NewRequest(http.MethodPost, b.url("/"), bytes.NewBufferString(c.body))
		req.Header.Set("Content-Type", c.contentType)
		req.Header.Set("Content-Encoding", c.encoding)
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != c.want {
			t.Errorf("POST of %d bytes with the type %q and the encoding %q = %d, want %d", len(c.body), c.contentType, c.encoding, resp.StatusCode, c.want)
		}
	}
}

func TestUpgradeWithoutStoredTablesKeepsThePlacement(t *testing.T) {
	t.Parallel()
	for _, first := range []string{releasedBinary(t), roostBinary(t)} {
		m := newMembers(t, "memory", nodeList(echoes(t, 3)...))[0]
		m.gossip = ""
		m.bin = filepath.Join(shortDir(t), "roost")
		install(t, first, m.bin)
		m.config = strings.Replace(memberConfig, "health: { probe: /healthz }", "keeps: sessions\n    remember: off", 1)
		m.more = "routes: [ { key: path } ]"
		boot(t, m)
		was := m.places(t)
		install(t, roostBinary(t), m.bin)
		m.upgrade(t)
		stayed(t, was, "", m)
	}
}
