package explain_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/admin/explain"
	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/plan/control"
	"roost/internal/traffic/pick"
)

var update = flag.Bool("update", false, "rewrite golden files")

const file = `
listeners:
  web: { address: "127.0.0.1:0" }
routes:
  - { name: rooms, match: { path: "/rooms/{room}" }, key: [ "jwt:org.id", "{header:X-Org}/{room}" ], on_missing_key: reject, pool: fn }
  - { name: free, match: { path: "/free/{rest...}" }, key: none, pool: fn }
  - { name: calls, match: { path: "/r/{app}/{fn...}" }, key: "{app}/{fn}", pool: fn }
pools:
  fn:
    nodes: [ a=10.0.0.1:80, b=10.0.0.2:80, c=10.0.0.3:80 ]
    keeps: cache
    pins: { "billing/report": { nodes: [ c ] } }
`

func snapshot(t *testing.T) *core.Snapshot {
	t.Helper()
	cfg, diags := config.Parse("test.yaml", []byte(file))
	if diags.Failed() {
		var b bytes.Buffer
		diags.Text(&b)
		t.Fatalf("the configuration is rejected:\n%s", &b)
	}
	snap, err := control.Assemble(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return snap
}

// busy returns a snapshot in which node a has 30 requests in flight and node b is unhealthy.
func busy(t *testing.T) *core.Snapshot {
	snap := snapshot(t)
	p := &snap.Pools[0]
	p.Live.InFlight.Store(30)
	for i := range p.Nodes {
		n := &p.Nodes[i]
		n.Health = core.Healthy
		switch n.ID {
		case "a":
			n.Live.InFlight.Store(30)
		case "b":
			n.Health = core.Unhealthy
			n.EffectiveWeight = 0
			p.Liveness = &core.Liveness{Rev: 1, Dead: []uint64{1 << i}}
		}
	}
	p.Seal()
	return snap
}

func golden(t *testing.T, name string, got []byte) {
	t.Helper()
	path := "testdata/" + name + ".golden"
	if *update {
		if err := os.WriteFile(path, got, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%s: got\n%s\nwant\n%s", name, got, want)
	}
}

func TestExplanationsMatchGoldenFiles(t *testing.T) {
	for _, c := range []struct {
		name string
		q    api.Request
		live bool
	}{
		{"capture", api.Request{URL: "/r/app/hello"}, false},
		{"pin", api.Request{URL: "http://x/r/billing/report?x=1"}, false},
		{"template", api.Request{URL: "/rooms/7", Fields: []string{"x-org: acme"}}, false},
		{"unverified", api.Request{URL: "/rooms/7", Fields: []string{"Authorization: Bearer e30.eyJvcmciOnsiaWQiOiJhY21lIn19.x"}}, false},
		{"missing", api.Request{URL: "/rooms/7"}, false},
		{"no-route", api.Request{URL: "/elsewhere"}, false},
		{"no-key", api.Request{URL: "/free/x"}, false},
		{"live", api.Request{URL: "/r/app/hello"}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			snap := snapshot(t)
			var live *explain.Live
			if c.live {
				live = &explain.Live{}
				snap = busy(t)
			}
			a, err := explain.Explain(snap, c.q, live)
			if err != nil {
				t.Fatal(err)
			}
			var got bytes.Buffer
			explain.Text(&got, a)
			golden(t, c.name, got.Bytes())
		})
	}
}

func TestExplainLeavesSnapshotCountersUnchanged(t *testing.T) {
	snap := busy(t)
	p := &snap.Pools[0]
	for range 10 {
		if _, err := explain.Explain(snap, api.Request{URL: "/r/app/hello"}, &explain.Live{}); err != nil {
			t.Fatal(err)
		}
	}
	in := p.Live.InFlight.Load()
	for i := range p.Nodes {
		in += p.Nodes[i].Live.InFlight.Load()
	}
	if in != 60 || p.Live.Budget.Tenths.Load() != 0 || p.Live.Spills.Load() != 0 {
		t.Errorf("after Explain: %d in flight, budget %d, %d spills; want the unchanged 60, 0 and 0", in, p.Live.Budget.Tenths.Load(), p.Live.Spills.Load())
	}
}

func TestInvalidRequestErrorNamesThePart(t *testing.T) {
	snap := snapshot(t)
	snap.Listeners = slices.Insert(snap.Listeners, 0, core.ListenerView{}, core.ListenerView{Name: "old", Retired: true})
	for _, c := range []struct {
		q    api.Request
		want string
	}{
		{api.Request{URL: "no-slash"}, "expected http://host/path or /path"},
		{api.Request{URL: "http://[::1/"}, "invalid URL"},
		{api.Request{URL: "mailto:x@y"}, "expected http://host/path or /path"},
		{api.Request{URL: "/x", Fields: []string{"no colon"}}, "Name: value"},
		{api.Request{URL: "/x", Listener: "nope"}, `no listener "nope"; available: web`},
		{api.Request{URL: "/x", Listener: "old"}, `no listener "old"; available: web`},
		{api.Request{URL: "/x", Client: "nobody"}, `"nobody" is not an IP address`},
	} {
		_, err := explain.Explain(snap, c.q, nil)
		var refused *core.ChangeError
		if !errors.As(err, &refused) || refused.Code != core.CodeBadChange || !strings.Contains(refused.Text, c.want) {
			t.Errorf("Explain(%+v) = %v, want a %s error with %q", c.q, err, core.CodeBadChange, c.want)
		}
	}
	if a, err := explain.Explain(snap, api.Request{URL: "/r/app/hello"}, nil); err != nil || a.Listener != "web" {
		t.Errorf("Explain without a listener = %+v, %v; want web, the first listener in use", a, err)
	}
}

func TestKeyPlacementMatchesTable(t *testing.T) {
	for name, snap := range map[string]*core.Snapshot{"key-idle": snapshot(t), "key-dead": busy(t)} {
		var got bytes.Buffer
		e := json.NewEncoder(&got)
		e.SetIndent("", "  ")
		for _, key := range []string{"app/hello", "billing/report", ""} {
			a, err := explain.Key(snap, "fn", key)
			if err != nil {
				t.Fatal(err)
			}
			if len(a.Homes)+len(a.Next) > len(snap.Pools[0].Nodes) {
				t.Errorf("key %q: a node appears twice in the homes %v and successors %v", key, a.Homes, a.Next)
			}
			e.Encode(a)
		}
		golden(t, name, got.Bytes())
	}
}

func TestHotKeyIsExplainedWithItsHomesAndLimits(t *testing.T) {
	snap := snapshot(t)
	p := &snap.Pools[0]
	for range 5 {
		pick.Begin(p, &core.Key{Bytes: []byte("app/hello")}, &pick.Request{}, 0, 0)
	}
	p.Live.PeerInFlight.Store(2500)
	p.Nodes[0].Live.PeerInFlight.Store(2500)
	p.Nodes[0].Live.Overloaded.Store(true)
	var got bytes.Buffer
	for range 2 { // the first call must not affect the second
		a, err := explain.Explain(snap, api.Request{URL: "/r/app/hello"}, &explain.Live{})
		if err != nil {
			t.Fatal(err)
		}
		got.Reset()
		explain.Text(&got, a)
		golden(t, "hot", got.Bytes())
	}
	want := api.Spread{Homes: 2, Hot: true, Reason: "in_flight", Text: "the key has many requests in flight"}
	if k, err := explain.Key(snap, "fn", "app/hello"); err != nil || k.Spread != want {
		t.Errorf("Key of a hot key: spread %+v, error %v; want %+v", k.Spread, err, want)
	}
}

func TestKeyThatIsTriedElsewhereHasANote(t *testing.T) {
	snap := snapshot(t)
	p := &snap.Pools[0]
	k := p.Table.Hash.Sum([]byte("app/hello"))
	w := p.Table.Walk(k)
	home, _ := w.Next()
	p.Nodes[home].Avoids[0] = keyload.Tag(k)
	a, err := explain.Explain(snap, api.Request{URL: "/r/app/hello"}, &explain.Live{})
	if err != nil {
		t.Fatal(err)
	}
	var got bytes.Buffer
	explain.Text(&got, a)
	if want := "has failed at " + string(p.Nodes[home].ID); !strings.Contains(got.String(), want) || strings.Contains(got.String(), "100 %") {
		t.Errorf("explanation:\n%s\nwant the note %q, and none about a share", &got, want)
	}
}

func TestLongKeyIsTruncatedAsInRoutes(t *testing.T) {
	snap := snapshot(t)
	key := strings.Repeat("k", core.MaxKey)
	want, err := explain.Key(snap, "fn", key)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := explain.Key(snap, "fn", key+"more"); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("Key of an overlong key: hash %s, error %v; want the result for the truncated key, with hash %s", got.Hash, err, want.Hash)
	}
}

