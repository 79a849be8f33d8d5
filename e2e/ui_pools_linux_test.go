package e2e

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

func TestWebPageTellsTheTruthAboutPools(t *testing.T) {
	c := startChromium(t)
	t.Run("tenants", func(t *testing.T) { checkPoolOfData(t, c) })
	t.Run("a drain of rooms ends", func(t *testing.T) { checkDrainOfRooms(t, c) })
	t.Run("the filter, and a pool of a service", func(t *testing.T) { checkPoolOfService(t, c) })
	t.Run("two balancers, with TLS", func(t *testing.T) { checkClusterOverTLS(t, c) })
}

func checkPoolOfData(t *testing.T, c *chromium) {
	var failsChecks atomic.Bool
	second := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/healthz" && failsChecks.Load() {
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	m := newMember(t, "lb1", nodeList(echoes(t, 1)[0], second), freePorts(t, 3))
	log := filepath.Join(t.TempDir(), "access.log")
	m.gossip = ""
	m.setPool("keeps: data; tenants: tenants.csv; move_wait: 5m; hold_for: 0s; health: { probe: /healthz, interval: 200ms, slow_start: 0s }")
	m.more = fmt.Sprintf("routes: [ { key: \"path[0]\" } ]\nlog: { access: %q }", log)
	m.addLines(t, "acme,n1\nglobex,n1\ninitech,n2\n")
	boot(t, m)
	client := newClient(t, false)
	get(t, client, m.url("/acme"))
	p := c.newPage(t).open(m.loginLink(t).URL)
	p.awaitText("#headline", "^Each tenant is served by its own node")
	p.awaitText("#figures", `^Tenants\s+3\s+The tenants file lists 3 tenants, and all others are refused`)
	p.awaitText("#nodes", `^n1\s+healthy\s+2 listed[^]*n2\s+healthy\s+1 listed`)
	p.await(`!/came home|warm/i.test(document.body.innerText)`)

	m.addLines(t, "acme,held\n")
	p.awaitText("#held", `^acme on n1, for \d+ s`)
	p.awaitText("#headline", "^1 tenant is held")
	p.checkLooks("tenants")
	if out := m.must(t, "top"); !strings.Contains(out, "1 held: acme") || !strings.Contains(out, "TENANTS") || strings.Contains(out, "came home") {
		t.Errorf("roost top prints:\n%s\nwant the held tenant, and tenants in place of the hit rate", out)
	}
	p.find("acme")
	p.awaitText("dialog", `Warning: the tenant is held[^]*nowhere while it is held`)
	p.press("Escape")
	m.addLines(t, "acme,n1\n")

	failsChecks.Store(true)
	p.awaitText("#nodes", `n2\s+unhealthy.*its tenants are still sent to it`)
	get(t, client, m.url("/initech"))
	p.await(`!/refused/.test(["headline", "problems", "nodes"].map(id => document.getElementById(id).innerText).join())`)
	failsChecks.Store(false)
	p.awaitText("#states", "^2 healthy$")

	p.click(`button[aria-label="Drain n2"]`)
	p.awaitText("dialog", "have no other node")
	p.press("f")
	p.awaitQuestion("are refused until it is back")
	p.press("y")
	p.awaitText("#nodes", `n2\s+drained: its tenants are refused`)
	do(client, http.MethodGet, m.url("/initech"), nil)
	waittest.For(t, "the log names the shard of the refused tenant, and its state", func() bool {
		for line := range strings.Lines(readText(t, log)) {
			var entry struct{ Node, Reason, Cause string }
			if json.Unmarshal([]byte(line), &entry) == nil && entry.Reason == "owner_unreachable" {
				return entry.Node == "n2" && entry.Cause == "draining"
			}
		}
		return false
	})
}

