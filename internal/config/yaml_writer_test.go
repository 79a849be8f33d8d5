package config

import (
	"bytes"
	"strings"
	"testing"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

func FuzzYAMLTextMatchesLibrary(f *testing.F) {
	for _, s := range []string{"", "web", "a-b.example.com", "*.example.com", "*", "[2001:db8::1]:80", "10.0.0.1:80", "n=10.0.0.1:80*2", "unix:/run/a.sock",
		"/r/{app}/{fn...}", "2s", "12", "012", "1.3", "1e3", "0x1f", "1:20", "1:20.5", "1.2.3", "2001-12-14", "2001-12-14t21:59:43.10-05:00", "y", "n", "on", "off", "No",
		"true", "null", "nan", "inf", "~", "<<", "=", "-", "---", "a:", "a: b", "a #b", "a,b", "a\\b", "*a\\b", "it's", "${A}", " a", "a\n", "a\n\n", " a\nb", "a\r\nb", "a\u2028b", "é",
		strings.Repeat("word ", 40) + "end", strings.Repeat("k", maxSimpleKey)} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if !utf8.ValidString(s) {
			t.Skip("the decoder rejects such text")
		}
		scalar := func() *yaml.Node {
			v := value{effective: &yaml.Node{}}
			v.setEffective(s)
			return v.effective
		}
		list := func(items ...*yaml.Node) *yaml.Node { return &yaml.Node{Kind: yaml.SequenceNode, Content: items} }
		commented := scalar()
		commented.LineComment = "# a comment"
		key := s
		if len(s) > maxSimpleKey || strings.ContainsAny(s, "\r\n\u0085\u2028\u2029") {
			key = "k" // the library lays out the blocks below such a key differently
		}
		root := blockNode("top", scalar(), "block", blockNode(key, blockNode("a", scalar(), "b", commented, "empty", list(), s, scalar())),
			"list", list(scalar(), blockNode("a", scalar(), key, list(scalar(), list(scalar())))), "last", scalar())
		if got, want := yamlText(root), dump(root, 0); !bytes.Equal(got, want) {
			t.Errorf("yamlText returned\n%s\nwant the library's output:\n%s", got, want)
		}
	})
}