func TestTableSummaryIsConsistent(t *testing.T) {
	snap := snapshot(t)
	short, err := explain.Table(snap, "fn", false)
	if err != nil {
		t.Fatal(err)
	}
	whole, err := explain.Table(snap, "fn", true)
	if err != nil {
		t.Fatal(err)
	}
	if short.Rows != nil || len(whole.Rows) != short.Slots {
		t.Errorf("Table returned %d rows without the rows option and %d with it, want 0 and %d", len(short.Rows), len(whole.Rows), short.Slots)
	}
	first := map[core.NodeID]int{}
	for slot, row := range whole.Rows {
		first[row[0]]++
		if len(row) != whole.Homes {
			t.Fatalf("slot %d has the homes %v, want %d homes", slot, row, whole.Homes)
		}
	}
	for _, s := range whole.Shares {
		if first[s.Node] != s.Slots || s.Weight != 1 || s.Closed {
			t.Errorf("share = %+v, want an open node with weight 1 and %d slots", s, first[s.Node])
		}
	}
	want := api.Pin{Key: "billing/report", Nodes: []core.NodeID{"c"}}
	if len(whole.Pins) != 1 || whole.Pins[0].Key != want.Key || !slices.Equal(whole.Pins[0].Nodes, want.Nodes) {
		t.Errorf("the table's pins = %+v, want only %+v", whole.Pins, want)
	}
}

func TestUnknownPoolIsRejected(t *testing.T) {
	_, noKey := explain.Key(snapshot(t), "nope", "k")
	_, noTable := explain.Table(snapshot(t), "nope", false)
	for _, err := range []error{noKey, noTable} {
		var refused *core.ChangeError
		if !errors.As(err, &refused) || refused.Code != core.CodeNoPool {
			t.Errorf("Key or Table of an unknown pool = %v, want the code %s", err, core.CodeNoPool)
		}
	}
}

func TestExplainReportsRelayedNode(t *testing.T) {
	snap := snapshot(t)
	for i := range snap.Pools[0].Nodes {
		n := &snap.Pools[0].Nodes[i]
		n.Via = &core.RelayPath{Member: "lb2", Pool: "fn", Node: n.ID}
	}
	a, err := explain.Explain(snap, api.Request{URL: "http://x/r/app/hello"}, &explain.Live{})
	if err != nil || a.Via != "lb2" || !strings.Contains(strings.Join(a.Notes, "\n"), "is relayed through lb2") {
		t.Errorf("Explain = %+v, %v; want Via lb2 and a note on the relay", a, err)
	}
}
