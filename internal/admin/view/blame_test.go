package view

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/traffic/observe/hitrate"
)

func TestFailingKeyIsNamedInsteadOfItsNode(t *testing.T) {
	for _, c := range []struct {
		show             core.ShowKeys
		secret, isolated bool
		want             string
	}{
		{core.ShowKeysAuto, false, true, `Key "/crash\n" in pool p0 fails 100 % of its requests, mostly with a 5xx status, on n1, while other keys succeed there.`},
		{core.ShowKeysAuto, false, false, `most of them with the key "/crash\n" at n1.`},
		{core.ShowKeysAll, true, true, `Key "/crash\n" in`},
		{core.ShowKeysAuto, true, true, "Key #00000007 in"},
		{core.ShowKeysNone, false, true, "Key #00000007 in"},
	} {
		inWorld(t, 1, 3, func(t *testing.T, w *world) {
			w.settings.ShowKeys = c.show
			w.serve(0, 1, 100, 20, time.Millisecond)
			w.keys.failing = []hitrate.FailingKey{{BusyKey: hitrate.BusyKey{Hash: 7 << 32, Name: "/crash\n", Secret: c.secret},
				Requests: 20, Errors: 20, ErrorShare: 1, Nodes: []core.NodeID{"n1"}, Isolated: c.isolated}}
			for _, got := range []string{fmt.Sprint(w.described().Problems), w.look("p0").Headline.Text} {
				if !strings.Contains(got, c.want) || strings.Contains(got, "nodes drain") || strings.Contains(got, "crash") != strings.Contains(c.want, "crash") {
					t.Errorf("%+v: got %s; want the text, no hidden key and no advice to drain", c, got)
				}
			}
		})
	}
}

func TestSuspectNodeIsShownWithEvidence(t *testing.T) {
	for keeps, fix := range map[string]string{"cache": "25 % of its keys", "sessions": "25 % of its share of new ones", "rooms": "keys stay"} {
		inWorld(t, 1, 3, func(t *testing.T, w *world) {
			w.status.Pools[0].Keeps = keeps
			n := &w.status.Pools[0].Nodes[1]
			n.Suspicion = "its keys were slow"
			n.Weight = 2
			n.Effective = 0.5
			v := w.look("p0")
			if want := "Node n1 in pool p0 is suspect: its keys were slow."; v.Headline.Text != want || !strings.Contains(v.Problems[0].Fix, fix) {
				t.Errorf("keeps %s: problems = %+v, want %q and %q", keeps, v.Problems, want, fix)
			}
			if got := v.Nodes[1]; got.State != api.StateSuspect || got.Reason != n.Suspicion {
				t.Errorf("node = %+v, want it suspect with the evidence", got)
			}
		})
	}
}

func TestEachLatencyOmitsIdleNodes(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		w.serve(0, 0, 10, 0, time.Second)
		w.pass(20, func() { w.serve(0, 1, 10, 0, time.Second) })
		got := map[core.NodeID]float64{}
		w.EachLatency(func(_ core.PoolID, node core.NodeID, p50, _ float64) { got[node] = p50 })
		if len(got) != 1 || got["n1"] < 0.8 || got["n1"] > 1.1 {
			t.Errorf("medians = %v, want only n1, with about 1 s", got)
		}
	})
}
