package config

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

func addr(s string) netip.Addr { return netip.MustParseAddr(s) }

// read parses a configuration that must be valid.
func read(t *testing.T, text string) *core.Config {
	t.Helper()
	cfg, ds := parse("roost.yaml", []byte(text), testSystem(t))
	if cfg == nil {
		var b bytes.Buffer
		ds.Text(&b)
		t.Fatalf("the configuration is rejected:\n%s\n%s", text, b.String())
	}
	expectSchemaAccepts(t, text)
	return cfg
}

func TestMinimalFileGetsAllDefaults(t *testing.T) {
	cfg := read(t, `pools: { fn: { nodes: [ "B.internal:8080" ] } }`)
	cfg.Digest = core.Digest{}
	cfg.Effective = nil
	rt := &core.Route{Name: "fn", PoolID: "fn", Keys: []core.KeyProgram{{Text: "path", Ops: []core.KeyOp{{From: core.FromPath}}}}}
	want := &core.Config{
		Cluster: "roost",
		Listeners: []core.Listener{{Name: "web", Address: ":8080", Routes: []*core.Route{rt}, Settings: core.ListenerSettings{
			MaxStreams: 128, MaxHead: 32 << 10, MaxFields: 100, HeadTimeout: 10 * time.Second, IdleTimeout: 620 * time.Second,
			BodyTimeout: 30 * time.Second, SendTimeout: time.Minute, MinBodyRate: 240, HTTP2: true, Upgrades: []string{"websocket"}}}},
		Routes: []*core.Route{rt},
		Pools: []core.Pool{{ID: "fn", NoAgents: true, RoutedPorts: []string{""},
			Intent: core.Intent{
				Nodes:  []core.Node{{ID: "b.internal:8080", Addr: "b.internal:8080", Weight: 1000, Sources: []core.Source{{Kind: "file"}}}},
				Policy: core.Policy{Homes: 3, WalkFloor: 4}},
			Health: core.HealthSettings{Kind: core.HealthTCP, Expect: [][2]int{{200, 299}}, Interval: 2 * time.Second, Timeout: time.Second,
				Rise: 2, Fall: 3, SlowStart: 10 * time.Second, Burst: 5, Eject: 10 * time.Second},
			Settings: core.PoolSettings{ConnectTimeout: 2 * time.Second, HeadTimeout: time.Minute, BodyTimeout: time.Minute, MaxTries: 3,
				QueueLen: 128, QueueTimeout: 5 * time.Second, IdleConns: 128, IdleTimeout: 55 * time.Second, ReplayBody: 64 << 10}}},
		Admin: core.Admin{Address: "127.0.0.1:7070", Socket: "/var/lib/roost/roost.sock", Token: "/var/lib/roost/admin.token"},
		Log:   core.Log{Level: "info", Format: "text", Access: "off"},
		State: "/var/lib/roost",
		Store: "/var/lib/roost/roost.db",

		HasDefaultState: true,
		Files:           []string{"/etc/roost/roost.yaml"},
	}
	if !reflect.DeepEqual(cfg, want) {
		a, _ := json.MarshalIndent(cfg, "", " ")
		b, _ := json.MarshalIndent(want, "", " ")
		t.Errorf("the minimal file parses as\n%s\nwant\n%s", a, b)
	}
}

