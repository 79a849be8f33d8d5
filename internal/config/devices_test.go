package config

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

// readTwice parses a valid configuration, and checks that its effective configuration is equivalent.
func readTwice(t *testing.T, w system, text string) *core.Config {
	t.Helper()
	cfg, ds := parse("roost.yaml", []byte(text), w)
	if cfg == nil {
		t.Fatalf("the configuration is rejected:\n%s\n%v", text, ds)
	}
	if diff := roundTrip(cfg, w); diff != "" {
		t.Errorf("round trip: %s\n%s", diff, cfg.Effective)
	}
	return cfg
}

func TestDeviceConfigurationWithManyProtocolsLoads(t *testing.T) {
	cfg := readTwice(t, testSystem(t), `
listeners:
  mqtt: { address: ":1883", protocol: tcp }
  mqtts: { address: ":8883", protocol: tcp, tls: { certificates: [ { cert: good.pem, key: good.key } ], client_auth: required, client_ca: other.pem } }
  web: { address: ":8080" }
  meters: { address: ":7000", protocol: tcp }
routes:
  - { match: { listener: mqtt }, key: { from: "mqtt:username", regex: "^([^/]+)/" }, pool: fleet, port: mqtt }
  - { match: { listener: mqtts }, key: "cert:o", pool: fleet, port: mqtt }
  - { match: { listener: web, path: "/orgs/{org}/ws" }, key: "{org}", pool: fleet, port: web }
  - { match: { listener: web, path: "/rpc" }, key: "json:params.org", pool: fleet, port: web }
  - { match: { listener: meters }, key: { from: 'bytes_until:\n', look_up: meters.csv }, pool: fleet, port: meters,
      redirect_to_node: "MOVED {node.host} {node.port}\n" }
  - { match: { listener: web }, key: { from: "mqtt:user_property:sn", look_up: "http://db/{key}" }, port: web }
pools:
  fleet:
    keeps: rooms
    nodes: [ { name: b1, address: 10.0.1.1, public: b1.example.com, ports: { mqtt: 1883, web: 8080, meters: 7000 } } ]
    health: { probe: mqtt, port: mqtt }
    moves: { rate: 500/s, every: 5m }
    source: 10.0.0.5, 2001:DB8::5
`)
	p := cfg.Pools[0]
	meters := cfg.Routes[4]
	l := cfg.Routes[5].Keys[0].Lookup
	n := p.Intent.Nodes[0]
	got := fmt.Sprintln(n.Addr, n.Public, n.Ports, p.UsedPorts, p.Health.Kind == core.HealthMQTT, p.Health.Port, *p.Settings.Source) +
		fmt.Sprintln(meters.Port, meters.Keys[0].Lookup.Groups, l.URL, l.Timeout, l.Cache)
	want := "10.0.1.1:1883 b1.example.com map[meters:7000 mqtt:1883 web:8080] [meters mqtt web] true mqtt [10.0.0.5 2001:db8::5]\n" +
		"meters map[m1:acme] http://db/{key} 2s 5m0s\n"
	if got != want {
		t.Errorf("parsed node, pool and route settings:\n%swant\n%s", got, want)
	}
}

func TestNodePortIsOptionalWithNamedPorts(t *testing.T) {
	cfg := readTwice(t, testSystem(t), `
routes: [ { port: web } ]
pools:
  p:
    ports: { web: 80, mqtt: 1883 }
    nodes: [ A.internal, b=10.0.0.2*2, "[2001:db8::1]", "10.0.0.4:9", { address: 10.0.0.5, public: "2001:db8::5", ports: { mqtt: 5 } }, "dns:b:1883" ]
    pins: { /k: { nodes: a.internal } }
`)
	var got []string
	for _, n := range cfg.Pools[0].Intent.Nodes {
		got = append(got, string(n.ID)+"="+n.Addr)
	}
	want := []string{"a.internal=a.internal:1883", "b=10.0.0.2:1883", "2001:db8::1=[2001:db8::1]:1883", "10.0.0.4:9=10.0.0.4:9", "10.0.0.5=10.0.0.5:5"}
	if !slices.Equal(got, want) {
		t.Errorf("node addresses = %q, want %q", got, want)
	}
}

