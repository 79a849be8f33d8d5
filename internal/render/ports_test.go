package render_test

import (
	"strings"
	"testing"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/render"
)

func TestRoutesUseTheirPortAndOmissionsAreNoted(t *testing.T) {
	cfg, diags := config.Parse(t.TempDir()+"/roost.yaml", []byte(`
state: off
admin: off
routes:
  - { name: a, match: { path: /a }, port: api, key: { from: host, look_up: "http://u:hush@db/" } }
  - { name: b, port: web }
  - { name: c }
pools: { p: { keeps: cache, source: 10.0.0.5, ports: { web: 80 } } }`))
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %v", diags)
	}
	cfg = render.WithNodes(cfg, []core.PoolStatus{{ID: "p", Nodes: []core.NodeStatus{
		{ID: "x", Address: "10.0.0.1:9", Weight: 1, Ports: map[string]string{"api": "10.0.0.1:81"}}, {ID: "y", Address: "10.0.0.2:9", Weight: 1}}}})
	for program, write := range programs {
		text := string(write(cfg).Text)
		for _, want := range []string{"10.0.0.1:81 ", "10.0.0.2:80 ", "node y is left out", "key host cannot be rendered", "source addresses"} {
			if !strings.Contains(text, want) || strings.Contains(text, "hush") {
				t.Errorf("%s: want %q and no password in the file, got:\n%s", program, want, text)
			}
		}
	}
	if s := mustHAProxy(cfg, render.Machine{}).Backends["roost_p.api"][0]; !strings.HasSuffix(s.Options, " port 9") {
		t.Errorf("HAProxy server options = %q, want a check of port 9, which Roost probes", s.Options)
	}
	out, err := render.File(&core.Render{TemplateFile: "t", Template: "{{range .Routes}}{{.Name}}{{range .Pool.Nodes}} {{.Port}}{{end}};{{end}}"}, cfg, render.Machine{})
	if want := "a 81;b 80 80;c 9 9;"; err != nil || string(out.Text) != want {
		t.Errorf("File with a template that lists ports = %+v, %v; want the text %q", out, err, want)
	}
}
