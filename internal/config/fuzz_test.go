package config

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"roost/internal/format/textfile"
)

// FuzzParse checks that parse terminates on any text, and that every diagnostic points into the text.
func FuzzParse(f *testing.F) {
	for _, pattern := range []string{"testdata/bad/*.yaml", "../../examples/*.yaml"} {
		names, err := filepath.Glob(pattern)
		if err != nil {
			f.Fatal(err)
		}
		for _, name := range names {
			text, err := os.ReadFile(name)
			if err != nil {
				f.Fatal(err)
			}
			f.Add(text)
		}
	}
	w := testSystem(f)
	f.Fuzz(func(t *testing.T, text []byte) {
		start := time.Now()
		cfg, ds := parse("roost.yaml", text, w)
		if d := time.Since(start); d > time.Minute { // only guards against a hang
			t.Errorf("parsing %d bytes took %v, want at most a minute", len(text), d)
		}
		if (cfg == nil) != ds.Failed() {
			t.Fatalf("parse returned a configuration: %t, and errors: %t; want exactly one of them", cfg != nil, ds.Failed())
		}
		checkPositions(t, textfile.Convert(text), ds)
		var b bytes.Buffer
		if err := ds.Text(&b); err != nil {
			t.Fatal(err)
		}
		if bytes.ContainsAny(b.Bytes(), "\x1b\x00") {
			t.Fatalf("the diagnostics contain ESC or NUL: %q", b.Bytes())
		}
		b.Reset()
		if err := ds.JSON(&b); err != nil || !json.Valid(b.Bytes()) {
			t.Fatalf("Diagnostics.JSON = %s, %v; want valid JSON", b.Bytes(), err)
		}
		if cfg != nil {
			expectSchemaAccepts(t, string(text))
		}
		if cfg != nil && len(cfg.Effective) < MaxFile {
			if diff := roundTrip(cfg, w); diff != "" {
				t.Fatalf("round trip: %s", diff)
			}
		}
		again, ds2 := parse("roost.yaml", text, w)
		if (again == nil) != (cfg == nil) || len(ds2) != len(ds) || (cfg != nil && again.Digest != cfg.Digest) {
			t.Fatal("parsing the same text twice gave different results")
		}
	})
}

// FuzzFlags checks that fromFlags does not panic, and that every diagnostic names a flag.
func FuzzFlags(f *testing.F) {
	f.Add("a:9001", ":8080", "{header:X-Org}", "/healthz", "127.0.0.1:7070", "info")
	f.Add("n=[::1]:80*2", "unix:/x", "jwt:a.b", "tcp", "off", "x")
	f.Add("unix:/a=b*c", "[::1", "{{", "none", "localhost:1", "")
	w := testSystem(f)
	byFile := w
	w.env = nil
	f.Fuzz(func(t *testing.T, node, listen, key, health, admin, level string) {
		cfg, ds := fromFlags(Flags{Nodes: []string{node}, Listen: []string{listen}, Key: key, Health: health, Admin: admin, LogLevel: level}, w)
		if (cfg == nil) != ds.Failed() {
			t.Fatalf("fromFlags returned a configuration: %t, and errors: %t; want exactly one of them", cfg != nil, ds.Failed())
		}
		for _, g := range ds {
			if g.Path == "" || g.File != "" || g.Line != 0 || g.Col < 0 || g.Col > len([]rune(g.excerpt))+1 {
				t.Fatalf("diagnostic %+v, want the name of a flag, a column within its value, and no file or line", g)
			}
		}
		if cfg == nil {
			return
		}
		if diff := roundTrip(cfg, byFile); diff != "" {
			t.Fatalf("round trip: %s", diff)
		}
		// Accepted addresses are canonical, so parsing them again does not change them.
		n := cfg.Pools[0].Intent.Nodes[0]
		again, ds := fromFlags(Flags{Nodes: []string{n.Addr}, Listen: []string{cfg.Listeners[0].Address}}, w)
		if again == nil || again.Pools[0].Intent.Nodes[0].Addr != n.Addr || again.Listeners[0].Address != cfg.Listeners[0].Address {
			t.Fatalf("%q and %q became %q and %q, which are rejected or changed when parsed again: %v", node, listen, n.Addr, cfg.Listeners[0].Address, ds)
		}
	})
}
