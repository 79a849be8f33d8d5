package config

import (
	"bytes"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"
)

// outcome returns the effective configuration of text, or else its diagnostics.
func outcome(t *testing.T, text string, w system) string {
	t.Helper()
	cfg, ds := parse("roost.yaml", []byte(text), w)
	if cfg != nil {
		expectSchemaAccepts(t, text)
		return string(cfg.Effective)
	}
	var b bytes.Buffer
	for _, g := range ds {
		fmt.Fprintf(&b, "%s: %s\n", g.Path, g.Message)
	}
	return b.String()
}

// written returns a minimal file in which the setting at path has the value val.
func written(path, val string) string {
	base := map[string]string{"listeners": `{ web: {} }`, "pools": `{ fn: { nodes: [ "a:1" ] } }`, "admin": "off", "state": "/var/lib/roost"}
	names := strings.Split(strings.NewReplacer("listeners.NAME", "listeners.web", "pools.NAME", "pools.fn").Replace(path), ".")
	inner := val
	for i := len(names) - 1; i > 0; i-- {
		inner = "{ " + names[i] + ": " + inner + " }"
	}
	if names[0] == "pools" && !strings.Contains(inner, "nodes:") {
		inner = strings.Replace(inner, "{ fn: { ", `{ fn: { nodes: [ "a:1" ], `, 1)
	}
	base[names[0]] = inner
	var b strings.Builder
	for _, name := range []string{"listeners", "pools", "admin", "state", "store", "gossip", "log", "tls"} {
		if base[name] != "" {
			fmt.Fprintf(&b, "%s: %s\n", name, base[name])
		}
	}
	return b.String()
}

// TestSettingsAcceptAllSynonymsOfOff takes the settings from their declarations, so it covers new ones too.
func TestSettingsAcceptAllSynonymsOfOff(t *testing.T) {
	w := testSystem(t)
	seen := map[string]int{}
	for _, s := range settings() {
		var clean string
		var spelled []string
		switch {
		case slices.Contains(strings.FieldsFunc(s.kind, func(r rune) bool { return r == ',' || r == ' ' }), off):
			clean = off
			spelled = []string{"Off", "OFF", "false", "False", "FALSE", "no", "No", "NO", "n", "N", `"false"`, "none", "'off '"}
			seen[off]++
		case s.kind == "true or false" || s.kind == "true, false or only":
			if strings.Contains(s.name, ".tls.") { // needs files
				continue
			}
			clean = "false"
			spelled = []string{"False", "FALSE", "no", "No", "off", "OFF", "n", "0", `"false"`}
			for _, word := range []string{"True", "yes", "YES", "On", "y", "1", "'true'"} {
				if want, got := outcome(t, written(s.name, "true"), w), outcome(t, written(s.name, word), w); got != want {
					t.Errorf("%s: %s gives\n%s\nwant the same as for true:\n%s", s.name, word, got, want)
				}
			}
			seen["toggle"]++
		default:
			continue
		}
		want := outcome(t, written(s.name, clean), w)
		if strings.Contains(want, "is ambiguous") || strings.Contains(want, "unknown") {
			t.Errorf("%s: %s is reported as ambiguous or unknown: %s", s.name, clean, want)
		}
		for _, word := range spelled {
			if got := outcome(t, written(s.name, word), w); got != want {
				t.Errorf("%s: %s gives\n%s\nwant the same as for %s:\n%s", s.name, word, got, clean, want)
			}
		}
	}
	if seen[off] < 12 || seen["toggle"] < 6 {
		t.Errorf("settings tested by kind: %v, want at least 12 with off and 6 toggles", seen)
	}
}

func TestOnIsRejectedWhereAmbiguous(t *testing.T) {
	w := testSystem(t)
	for path, want := range map[string]string{
		"state":                 `"yes" is ambiguous; expected: directory, or off`,
		"log.access":            `"yes" is ambiguous; expected: off, stdout, or a file`,
		"listeners.NAME.via":    `"yes" is ambiguous; expected: a pseudonym, or off`,
		"admin":                 `"yes" is ambiguous; expected: off, or a block of settings`,
		"pools.NAME.send_proxy": `"yes" is ambiguous; expected: off, v1, v2`,
	} {
		if got := outcome(t, written(path, "yes"), w); !strings.Contains(got, want) {
			t.Errorf("%s: yes gives %q, want an error with %q", path, got, want)
		}
	}
	if got := outcome(t, written("state", "./yes"), w); !strings.Contains(got, "state: /etc/roost/yes") {
		t.Errorf("state: ./yes: want the directory /etc/roost/yes, got:\n%s", got)
	}
}

