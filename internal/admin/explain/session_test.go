package explain_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/admin/explain"
	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/plan/control"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/pick/sticky"
)

const sessionFile = `
listeners:
  web: { address: "127.0.0.1:0" }
routes:
  - { name: purge, match: { methods: PURGE }, send_to: all }
  - { name: app, match: { path: /app }, key: "cookie:sid" }
  - { name: own, key: "cookie:lb", on_missing_key: set_cookie, cookie: { domain: shop.test, max_age: 2h } }
pools:
  web: { nodes: [ a=10.0.0.1:80, b=10.0.0.2:80, c=10.0.0.3:80 ], limits: { in_flight: 100 } }
`

func sessionSnapshot(t *testing.T) (*core.Snapshot, *core.PoolView) {
	t.Helper()
	cfg, diags := config.Parse("test.yaml", []byte(sessionFile))
	if diags.Failed() {
		var report strings.Builder
		diags.Text(&report)
		t.Fatalf("the configuration is rejected:\n%s", &report)
	}
	snap, err := control.Assemble(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return snap, &snap.Pools[0]
}

func explainText(t *testing.T, snap *core.Snapshot, q api.Request) (*api.Explanation, string) {
	t.Helper()
	a, err := explain.Explain(snap, q, &explain.Live{})
	if err != nil {
		t.Fatal(err)
	}
	var text bytes.Buffer
	explain.Text(&text, a)
	return a, text.String()
}

// awayFromHome returns a key with the given suffix whose first home is not node.
func awayFromHome(p *core.PoolView, node core.NodeRef, prefix, suffix string) string {
	for i := 0; ; i++ {
		key := fmt.Sprintf("%s%016x%s", prefix, i, suffix)
		if p.Table.Row(p.Table.SlotOf(p.Table.Hash.Sum([]byte(key))))[0] != node {
			return key
		}
	}
}

func TestExplainAndWhereFindTheNodeOfASession(t *testing.T) {
	const b = 1
	drain := func(n *core.NodeView) {
		n.AdminState = core.AdminDraining
		n.EffectiveWeight = 0
	}
	for _, c := range []struct {
		name   string
		change func(*core.NodeView)
		idle   time.Duration
		stays  bool
		text   string
	}{
		{"healthy", func(*core.NodeView) {}, 0, true, "stays there however busy"},
		{"busy", func(n *core.NodeView) { n.Live.InFlight.Store(90) }, 0, true, "stays there however busy"},
		{"draining", drain, time.Minute, true, "is draining but keeps the session until it is unused for 30m"},
		{"draining and idle", drain, 40 * time.Minute, false, "is draining and the session is idle"},
		{"unhealthy", func(n *core.NodeView) { n.Health = core.Unhealthy }, 0, false, "is unhealthy, so the session goes to"},
		{"down", func(n *core.NodeView) { n.AdminState = core.AdminDown }, 0, false, "is down, so the session goes to"},
	} {
		for _, own := range []bool{true, false} {
			snap, p := sessionSnapshot(t)
			now := time.Now()
			key := awayFromHome(p, b, "", "")
			q := api.Request{URL: "/app", Fields: []string{"Cookie: sid=" + key}}
			if own {
				key = awayFromHome(p, b, fmt.Sprintf("%08x", now.Add(-c.idle).Unix()), fmt.Sprintf(".%012x", p.Nodes[b].Tag))
				q = api.Request{URL: "/", Fields: []string{"Cookie: lb=" + key}}
			}
			if !own || c.idle > 0 { // Roost's own cookie names its node; the binding only records idle time
				pick.Bind(p, p.Table.Hash.Sum([]byte(key)), b, mono.Of(now.Add(-c.idle)))
			}
			c.change(&p.Nodes[b])
			p.Seal()

			a, text := explainText(t, snap, q)
			where, err := explain.Key(snap, "web", key)
			if err != nil {
				t.Fatal(err)
			}
			want, _ := pick.Begin(p, &core.Key{Bytes: []byte(key), Cookie: own, CookieAge: int32(c.idle.Seconds())}, &pick.Request{}, 0, mono.Of(now))
			if a.Choice != want.ID || where.Homes[0] != want.ID || (want.ID == "b") != c.stays || where.Keeps != "sessions" {
				t.Errorf("%s, own cookie %v: pick chose %s, Explain %s, Key %+v; want all to agree, on node b: %t", c.name, own, want.ID, a.Choice, where, c.stays)
			}
			if !strings.Contains(text, c.text) || !strings.Contains(where.Remembered.Text, c.text) || (a.SetCookie != "") != (own && !c.stays) {
				t.Errorf("%s, own cookie %v: want %q from Explain and Key, and a new cookie: %t; got:\n%s", c.name, own, c.text, own && !c.stays, text)
			}
		}
	}
}

func TestExplainDoesNotBindASession(t *testing.T) {
	snap, p := sessionSnapshot(t)
	key := "00000000" + strings.Repeat("0", 16) + ".0123456789ab" // names no node, so pick binds it at once
	a, text := explainText(t, snap, api.Request{URL: "/", Fields: []string{"Cookie: lb=" + key}})
	m, _ := keymemory.Of(p)
	if a.Why != "least_busy" || m.Get(p.Table.Hash.Sum([]byte(key)), mono.Now()).Found {
		t.Errorf("the key was bound, or did not go to the least busy node:\n%s", text)
	}
}

func TestExplainNamesTheFullNodeOfASession(t *testing.T) {
	snap, p := sessionSnapshot(t)
	p.Nodes[1].Live.InFlight.Store(100)
	cookie := sticky.AppendValue([]byte("Cookie: lb="), p, 1, 7, time.Now().UnixNano())
	if a, text := explainText(t, snap, api.Request{URL: "/", Fields: []string{string(cookie)}}); a.Choice != "" || !strings.Contains(text, "b is at its hard limit") {
		t.Errorf("want no choice and \"b is at its hard limit\" in the explanation, got:\n%s", text)
	}
}

func TestExplanationsOfCookiesMatchGoldenFile(t *testing.T) {
	snap, p := sessionSnapshot(t)
	old := sticky.AppendValue([]byte("Cookie: lb="), p, 1, 7, 1e18)
	var got bytes.Buffer
	for _, q := range []api.Request{
		{URL: "https://shop.test/"},
		{URL: "http://shop.test/", Method: "POST", Fields: []string{"Origin: https://bank.test"}},
		{URL: "http://shop.test/", Fields: []string{string(old)}},
		{URL: "http://shop.test/app", Fields: []string{"Cookie: sid=unknown"}},
		{URL: "http://shop.test/", Method: "PURGE"},
	} {
		_, text := explainText(t, snap, q)
		fmt.Fprintf(&got, "# %s\n%s\n", strings.TrimSpace(strings.Join(slices.Concat([]string{q.Method, q.URL}, q.Fields), " ")), text)
	}
	golden(t, "cookies", got.Bytes())
}

func TestExplainShowsHowANewKeyIsPlaced(t *testing.T) {
	for setting, want := range map[string]string{
		"auto":     "only a complete cluster places new keys by load",
		"by_load":  "because the key is new, and it is the least busy candidate",
		"by_table": "goes by the table and then stays on that node\n",
	} {
		cfg, _ := config.Parse("test.yaml", fmt.Appendf(nil, `
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: "query:job" } ]
pools: { web: { nodes: [ a=10.0.0.1:80, b=10.0.0.2:80 ], keeps: sessions, new_keys: %s } }`, setting))
		snap, err := control.Assemble(cfg)
		if err != nil {
			t.Fatal(err)
		}
		for range 2 { // an explanation places no key
			a, text := explainText(t, snap, api.Request{URL: "http://shop.test/?job=1"})
			if !strings.Contains(text, want) || (a.Remembered.State == "new") != (setting == "by_load") {
				t.Errorf("new_keys: %s: state %q and text\n%s\nwant %q", setting, a.Remembered.State, text, want)
			}
		}
	}
}