func TestSettingsReachTheConfiguration(t *testing.T) {
	cfg := read(t, `
cluster: ${CLUSTER:-west}
listeners:
  web:
    address: "[::FFFF:10.0.0.1]:80"
    tls: { certificates: [ { cert: good.pem, key: good.key } ], min_version: "1.3" }
    limits: { connections: 5, head: 1024, fields: 8, body: 10MiB, head_timeout: 1500ms, idle_timeout: 24h, body_timeout: 1ms, send_timeout: 2m, min_body_rate: 0 }
    trusted_proxies: [ 10.1.2.3/8, 2001:db8::1, "::ffff:192.0.2.1" ]
    trusted_header: x-forwarded-for
    forwarded: both
    via: off
    http2: false
    upgrades: []
    debug_header: true
  edge: { address: "LocalHost:81", tls: true }
tls: { certificates: [ { cert: other.pem, key: other.key } ] }
routes:
  - { match: { listener: edge, host: "*.Example.com", path: "/a%2fb/{x}", methods: PUT, headers: { X-A: b, x-c: ~ } }, key: [ "{x}", "cookie:s" ], on_missing_key: reject, pool: two }
  - { pool: one }
  - { pool: one, match: { path: /z } }
pools:
  one:
    allow_link_local: true
    nodes: [ "169.254.0.1:80", "Big=10.0.0.2:80*2.5", "[2001:DB8::0:1]:80", "unix:/run//a.sock", "${HOST}:1", "${EMPTY:-x}:1" ]
    homes: "${TWO}"
    protocol: h2c
    health: { probe: "/v?x=1", host: "h:1", expect: [ 200, "300-302, 404" ], min_version: v1.2.3-rc.1, interval: 500ms, slow_start: 0s, burst: 0, eject: 0s }
    limits: { in_flight: 7, connect_timeout: 1s, head_timeout: 2s, body_timeout: 3s, idle_connections: 0, idle_timeout: 4s }
    queue: { length: 0, timeout: 0s }
    retry: { tries: 1, body: 0, on_503: false }
    pins: { "/k/1": { homes: 4 }, /k2: { nodes: [ Big, "169.254.0.1:80" ] } }
  two: { nodes: [ "10.0.0.9:80" ], keeps: sessions, health: { probe: none } }
admin: off
log: { level: debug, format: json, access: /var/log/roost.log }
`,
	)
	web := &cfg.Listeners[0]
	edge := &cfg.Listeners[1]
	check := func(what string, got, want any) {
		t.Helper()
		if !reflect.DeepEqual(got, want) {
			t.Errorf("parsed %s = %+v, want %+v", what, got, want)
		}
	}
	check("cluster", cfg.Cluster, "west")
	check("address", web.Address, "10.0.0.1:80")
	check("localhost", edge.Address, "localhost:81")
	check("tls", *web.TLS, core.TLS{Certificates: []core.CertFile{{Cert: "/etc/roost/good.pem", Key: "/etc/roost/good.key"}}, MinVersion: tls.VersionTLS13})
	check("variables", web.Settings.Variables, cfg.Variables)
	web.Settings.Variables = nil
	check("listener", web.Settings, core.ListenerSettings{MaxConns: 5, MaxStreams: 128, MaxHead: 1024, MaxFields: 8, MaxBody: 10 << 20, HeadTimeout: 1500 * time.Millisecond,
		IdleTimeout: 24 * time.Hour, BodyTimeout: time.Millisecond, SendTimeout: 2 * time.Minute, Forwarded: core.ForwardBoth, DebugHeader: true, Logged: true,
		Trust: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("192.0.2.1/32"), netip.MustParsePrefix("2001:db8::1/128")}})
	check("header fields of web", len(web.FieldNames), 0)
	check("header fields of edge", edge.FieldNames, []string{"x-a", "x-c", "cookie"})
	check("routes of web", len(web.Routes), 2)
	check("routes of edge", len(edge.Routes), 3)
	check("names", []string{cfg.Routes[0].Name, cfg.Routes[1].Name, cfg.Routes[2].Name}, []string{"two", "one", "one-2"})
	m := edge.Routes[0]
	check("match", m.Match, core.Match{Hosts: []string{"*.example.com"}, Methods: []string{"PUT"},
		Paths:  []core.Pattern{{Text: "/a%2fb/{x}", Segments: []core.Segment{{Literal: "a%2Fb", Capture: -1}, {Name: "x"}}}},
		Fields: []core.FieldMatch{{Slot: 0, Name: "x-a", Exact: "b"}, {Slot: 1, Name: "x-c"}}})
	check("pool of the route", m.Pool, core.PoolRef(1))
	check("on missing", m.OnMissing, core.MissingReject)
	one := &cfg.Pools[0]
	var nodes []string
	for _, n := range one.Intent.Nodes {
		nodes = append(nodes, fmt.Sprintf("%s %s %d", n.ID, n.Addr, n.Weight))
	}
	check("nodes", nodes, []string{"169.254.0.1:80 169.254.0.1:80 1000", "Big 10.0.0.2:80 2500", "[2001:db8::1]:80 [2001:db8::1]:80 1000",
		"unix:/run/a.sock unix:/run/a.sock 1000", "10.0.0.7:1 10.0.0.7:1 1000", "x:1 x:1 1000"})
	check("pins", one.Intent.Pins, []core.PinIntent{{Key: "/k/1", Homes: 4}, {Key: "/k2", Nodes: []core.NodeID{"Big", "169.254.0.1:80"}}})
	check("policy", one.Intent.Policy, core.Policy{Homes: 2, WalkFloor: core.DefaultWalkFloor})
	check("health", one.Health, core.HealthSettings{Kind: core.HealthHTTP, Protocol: core.ProtocolH2C, Path: "/v?x=1", Host: "h:1", Expect: [][2]int{{200, 200}, {300, 302}, {404, 404}},
		MinVersion: "v1.2.3-rc.1", Interval: 500 * time.Millisecond, Timeout: 500 * time.Millisecond, Rise: 2, Fall: 3, AllowLinkLocal: true})
	check("settings", one.Settings, core.PoolSettings{Protocol: core.ProtocolH2C, ConnectTimeout: time.Second, HeadTimeout: 2 * time.Second,
		BodyTimeout: 3 * time.Second, MaxTries: 1, MaxInFlight: 7, IdleTimeout: 4 * time.Second, RetryOn503: core.RetryNone, AllowLinkLocal: true})
	check("no probe", cfg.Pools[1].Health.Kind, core.HealthNone)
	check("admin", cfg.Admin, core.Admin{})
	check("log", cfg.Log, core.Log{Level: "debug", Format: "json", Access: "/var/log/roost.log"})
}