func checkDrainOfRooms(t *testing.T, c *chromium) {
	ln := listenOn(t, "127.0.0.1:0")
	go discardConnections(ln)
	other := listenOn(t, "127.0.0.1:0")
	go discardConnections(other)
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: "ADMIN" }
listeners: { rooms: { address: "127.0.0.1:0", protocol: tcp } }
routes: [ { key: 'bytes_until:\n' } ]
pools: { rooms: { nodes: [ "a=%s" ], keeps: rooms, moves: { when: idle, remember: 1s } } }
`, ln.Addr()))
	conn, err := net.Dial("tcp", b.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintln(conn, "lobby")
	p := c.newPage(t).open(b.loginLink(t).URL)
	p.awaitText("#groups", "lobby")
	b.must(t, "nodes", "add", "b="+other.Addr().String(), "--wait")
	b.must(t, "nodes", "drain", "a")
	p.awaitText("#headline", "a began draining.*The drain waits for 1 key in use")
	conn.Close()
	b.must(t, "nodes", "drain", "a", "--wait")
	p.awaitText("#headline", `^a is drained\.`)
}

func checkPoolOfService(t *testing.T, c *chromium) {
	program(t, "python3")
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: "ADMIN" }
listeners: { web: { address: "127.0.0.1:0" } }
routes:
  - { name: first, match: { path: /a }, key: "header:X-Room", pool: lobby }
  - { name: second, match: { path: /b }, pool: room }
  - { name: third, match: { path: /c }, pool: notes }
  - { name: fourth, pool: site }
pools:
  lobby: { keeps: sessions, nodes: [ %[1]q ] }
  room: { nodes: [ %[1]q ] }
  notes: { service: notes }
  site: { service: notes }
services:
  notes: { command: [ python3, -m, http.server, "3000" ], working_dir: %q, port: 3000 }
`, echoes(t, 1)[0], shortDir(t)))
	t.Cleanup(func() { b.term(t) }) // a killed balancer would leave its supervisor running
	p := c.newPage(t).open(b.loginLink(t).URL)
	p.awaitText("#headline", `^No problems in 3 pools and 1 service\.`)
	p.awaitText("#poolItems", `^Pools\s+3\s[^]*site\s+service notes is stopped`)
	p.find("room")
	p.await(`location.hash == "#pool=room"`)

	p.eval(`location.hash = "pool=site"`, nil)
	get(t, newClient(t, false), b.url("/"))
	p.awaitText("#origin", "service notes, which is running")
	b.must(t, "services", "stop", "notes")
	p.awaitText("#headline", "^Service notes is stopped")
	p.awaitText("#nodes", `notes-1\s+asleep`)
	p.click("#servedBy")
	p.awaitText("#figures", `Service notes\s+stopped`)
}

func checkClusterOverTLS(t *testing.T, c *chromium) {
	authority := newCA(t)
	authority.dir = shortDir(t) // the page shows the certificate's path
	admin := authority.issue(t, 2, "127.0.0.1")
	site := authority.issue(t, 3, "shop.example.com")
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 2)...))[:2]
	for _, m := range ms {
		m.config = strings.Replace(memberConfig, "listeners:\n",
			fmt.Sprintf("listeners:\n  secure: { address: %q, tls: { certificates: [ { cert: %q, key: %q } ] } }\n", porttest.Free(t), site.cert, site.key), 1)
	}
	ms[0].config = strings.Replace(ms[0].config, `admin: { listen: "%s" }`, fmt.Sprintf(`admin: { listen: "%%s", tls: { cert: %q, key: %q } }`, admin.cert, admin.key), 1)
	boot(t, ms...)
	p := c.newPage(t)
	p.call("Security.setIgnoreCertificateErrors", cdp{"ignore": true}, nil) // the browser does not know the test's authority
	p.open(ms[0].loginLink(t).URL).await(showsView + ` && location.protocol == "https:"`)
	p.awaitText("#scope", "^lb1 only, 1 of 2 balancers")
	p.awaitText("#balancers", `lb1\s+this balancer[^]*lb2\s+in sync`)
	p.press("ArrowRight", "d")
	p.awaitQuestion("Drain n1")
	p.press("y")
	ms[1].awaitNode(t, "n1", false)

	p.click("#overview")
	p.awaitText("#certificateItems", `shop\.example\.com\s+expires in`)
	p.awaitText("#memberItems", `lb1[^]*this balancer[^]*lb2[^]*in sync`)
	p.checkLooks("cluster")
	ms[1].kill()
	p.awaitText("#memberItems", `^Members\s+2\s+1 with problems[^]*lb2[^]*unreachable`)
}
