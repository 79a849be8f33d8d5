package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"roost/internal/admin/problems"
	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/traffic/route"
)

func spellerFor(t testing.TB, key string) *route.Speller {
	cfg, diags := config.Parse("roost.yaml", []byte("routes: [ { key: "+key+" } ]\npools: { p: { keeps: data, shards: a } }"))
	if cfg == nil {
		t.Fatal(diags)
	}
	return route.NewSpeller(cfg.Routes)
}

func TestNamesOfAListPassThroughTheKey(t *testing.T) {
	for _, c := range []struct{ key, list, want string }{
		{`{ from: "path[0]", regex: "^([^_]+)_" }`, "org1_notes\norg1_files\norg2", "org1 org2"},
		{`{ from: "path[0]", regex: "^([^_]+)_" }`, "org1_notes\n_users", "line 2: no request can have the key \"_users\", because it does not match"},
		{`{ from: path, regex: "^/v2/([a-z]+)/" }`, "acme\n/v2/big/web", "acme big"},
		{`{ from: "path[0]", lower: true }`, "Org1\nORG1", "org1"},
		{`{ from: "path[0]", decode: true }`, "ann@x\nann%40x\n\"Acme, Inc\"", "ann@x Acme, Inc"},
		{`{ from: "path[0]", decode: false }`, "ann@x\nbob%40x", "ann%40x ann@x bob%40x"},
		{`"path[0]"`, "ann%40x", "line 1: no request can have the key \"ann%40x\", because it has a percent escape"},
		{`{ from: "path[0]", decode: true }`, `"acme/"`, "line 1: no request can have the key \"acme/\", because the key path[0] has no slash"},
		{`host`, "Acme.test", "line 1: no request can have the key \"Acme.test\", because the key host is in lower case"},
	} {
		keys, err := parseKeyList([]byte(c.list), spellerFor(t, c.key))
		if got := strings.Join(keys, " "); got != c.want && (err == nil || !strings.HasPrefix(err.Error(), c.want)) {
			t.Errorf("with the key %s, parseKeyList(%q) = %q, %v; want %s", c.key, c.list, keys, err, c.want)
		}
	}
}

func TestKeyListIsReadAsPeopleSaveIt(t *testing.T) {
	for _, text := range []string{
		"acme\nGröße\n", "acme\r\nGröße", "\"acme\"\n\"Größe\"\n", "\ufeffacme\n\n  Größe\u00a0\t\nacme\n",
		"\xff\xfea\x00c\x00m\x00e\x00\r\x00\n\x00G\x00r\x00\xf6\x00\xdf\x00e\x00",
	} {
		if keys, err := parseKeyList([]byte(text), spellerFor(t, "header:X")); err != nil || !slices.Equal(keys, []string{"acme", "Größe"}) {
			t.Errorf("parseKeyList(%q) = %q, %v; want acme and Größe", text, keys, err)
		}
	}
	for text, want := range map[string]string{
		"\n \n":                      "no keys",
		"acme\nGr\xf6\xdfe\n":        "line 2 is not UTF-8",
		"acme\rGröße\r":              "line 1 of the file: a lone carriage return",
		"a\x00\n\x00b\x00":           "without a byte order mark; save the file as UTF-8",
		"```\nacme\n```\n":           "Markdown",
		"acme,3\n":                   "line 1 has ','",
		"acme 3\n":                   "line 1 has ' '",
		"\"acme\",\"3\"\n":           `line 1 has '"'`,
		"'acme'\n":                   "line 1 has",
		"a\nacme/\n":                 "line 2 has '/'",
		"acme\t3 GB\n":               "line 1 has a tab",
		strings.Repeat("k", 5000):    "line 1 has 5000 bytes",
		`{"repositories":["a","b"]}`: "JSON",
	} {
		if _, err := parseKeyList([]byte(text), spellerFor(t, "header:X")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("parseKeyList(%.30q) = %v, want the error %q", text, err, want)
		}
	}
}

// Each key of a list must come back unchanged from the pin that is printed for it.
func FuzzKeyList(f *testing.F) {
	for _, key := range []string{"acme", "null", "1e3", "no", "a: b # c", "${HOME}", `"\`, "“x”\u00a0y", "<<", "- ?", strings.Repeat("k", 2000)} {
		f.Add([]byte(key))
	}
	speller := spellerFor(f, "header:X")
	file := filepath.Join(f.TempDir(), "roost.yaml")
	f.Fuzz(func(t *testing.T, text []byte) {
		keys, err := parseKeyList(text, speller)
		if err != nil {
			return
		}
		const indent = "      "
		const head = "routes: [ { key: 'header:X' } ]\npools:\n  p:\n    nodes: [ a=10.0.0.1:80 ]\n    keeps: data\n    shards: a\n    pins:\n"
		if err := os.WriteFile(file, []byte(head+indent+problems.PinLine(core.DataPin{Key: keys[0], Node: "a"}, indent)), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, diags, err := config.Load(file)
		if cfg == nil {
			t.Fatalf("the pin of %q is invalid: %v %v", keys[0], diags, err)
		}
		if got := cfg.Pools[0].Intent.Pins[0].Key; got != keys[0] {
			t.Errorf("the pin has the key %q, want %q", got, keys[0])
		}
	})
}
