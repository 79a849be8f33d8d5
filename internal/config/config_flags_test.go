package config

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"roost/internal/core"
)

func TestFlagsAreEquivalentToFile(t *testing.T) {
	w := testSystem(t)
	flags := Flags{Listen: []string{":80", "unix:/run/x.sock"}, Nodes: []string{"a:9001", "B=10.0.0.2:9001*2"}, HomesSet: true, Homes: 2, Key: "{header:X-Org}/{path[0]}",
		Keeps: "sessions", OnMissing: "client_ip", Health: "/healthz", Protocol: "h2c", TLSCert: "good.pem", TLSKey: "good.key", State: "/run/state", Store: "memory", Loops: 3, Admin: "off", Socket: "/run/s.sock",
		Gossip: "10.0.0.1", Member: "a", Join: []string{"b", "c:1"}, GossipKey: "gossip.key", Access: "stdout", LogLevel: "debug", LogFormat: "json"}
	w.env = nil
	got, ds := fromFlags(flags, w)
	if got == nil || len(ds) > 0 {
		t.Fatalf("diagnostics %v, want none", ds)
	}
	want := read(t, `
listeners: { web: { address: ":80", tls: true }, web2: { address: "unix:/run/x.sock", tls: true } }
routes: [ { name: default, key: "{header:X-Org}/{path[0]}", on_missing_key: client_ip } ]
pools: { default: { nodes: [ "a:9001", "B=10.0.0.2:9001*2" ], keeps: sessions, homes: 2, protocol: h2c, health: { probe: /healthz } } }
tls: { certificates: [ { cert: good.pem, key: good.key } ] }
state: /run/state
store: memory
loops: 3
gossip: { listen: 10.0.0.1, member: a, join: [ b, "c:1" ], key: gossip.key }
admin: { listen: off, socket: /run/s.sock }
log: { access: stdout, level: debug, format: json }
`)
	if got.Digest == want.Digest || got.Digest == (core.Digest{}) {
		t.Errorf("digest of the flags = %v, want one that is neither zero nor that of the file", got.Digest)
	}
	got.Digest = want.Digest
	got.Files = want.Files
	for i := range want.Pools[0].Intent.Nodes {
		want.Pools[0].Intent.Nodes[i].Sources = []core.Source{{Kind: "flag"}}
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the configuration from flags differs from that of the file:\nflags %+v\nfile  %+v", got, want)
	}
}

func TestTCPFlagDefaultsToTheClientIPAsKey(t *testing.T) {
	cfg, ds := FromFlags(Flags{Nodes: []string{"a:9001"}, Listen: []string{":1883", ":1884"}, TCP: true})
	if cfg == nil || len(ds) > 0 {
		t.Fatalf("diagnostics %v, want none", ds)
	}
	for _, l := range cfg.Listeners {
		if l.Settings.Protocol != core.ServesTCP || l.NeedsSNI || len(l.Routes) != 1 || l.Routes[0].Keys[0].Text != "client_ip" {
			t.Errorf("listener with --tcp = %+v, want TCP without SNI, and one route with the key client_ip", l)
		}
	}
	cfg, ds = FromFlags(Flags{Nodes: []string{"a:9001"}, TCP: true, Key: "{sni}-{bytes[0:4]}", Keeps: "cache"})
	if cfg == nil || len(ds) > 0 || !cfg.Listeners[0].NeedsSNI {
		t.Errorf("FromFlags with {sni} in the key = %+v, %v; want a listener that reads SNI, and no diagnostics", cfg, ds)
	}
}

func TestNodesAreTheOnlyRequiredFlag(t *testing.T) {
	cfg, ds := FromFlags(Flags{Nodes: []string{"a:9001", "b:9002", "c:9003"}})
	if cfg == nil || len(ds) > 0 {
		t.Fatalf("diagnostics %v, want none", ds)
	}
	if cfg.Listeners[0].Address != ":8080" || len(cfg.Pools[0].Intent.Nodes) != 3 || cfg.Routes[0].Keys[0].Text != "path" || cfg.Admin.Address != "127.0.0.1:7070" {
		t.Errorf("FromFlags with only nodes = %+v, want listener :8080, 3 nodes, the key path and admin 127.0.0.1:7070", cfg)
	}
	other, _ := FromFlags(Flags{Nodes: []string{"a:9001", "b:9002", "c:9004"}})
	if other.Digest == cfg.Digest {
		t.Error("different nodes give the same digest")
	}
	key, name := routeRequest(t, cfg, "web", "GET", "lb", "/r/a/b")
	if key != "/r/a/b" || name != "default" {
		t.Errorf("GET /r/a/b: key %q on route %q, want /r/a/b on default", key, name)
	}
}

