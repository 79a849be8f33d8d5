package e2e

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
)

func TestWebPageShowsOverviewServicesAndDevices(t *testing.T) {
	c := startChromium(t)
	t.Run("overview and service", func(t *testing.T) { checkOverviewAndService(t, c) })
	t.Run("a thousand pools", func(t *testing.T) { checkThousandPools(t, c) })
	t.Run("device pool", func(t *testing.T) { checkDevicePool(t, c) })
	t.Run("announced service", func(t *testing.T) { checkAnnouncedService(t, c) })
}

func checkOverviewAndService(t *testing.T, c *chromium) {
	program(t, "python3")
	nodes := echoes(t, 3)
	authority := newCA(t)
	dir := shortDir(t)
	authority.dir = dir // the page shows the certificate's path
	cert := authority.issue(t, 2, "shop.example.com")
	script := filepath.Join(dir, "notes.sh")
	replaceFile(t, script, "echo '<img src=x> starting'; exec python3 -u -m http.server 3000")
	notes := porttest.Free(t)
	b := serveConfig(t, 2, fmt.Sprintf(`
admin: { listen: "ADMIN" }
listeners:
  web: { address: "127.0.0.1:0" }
  secure: { address: "127.0.0.1:0", tls: { certificates: [ { cert: %q, key: %q } ] } }
  notes: { address: %q, service: notes }
routes:
  - { name: search, match: { listener: web, path: /search }, pool: search }
  - { name: shop, key: "query:org", pool: shop }
pools:
  search: { nodes: [ %q, %q ] }
  shop: { keeps: sessions, nodes: [ %q, %q ] }
services:
  notes: { command: [ sh, %q ], working_dir: %q, port: 3000 }
`, cert.cert, cert.key, notes, nodes[0], porttest.Free(t), nodes[1], nodes[2], script, dir))
	t.Cleanup(func() { b.term(t) }) // a killed balancer would leave its supervisor running
	client := newClient(t, false)
	p := c.newPage(t).open(b.loginLink(t).URL)
	p.await(showsView + ` && location.hash == "#overview"`)
	p.awaitText("#certificateItems", `shop\.example\.com`)
	p.awaitText("#serviceItems", `notes[^]*stopped`)

	// Traffic arrives as rows of a change.
	for i := range 40 {
		get(t, client, b.url(fmt.Sprint("/?org=", i%8)))
		get(t, client, b.url("/search"))
	}
	p.awaitText("#poolItems", `search[^]*1 of 2 nodes healthy, 1\sproblem[^]*shop[^]*healthy\s+[1-9]`)

	p.click(`#serviceItems a`)
	p.awaitText("#noOutput", "nothing yet")
	get(t, client, "http://"+notes)
	p.awaitText("#figures", `Service notes\s+running[^]*Instances\s+1`)
	p.awaitText("#serviceFacts", `Last wake-up\s.*127\.0\.0\.1`)
	p.awaitText("#output", `^<img src=x> starting[^]*GET /`)
	p.await(`!document.querySelector("img")`)

	client.CloseIdleConnections()
	replaceFile(t, script, "echo 'cannot open notes.db: permission denied' >&2; exit 1")
	b.must(t, "services", "stop", "notes")
	b.roost(t, "services", "wake", "notes")
	p.awaitText("#headline", "Service notes refuses clients")
	p.awaitText("#output", "permission denied")
	p.awaitText("#problems", `^Error\s+Began \d+ s ago\. Read its output[^]*Warning\s+Node .* in pool search is unhealthy`)
	p.awaitText("#events", "exited with status 1")
	p.checkLooks("service")

	p.eval(`history.back()`, nil)
	p.awaitText("#serviceItems", "refusing clients")
	p.awaitText("#listenerItems", `refusing clients\s`)
	p.checkLooks("overview")

	p.click(`#problems a[href="#pool=search"]`)
	p.awaitText("#states", "1 unhealthy")
	p.call("Page.reload", nil, nil)
	p.await(`performance.getEntriesByType("navigation")[0].type == "reload"`)
	p.awaitText("#states", "1 unhealthy")
	p.awaitText(".scale", `^100\s%\s+50\s%$`)
	p.emulate(360, "light").await(`[...document.querySelectorAll("#nodes .link")].every(name => name.offsetHeight < 30)`) // one line each

	p.eval(`location.hash = "service=missing"`, nil)
	p.awaitText("#toast", `no service "missing"`)
	p.awaitText("#poolItems", "shop")
}

