package config

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRoostServesUnrenderedListeners(t *testing.T) {
	cfg, ds := Parse(filepath.Join(t.TempDir(), "roost.yaml"), []byte(`
listeners: { web: { address: ":80", redirect: HTTPS }, raw: { address: ":81", protocol: tcp } }
render: { NGINX: { file: roost.conf } }`))
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %v", ds)
	}
	if web, raw := cfg.Listeners[0], cfg.Listeners[1]; web.ServedBy != "nginx" || web.Settings.RedirectPort != 443 || raw.ServedBy != "" {
		t.Errorf("listeners = %+v, want web served by nginx with a redirect to port 443, and raw served by Roost", cfg.Listeners)
	}
}

func TestTemplatesAreReadByTheirByteOrderMark(t *testing.T) {
	dir := t.TempDir()
	for saved, want := range map[string]string{"\ufeffa\r\n": "a\n", "\xff\xfea\x00\r\x00\n\x00": "a\n", "\n{{end}}": ""} {
		if err := os.WriteFile(filepath.Join(dir, "a.tmpl"), []byte(saved), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, ds := Parse(filepath.Join(dir, "roost.yaml"), []byte("render: { nginx: { file: a, template: a.tmpl } }"))
		if (cfg != nil && cfg.Render[0].Template != want) || (cfg == nil && (want != "" || !strings.Contains(ds[0].Message, "a.tmpl:2"))) {
			t.Errorf("template file %q: diagnostics %v; want the template %q, or if that is empty an error at a.tmpl:2", saved, ds, want)
		}
	}
}

func TestKeyOfRenderedListenerMayBeUnreadable(t *testing.T) {
	w := realSystem(t.TempDir())
	w.read = func(string) ([]byte, error) { return nil, fs.ErrPermission }
	for more, ok := range map[string]bool{"": false, "render: { nginx: { file: a } }": true} {
		if cfg, ds := parse("roost.yaml", []byte("listeners: { web: { tls: { certificates: [ { cert: c, key: k } ] } } }\npools: { fn: {} }\n"+more), w); ok != (cfg != nil) {
			t.Errorf("unreadable key with %q: diagnostics %v, want it to load: %t", more, ds, ok)
		}
	}
}

func TestRenderAndRedirectErrors(t *testing.T) {
	for text, want := range map[string]string{
		"render: { nginx: {} }":                                               `"file" is missing`,
		"render: { ngnix: { file: a } }":                                      "needs template and reload",
		"render: { nginx: { file: . } }":                                      "is a directory",
		"render: { nginx: { file: no/a } }":                                   "cannot be written",
		"render: { nginx: { file: roost.yaml } }":                             "would be overwritten",
		"render: { nginx: { file: a, socket: s } }":                           "applies only to haproxy",
		"render: { nginx: { file: a, listeners: wbe } }":                      "no listener",
		"render: { nginx: { file: a, reload: a && b } }":                      "is shell syntax",
		"render: { nginx: { file: a }, haproxy: { file: a, listeners: [] } }": "written twice",
		"listeners: { web: { redirect: 'https://a.test' } }":                  "not a valid redirect target",
		"listeners: { web: { redirect: https, tls: true } }":                  "already uses HTTPS",
		"listeners: { web: { redirect: https, protocol: tcp } }":              "applies only to HTTP",
	} {
		cfg, ds := Parse(filepath.Join(t.TempDir(), "roost.yaml"), []byte("pools: { fn: {} }\n"+text))
		if cfg != nil || !strings.Contains(ds[0].Message, want) || ds[0].Line != 2 {
			t.Errorf("%s: diagnostics %v, want an error in line 2 with %q", text, ds, want)
		}
	}
}
