package main

import (
	"context"
	"encoding/json"
	"io"
	"log"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"roost/internal/config"
)

// TestMain lets the test binary act as the upstream and the load generator, like the bench binary.
func TestMain(m *testing.M) {
	if path := os.Getenv(fakeVariable); path != "" {
		log.Fatal(fakeProxy(path))
	}
	if isChild(os.Args[1:]) {
		os.Exit(command(context.Background(), os.Args[1:], os.Stdout, os.Stderr))
	}
	os.Exit(m.Run())
}

func TestInvalidFlagsAreNamedInTheError(t *testing.T) {
	for _, c := range []struct{ args, want string }{
		{"-cases nosuch", `no case "nosuch"`},
		{"-only apache", `no contestant "apache"`},
		{"-only roost-before", "-before go together"},
		{"-only roost -before old", "-before go together"},
		{"-rounds 0", "-rounds 0"},
		{"-seconds 0.01", "-seconds 0.01"},
		{"-seconds NaN", "-seconds NaN"},
		{"-seconds 1e9", "-seconds 1e+09"},
		{"-settle -1", "-settle -1"},
		{"-rest 0", "-rest 0"},
		{"fast", `"fast"`},
	} {
		if _, err := parse(strings.Fields(c.args), io.Discard); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("parse(%q) = %v, want an error with %s", c.args, err, c.want)
		}
	}
	o, err := parse([]string{"-cases", "open-2k,64k", "-only", "nginx,roost"}, io.Discard)
	if err != nil || len(o.cases) != 2 || o.cases[0].Name != "open-2k" || o.cases[1].Name != "64k" || len(o.only) != 2 {
		t.Errorf("parse = %+v, %v; want the cases open-2k and 64k, and 2 contestants", o, err)
	}
}

func TestContestantConfigurationsHaveTheAddressAndAllNodes(t *testing.T) {
	keys := map[Front][]string{HTTP: {"x-key"}, TLS: {"x-key"}, Relay: {"balance source", "remote-addr", "client-ip"}}
	for _, c := range contestants {
		for front, key := range keys {
			args, files, _ := c.start(setup{dir: "/d", port: 4000, nodes: []int{5001, 5002, 5003, 5004}, c: Case{Front: front, Threads: 2},
				tuned: c.tuned, root: true, files: 20000, tls: certificate{cert: "/crt", key: "/key", both: "/both"}})
			all := strings.Join(args, " ")
			for path, text := range files {
				if !slices.Contains(args, path) {
					t.Errorf("the arguments of %s do not name its file %s", c.name, path)
				}
				all += text
			}
			for _, addr := range []string{":4000", ":5001", ":5002", ":5003", ":5004"} {
				if n := strings.Count(all, "127.0.0.1"+addr); n != 1 {
					t.Errorf("the configuration of %s has 127.0.0.1%s %d times, want once", c.name, addr, n)
				}
			}
			all = strings.ToLower(strings.ReplaceAll(all, "_", "-"))
			if !slices.ContainsFunc(key, func(k string) bool { return strings.Contains(all, k) }) {
				t.Errorf("the configuration of %s for front %q has no key, want one of %q", c.name, front, key)
			}
			if shown := strings.Contains(all, "/crt") || strings.Contains(all, "/both"); shown != (front == TLS) {
				t.Errorf("the configuration of %s for front %q has a certificate: %t, want %t", c.name, front, shown, front == TLS)
			}
		}
	}
}

func TestEachApplicationHasItsHostRouteAndPool(t *testing.T) {
	_, files, _ := roost(setup{dir: "/d", nodes: []int{5001, 5002}, c: Case{Threads: 1, Apps: 3}})
	cfg, ds := config.Parse("/d/roost.yaml", []byte(files["/d/roost.yaml"]))
	if len(ds) > 0 || len(cfg.Routes) != 3 || len(cfg.Pools) != 3 {
		t.Fatalf("want a valid configuration with 3 routes and 3 pools, got diagnostics %v for\n%s", ds, files["/d/roost.yaml"])
	}
	for i, rt := range cfg.Routes {
		if rt.Match.Hosts[0] != appHost(3, i+3) || int(rt.Pool) != i {
			t.Errorf("route %d = %+v, want host %s and pool %d", i, rt, appHost(3, i+3), i)
		}
	}
}