func TestAlternativeSpellingsMatchCanonicalValue(t *testing.T) {
	w := testSystem(t)
	w.home = "/home/ann"
	w.stat = func(path string) (fs.FileInfo, error) {
		if strings.HasSuffix(path, ".log") {
			return nil, fs.ErrNotExist
		}
		return os.Stat(".")
	}
	for _, c := range []struct{ path, spelled, clean string }{
		{"listeners.NAME.protocol", "HTTP", "http"},
		{"listeners.NAME.protocol", "Tcp", "tcp"},
		{"listeners.NAME.forwarded", "X", "x"},
		{"listeners.NAME.forwarded", "RFC7239", "rfc7239"},
		{"listeners.NAME.address", "8081", `":8081"`},
		{"listeners.NAME.address", `"*:8081"`, `":8081"`},
		{"listeners.NAME.address", `" :8081\r\n"`, `":8081"`},
		{"listeners.NAME.address", "unix:~/a.sock", "unix:/home/ann/a.sock"},
		{"listeners.NAME.trusted_proxies", "'10.0.0.0/8, 192.0.2.7,'", "[ 10.0.0.0/8, 192.0.2.7 ]"},
		{"listeners.NAME.limits.head", "64kib", "64KiB"},
		{"listeners.NAME.limits.head", "64 KiB", "64KiB"},
		{"listeners.NAME.limits.head", "64Ki", "64KiB"},
		{"listeners.NAME.limits.head", "0.5 MiB", "512KiB"},
		{"listeners.NAME.limits.head", "65_536 bytes", "64KiB"},
		{"listeners.NAME.limits.body", "1e+06", "1000000"},
		{"listeners.NAME.limits.body", "Unlimited", "unlimited"},
		{"listeners.NAME.limits.connections", "1e+06", "1000000"},
		{"listeners.NAME.limits.connections", "100.0", "100"},
		{"listeners.NAME.limits.idle_timeout", "30 s", "30s"},
		{"listeners.NAME.limits.idle_timeout", "1m 30s", "1m30s"},
		{"pools.NAME.retry.on_503", "yes", "true"},
		{"pools.NAME.retry.on_503", "No", "false"},
		{"pools.NAME.retry.on_503", "True", "true"},
		{"pools.NAME.retry.on_503", "Idempotent", "idempotent"},
		{"pools.NAME.protocol", "H2C", "h2c"},
		{"pools.NAME.keeps", "Rooms", "rooms"},
		{"pools.NAME.health.probe", "TCP", "tcp"},
		{"pools.NAME.health", "{ probe: /, expect: 2XX }", "{ probe: /, expect: 200-299 }"},
		{"pools.NAME.limits.in_flight", "UNLIMITED", "unlimited"},
		{"log.level", "INFO", "info"},
		{"log.format", "JSON", "json"},
		{"log.access", "STDOUT", "stdout"},
		{"log.access", "~/access.log", "/home/ann/access.log"},
		{"store", "SQLite", "sqlite"},
		{"store", "~/roost.db", "/home/ann/roost.db"},
		{"state", "~/roost", "/home/ann/roost"},
		{"state", "'~'", "/home/ann"},
		{"pools.NAME.nodes", "'a:1, b:2,'", "[ 'a:1', 'b:2' ]"},
		{"pools.NAME.nodes", "[ 'a:1, b:2', 'c:3' ]", "[ 'a:1', 'b:2', 'c:3' ]"},
		{"pools.NAME.nodes", "'unix:/a.sock,unix:/b.sock, c=unix:/c d,e.sock, d:4*2'", "[ 'unix:/a.sock', 'unix:/b.sock', 'c=unix:/c d,e.sock', 'd:4*2' ]"},
		{"pools.NAME.nodes", "'a:1, b=unix:/b.sock'", "[ 'a:1', 'b=unix:/b.sock' ]"},
		{"pools.NAME.nodes", `'["a:1"]'`, "[ 'a:1' ]"},
		{"pools.NAME.nodes", "[ 'http://A:8080/', 'http://b', 'tcp://c:1' ]", "[ 'a:8080', 'b:80', 'c:1' ]"},
		{"pools.NAME", "{ tls: yes, nodes: [ 'https://a' ] }", "{ tls: true, nodes: [ 'a:443' ] }"},
	} {
		want := outcome(t, written(c.path, c.clean), w)
		if got := outcome(t, written(c.path, c.spelled), w); got != want || !strings.Contains(got, "cluster: roost") {
			t.Errorf("%s: %s gives\n%s\nwant it to load like %s:\n%s", c.path, c.spelled, got, c.clean, want)
		}
	}
}

