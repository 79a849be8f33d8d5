package view

import (
	"fmt"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/traffic/observe/hitrate"
)

func TestHeadlines(t *testing.T) {
	serve := func(w *world) { w.serve(0, 0, 100, 0, 1) }
	kill := func(w *world, pool int, nodes ...int) {
		for _, n := range nodes {
			w.pass(1)
			w.judge(pool, n, core.Unhealthy, "refused")
		}
	}
	fail := func(w *world) { serve(w); kill(w, 0, 1); w.move(hitrate.Failed, "n1", 617, "n0", "n2") }
	const failed, healthy = "warn: Node n1 in pool p0 is unhealthy: refused.", " All 3 nodes are healthy."
	for _, c := range []struct {
		want string
		do   func(*world)
	}{
		{"info: No requests yet." + healthy, func(*world) {}},
		{"info: No requests yet. No node has failed.", func(w *world) { w.judge(0, 0, core.Checking, "") }},
		{"info: No requests in the last ten seconds." + healthy, func(w *world) { serve(w); w.pass(5) }},
		{"info: 9 connections open, none new in the last ten seconds." + healthy, func(w *world) { w.status.Pools[0].Nodes[0].Connections = 9 }},
		{"info: Requests have no key, so they have no home; 'roost explain' shows why." + healthy, serve},
		{"info: No repeated keys in the last ten seconds, so affinity is not measured." + healthy, func(w *world) { serve(w); w.keys.report.Keys = 100 }},
		{"info: Requests reach the nodes where their keys are warm." + healthy, func(w *world) { serve(w); w.keys.counts.Home = 50 }},
		{"info: n1 returned 7 s ago. 1 key moved back.", func(w *world) { w.move(hitrate.Returned, "n1", 1, "n1") }},
		{"info: Only about 66.7 % of the requests came home; most others did not because their homes were busy.",
			func(w *world) { serve(w); w.keys.counts = hitrate.Counts{Home: 2, Busy: 1, Sampled: true} }},
		{failed + " 1,234 keys moved to 2 other nodes; all others stayed.", fail},
		{failed + " 1,234 keys moved to 2 other nodes.", func(w *world) { fail(w); w.move(hitrate.Pinned, "", 1, "n0") }},
		{failed + " 1,234 of 2,000 keys moved to 2 other nodes so far; other nodes kept their keys.", func(w *world) { fail(w); w.keys.report.Nodes[1].Left = 2000 }},
		{failed + " About 1,200 keys moved to other nodes; no other keys moved in the sample.", func(w *world) { fail(w); w.keys.counts.Sampled = true }},
		{failed, func(w *world) { fail(w); w.move(hitrate.Returned, "n1", 1234, "n1"); kill(w, 0, 1) }},
		{"error: Pool p1 has no healthy node; the last to fail was n2: refused.", func(w *world) { kill(w, 1, 0, 1, 2); kill(w, 0, 1) }},
		{"warn: Node n2 in pool p0 is unhealthy: refused. 2 of 3 nodes have failed. 1,617 keys moved to n0; all others stayed.",
			func(w *world) { fail(w); kill(w, 0, 2); w.move(hitrate.Failed, "n2", 1000, "n0") }},
		{"warn: Node n2 in pool p0 is degraded: slow.", func(w *world) { w.judge(0, 2, core.Degraded, "slow"); kill(w, 1, 0) }},
		{"info: n0 is drained.", func(w *world) {
			w.status.Pools[0].Nodes[0].AdminState = "draining"
			w.status.Pools[0].Nodes[0].Held = &core.Held{Since: time.Now()}
		}},
		{"info: n0 began draining 7 s ago. The drain waits for 2 requests. 5 keys moved to n2; all others stayed.", func(w *world) {
			w.pass(100)
			w.status.Pools[0].Nodes[0].InFlight = 2
			w.status.Pools[0].Nodes[0].AdminState = "draining"
			w.status.Pools[0].Nodes[0].Held = &core.Held{Since: time.Now()}
			w.move(hitrate.Drained, "n0", 5, "n2")
		}},
		{"info: n0 began draining 7 s ago. The drain waits for 12 sessions.", func(w *world) {
			w.pass(100)
			n := &w.status.Pools[0].Nodes[0]
			n.AdminState = "draining"
			n.Held = &core.Held{Since: time.Now()}
			n.Sessions = 12
			w.move(hitrate.Drained, "n0", 5, "n2")
		}},
		{"warn: Node n0 in pool p1 is unhealthy: refused.", func(w *world) { kill(w, 1, 0) }},
		{"warn: The reload triggered by file failed, so the previous configuration is in use.",
			func(w *world) {
				w.status.Reload = core.ReloadStatus{At: time.Now(), By: "file", Errors: []core.Mistake{{Message: "no such setting"}}}
			}},
		{"error: In pool p0, 60 % of the requests fail, most of them at n2.", func(w *world) { kill(w, 0, 1); w.serve(0, 2, 10, 6, 1) }},
		{"error: Pool p0 has no healthy node; the last to fail was n1: refused.", func(w *world) { kill(w, 0, 0, 2, 1) }},
		{"error: Pool p0 has no nodes, so its clients are refused.", func(w *world) { w.status.Pools[0].Nodes = nil }},
	} {
		inWorld(t, 2, 3, func(t *testing.T, w *world) {
			c.do(w)
			w.pass(7)
			if h := w.look("p0").Headline; h.Level+": "+h.Text != c.want || h.Short == "" || len(h.Short) > len(h.Text) {
				t.Errorf("headline, which must also have a short form:\n got %+v\nwant %s", h, c.want)
			}
		})
	}
}

