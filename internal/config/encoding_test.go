package config

import (
	"strings"
	"testing"
)

func TestNamedTextFilesAreRejectedWithTheirCause(t *testing.T) {
	const content = "# note\n0123456789abcdef0123456789abcdef\n"
	files := map[string][]byte{
		"line 1 of the file: a lone carriage return is an ambiguous line ending; use line feeds": []byte(strings.ReplaceAll(content, "\n", "\r")),
		"in UTF-16 without a byte order mark; save the file as UTF-8":                            utf16LE(content)[2:],
		"the UTF-16 text is damaged or cut off; save the file as UTF-8":                          append(utf16LE(content), 'x'),
	}
	for _, text := range []string{
		"routes: [ { auth: { users: file } } ]",
		"routes: [ { key: { from: 'jwt:org', verify: file } } ]",
		"routes: [ { key: { from: 'jwt:org', secret: file } } ]",
		"announced: [ { domains: a.example, token: file } ]\ngossip: { key: gossip.key }",
		"gossip: { key: file }",
		"listeners: { web: { error_page: file } }",
		"render: { nginx: { file: out, template: file } }",
	} {
		for want, file := range files {
			w := systemWithKeys(t, map[string][]byte{"file": file})
			w.readLarge = w.read
			cfg, ds := parse("roost.yaml", []byte(text+onePool), w)
			if cfg != nil || len(ds) == 0 || !strings.Contains(ds[0].Message, want) {
				t.Errorf("%s: diagnostics %v, want an error with %q", text, ds, want)
			}
		}
	}
}

func TestResponseFileKeepsItsBytes(t *testing.T) {
	for _, test := range []struct {
		name, body string
		warnings   int
	}{
		{"a.csv", "\ufeffa,b\r\n", 0},
		{"a.txt", "```\ra\r", 0},
		{"a.bin", "\xff\xfe\x00\x01", 0},
		{"a.html", string(utf16LE("<p>")), 1},
		{"a.json", string(utf16LE("{}")), 1},
	} {
		w := systemWithKeys(t, map[string][]byte{test.name: []byte(test.body)})
		cfg, ds := parse("roost.yaml", []byte("routes: [ { respond: { file: "+test.name+" } } ]"), w)
		if cfg == nil || len(ds) != test.warnings {
			t.Fatalf("%s: diagnostics %v, want no error and %d warnings", test.name, ds, test.warnings)
		}
		if got := cfg.Routes[0].Reply.Body; got != test.body {
			t.Errorf("%s: body = %q, want %q", test.name, got, test.body)
		}
	}
}

func TestErrorPageIsConvertedToUTF8(t *testing.T) {
	w := systemWithKeys(t, map[string][]byte{"sorry.html": utf16LE("<p>{status}")})
	cfg, ds := parse("roost.yaml", []byte("listeners: { web: { error_page: sorry.html } }"+onePool), w)
	if cfg == nil {
		t.Fatalf("diagnostics %v, want none", ds)
	}
	if got := cfg.Listeners[0].Settings.ErrorPage; got != "<p>{status}" {
		t.Errorf("error page = %q, want <p>{status}", got)
	}
}
