package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func TestUpgradeAsksForKeepsAndThenMovesNoSession(t *testing.T) {
	t.Parallel()
	for _, balancers := range []int{1, 3} {
		nodes := echoes(t, 4)
		ms := newMembers(t, "sqlite", nodeList(nodes[:3]...))[:balancers]
		for _, m := range ms {
			if balancers == 1 {
				m.gossip = ""
			}
			m.more = `routes: [ { key: "header:X-User" } ]`
			m.bin = filepath.Join(shortDir(t), "roost")
			install(t, releasedBinary(t), m.bin)
		}
		settle := func() {
			if balancers > 1 {
				agree(t, ms)
			}
		}
		boot(t, ms...)
		settle()
		client := newClient(t, false)
		var homes [60]string
		visitAll := func(when string) {
			t.Helper()
			for _, m := range ms {
				for user, home := range homes {
					node := responseVia(t, client, m.url("/"), "X-User", fmt.Sprint("user", user)).Header.Get("Node")
					if home != "" && node != home {
						t.Fatalf("%d balancers, %s: %s sent user %d to %s, want %s", balancers, when, m.name, user, node, home)
					}
					homes[user] = node
				}
			}
			client.CloseIdleConnections() // so that a replaced process ends
		}
		visitAll("at first")
		ms[0].must(t, "nodes", "add", "n4="+nodes[3], "--wait") // only the memory now has the nodes of some sessions
		settle()
		visitAll("after a join")

		for _, m := range ms {
			install(t, roostBinary(t), m.bin)
			if _, out, code := m.roost(t, "upgrade"); code == 0 || !strings.Contains(out, "keeps: sessions") {
				t.Fatalf("roost upgrade without the edit exits with %d, want a refusal that offers keeps: sessions:\n%s", code, out)
			}
			visitAll("after a refused upgrade")
			m.setPool("health: { probe: /healthz }; keeps: sessions")
			m.write(t)
			m.upgrade(t)
			settle()
			visitAll("after the upgrade of " + m.name)
		}
	}
}
