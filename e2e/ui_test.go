package e2e

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
)

const dialogClosed = `!document.querySelector("dialog").open`

// awaitQuestion waits for the preview of a change, with No as the default.
func (p *tab) awaitQuestion(pattern string) {
	p.t.Helper()
	p.awaitText("dialog", pattern+`[^]*Yes, `)
	p.await(`document.activeElement.textContent == "No"`)
}

// firstNumbers logs in by a link, and returns the milliseconds from the start of navigation to the first frame with numbers.
func (p *tab) firstNumbers(link string) (ms float64) {
	p.t.Helper()
	p.open("about:blank").open(link).awaitText("#hero", `\d`)
	p.eval(`new Promise(requestAnimationFrame).then(() => performance.now())`, &ms)
	return ms
}

func BenchmarkFirstNumbersOfThePage(b *testing.B) {
	benchmark(b, func(t testing.TB) {
		lb := serve(t, "--nodes", nodeList(echoes(t, 3)...))
		client := newClient(t, false)
		p := startChromium(t).newPage(t)
		for i := range 100 {
			get(t, client, lb.url(fmt.Sprint("/tenant-", i%10)))
		}
		measure(t, "first-numbers-ms", p.firstNumbers(lb.loginLink(t).URL), 2000)
	})
}

func TestWebPageShowsStateAndMakesChanges(t *testing.T) {
	c := startChromium(t)
	nodes := echoes(t, 3)
	doomed := startProcess(t, "n3", "127.0.0.1:0")
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: "ADMIN" }
listeners: { web: { address: "127.0.0.1:0" } }
routes:
  - { name: idle, match: { path: /idle }, pool: idle }
  - { name: web, key: "query:org", pool: web }
pools:
  idle: { nodes: [ %q ] }
  web: { keeps: cache, nodes: [ "n1=%s", "n2=%s", "n3=%s" ] }
