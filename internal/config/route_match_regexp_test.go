package config

import (
	"fmt"
	"testing"
)

func TestDiagnosticsForPathRegexps(t *testing.T) {
	two := func(first, second string) string {
		return fmt.Sprintf("{ match: { %s } }, { match: { %s } }", first, second)
	}
	for routes, want := range map[string]Code{
		"{ match: { path_regex: '^/a/' }, allow: 10.0.0.0/8 }, { pool: app }":           "",
		"{ match: { path_regex: '(?i)%2f|%20' } }":                                      "",
		"{ match: { path_regex: '%2e' } }":                                              CodePattern,
		"{ match: { path_regex: '(' } }":                                                CodePattern,
		"{ match: { path_regex: [] } }":                                                 CodeMissing,
		"{ match: { path_regex: } }":                                                    CodeKind,
		"{ match: { path: /a, path_regex: b } }":                                        CodeConflict,
		"{ match: { host: a.test, path_regex: '^/a' }, respond: 403 }, { pool: app }":   CodeBypass,
		two("path_regex: '[.]php$'", "path_regex: '[.]php$'"):                           CodeUnreachable,
		two("path_regex: '[.]php$'", "path: /index.php"):                                CodeUnreachable,
		two("path_regex: '^/api'", "path: /api/*"):                                      CodeUnreachable,
		two("path_regex: '^/api'", "path_regex: '^/api/v[12]'"):                         CodeUnreachable,
		two("path: /api/*", "path_regex: '^/api/v[12]'"):                                CodeUnreachable,
		two("path: /*", "path_regex: a"):                                                CodeUnreachable,
		two("path_regex: '^/api/'", "path: /api/*"):                                     "",
		two("path: /api/*", "path_regex: '/api/v1'"):                                    "",
		two("path: /api/*", "path_regex: '^/api/v1|^/b'"):                               "",
		two("path_regex: '[.]php$'", "path: /*") + ", { match: { methods: [ POST ] } }": "",
	} {
		_, diags := Parse("roost.yaml", []byte("routes: [ "+routes+" ]\npools: { app: { nodes: [ \"10.0.0.1:80\" ] } }"))
		var got Code
		for _, d := range diags {
			got += d.Code
		}
		if got != want {
			t.Errorf("routes %s: diagnostics %v, want the code %q", routes, diags, want)
		}
	}
}