func TestOnlyExplicitRateLimitsNewConnections(t *testing.T) {
	const grace, day = 30 * time.Second, 24 * time.Hour
	w := testSystem(t)
	usual := core.MoveSettings{Rate: 500, WhenRequired: true, Every: 5 * time.Minute, PerMinute: 25, Grace: grace, Remember: day}
	for pool, want := range map[string]core.MoveSettings{
		"":             {},
		"keeps: rooms": usual,
		"keeps: rooms, strict: true, moves: false":                                   {},
		"keeps: rooms, strict: true, service: s":                                     {},
		"keeps: rooms, strict: true, service: s, moves: {}":                          usual,
		"keeps: rooms, strict: true, moves: { every: off, per_minute: 5 % }":         {Rate: 500, WhenRequired: true, PerMinute: 5, Grace: grace, Remember: day},
		"keeps: rooms, strict: true, moves: { rate: 500 }":                           {Rate: 500, LimitsNew: true, WhenRequired: true, Every: 5 * time.Minute, PerMinute: 25, Grace: grace, Remember: day},
		"keeps: rooms, strict: true, moves: when_required":                           {Rate: 500, Every: 5 * time.Minute, PerMinute: 25, Grace: grace, Remember: 24 * time.Hour, WhenRequired: true},
		"keeps: rooms, strict: true, moves: when_idle":                               {Rate: 500, Every: 5 * time.Minute, PerMinute: 25, Grace: grace, Remember: time.Minute, WhenIdle: true},
		"keeps: rooms, strict: true, moves: When-Idle":                               {Rate: 500, Every: 5 * time.Minute, PerMinute: 25, Grace: grace, Remember: time.Minute, WhenIdle: true},
		"keeps: rooms, strict: true, moves: { when: idle, grace: 0s, remember: 1h }": {Rate: 500, Every: 5 * time.Minute, PerMinute: 25, Remember: time.Hour, WhenIdle: true},
	} {
		if got := readTwice(t, w, "services: { s: { command: x, port: 3000 } }\npools: { p: { "+pool+" } }").Pools[0].Settings.Moves; got != want {
			t.Errorf("pool { %s }: moves = %+v, want %+v", pool, got, want)
		}
	}
}

func TestIndependentBrokersHaveLongerDefaults(t *testing.T) {
	const day = 24 * time.Hour
	type defaults struct {
		rebalances, onDisk bool
		grace, remember    time.Duration
	}
	w := testSystem(t)
	for pool, want := range map[string]defaults{
		"health: { probe: mqtt }":                                     {false, true, 5 * time.Minute, 30 * day},
		"health: { probe: mqtt }, moves: when_required":               {false, true, 5 * time.Minute, 30 * day},
		"health: { probe: mqtt }, moves: { grace: 30s }":              {false, true, 30 * time.Second, 30 * day},
		"health: { probe: mqtt }, moves: { remember: 1h }":            {false, true, 5 * time.Minute, time.Hour},
		"health: { probe: mqtt }, moves: { grace: 0s }":               {false, false, 0, day},
		"health: { probe: mqtt }, moves: when_needed":                 {true, false, 30 * time.Second, day},
		"health: { probe: mqtt }, moves: { when: needed, every: 1m }": {true, false, 30 * time.Second, day},
		"health: { probe: mqtt }, moves: when_idle":                   {false, false, 30 * time.Second, time.Minute},
		"health: { probe: tcp }":                                      {false, false, 30 * time.Second, day},
	} {
		m := readTwice(t, w, "pools: { p: { keeps: rooms, "+pool+" } }").Pools[0].Settings.Moves
		if got := (defaults{m.Rebalances(), m.OnDisk, m.Grace, m.Remember}); got != want {
			t.Errorf("pool { %s }: moves = %+v, want %+v", pool, got, want)
		}
	}
}

func TestRedirectsAreRead(t *testing.T) {
	w := testSystem(t)
	for text, want := range map[string]core.Redirect{
		"Auto":                                   {},
		"{ text: auto }":                         {Text: "auto"},
		`" GO {key} {x}\r\n"`:                    {Text: " GO {key} {x}\r\n"},
		`'{"a":{"to":"{node.address}"},"b":{}}'`: {Text: `{"a":{"to":"{node.address}"},"b":{}}`},
		`{ ask: "http://cb/m", when: start, balancer: "LB:1883" }`: {CallbackURL: "http://cb/m", Timeout: 2 * time.Second, AtStart: true, Balancer: "lb:1883"},
	} {
		if got := readTwice(t, w, "routes: [ { redirect_to_node: "+text+" } ]\npools: { p: { keeps: rooms } }").Routes[0].Redirect; *got != want {
			t.Errorf("redirect_to_node: %s parses as %+v, want %+v", text, *got, want)
		}
	}
}