`, nodes[2], nodes[0], nodes[1], doomed.addr))
	client := newClient(t, false)
	keys := []string{strings.Repeat("long", 40), "a%E2%80%AEb"}
	for i := range 8 {
		keys = append(keys, fmt.Sprint("tenant-", i))
	}
	b.must(t, "keys", "pin", "tenant-0", "n3", "--pool", "web")
	traffic := func(t *testing.T) {
		for i := range 10 * len(keys) {
			get(t, client, b.url("/?org="+keys[i%len(keys)]))
		}
	}
	logIn := func(t *testing.T, args ...string) *tab {
		traffic(t)
		p := c.newPage(t).open(b.loginLink(t, args...).URL)
		p.click(`#poolItems a[href="#pool=web"]`)
		p.awaitText("#nodes", "n1")
		return p
	}

	t.Run("first numbers", func(t *testing.T) {
		p := c.newPage(t).open("http://" + b.admin + "/ui")
		p.paste("wrong")
		p.press("Enter")
		p.awaitText("#loginError", "not this balancer's token")
		p.checkLooks("login")
		p = logIn(t)
		p.awaitText("#hero", `\d`) // BenchmarkFirstNumbersOfThePage checks the time
		p.awaitText("#work", "share of the time")
		p.awaitText("#origin", "Route web: key query:org")
		p.awaitText("#rateSpan", `^last \d+\ss,`)
		p.await(`(({x, width}) => x > 50 && Math.round(x + width) === 100)(document.getElementById("rateLine").lastChild.getBBox())`) // only the newest part of the chart
		p.awaitText("#unit", "^10 keys; a dot is a key")
		p.awaitText("#keys", `a\\u202eb`)
		p.awaitColour("home", true)
		p.awaitColour("moved", false)
		p.awaitColour("error", false)

		var faults []string
		p.eval(`Object.assign(document.getElementById("why").style, {color: "#555", marginTop: "-50px"})`, nil)
		p.eval(looksScript, &faults)
		if all := fmt.Sprint(faults); !strings.Contains(all, "contrast") || !strings.Contains(all, "overlaps") {
			t.Errorf("the layout check of a deliberately broken page found %s, want both weak contrast and an overlap", all)
		}
	})

	t.Run("a drain by keyboard", func(t *testing.T) {
		p := logIn(t)
		before := b.status(t).Revision
		p.press("ArrowRight", "ArrowRight")
		for _, no := range []string{"Enter", "Escape", "n"} {
			p.press("d")
			p.awaitQuestion(`Drain n2\?[^]*key`)
			p.press(no)
			p.await(dialogClosed)
		}
		p.press("y", "d")
		p.awaitQuestion("Drain n2")
		p.checkLooks("drain")
		p.eval(`document.activeElement.nextSibling.dispatchEvent(new MouseEvent("click", {detail: 2}))`, nil) // half a double click
		p.awaitQuestion("Drain n2")
		if b.status(t).Revision != before {
			t.Fatal("the revision changed although the drain was never confirmed")
		}
		b.must(t, "keys", "pin", "tenant-1", "n2", "--pool", "web")
		p.press("y")
		p.awaitQuestion("another change was made after the preview")
		if b.nodeStatus(t, "n2").AdminState == "draining" {
			t.Fatal("confirming an outdated preview drained n2, want a new preview first")
		}
		p.press("y")
		p.awaitText("#nodes", `n2\s+drained`)
		b.awaitNode(t, "n2", false)
		p.await(dialogClosed)
		p.press("u")
		p.awaitQuestion("Undrain n2")
		p.press("Tab", "Enter")
		p.awaitText("#states", "^3 healthy$")
	})

	t.Run("find, explain, pin and unpin", func(t *testing.T) {
		p := logIn(t)
		const key = "a&b=c #d/ü"
		pinTo := func(nodes string) {
			p.find(key)
			p.awaitText("dialog", "by its slot, ")
			p.press("p")
			p.paste(nodes)
			p.press("Enter")
		}
		pinTo("nowhere")
		p.awaitText("dialog", "Nothing was changed.*nowhere")
		p.press("Escape")
		pinTo("n2, n1")
		p.awaitQuestion("Pin " + key)
		p.press("y")
		p.await(dialogClosed)
		p.find(key)
		p.awaitText("dialog", `Home\s+n2, healthy\s+Next home\s+n1[^]*by a pin`)
		p.checkLooks("key")
		p.press("u")
		p.awaitQuestion("Unpin " + key)
		p.press("y")
		p.await(dialogClosed)
		p.find(key)
		p.awaitText("dialog", "by its slot, ")
	})

	t.Run("read-only", func(t *testing.T) {
		p := logIn(t, "--read-only")
		p.press("ArrowRight", "d")
		p.awaitText("#toast", "read-only")
		p.press("Enter")
		p.awaitText("dialog", nodes[0])
		p.await(`!/Drain|Pin\b/.test(document.body.innerText)`)
		p.press("Escape")
		var middle cdp
		p.eval(`(r => ({x: r.x + r.width/2, y: r.y + r.height/2, button: "left", clickCount: 1}))(document.querySelector("canvas").getBoundingClientRect())`, &middle)
		for _, middle["type"] = range []string{"mousePressed", "mouseReleased"} {
			p.call("Input.dispatchMouseEvent", middle, nil)
		}
		p.awaitText("dialog", nodes[1])
		p.press("Escape", "?")
		p.awaitText("dialog", "came home")
	})

	t.Run("a node fails", func(t *testing.T) {
		p := logIn(t)
		doomed.kill()
		traffic(t)
		b.awaitNode(t, "n3", false)
		traffic(t)
		p.awaitText("#headline", "n3 in pool web is unhealthy.*moved")
		p.awaitColour("moved", true)
		p.awaitColour("error", true)
		p.checkAccessibleStates(map[string]string{"n1": "healthy", "n2": "healthy", "n3": "unhealthy"})
		p.checkLooks("failed")
		p.press("o")
		p.await(`[...document.querySelectorAll("#nodes th")].map(e => e.innerText).join() == "n3"`)

		p.eval(`{ const next = requestAnimationFrame; window.requestAnimationFrame = f => (window.animated = true, next(f)); }`, nil)
		p.press("r")
		p.await(`window.animated`)
		p.call("Emulation.setEmulatedMedia", cdp{"features": []cdp{{"name": "prefers-reduced-motion", "value": "reduce"}}}, nil)
		p.press("r")
		p.eval(`window.animated = false`, nil)
		p.press("r")
		p.await(`!window.animated`)
		p.awaitText("#caption", "Replay.*n3 failed")

		p.eval(`document.getElementById("pool").focus()`, nil)
		p.press("ArrowUp")
		p.awaitText("#states", "^1 healthy$")
		p.awaitText("#otherPools", "1 other pool")
		p.press("Tab", "Enter")
		p.awaitText("#states", "1 unhealthy")
	})

	t.Run("seven tabs", func(t *testing.T) {
		first := logIn(t)
		for range 6 {
			c.newTab(t).open(b.loginLink(t).URL).await(showsView)
		}
		first.awaitText("#connection", "paused")
		first.call("Page.bringToFront", nil, nil)
		first.awaitText("#connection", "live")
		var token string
		first.eval(`sessionStorage.token`, &token)
		first.eval(`document.getElementById("logout").click()`, nil)
		first.await(showsLogin + ` && !sessionStorage.token && !document.getElementById("nodes").textContent.trim()`)
		var status int
		first.eval(fmt.Sprintf(`fetch("api/v1/session", { headers: { Authorization: %q } }).then(r => r.status)`, "Bearer "+token), &status)
		if token == "" || status != 401 {
			t.Errorf("the token %q gets status %d after the logout, want 401", token, status)
		}
	})

	t.Run("a balancer that hangs", func(t *testing.T) {
		p := logIn(t)
		b.signal(t, syscall.SIGSTOP)
		p.awaitText("#stale", "Not live.*These figures are from")
		p.checkLooks("stale")
		b.signal(t, syscall.SIGCONT)
		p.awaitText("#connection", "live")
		p.await(`document.getElementById("stale").hidden`)
	})

	t.Run("the pool is removed, and the next has no node yet", func(t *testing.T) {
		p := logIn(t)
		replaceFile(t, b.cmd.Args[len(b.cmd.Args)-1],
			fmt.Sprintf(`{ admin: { listen: %q }, listeners: { web: { address: "127.0.0.1:0" } }, pools: { new: { nodes: [] } } }`, b.admin))
		b.must(t, "reload")
		p.awaitText("#noNodes", "There are no nodes")
		p.press("ArrowRight", "d", "r")
		b.must(t, "nodes", "add", nodes[0])
		p.awaitText("#nodes", nodes[0])
	})
}