func TestDigestDependsOnTextAndUsedVariables(t *testing.T) {
	w := testSystem(t)
	digest := func(text, host string) core.Digest {
		t.Helper()
		w.env = func(string) (string, bool) { return host, true }
		cfg, ds := parse("roost.yaml", []byte(text), w)
		if cfg == nil {
			t.Fatalf("the configuration is rejected: %v", ds)
		}
		return cfg.Digest
	}
	plain := `pools: { fn: { nodes: [ "a:1" ] } }`
	variable := `pools: { fn: { nodes: [ "${HOST}:1" ] } }`
	if digest(plain, "a") != digest(plain, "b") || digest(plain, "a") == digest(plain+"\n", "a") {
		t.Error("the digest of a file without variables must change with its text, and not with the environment")
	}
	if digest(variable, "a") == digest(variable, "b") {
		t.Error("the digest did not change with the value of a variable that the file uses")
	}
}

func TestARouteTakesOneHostOrAList(t *testing.T) {
	for text, want := range map[string]core.Match{
		`Shop.Example.com.`:                           {Hosts: []string{"shop.example.com"}},
		`[ shop.example.com ]`:                        {Hosts: []string{"shop.example.com"}},
		`"[2001:DB8::0]"`:                             {Hosts: []string{"2001:db8::"}},
		`[ b.example, "*.A.example", "[::1]", a_b ]`:  {Hosts: []string{"b.example", "*.a.example", "::1", "a_b"}},
		`"a.example, *.b.example c.example"`:          {Hosts: []string{"a.example", "*.b.example", "c.example"}},
		`"${HOST}.example"`:                           {Hosts: []string{"10.0.0.7.example"}},
		`[ xn--bcher-kva.example, "${HOST}, [::1]" ]`: {Hosts: []string{"xn--bcher-kva.example", "10.0.0.7", "::1"}},
	} {
		cfg := read(t, "routes: [ { match: { host: "+text+" } } ]\npools: { fn: { nodes: [ 'a:1' ] } }\n")
		if got := cfg.Routes[0].Match; !reflect.DeepEqual(got, want) {
			t.Errorf("host: %s: match = %+v, want %+v", text, got, want)
		}
	}
}

// The hosts must load, share one index between both listeners, and survive in the effective configuration.
func TestAFileMayHaveAHundredThousandHosts(t *testing.T) {
	var b strings.Builder
	b.WriteString("listeners: { web: { address: ':80' }, api: { address: ':81' } }\npools: { fn: { nodes: [ 'a:1' ] } }\nroutes:\n- match:\n    host:\n")
	for i := range 100_000 {
		fmt.Fprintf(&b, "    - www.customer-%d.example.com\n", i)
	}
	b.WriteString("- name: rest\n")
	cfg := read(t, b.String())
	web := &cfg.Listeners[0]
	api := &cfg.Listeners[1]
	if n := len(cfg.Routes[0].Match.Hosts); n != 100_000 || web.ByHost == nil || web.ByHost != api.ByHost {
		t.Errorf("got %d hosts and the indexes %p and %p, want 100000 hosts and one shared index", n, web.ByHost, api.ByHost)
	}
	for host, want := range map[string]int{"www.customer-99999.example.com": 0, "www.customer-100000.example.com": 1} {
		if got := route.Match(&core.ListenerView{Routes: web.Routes, ByHost: web.ByHost}, &core.Request{Host: host}); got != web.Routes[want] {
			t.Errorf("Match(%s) did not return route %d (%s)", host, want, web.Routes[want].Name)
		}
	}
	again := read(t, string(cfg.Effective))
	if !reflect.DeepEqual(again.Routes[0].Match, cfg.Routes[0].Match) || !bytes.Equal(again.Effective, cfg.Effective) {
		t.Error("the hosts or the effective configuration changed when the effective configuration was parsed again")
	}
}