// describeFlags formats the flags that are set.
func describeFlags(f Flags) string {
	var b strings.Builder
	for v, i := reflect.ValueOf(f), 0; i < v.NumField(); i++ {
		if !v.Field(i).IsZero() {
			fmt.Fprintf(&b, " %s: %q", v.Type().Field(i).Name, fmt.Sprint(v.Field(i)))
		}
	}
	return b.String()
}

func TestBadFlagsAreNamed(t *testing.T) {
	nodes := []string{"a:9001"}
	var b bytes.Buffer
	for _, f := range []Flags{
		{},
		{Nodes: []string{""}},
		{Nodes: []string{"a:9001", "b", "a:9001", "x=c:9001*heavy", "http://d:80", "169.254.169.254:80", "\x1b[31m:80"}},
		{Nodes: nodes, Listen: []string{"8080", ":80", "0.0.0.0:80", "127.0.0.1:7070"}},
		{Nodes: nodes, Admin: "0.0.0.0:7070"},
		{Nodes: nodes, Admin: "127.0.0.1:8080"},
		{Nodes: nodes, Admin: "unix:/run/admin.sock", Socket: "unix:/run/admin.sock"},
		{Nodes: nodes, State: "off"},
		{Nodes: nodes, State: "off", Admin: "off", Store: "sqlite"},
		{Nodes: nodes, State: "/" + strings.Repeat("deep/", 20)},
		{Nodes: nodes, Socket: "/" + strings.Repeat("deep/", 22)},
		{Nodes: nodes, Listen: []string{"unix:/var/lib/roost/roost.sock"}},
		{Nodes: nodes, Key: "pth"},
		{Nodes: nodes, Key: "path", TCP: true},
		{Nodes: nodes, Key: "{header:X-Org}/{room}"},
		{Nodes: nodes, Key: "header:X Org"},
		{Nodes: nodes, HomesSet: true, Homes: 0},
		{Nodes: nodes, Homes: 5},
		{Nodes: nodes, Health: "htp", OnMissing: "rejct", Protocol: "http2", Store: "sqlit", LogLevel: "trace", LogFormat: "yaml", Access: "/nowhere/x.log"},
		{Nodes: nodes, Store: "postgres://fn:hush-hush@db/fn?a=%zz#%"},
		{Nodes: nodes, Store: "oracle://fn:hush-hush@db/fn"},
		{Nodes: nodes, Gossip: "10.0.0.1"},
		{Nodes: nodes, Gossip: "off", Join: []string{"lb2"}},
		{Nodes: nodes, Join: []string{"lb2:0", "0.0.0.0"}, Member: "a b", GossipKey: "text"},
		{Nodes: nodes, TLSCert: "good.pem"},
		{Nodes: nodes, TLSCert: "good.pem", TLSKey: "other.key"},
		{Nodes: nodes, TLSCert: "missing.pem", TLSKey: "missing.key"},
		{Nodes: nodes, TLSCert: "expired.pem", TLSKey: "expired.key"},
		{Nodes: nodes, Key: "${HOME}"},
		{Nodes: nodes, Key: "\xe4{path}", Access: "/var/log/\xe4.log"},
	} {
		w := testSystem(t)
		w.env = nil
		cfg, ds := fromFlags(f, w)
		if len(ds) == 0 || (cfg == nil) != ds.Failed() {
			t.Errorf("fromFlags(%s) = %v, %v; want diagnostics, and a configuration only if none is an error", describeFlags(f), cfg, ds)
		}
		for _, g := range ds {
			if g.File != "" || g.Line != 0 || g.Path == "" {
				t.Errorf("diagnostic %+v, want the name of a flag and no file or line", g)
			}
		}
		fmt.Fprintf(&b, "==%s\n", describeFlags(f))
		ds.Text(&b)
	}
	golden(t, "testdata/flags.golden", b.Bytes())
}