func TestSettingNamesAcceptAlternativeSpellings(t *testing.T) {
	w := testSystem(t)
	want := outcome(t, "pools: { fn: { nodes: [ 'a:1' ], keeps: cache } }\nroutes: [ { on_missing_key: reject, match: { methods: [ GET, PUT ] }, key: 'header:X-Org' } ]\n", w)
	got := outcome(t, "Pools: { fn: { Nodes: [ 'a:1' ], Keeps: Cache } }\nroutes: [ { onMissingKey: Reject, match: { methods: 'get, Put' }, key: 'header:X-Org' } ]\n", w)
	if got != want || !strings.Contains(got, "on_missing_key: reject") {
		t.Errorf("names in other spellings give\n%s\nwant\n%s", got, want)
	}
	if got := outcome(t, "pools: { fn: { nodes: [ 'a:1' ] } }\nPOOLS: {}\n", w); !strings.Contains(got, "in two spellings") {
		t.Errorf("pools beside POOLS gives %q, want an error with \"in two spellings\"", got)
	}
	all := settings()
	for i, a := range all {
		for _, b := range all[:i] {
			if a.name != b.name && sameName(a.name, b.name) {
				t.Errorf("the settings %s and %s differ only in spelling, so the decoder cannot distinguish them", a.name, b.name)
			}
		}
	}
}

func TestAmbiguousValuesAreReportedWithHint(t *testing.T) {
	for _, c := range []struct{ path, val, want string }{
		{"listeners.NAME.limits.idle_timeout", "5M", `"5M" is not a duration; write it in ms, s, m or h`},
		{"listeners.NAME.limits.idle_timeout", "30", `"30" is not a duration: it has no unit; write for example 30s`},
		{"listeners.NAME.limits.idle_timeout", "5m or so", `is not a duration; write it in ms`},
		{"listeners.NAME.limits.head", "64K", `"64K" is not a size; write 64KiB, or the number of bytes`},
		{"listeners.NAME.limits.head", "64mb", `"64mb" is not a size; write 64MiB, or the number of bytes`},
		{"listeners.NAME.limits.head", "'1,024 B'", `"1,024 B" is not a size; write 1024B`},
		{"listeners.NAME.limits.body", "1.500MiB", `"1.500MiB" is not a size; write 1500MiB`},
		{"listeners.NAME.limits.connections", "'1,000'", `"1,000" is not a whole number; write 1000`},
		{"listeners.NAME.limits.connections", "'1.000'", `"1.000" is not a whole number; write 1000`},
		{"listeners.NAME.limits.connections", "1.5", `"1.5" is not a whole number`},
		{"listeners.NAME.upgrades", "[ '*' ]", `"*" is not the name of a protocol; write for example websocket`},
		{"state", "~/roost", "the environment variable HOME does not name a home directory; set it, or write the full path"},
		{"state", "~ann/roost", `"~ann" looks like a user's home directory, which Roost does not expand; write the full path, or ./~ann`},
		{"state", "$HOME/roost", "$HOME would be used as a literal file name, not as an environment variable; write ${HOME}"},
		{"state", "file:///var/lib/roost", "is a URL, not a path"},
		{"log.access", "stderr", `"stderr" is not a file; write stdout, /dev/stderr, or ./stderr`},
		{"pools.NAME.nodes", "[ 'https://a:443' ]", "https:// needs TLS, but the pool uses clear text; write tls: true in the pool"},
		{"pools.NAME", "{ tls: true, nodes: [ 'http://a:80' ] }", "http:// is clear text, but the pool has tls; write the address without a scheme"},
		{"pools.NAME.nodes", "[ /run/a.sock ]", `a unix socket path needs the prefix unix:; write "unix:/run/a.sock"`},
		{"cluster", "false", "warning: cluster: the name is \"false\", which Helm and Ansible generate from an unquoted no, yes, on or off; put the name in quotes"},
	} {
		text := written(c.path, c.val)
		if c.path == "cluster" {
			text = "cluster: false\n" + written("state", "/x")
		}
		_, ds := parse("roost.yaml", []byte(text), testSystem(t))
		var b bytes.Buffer
		if ds.Text(&b); !strings.Contains(b.String(), c.want) || len(ds) != 1 || ds[0].Line == 0 {
			t.Errorf("%s: %s: want one diagnostic with a line number and %q, got:\n%s", c.path, c.val, c.want, &b)
		}
	}
	if cfg, _ := parse("roost.yaml", []byte("cluster: true"+onePool), testSystem(t)); cfg == nil || roundTrip(cfg, testSystem(t)) != "" {
		t.Errorf("cluster: true parses as %+v, want a configuration that survives a round trip", cfg)
	}
	cfg := read(t, "cluster: no\npools: { fn: { nodes: [ { name: No, address: 'a:1' } ] } }") // in YAML 1.2, no is a string
	if cfg.Cluster != "no" || cfg.Pools[0].Intent.Nodes[0].ID != "No" {
		t.Errorf("cluster %q and node %q, want the names no and No", cfg.Cluster, cfg.Pools[0].Intent.Nodes[0].ID)
	}
}

