package config

import (
	"slices"
	"testing"
)

func TestCommandsAreSplitAsComposeDoes(t *testing.T) {
	for text, want := range map[string][]string{
		"node server.js":             {"node", "server.js"},
		"  a\tb\n c ":                {"a", "b", "c"},
		`a 'b c' "d e" f\ g`:         {"a", "b c", "d e", "f g"},
		`a '' ""`:                    {"a", "", ""},
		`a 'b\n' "c\n" "d\"" e\n`:    {"a", `b\n`, `c\n`, `d"`, "en"},
		`--x="a b"c`:                 {"--x=a bc"},
		`a '&&' \| x&y`:              {"a", "&&", "|", "x&y"},
		`curl http://a/?b&c=d #four`: {"curl", "http://a/?b&c=d", "#four"},
	} {
		if got, _, why := splitWords(text); why != "" || !slices.Equal(got, want) {
			t.Errorf("splitWords(%q) = %q, error %q; want %q", text, got, why, want)
		}
	}
	for text, at := range map[string]int{"a && b": 2, "a 'b": 2, "a >b > c": 5, "a 2>&1": 2, "a |": 2} {
		if got, off, why := splitWords(text); why == "" || off != at {
			t.Errorf("splitWords(%q) = %q, error %q at offset %d; want an error at offset %d", text, got, why, off, at)
		}
	}
}