func TestLoadDistinguishesUnreadableFromInvalidFile(t *testing.T) {
	dir := t.TempDir()
	if _, _, err := Load(filepath.Join(dir, "none.yaml")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Load of a missing file = %v, want fs.ErrNotExist", err)
	}
	if _, _, err := Load(dir); err == nil || !strings.Contains(err.Error(), "read configuration") {
		t.Errorf("Load of a directory = %v, want an error with \"read configuration\"", err)
	}
	name := filepath.Join(dir, "big.yaml")
	if err := os.WriteFile(name, bytes.Repeat([]byte("# filler\n"), MaxFile/9+1), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, ds, err := Load(name)
	if cfg != nil || err != nil || len(ds) != 1 || ds[0].Code != CodeTooLarge {
		t.Errorf("Load of an oversized file = %v, %v, %v; want only the diagnostic %s", cfg, ds, err, CodeTooLarge)
	}
	cert, key := certificate(t, "a.example.com", time.Now().Add(-time.Hour), time.Now().Add(time.Hour))
	for file, text := range map[string][]byte{"a.pem": cert, "a.key": key,
		"roost.yaml": []byte("listeners: { web: { tls: { certificates: [ { cert: a.pem, key: a.key } ] } } }\npools: { fn: { nodes: [ 'a:1' ] } }\nlog: { access: access.log }\n")} {
		if err := os.WriteFile(filepath.Join(dir, file), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cfg, ds, err = Load(filepath.Join(dir, "roost.yaml"))
	if cfg == nil || err != nil || len(ds) > 0 {
		t.Fatalf("Load of a file with relative paths: %v, %v; want no diagnostics and no error", ds, err)
	}
	if got := cfg.Listeners[0].TLS.Certificates[0].Cert; got != filepath.Join(dir, "a.pem") {
		t.Errorf("certificate path = %s, want a.pem in %s", got, dir)
	}
	if cfg.Log.Access != filepath.Join(dir, "access.log") {
		t.Errorf("access log path = %s, want access.log in %s", cfg.Log.Access, dir)
	}
}

func TestAliasExpansionIsBounded(t *testing.T) {
	var b strings.Builder
	b.WriteString("pools:\n  p0: &p\n    nodes:\n")
	for i := range 2000 {
		fmt.Fprintf(&b, "    - \"n%d:1\"\n", i)
	}
	for i := 1; i < 2000; i++ {
		fmt.Fprintf(&b, "  p%d: *p\n", i)
	}
	cfg, ds := parse("roost.yaml", []byte(b.String()), testSystem(t))
	if cfg != nil || !ds.Failed() {
		t.Fatal("a file whose aliases expand to four million nodes was accepted")
	}
	for _, g := range ds {
		if g.Code == CodeTooLarge {
			return
		}
	}
	t.Errorf("no diagnostic has the code %s; the first is %v", CodeTooLarge, ds[0])
}

func TestDidYouMeanSuggestsOnlyCloseMatches(t *testing.T) {
	known := []string{"address", "tls", "limits", "nodes", "health", "http2"}
	for word, want := range map[string]string{"adress": "address", "adderss": "address", "TLS": "tls", "limit": "limits", "servers": "nodes",
		"http": "http2", "xyz": "", "": "", "address_of_everything_and_the_rest_of_the_world": "", "healthcheck": "health", "ndoes": "nodes"} {
		if got := nearest(word, known); got != want {
			t.Errorf("nearest(%q) = %q, want %q", word, got, want)
		}
	}
	for _, c := range []struct {
		a, b string
		want int
	}{{"", "", 0}, {"a", "", 1}, {"abc", "acb", 1}, {"abc", "abd", 1}, {"kitten", "sitting", 3}, {"ca", "abc", 3}} {
		if got := distance(c.a, c.b); got != c.want || got != distance(c.b, c.a) {
			t.Errorf("distance(%q, %q) = %d, want %d", c.a, c.b, got, c.want)
		}
	}
}

func TestOversizedInputIsRejected(t *testing.T) {
	for what, text := range map[string]string{
		"routes":    "pools: { fn: {} }\nroutes:\n" + strings.Repeat("- {}\n", 300_000),
		"pools":     "pools:\n" + many(200_000, "  p%d: {}\n"),
		"listeners": "pools: { fn: {} }\nlisteners:\n" + many(200_000, "  l%d: {}\n"),
		"pins":      "pools: { fn: { pins: {\n" + many(100_000, "k%d: {},\n") + "} } }\n",
		"keys":      "pools: { fn: {} }\nroutes: [ { key: [ " + strings.Repeat("path,", 100_000) + " ] } ]\n",
		"colons":    "pools: { fn: {} }\n# " + strings.Repeat(":", maxMarks+1),
	} {
		start := time.Now()
		cfg, ds := parse("roost.yaml", []byte(text), testSystem(t))
		if cfg != nil || len(ds) != 1 || (ds[0].Code != CodeTooMany && ds[0].Code != CodeTooLarge) {
			t.Errorf("too many %s: diagnostics %v, want one error with code %s or %s", what, ds, CodeTooMany, CodeTooLarge)
		}
		t.Logf("%s: %v", what, time.Since(start))
	}
}

func many(n int, format string) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format, i)
	}
	return b.String()
}

