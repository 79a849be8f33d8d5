package e2e

import (
	"fmt"
	"testing"
)

func TestWebPageShowsTheSessionsOfADrain(t *testing.T) {
	nodes := echoes(t, 2)
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: "ADMIN" }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: "cookie:lb", on_missing_key: set_cookie } ]
pools: { web: { nodes: [ "n1=%s" ] } }
`, nodes[0]))
	client := newClient(t, false)
	for range 3 {
		get(t, client, b.url("/"))
	}
	b.must(t, "nodes", "add", "n2="+nodes[1])
	b.must(t, "nodes", "drain", "n1")
	p := startChromium(t).newPage(t).open(b.loginLink(t).URL)
	p.awaitText("#keeps", "keeps: sessions")
	p.awaitText("#headline", "The drain waits for 3 sessions")
	p.awaitText("#nodes", "waits for 3 sessions")
}
