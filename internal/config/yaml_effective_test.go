package config

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
	"roost/internal/format/dburl"
)

// roundTrip parses the effective configuration of cfg and compares the result with cfg. It describes the difference, or returns "".
func roundTrip(cfg *core.Config, w system) string {
	if bytes.Contains(cfg.Effective, []byte("${URL_SECRET}")) {
		return "" // it lacks secrets on purpose
	}
	env := w.env
	w.env = func(name string) (string, bool) { // supply the secrets that the effective configuration omits
		if name == "STORE_PASSWORD" && shared(cfg.Store) {
			u, _ := dburl.Parse(cfg.Store)
			return cfg.Store[u.Begin:u.End], true
		}
		for header, value := range cfg.Tracing.Headers {
			if name == headerVariable(header) {
				return string(value), true
			}
		}
		for _, v := range cfg.Hidden {
			if name == v.Name {
				return string(v.Value), true
			}
		}
		return env(name)
	}
	again, ds := parse("roost.yaml", cfg.Effective, w)
	if again == nil {
		var b bytes.Buffer
		ds.Text(&b)
		return "the effective configuration is refused:\n" + b.String()
	}
	if !bytes.Equal(again.Effective, cfg.Effective) {
		return "the effective configuration changes when it is parsed again:\n" + string(again.Effective)
	}
	if !reflect.DeepEqual(meaning(again), meaning(cfg)) {
		return "the effective configuration parses to different settings"
	}
	return ""
}

// meaning returns a copy of cfg without the fields that record its origin.
func meaning(cfg *core.Config) *core.Config {
	c := *cfg
	c.Digest = core.Digest{}
	c.Effective = nil
	c.Files = nil
	c.FileSums = nil
	c.Texts = nil
	c.HasDefaultState = false
	c.Variables = nil
	c.Hidden = nil
	c.Listeners = slices.Clone(c.Listeners)
	for i := range c.Listeners {
		c.Listeners[i].Settings.Variables = nil
	}
	c.Pools = nil
	for _, p := range cfg.Pools {
		p.KeyWritten = false
		nodes := p.Intent.Nodes
		p.Intent.Nodes = nil
		for _, n := range nodes {
			n.Sources = nil
			p.Intent.Nodes = append(p.Intent.Nodes, n)
		}
		c.Pools = append(c.Pools, p)
	}
	return &c
}

func TestEffectiveConfigurationHasEveryDefaultAndRoundTrips(t *testing.T) {
	w := testSystem(t)
	for _, name := range []string{"small", "large"} {
		text, err := os.ReadFile("testdata/effective/" + name + ".yaml")
		if err != nil {
			t.Fatal(err)
		}
		cfg, ds := parse("roost.yaml", text, w)
		if cfg == nil {
			t.Fatalf("the configuration is rejected: %v", ds)
		}
		if diff := roundTrip(cfg, w); diff != "" {
			t.Errorf("round trip of %s: %s", name, diff)
		}
		golden(t, "testdata/effective/"+name+".golden", cfg.Effective)
	}
}

func TestEffectiveConfigurationOfExamplesRoundTrips(t *testing.T) {
	for _, name := range examples(t) {
		cfg, ds, err := Load(name)
		if cfg == nil {
			t.Fatalf("cannot load example %s: %v, %v", name, ds, err)
		}
		if diff := roundTrip(cfg, realSystem("/nowhere")); diff != "" {
			t.Errorf("round trip of %s: %s", filepath.Base(name), diff)
		}
	}
}

// TestEffectiveConfigurationOfPartialFilesRoundTrips removes random settings from a file that has them all,
// to test defaults alone and in combination.
func TestEffectiveConfigurationOfPartialFilesRoundTrips(t *testing.T) {
	w := testSystem(t)
	text, err := os.ReadFile("testdata/effective/large.yaml")
	if err != nil {
		t.Fatal(err)
	}
	taken := 0
	rng := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		var doc yaml.Node
		if err := yaml.Load(text, &doc); err != nil {
			t.Fatal(err)
		}
		thin(&doc, rng, rng.Float64()/14)
		part, err := yaml.Dump(&doc)
		if err != nil {
			t.Fatal(err)
		}
		cfg, _ := parse("roost.yaml", part, w)
		if cfg == nil {
			continue // a remaining setting needs a removed one
		}
		taken++
		if diff := roundTrip(cfg, w); diff != "" {
			t.Fatalf("round trip: %s\nfile:\n%s", diff, part)
		}
	}
	if taken < 50 {
		t.Errorf("%d of 300 reduced files were valid, want at least 50", taken)
	}
}

// thin removes a random share of all settings and list items.
func thin(n *yaml.Node, rng *rand.Rand, share float64) {
	step := 1
	if n.Kind == yaml.MappingNode {
		step = 2
	}
	var kept []*yaml.Node
	for i := 0; i < len(n.Content); i += step {
		if n.Kind == yaml.DocumentNode || rng.Float64() >= share {
			thin(n.Content[i+step-1], rng, share)
			kept = append(kept, n.Content[i:i+step]...)
		}
	}
	n.Content = kept
}

func TestFlagsHaveAnEffectiveConfiguration(t *testing.T) {
	w := testSystem(t)
	byFile := w
	w.env = nil
	for _, f := range []Flags{
		{Nodes: []string{"a:9001", "B=10.0.0.2:9001*2"}},
		{State: off, Admin: off, Socket: "rel.sock", Access: "access.log"},
		{Nodes: []string{"a:9001"}, Listen: []string{":80", "unix:/run/${x}.sock"}, Key: "{header:X-Org}/{path}", Keeps: "sessions", Health: "/${VERSION}", TLSCert: "good.pem", TLSKey: "good.key",
			Homes: 2, Store: "./r.db"},
		{Nodes: []string{"a:9001"}, Join: []string{"lb2", "10.0.0.3:7000"}, GossipKey: "gossip.key"},
		{Nodes: []string{"a:9001"}, Store: "postgres://fn:a:b%40c@db/fn"},
	} {
		cfg, ds := fromFlags(f, w)
		if cfg == nil {
			t.Fatalf("the configuration is rejected: %v", ds)
		}
		if diff := roundTrip(cfg, byFile); diff != "" {
			t.Errorf("round trip of flags %+v: %s\n%s", f, diff, cfg.Effective)
		}
	}
}

func TestTheEffectiveConfigurationShowsNoSecret(t *testing.T) {
	w := testSystem(t)
	cfg, ds := parse("roost.yaml", []byte("routes: [ { key: { from: 'jwt:org', secret: secret } } ]\npools: { fn: { keeps: sessions, nodes: [ 'a:1' ] } }\n"), w)
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %v", ds)
	}
	secret, err := w.read("/etc/roost/secret")
	if err != nil || bytes.Contains(cfg.Effective, secret) {
		t.Errorf("want a readable secret (error: %v) that is absent from the effective configuration:\n%s", err, cfg.Effective)
	}
	if !strings.Contains(string(cfg.Effective), "secret: /etc/roost/secret # ") {
		t.Errorf("the effective configuration lacks the secret's path with a comment:\n%s", cfg.Effective)
	}
}
