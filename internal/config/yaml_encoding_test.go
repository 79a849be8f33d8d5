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

func TestResponseFileIsConvertedOnlyByItsByteOrderMark(t *testing.T) {
	for _, test := range []struct{ name, file, want string }{
		{"a.json", "\ufeff{}\r\n", "{}\r\n"},
		{"a.html", string(utf16LE("<p>")), "<p>"},
		{"a.txt", "```\ra\r", "```\ra\r"},
		{"a.png", "\x89PNG\r\n\x00\xff", "\x89PNG\r\n\x00\xff"},
	} {
		w := systemWithKeys(t, map[string][]byte{test.name: []byte(test.file)})
		cfg, ds := parse("roost.yaml", []byte("routes: [ { respond: { file: "+test.name+" } } ]"), w)
		if cfg == nil || len(ds) != 0 {
			t.Fatalf("%s: diagnostics %v, want none", test.name, ds)
		}
		if got := cfg.Routes[0].Reply.Body; got != test.want {
			t.Errorf("%s: body = %q, want %q", test.name, got, test.want)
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

func TestErrorPageInUTF16WithoutAMarkIsRejected(t *testing.T) {
	w := systemWithKeys(t, map[string][]byte{"sorry.html": utf16LE("<p>{status}")[2:]})
	cfg, ds := parse("roost.yaml", []byte("listeners: { web: { error_page: sorry.html } }"+onePool), w)
	if cfg != nil || len(ds) != 1 || !strings.Contains(ds[0].Message, "save the file as UTF-8") {
		t.Errorf("diagnostics %v, want one error with the remedy", ds)
	}
}