func TestLookalikeCharactersAreReportedWithPosition(t *testing.T) {
	const rest = "pools: { fn: { nodes: [ 'a:1' ] } }\n"
	for _, c := range []struct {
		text      string
		line, col int
		want      string
	}{
		{"pools:\n  fn:\n    nodes:\n    -\u00a010.0.0.1:80\n", 4, 6, "looks like a space"},
		{"pools:\n\u00a0\u00a0fn: { nodes: [ 'a:1' ] }\n", 2, 1, "looks like a space"},
		{"pools:\u00a0{ fn: { nodes: [ 'a:1' ] } }\n", 1, 7, "looks like a space"},
		{"pools: { fn: { nodes: [ “a:1” ] } }\n", 1, 25, "“ (U+201C) is a typographic quote"},
		{"pools: { fn: { nodes: [ 'a\u200b:1' ] } }\n", 1, 27, "invisible character here (U+200B)"},
		{"pools: { fn: { nodes: [ 'a:1' ], homes: \"2\u00a0\" } }\n", 1, 43, "looks like a space"},
		{"cluster: ‘x’\n" + rest, 1, 10, "typographic quote"},
		{"routes: [ { key: “{host}” } ]\n" + rest, 1, 18, "typographic quote"},
		{"routes: [ { key: “a: b” } ] # \u00a0\n" + rest, 1, 18, "typographic quote"},
		{"routes: [ { match: { path: '/a\u00a0' } } ]\n" + rest, 1, 31, "looks like a space"},
		{"routes: [ { match: { host: 'a\u200d.b' } } ]\n" + rest, 1, 30, "invisible character"},
		{"state: '/var/lib\u00a0/roost'\n" + rest, 1, 17, "looks like a space"},
		{"clus\u00adter: x\n" + rest, 1, 5, "invisible character"},
		{"clu\ufeffster: x\n" + rest, 1, 4, "byte order mark"},
	} {
		_, ds := parse("roost.yaml", []byte(c.text), testSystem(t))
		named := func(g Diagnostic) bool {
			return g.Severity == Error && g.Line == c.line && g.Col == c.col && strings.Contains(g.Message, c.want) && g.Code == CodeEncoding
		}
		if !slices.ContainsFunc(ds, named) {
			t.Errorf("%q: diagnostics %+v, want an encoding error at %d:%d with %q", c.text, ds, c.line, c.col, c.want)
		}
	}
	cfg := read(t, "# “hello”\u00a0\nroutes: [ { match: { headers: { X-A: \"“a\u00a0b”\", X-B: Bob’s } } } ]\npools: { fn: { nodes: [ 'a:1' ] } }\n")
	if m := cfg.Routes[0].Match.Fields; m[0].Exact != "“a\u00a0b”" || m[1].Exact != "Bob’s" {
		t.Errorf("header conditions = %+v, want their typographic quotes and no-break space unchanged", m)
	}
}