func TestSecretsInURLsAreNeverShown(t *testing.T) {
	w := testSystem(t)
	for _, url := range []string{"http://u:hush@db/", "https://hush@db/", "http://db/?k={key}&token=hush", "http://db?hush", "http://u:1/hush@db/",
		"http://u:a?hush@db/", "http://u:a@b?hush@db/", "http://u:%hush@db/", "htp://u:hush@db/", "http:/u:hush@db/", "u:hush@db/", "db/?token=hush"} {
		for _, route := range []string{"key: { from: path, look_up: %q }", "key: { from: path, look_up: { url: %q, x: 1 } }", "redirect_to_node: { ask: %q }"} {
			cfg, ds := parse("roost.yaml", fmt.Appendf(nil, "routes: [ { "+route+" } ]\npools: { p: { keeps: rooms } }", url), w)
			var b bytes.Buffer
			ds.Text(&b)
			ds.JSON(&b)
			if cfg != nil {
				b.Write(cfg.Effective)
				if again, _ := parse("roost.yaml", cfg.Effective, w); again != nil {
					t.Errorf("%s: parse accepts the effective configuration, although its secret is missing", url)
				}
			}
			if strings.Contains(b.String(), "hush") {
				t.Errorf("the secret in %s is revealed:\n%s", url, &b)
			}
		}
	}
}

func TestEffectiveConfigurationLoadsWithoutItsSecrets(t *testing.T) {
	cfg, ds := Parse(t.TempDir()+"/roost.yaml", []byte(`
state: state
store: "postgres://u:hush@db/roost"
gossip: { member: lb }
routes: [ { key: { from: path, look_up: "http://u:hush@db/?t=hush" } } ]
pools: { p: { keeps: sessions } }`))
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %v", ds)
	}
	if again, ds := ParseEffective("effective", cfg.Effective, ".", nil); again == nil {
		t.Errorf("ParseEffective without the secrets failed: %v", ds)
	}
}

func TestGroupsFileIsWatchedAndAffectsTheDigest(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "m.csv")
	load := func(groups string) (*core.Config, Diagnostics) {
		if err := os.WriteFile(file, []byte(groups), 0o600); err != nil {
			t.Fatal(err)
		}
		return Parse(filepath.Join(dir, "roost.yaml"), []byte(`
state: off
admin: off
routes: [ { key: { from: path, look_up: m.csv } }, { key: { from: host, look_up: ./m.csv } } ]
pools: { p: { keeps: sessions } }`))
	}
	was, ds := load("a,x")
	if was == nil || !slices.Equal(was.Files[1:], []string{file}) || was.Routes[0].Keys[0].Lookup != was.Routes[1].Keys[0].Lookup {
		t.Fatalf("Parse = %+v, %v; want the groups file watched, and shared by both routes", was, ds)
	}
	if now, _ := load("a,y"); now.Digest == was.Digest {
		t.Error("the digest did not change with the groups file")
	}
	if bad, ds := load("a,x\na,y"); bad != nil || len(ds) != 1 || !slices.Contains(ds.Files(), file) {
		t.Errorf("invalid groups file: diagnostics %v, watched %q; want one error, and the file watched", ds, ds.Files())
	}
}

func TestAgentsCannotSetFilesCallbacksOrSourceAddresses(t *testing.T) {
	w := testSystem(t)
	for _, setting := range []string{"key: path", "key: { from: path, look_up: meters.csv }", `redirect_to_node: { ask: "http://cb/" }`, "source: 10.0.0.5", "ports: { web: 80 }"} {
		_, _, ds := parseServices("a.yaml", []byte("services: { shop: { domains: a.example.com, port: 80, "+setting+" } }"), w)
		if ds.Failed() != (setting != "key: path") {
			t.Errorf("agent setting %s: diagnostics %v, want an error: %t", setting, ds, setting != "key: path")
		}
	}
	all := announcers("1 shop shop.example.com")
	all[0].Services[0].Key = "{ from: path, look_up: meters.csv }"
	if x := baseOf(t, announcingConfig).Extend(all); len(x.routes) > 0 {
		t.Errorf("an announcement whose key reads a file got the routes %+v, want none", x.routes)
	}
}
