package changes

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"roost/internal/config"
	"roost/internal/core"
)

func parse(t *testing.T, text string) *core.Config {
	t.Helper()
	cfg, diags := config.Parse(t.TempDir()+"/roost.yaml", []byte(text))
	if diags.Failed() {
		var b bytes.Buffer
		diags.Text(&b)
		t.Fatalf("the configuration is rejected:\n%s", &b)
	}
	return cfg
}

func TestChangesUseSettingNames(t *testing.T) {
	was := parse(t, `
listeners: { web: { address: ":8080" }, api: { address: ":9090" } }
routes:
  - { name: a, match: { path: "/a/{x}" }, key: "{x}", pool: fn }
  - { name: b, match: { path: "/b" }, pool: fn }
  - { name: c, match: { path: "/c" }, pool: other }
pools:
  fn: { nodes: [ a=127.0.0.1:1, b=127.0.0.1:2 ], keeps: cache, pins: { k: { nodes: [ a ] } } }
  other: { nodes: [ 127.0.0.1:3 ] }
`)
	now := parse(t, `
listeners: { front: { address: ":8080", limits: { connections: 500 } }, more: { address: ":7777" } }
routes:
  - { name: b, match: { path: "/b" }, pool: fn }
  - { name: a, match: { path: "/a/{x}" }, key: "header:X-Org", pool: fn }
  - { name: d, match: { path: "/d" }, pool: fn }
pools:
  fn: { nodes: [ a=127.0.0.1:1*2, c=127.0.0.1:4 ], keeps: cache, homes: 2, health: { probe: /up } }
log: { level: debug }
`)
	want := []string{
		"listener :8080: name web → front",
		"listener :8080: limits.connections auto → 500",
		"listener :7777: added",
		"route b: listeners [web api] → [front more]",
		"route a: listeners [web api] → [front more]",
		"route a: key {x}, with decoded segments → header:X-Org",
		"route d: added",
		"pool fn: homes 3 → 2",
		"pool fn: health.probe tcp → /up",
		"pool fn: node a: weight 1 → 2",
		"pool fn: node c: added",
		"log: level info → debug",
		"routes: order changed",
		"listener :9090: removed",
		"route c: removed",
		"pool fn: node b: removed",
		`pool fn: pin "k": removed`,
		"pool other: removed",
		"pool other: node 127.0.0.1:3: removed",
	}
	if got := Between(was, now); !slices.Equal(got, want) {
		t.Errorf("Between returned\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if got := Between(was, was); got != nil {
		t.Errorf("a configuration differs from itself: %q", got)
	}
}

func TestLongChangeListIsTruncated(t *testing.T) {
	was := &core.Config{Pools: []core.Pool{{ID: "p"}}}
	now := &core.Config{Pools: []core.Pool{{ID: "p"}}}
	for i := range 1000 {
		now.Pools[0].Intent.Nodes = append(now.Pools[0].Intent.Nodes, core.Node{ID: core.NodeID(fmt.Sprint(i))})
	}
	got := Between(was, now)
	if len(got) != maxChanges+1 || got[maxChanges] != "and 800 more" {
		t.Errorf("Between returned %d lines that end in %q, want %d that end in \"and 800 more\"", len(got), got[len(got)-1], maxChanges+1)
	}
}

func TestLongListsShowOnlyTheDifference(t *testing.T) {
	file := func(hosts ...string) *core.Config {
		for i := range 1000 {
			hosts = append(hosts, fmt.Sprintf("shop%d.example.com", i))
		}
		return parse(t, "routes: [ { name: r, match: { host: [ "+strings.Join(hosts, ", ")+" ] } } ]\npools: { p: { nodes: [ 127.0.0.1:1 ] } }\n")
	}
	was := file("a.example", "b.example")
	now := file("b.example", "c.example", "d.example", "e.example", "f.example")
	want := []string{"route r: match.host 1002 → 1005, removed: a.example, added: c.example d.example e.example and 1 more"}
	if got := Between(was, now); !slices.Equal(got, want) {
		t.Errorf("Between = %q, want %q", got, want)
	}
	one := parse(t, "routes: [ { name: r, match: { host: a.example } } ]\npools: { p: { nodes: [ 127.0.0.1:1 ] } }\n")
	if got := Between(one, was); len(got) != 1 || !strings.HasPrefix(got[0], "route r: match.host 1 → 1002, added: b.example shop0") {
		t.Errorf("Between(one host, 1002 hosts) = %q, want one line with the counts and the added hosts", got)
	}
	if ClusterDigest(was) == ClusterDigest(now) {
		t.Error("configurations with different hosts have the same digest")
	}
	if list := parse(t, "routes: [ { name: r, match: { host: [ A.example. ] } } ]\npools: { p: { nodes: [ 127.0.0.1:1 ] } }\n"); ClusterDigest(one) != ClusterDigest(list) {
		t.Error("a host and a list of only that host have different digests")
	}
}

// If the digest of a file changes, balancers report config_differs during an upgrade. Say so in docs/upgrading.md.
func TestDigestOfAFileIsStable(t *testing.T) {
	text := `
routes:
  - { name: a, match: { host: "*.example.com", path: "/a/{x}", methods: [ GET ] }, key: [ "{x}", "cookie:s" ], pool: fn }
  - { pool: web }
pools:
  fn: { nodes: [ a=127.0.0.1:1, b=127.0.0.1:2 ], keeps: sessions, new_keys: by_table, pins: { k: { nodes: [ a ] } }, health: { probe: /up }, limits: { in_flight: 7 } }
  web: { nodes: [ 127.0.0.1:3 ], keeps: rooms, homes: 1, retry: { tries: 2 } }
`
	if got, want := ClusterDigest(parse(t, text)).String(), "1008470a3d03"; got != want {
		t.Errorf("ClusterDigest = %s, want %s", got, want)
	}
}

func TestSettingsMissingInReleasedDigestsAreStillInTheDiff(t *testing.T) {
	gossipKey := filepath.Join(t.TempDir(), "gossip.key")
	if err := os.WriteFile(gossipKey, []byte(base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{1}, 32))), 0o600); err != nil {
		t.Fatal(err)
	}
	load := func(secret, homes string) *core.Config {
		file := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(file, []byte(strings.Repeat(secret, 8)), 0o600); err != nil {
			t.Fatal(err)
		}
		return parse(t, fmt.Sprintf(`
routes: [ { name: r, key: { from: "jwt:org", secret: %[1]q } } ]
gossip: { listen: "127.0.0.1:7946", key: %[3]q }
pools: { p: { keeps: sessions, nodes: [ 127.0.0.1:1 ] } }
announced: [ { domains: example.com, pool: { pins: { k: { homes: %[2]s } } } } ]
`, file, homes, gossipKey))
	}
	was := load("hush1", "2")
	for want, now := range map[string]*core.Config{
		`^$`: load("hush1", "2"),
		`^route r: key.verify \[\w{12}\] → \[\w{12}\]$`:  load("hush2", "2"),
		`^announced example.com: pool.pins .*2. → .*3.$`: load("hush1", "3"),
	} {
		if got := strings.Join(Between(was, now), "\n"); !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("Between = %q, want a match for %q", got, want)
		}
		if same := ClusterDigest(was) == ClusterDigest(now); same != (want == `^$`) {
			t.Errorf("%s: same digest = %t, want that only without a change", want, same)
		}
	}
}