func TestKeysAreMasked(t *testing.T) {
	const hash = "#0123abcd"
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		for key, byShowKeys := range map[hitrate.BusyKey][3]string{
			{Name: "<img src=x>"}:                  {"<img src=x>", "<img src=x>", hash},
			{Name: "sid", Secret: true}:            {hash, "sid", hash},
			{Name: "sid", Secret: true, Cut: true}: {hash, "sid…", hash},
			{Name: "a\xe2\x82", Cut: true}:         {"a…", "a…", hash},
			{Name: "a\xff"}:                        {hash, hash, hash},
			{Name: "\xff", Cut: true}:              {hash, hash, hash},
		} {
			for show, want := range byShowKeys {
				key.Hash = 0x0123abcd << 32
				w.keys.report.Busiest = []hitrate.BusyKey{key}
				w.settings.ShowKeys = core.ShowKeys(show)
				if got := w.look("").Keys[0]; got.Key != want || got.Masked != (want != key.Name) {
					t.Errorf("key %+v with show_keys %d is shown as %+v, want %q", key, show, got, want)
				}
			}
		}
	})
}

func TestHomesSkipNodesWithoutWeight(t *testing.T) {
	inWorld(t, 1, 4, func(t *testing.T, w *world) {
		for i, want := range []string{"[n0 n1]", "[n1]", "[n2]", "[n3]", "[]"} {
			if got := fmt.Sprint(homes(w.pool(0), &hitrate.BusyKey{Hash: 1}, 0)); got != want {
				t.Errorf("homes after %d nodes lost their weight = %s, want %s", i, got, want)
			}
			w.pool(0).Nodes[i%4].EffectiveWeight = 0
			w.pool(0).Seal()
		}
	})
}

func TestEventsAreFormattedAsOneLine(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		for _, c := range [][3]string{
			{"node is unhealthy", `{"pool":"p0","node":"probe-1","address":"a:1","health":"unhealthy","was_health":"healthy","reason":"connect: connection refused"}`, "probe-1 is unhealthy: connection refused"},
			{"new table", `{"pool":"p1","epoch":"1.1.1","nodes":3}`, "pool p1: new table (nodes 3)"},
			{"changed by an operator", `{"what":"unpin key \"sid\"","revision":2}`, "changed by an operator: unpin a key"},
			{"unused", `{"note":"the pin of key \"sid\" lacks \"n9\""}`, `unused: the pin of a key lacks "n9"`},
			{"refused", `{"error":"open \"a.yaml\""}`, `refused: open "a.yaml"`},
		} {
			w.events = []api.Event{{Time: time.Now(), Message: c[0], Attrs: []byte(c[1])}}
			if got := w.look("").Events[0].Text; got != c[2] {
				t.Errorf("text of the event %q = %q, want %q", c[0], got, c[2])
			}
		}
	})
}

func TestClusterViewNamesItsScopeAndBalancers(t *testing.T) {
	scope, all := balancers(&core.MembersStatus{Self: "lb1", Leader: "lb2", Members: []core.MemberStatus{{ID: "a", Roles: "agent", Heard: true},
		{ID: "lb1", Roles: "balancer", Heard: true}, {ID: "lb2", Roles: "balancer", Heard: true}, {ID: "lb3"}}})
	if got := fmt.Sprint(scope, all); got != "lb1 only, 1 of 3 balancers[{lb1 this balancer} {lb2 in sync, leader} {lb3 unreachable}]" {
		t.Errorf("balancers = %s, want the scope \"lb1 only, 1 of 3 balancers\", lb1 as this balancer, lb2 as leader and lb3 unreachable", got)
	}
}
