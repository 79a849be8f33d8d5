package e2e

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"roost/internal/testkit/waittest"
)

func TestWebPageListsTheGroupsOfANode(t *testing.T) {
	c := startChromium(t)
	var nodes []string
	for _, name := range []string{"a", "b"} {
		ln := listenOn(t, "127.0.0.1:0")
		go discardConnections(ln)
		nodes = append(nodes, name+"="+ln.Addr().String())
	}
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: "ADMIN" }
listeners: { rooms: { address: "127.0.0.1:0", protocol: tcp } }
routes: [ { key: 'bytes_until:\n' } ]
pools: { rooms: { nodes: [ %q ], keeps: rooms, moves: when_required } }
`, nodes[0]))
	connect := func(key string) net.Conn {
		conn, err := net.Dial("tcp", b.addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		fmt.Fprintln(conn, key)
		return conn
	}
	awaitList := func(text string) {
		t.Helper()
		waittest.For(t, "the list has "+text, func() bool { return strings.Contains(b.must(t, "nodes", "groups", "a"), text) })
	}
	for _, key := range []string{"acme", "acme", "acme", "<i>x</i>\u202e", "<i>x</i>\u202e", "a-login-that-may-be-a-token"} {
		connect(key)
	}
	night := connect("night")
	awaitList("4 connected")
	night.Close()
	awaitList("3 connected, with 6 connections, and 1 sleeping")
	b.must(t, "nodes", "add", nodes[1], "--wait")

	p := c.newPage(t).open(b.loginLink(t).URL)
	p.awaitText("#groups", "acme")
	p.press("ArrowRight", "Enter")
	p.awaitText("dialog", `4 groups: 3 connected, 1 sleeping`)
	p.awaitText("#nodeGroups tbody", `^acme\s+3\s+<i>x</i>\\u202e\s+2\s+#[0-9a-f]{8}\s+1\s+night\s+sleeping`)
	p.checkLooks("node-groups")
	p.click("#nodeGroups tbody tr:last-child button")
	p.awaitText("dialog", `^night[^]*Home\s+a`)
	p.press("p")
	p.paste("b")
	p.press("Enter")
	p.awaitQuestion(`1 group moves: 1 sleeping[^]*Its state stays behind on a`)
	p.press("Escape")
	p.click(`button[aria-label="Drain a"]`)
	p.awaitQuestion(`4 groups move: 3 connected, with 6 connections, and 1 sleeping`)

	b.must(t, "nodes", "down", "b")
	for i := range 120 {
		connect(fmt.Sprint("site-", i))
	}
	awaitList("124 groups")
	p = c.newPage(t).open(b.loginLink(t, "--read-only").URL)
	p.awaitText("#nodes", "healthy")
	p.press("ArrowRight", "Enter")
	p.awaitText("dialog", `124 groups[^]*And 24 more`)
	p.checkLooks("many-node-groups")
}