func checkThousandPools(t *testing.T, c *chromium) {
	var pools strings.Builder
	node := echoes(t, 1)[0]
	for i := range 999 {
		fmt.Fprintf(&pools, "  p%03d: { nodes: [ %q ], health: { probe: none } }\n", i, node)
	}
	b := serveConfig(t, 1, `
admin: { listen: "ADMIN" }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { pool: p000 } ]
pools:
  p999: { nodes: [] }
`+pools.String())
	p := c.newPage(t).open(b.loginLink(t).URL)
	p.awaitText("#poolItems", `^Pools\s+1,000\s+1 with problems[^]*990 more`)
	p.awaitText("#poolItems tbody", `^p999\s+no nodes`)
	p.click("#poolItems button")
	p.awaitText("#poolItems", "800 more")
	p.await(`document.querySelectorAll("*").length < 2500`)
	p.find("p777")
	p.await(`location.hash == "#pool=p777"`)
	p.awaitText("#nodes", node)
	p.awaitText("#headline", "Pool p999 has no nodes")
	p.click("#overview")
	p.awaitText("#poolItems", `^Pools\s+1 of 1,000`)
}

func checkDevicePool(t *testing.T, c *chromium) {
	var brokers []string
	for i := range 4 {
		ln := listenOn(t, "127.0.0.1:0")
		brokers = append(brokers, fmt.Sprintf(`"broker-%d=%s"`, i+1, ln.Addr()))
		go discardConnections(ln)
	}
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: "ADMIN" }
listeners: { meters: { address: "127.0.0.1:0", protocol: tcp } }
routes: [ { key: 'bytes_until:\n', pool: meters } ]
pools: { meters: { nodes: [ %s ], keeps: rooms, moves: { rate: 500/s } } }
`, strings.Join(brokers, ", ")))
	p := c.newPage(t).open(b.loginLink(t).URL)
	p.awaitText("#noGroups", "No group")
	for i, size := range []int{120, 60, 45, 40, 30, 25, 20, 18, 12, 12, 6, 6, 6} {
		for range size {
			conn, err := net.Dial("tcp", b.addr)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { conn.Close() })
			fmt.Fprintf(conn, "site-%d\n", i+1)
		}
	}
	p.awaitText("#figures", `^Connections\s+400\s+The fullest node[^]*Groups\s+13\s[^]*Split groups\s+0`)
	p.awaitText("#groups", `^site-1\s+broker-\d\s+120\s+site-2\s+broker-\d\s+60`)
	p.awaitText("#nodes", `broker-\d\s+healthy\s+\d{3}\s+120\s`)
	p.await(`(([a, b]) => Math.abs(a.offsetWidth - 2 * b.offsetWidth) <= 2)(document.querySelectorAll("#groups .size"))`)
	p.awaitColour("info", true)

	// At one move a second, a drain and a split group last until the test ends.
	file := b.cmd.Args[len(b.cmd.Args)-1]
	config, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	replaceFile(t, file, strings.Replace(string(config), "500/s", "1/s", 1))
	b.must(t, "reload")
	var owner string
	p.eval(`document.querySelector("#groups td").textContent`, &owner)
	b.must(t, "nodes", "drain", owner)
	p.awaitText("#progress", `Draining `+owner+`: \d+ of \d+ connections left`)
	p.awaitText("#figures", `Split groups\s+[1-9]`)
	p.awaitText("#headline", "split group")
	p.awaitText("#groups", `^site-1\s+broker-\d, split`)
	p.awaitColour("warn", true)
	p.checkLooks("devices")
	p.press("ArrowRight", "Enter")
	p.awaitText("dialog", `^broker-1[^]*All connections\s+\d+, [^]*(\d+ groups?:|no groups)`)
}

// discardConnections reads from all connections of ln, until their peers close them.
func discardConnections(ln net.Listener) {
	for {
		conn, err := ln.Accept()
		if err != nil {
			return
		}
		go func() {
			defer conn.Close()
			io.Copy(io.Discard, conn)
		}()
	}
}

func checkAnnouncedService(t *testing.T, c *chromium) {
	m := newAnnouncedTo(t, "")
	startLocalAgent(t, "app1", m, "--name", "wiki", "--domains", "wiki.example.com", "--port", portIn(echoes(t, 1)[0]))
	awaitAnswer(t, clientOf(t, m.web, new(net.Dialer).DialContext), "wiki.example.com", http.StatusOK)
	p := c.newPage(t).open(m.loginLink(t).URL)
	p.awaitText("#origin", `^Announced for wiki\.example\.com by app1`)
	p.awaitText("#nodes", "agent app1")
	p.click("#overview")
	p.awaitText("#serviceItems", `wiki\.example\.com from app1`)
	p.awaitText("#memberItems", "app1")
}