func TestAgentCaseHasValidBodiesAndConfigurations(t *testing.T) {
	if b := agentBody("k"); !json.Valid(b) || len(b) < agentBodySize || len(b) > agentBodySize+10_000 {
		t.Errorf("agentBody returned %d bytes, want valid JSON of %d bytes or up to 10,000 more: %.200s", len(b), agentBodySize, b)
	}
	for _, c := range keyContestants {
		_, files, _ := roost(setup{dir: "/d", nodes: []int{5001, 5002}, keys: c.keys, c: Case{Threads: 1, Agent: true}})
		if _, ds := config.Parse("/d/roost.yaml", []byte(files["/d/roost.yaml"])); len(ds) > 0 {
			t.Errorf("%s: the configuration is invalid: %v", c.name, ds)
		}
	}
}

func TestPoolsHaveDistinctNodesInEveryConfiguration(t *testing.T) {
	s := setup{dir: "/d", port: 4000, nodes: []int{5001, 5002}, c: Case{Kind: Resting, Threads: 2, Pools: 300}}
	for _, c := range contestants {
		_, files, _ := c.start(s)
		all := strings.Join(slices.Collect(maps.Values(files)), "")
		for _, p := range s.pools() {
			if strings.Count(all, p.nodes[0]) != 1 || strings.Count(all, p.nodes[1]) != 1 || !strings.Contains(all, p.host) {
				t.Fatalf("the configuration of %s does not have the pool %v exactly once", c.name, p)
			}
		}
	}
	_, files, _ := roost(s)
	if cfg, ds := config.Parse("/d/roost.yaml", []byte(files["/d/roost.yaml"])); len(ds) > 0 || len(cfg.Pools) != s.c.Pools {
		t.Errorf("want a valid configuration with %d pools, got diagnostics %v", s.c.Pools, ds)
	}
}

func TestStreamModuleIsLocatedFromConfigureArguments(t *testing.T) {
	for _, c := range []struct {
		output, path string
		dynamic      bool
	}{
		{"configure arguments: --prefix=/usr/share/nginx --modules-path=/usr/lib/nginx/modules --with-stream=dynamic --with-stream_ssl_module",
			"/usr/lib/nginx/modules/ngx_stream_module.so", true},
		{"configure arguments: --prefix=/opt/nginx --with-stream=dynamic", "/opt/nginx/modules/ngx_stream_module.so", true},
		{"configure arguments: --modules-path=lib/modules --prefix=/opt --with-stream=dynamic", "/opt/lib/modules/ngx_stream_module.so", true},
		{"configure arguments: --with-stream", "/usr/local/nginx/modules/ngx_stream_module.so", false},
	} {
		if path, dynamic := streamModule("", c.output); path != c.path || dynamic != c.dynamic {
			t.Errorf("streamModule(%q) = %s, %t; want %s, %t", c.output, path, dynamic, c.path, c.dynamic)
		}
	}
	for output, want := range map[string]string{"--with-stream": "", "--with-stream_ssl_module": "without", "--with-stream=dynamic --prefix=/nowhere": "not installed"} {
		if why := nginxUnsupported("", output, Case{Front: Relay}); (why == "") != (want == "") || !strings.Contains(why, want) {
			t.Errorf("nginxUnsupported(%q) for a relay = %q, want %q", output, why, want)
		}
		if why := nginxUnsupported("", output, Case{}); why != "" {
			t.Errorf("nginxUnsupported(%q) for HTTP = %q, want \"\"", output, why)
		}
	}
}

func TestParseHeadIsCaseInsensitive(t *testing.T) {
	h, err := parseHead([]byte("HTTP/1.1 200 OK\r\ncontent-LENGTH:  17 \r\nX-Content-Length: 3\r\nConnection: Close\r\n\r\n"))
	if err != nil || h.length != 17 || !h.close || h.chunked {
		t.Errorf("parseHead = %+v, %v; want length 17, close and not chunked", h, err)
	}
	if h, err := parseHead([]byte("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")); err != nil || !h.chunked {
		t.Errorf("parseHead = %+v, %v; want chunked", h, err)
	}
	for _, bad := range []string{"-1", "1x", ""} {
		if h, err := parseHead([]byte("HTTP/1.1 200 OK\r\nContent-Length: " + bad + "\r\n\r\n")); err == nil {
			t.Errorf("parseHead with Content-Length %q = %+v, want an error", bad, h)
		}
	}
}