func TestFileIsReadByItsByteOrderMark(t *testing.T) {
	w := testSystem(t)
	clean := "# Gr\u00fc\u00dfe\npools:\n  fn:\n    nodes: [ 'a:1' ]\n"
	want := outcome(t, clean, w)
	crlf := strings.ReplaceAll(clean, "\n", "\r\n")
	var little, big []byte
	for _, u := range utf16.Encode([]rune(crlf)) {
		little = append(little, byte(u), byte(u>>8))
		big = append(big, byte(u>>8), byte(u))
	}
	for name, text := range map[string]string{"crlf": crlf, "utf-8 with mark": "\ufeff" + crlf, "utf-16le": "\xff\xfe" + string(little), "utf-16be": "\xfe\xff" + string(big)} {
		if got := outcome(t, text, w); got != want || !strings.Contains(got, "a:1") {
			t.Errorf("encoding %s gives\n%s\nwant\n%s", name, got, want)
		}
	}
	for text, want := range map[string]string{
		string(little):                        "1:2: save the file as UTF-8",
		string(big):                           "1:1: save the file as UTF-8",
		"\xff\xfe" + string(little) + "x":     "5:1: save the file as UTF-8",
		clean + "\x00":                        "5:1: save the file as UTF-8",
		strings.ReplaceAll(clean, "\n", "\r"): "1:8: use line feeds",
		"```yaml\n" + clean + "```\n":         "1:1: remove the lines that begin with ```",
	} {
		_, ds := parse("roost.yaml", []byte(text), w)
		if len(ds) != 1 || ds[0].Code != CodeEncoding || fmt.Sprintf("%d:%d: %s", ds[0].Line, ds[0].Col, ds[0].Fix) != want {
			t.Errorf("%q: diagnostics %+v, want one encoding error with the place and fix %q", text, ds, want)
		}
	}
}

func TestListsOfFlagsMayBeRepeatedAndHaveCommas(t *testing.T) {
	w := testSystem(t)
	w.env = nil
	want, _ := fromFlags(Flags{Nodes: []string{"a:1", "b:2", "c:3"}, Listen: []string{":80", ":81"}, Join: []string{"x", "y"}, GossipKey: "gossip.key"}, w)
	got, ds := fromFlags(Flags{Nodes: []string{"a:1, b:2,", "c:3\n"}, Listen: []string{":80 , 81"}, Join: []string{`"x","y"`}, GossipKey: "gossip.key"}, w)
	if want == nil || got == nil || len(ds) > 0 {
		t.Fatalf("diagnostics %v, want none", ds)
	}
	got.Digest = want.Digest
	if !reflect.DeepEqual(got, want) {
		t.Errorf("comma-separated flags give\n%s\nwant the same as repeated flags:\n%s", got.Effective, want.Effective)
	}
	got, ds = fromFlags(Flags{Nodes: []string{"a:1"}, Listen: []string{`"unix:/run/a,b c.sock"`}, State: "No", Admin: "FALSE", Access: "no"}, w)
	if got == nil || got.Listeners[0].Address != "unix:/run/a,b c.sock" || got.State != "" || got.Admin.Address != "" || got.Log.Access != off {
		t.Errorf("fromFlags = %+v, %v; want the quoted socket path kept whole, and state, admin and access log off", got, ds)
	}
	if _, ds = fromFlags(Flags{Nodes: []string{","}}, w); !ds.Failed() {
		t.Error("--nodes \",\" was accepted, want an error: unset shell variables produce such a list")
	}
}

func TestDurationsHaveTheUnitsOfGo(t *testing.T) {
	for text, want := range map[string]time.Duration{"0": 0, "500ms": 500 * time.Millisecond, "1m 30s": 90 * time.Second, " 1 h 30 m\n": 90 * time.Minute} {
		if got, _, ok := parseDuration(text); !ok || got != want {
			t.Errorf("parseDuration(%q) = %v, %t; want %v", text, got, ok, want)
		}
	}
	for _, text := range []string{"", "1d", "5 min", "5M", "30S", "1 5s", "1m s", "1 000ms"} {
		if got, fix, ok := parseDuration(text); ok || !strings.Contains(fix, "ms, s, m or h") {
			t.Errorf("parseDuration(%q) = %v, %q, %t; want a fix that names the units", text, got, fix, ok)
		}
	}
}

// FuzzNumbers checks that an accepted duration, size or number parses to the same value in its canonical form.
func FuzzNumbers(f *testing.F) {
	for _, s := range []string{"30 s", "1m 30s", "5M", "64 KiB", "1e+06", "1.5MiB", "1_000", "9999999999999999999d", "-1", "e", "..", "٣s"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if d, _, ok := parseDuration(text); ok {
			if again, _, ok := parseDuration(d.String()); !ok || again != d {
				t.Fatalf("parseDuration(%q) = %v, but parsing that again gives %v, %v", text, d, again, ok)
			}
		}
		if n, _, ok := parseSize(text); ok {
			if again, _, ok := parseSize(fmt.Sprint(n)); n < 0 || !ok || again != n {
				t.Fatalf("parseSize(%q) = %d, and parsing that again gives %d, %v; want one non-negative size", text, n, again, ok)
			}
		}
		if n, _, ok := wholeNumber(text); ok {
			if again, _, ok := wholeNumber(fmt.Sprint(n)); !ok || again != n {
				t.Fatalf("wholeNumber(%q) = %d, but parsing that again gives %d, %v", text, n, again, ok)
			}
		}
		for _, p := range parts(text, marks+spaces, 100) {
			if text[p.off:p.off+len(p.text)] != p.text {
				t.Fatalf("parts(%q) returned %+v, whose text is not at its offset", text, p)
			}
		}
	})
}