func TestDrainAndRemovalOfANode(t *testing.T) {
	const serving, draining = "b=127.0.0.1:2", `{ name: b, address: "127.0.0.1:2", drain: true }`
	for _, c := range []struct{ keeps, was, now, want string }{
		{"sessions", serving, draining, "node b: drain false → true"},
		{"sessions", serving, "", "node b: removed, which ends any sessions there; to let them finish, set drain: true before you remove a node"},
		{"sessions", draining, "", "node b: removed, which ends any sessions there"},
		{"sessions", `"dns:app.test:80"`, "", "nodes from dns:app.test:80: removed, which ends any sessions there"},
		{"cache", serving, "", "node b: removed"},
	} {
		const file = "routes: [ { key: path } ]\npools: { p: { keeps: %s, nodes: [ a=127.0.0.1:1, %s ] } }"
		was := parse(t, fmt.Sprintf(file, c.keeps, c.was))
		now := parse(t, fmt.Sprintf(file, c.keeps, c.now))
		if got := Between(was, now); !slices.Equal(got, []string{"pool p: " + c.want}) {
			t.Errorf("%s, from %q to %q: changes = %q, want %q", c.keeps, c.was, c.now, got, c.want)
		}
		if ClusterDigest(was) != ClusterDigest(now) {
			t.Errorf("%s, from %q to %q: the cluster digest changed", c.keeps, c.was, c.now)
		}
	}
}

func TestChangedPathRegexpIsListedAndChangesTheDigest(t *testing.T) {
	with := func(match string) *core.Config {
		return parse(t, "routes: [ { name: a, match: { "+match+" } } ]\npools: { app: { nodes: [ a:1 ] } }")
	}
	now := with("path_regex: /a")
	for match, want := range map[string][]string{
		"path_regex: /b": {"route a: match.path_regex [/b] → [/a]"},
		"path: /a":       {"route a: match.path /a → none", "route a: match.path_regex none → [/a]"},
	} {
		was := with(match)
		if got := Between(was, now); !slices.Equal(got, want) {
			t.Errorf("changes from %s = %q, want %q", match, got, want)
		}
		if ClusterDigest(was) == ClusterDigest(now) {
			t.Errorf("%s has the digest of path_regex: /a", match)
		}
	}
}

func TestChangeOfPlacementStatesItsCost(t *testing.T) {
	const file = `pools: { p: { nodes: [ "10.0.0.1:80" ], placement: %s } }`
	got := Between(parse(t, fmt.Sprintf(file, "balanced")), parse(t, fmt.Sprintf(file, "by_name")))
	if want := "pool p: placement balanced → by_name; nearly all keys get another node, sessions too"; len(got) != 1 || got[0] != want {
		t.Errorf("Between() = %q, want %q", got, want)
	}
}
