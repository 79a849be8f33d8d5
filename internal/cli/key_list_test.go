package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"roost/internal/config"
)

func TestKeyListIsReadAsPeopleSaveIt(t *testing.T) {
	for _, text := range []string{
		"acme\nGröße\n", "acme\r\nGröße", "\ufeffacme\n\n  Größe\u00a0\t\nacme\n",
		"\xff\xfea\x00c\x00m\x00e\x00\r\x00\n\x00G\x00r\x00\xf6\x00\xdf\x00e\x00",
	} {
		if keys, err := parseKeyList([]byte(text)); err != nil || !slices.Equal(keys, []string{"acme", "Größe"}) {
			t.Errorf("parseKeyList(%q) = %q, %v; want acme and Größe", text, keys, err)
		}
	}
	for text, want := range map[string]string{
		"\n \n":                      "no keys",
		"acme\nGr\xf6\xdfe\n":        "line 2 is not UTF-8",
		"acme\rGröße\r":              "line 1 of the file: a lone carriage return",
		"a\x00\n\x00b\x00":           "without a byte order mark; save the file as UTF-8",
		"```\nacme\n```\n":           "Markdown",
		"acme\t3 GB\n":               "line 1 has a tab",
		strings.Repeat("k", 5000):    "line 1 has 5000 bytes",
		`{"repositories":["a","b"]}`: "JSON",
	} {
		if _, err := parseKeyList([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("parseKeyList(%.30q) = %v, want the error %q", text, err, want)
		}
	}
}

// Each key of a list must come back unchanged from the pin that is printed for it.
func FuzzKeyList(f *testing.F) {
	for _, key := range []string{"acme", "null", "1e3", "no", "a: b # c", "${HOME}", `"\`, "“x”\u00a0y", "<<", "- ?", strings.Repeat("k", 2000)} {
		f.Add([]byte(key))
	}
	file := filepath.Join(f.TempDir(), "roost.yaml")
	f.Fuzz(func(t *testing.T, text []byte) {
		keys, err := parseKeyList(text)
		if err != nil {
			return
		}
		const head = "routes: [ { key: 'header:X' } ]\npools:\n  p:\n    nodes: [ a=10.0.0.1:80 ]\n    keeps: data\n    shards: a\n    pins:\n"
		if err := os.WriteFile(file, []byte(head+pinLine(keys[0], "a")), 0o600); err != nil {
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