// A warning about one setting must not discard the settings beside it.
func TestNodeWithAWarningStaysInItsPool(t *testing.T) {
	cfg, diags := parse("roost.yaml", []byte(`pools: { fn: { nodes: [ { address: "127.0.0.1:1", name: false }, "b=127.0.0.1:2" ], pins: { /k: { nodes: [ b ] } } } }`), testSystem(t))
	if diags.Failed() || len(diags) == 0 {
		t.Fatalf("diagnostics %+v, want a warning and no error", diags)
	}
	if in := &cfg.Pools[0].Intent; len(in.Nodes) != 2 || in.Nodes[0].ID != "false" || len(in.Pins) != 1 {
		t.Errorf("pool = %+v, want 2 nodes, the first named false, and 1 pin", in)
	}
}

// Some languages need characters that would be mistakes in ASCII text, and a file may have any name.
func TestIntendedUnicodeCharactersAreKept(t *testing.T) {
	w := testSystem(t)
	w.stat = func(path string) (fs.FileInfo, error) {
		if path == "/data/a\u00a0b" {
			return os.Stat(".")
		}
		return nil, fs.ErrNotExist
	}
	for _, text := range []string{"users’ data", "می\u200cخواهم", "開発\u3000部", "«\u00a0a\u00a0»", "👩\u200d🚀"} {
		for _, path := range []string{"/data/" + text, "/data/a\u00a0b"} {
			cfg, ds := parse("roost.yaml", []byte("state: '"+path+"'\nroutes: [ { match: { headers: { X-A: "+text+" } } } ]"+onePool), w)
			if cfg == nil || cfg.State != path || cfg.Routes[0].Match.Fields[0].Exact != text {
				t.Errorf("state %q or header value %q is changed or rejected; diagnostics: %+v", path, text, ds)
			}
		}
	}
	cfg, ds := parse("roost.yaml", []byte("routes: [ { match: { path: '/wiki/می\u200cخواهم' } } ]"+onePool), w)
	if cfg == nil || !strings.Contains(cfg.Routes[0].Match.Paths[0].Segments[1].Literal, "%E2%80%8C") {
		t.Errorf("a zero-width non-joiner in a path is not kept in percent-encoded form; diagnostics: %+v", ds)
	}
}

func TestWhitespaceDoesNotMakeInvalidSocketAddressValid(t *testing.T) {
	w := testSystem(t)
	for _, text := range []string{"admin: { listen: ' unix:/run/a.sock' }", "gossip: { join: ' unix:/run/a.sock', key: gossip.key }"} {
		if cfg, _ := parse("roost.yaml", []byte(text+onePool), w); cfg != nil {
			t.Errorf("%s was accepted, want an error; effective configuration:\n%s", text, cfg.Effective)
		}
	}
	if n, err := Node(" unix:/run/a*b.sock"); err != nil || n.Addr != "unix:/run/a*b.sock" {
		t.Errorf("Node with a leading space = %+v, %v; want the address unix:/run/a*b.sock", n, err)
	}
}

func TestFlagValuesMatchPackageFlag(t *testing.T) {
	for text, kind := range map[string]string{"t": "bool", "F": "bool", "1": "bool", "0x10": "int", "-1": "int", "1h2m": "duration", "-5s": "duration"} {
		got, err := FlagText(kind, text)
		if err != nil {
			t.Errorf("FlagText(%q, %q) failed: %v", kind, text, err)
			continue
		}
		fs := flag.NewFlagSet("", flag.ContinueOnError)
		b := fs.Bool("bool", false, "")
		n := fs.Int("int", 0, "")
		d := fs.Duration("duration", 0, "")
		if err := fs.Parse([]string{"-" + kind + "=" + text}); err != nil {
			t.Fatal(err)
		}
		if want := map[string]string{"bool": fmt.Sprint(*b), "int": fmt.Sprint(*n), "duration": d.String()}[kind]; got != want {
			t.Errorf("FlagText(%q, %q) = %s, want %s", kind, text, got, want)
		}
	}
}