func TestPipeIsReadAndDoesNotBlockWithoutWriter(t *testing.T) {
	name := filepath.Join(t.TempDir(), "roost.yaml")
	if err := syscall.Mkfifo(name, 0o600); err != nil {
		t.Fatal(err)
	}
	if cfg, ds, err := Load(name); cfg != nil || (err == nil && !ds.Failed()) {
		t.Errorf("Load of a pipe without a writer = %v, %v, %v; want a failure", cfg, ds, err)
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	go func() {
		io.WriteString(w, "pools: { fn: { nodes: [ 'a:1' ] } }\n")
		w.Close()
	}()
	if cfg, ds, err := Load(fmt.Sprintf("/dev/fd/%d", r.Fd())); cfg == nil || err != nil { // as with a shell's <(...)
		t.Errorf("Load of a pipe with a writer: %v, %v; want a configuration", ds, err)
	}
}

// Generated files may be one long line.
func TestLongLinesDoNotTakeQuadraticTime(t *testing.T) {
	const n = 30_000
	good := many(n, "10.0.0.1:%d,")
	bad := `"` + strings.ReplaceAll(many(n, "10.0.0.1:x%d,"), ",", `","`) + `"`
	start := time.Now()
	cfg, ds := parse("roost.yaml", []byte("pools: { fn: { nodes: '10.0.0.2:0,"+good+"' } }"), testSystem(t))
	if cfg != nil || len(ds) != 2 || ds[0].Col != 33 { // port 0, twice
		t.Errorf("diagnostics %+v, want two errors for port 0, the first in column 33", ds)
	}
	if _, ds = parse("roost.yaml", []byte("pools: { fn: { nodes: [ "+bad+" ] } }"), testSystem(t)); len(ds) != maxDiagnostics+1 {
		t.Errorf("got %d diagnostics for %d invalid nodes, want %d", len(ds), n, maxDiagnostics+1)
	}
	if took := time.Since(start); took > time.Minute { // guards against a hang: quadratic parsing takes minutes
		t.Errorf("parsing two long lines took %v, want at most a minute", took)
	}
}

func TestManyWarningsDoNotRejectConfiguration(t *testing.T) {
	text := "pools:\n" + many(150, "  p%d: { nodes: [] }\n") + "routes:\n" + many(150, "- { match: { path: /%[1]d }, pool: p%[1]d }\n")
	cfg, ds := parse("roost.yaml", []byte(text), testSystem(t))
	if cfg == nil || ds.Failed() || len(ds) != maxDiagnostics+1 {
		t.Errorf("150 empty pools: loaded %t with %d diagnostics, want it to load with %d warnings", cfg != nil, len(ds), maxDiagnostics+1)
	}
	// Warnings must not displace errors either.
	text = "pools: { fn: { nodes: [\n" + many(150, "{ address: 'a:%d', zone: false },\n") + "] } }\nlog: { level: loud }"
	if _, ds = parse("roost.yaml", []byte(text), testSystem(t)); !slices.ContainsFunc(ds, func(g Diagnostic) bool { return g.Path == "log.level" }) {
		t.Errorf("the error for log.level is missing after 150 warnings; diagnostics: %+v", ds)
	}
}

func TestAWarningHidesNoError(t *testing.T) {
	_, ds := parse("roost.yaml", []byte("listeners: { web: { proxy_protocol: true, tls: { certificates: [ { cert: expired.pem, key: expired.key } ] } } }\n"+onePool), testSystem(t))
	if !ds.Failed() {
		t.Errorf("diagnostics %+v, want an error beside the warning", ds)
	}
}
