package config

import (
	"bytes"
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestCheckPortIsSeparateOnlyIfNoRouteUsesIt(t *testing.T) {
	for _, c := range []struct {
		node, checked, routes string
		want                  bool
	}{
		{"a", "api", "{ port: mqtt }", true},
		{"a:1883", "api", "{}", true},
		{"dns:a.example:1883", "api", "{ port: mqtt }", true},
		{"a", "mqtt", "{ port: mqtt }", false},
		{"a", "alias", "{ port: mqtt }", false},
		{"a:1883", "mqtt", "{}", false},
		{"dns:a.example:1883", "mqtt", "{}", false},
		{"a", "api", "{ match: { path: /api/* }, port: api }, { port: mqtt }", false},
	} {
		text := "routes: [ " + c.routes + " ]\npools: { p: { nodes: [ '" + c.node + "' ], ports: { mqtt: 1883, alias: 1883, api: 15672 }, health: { port: " + c.checked + " } } }"
		cfg, ds := parse("roost.yaml", []byte(text), testSystem(t))
		if cfg == nil {
			t.Errorf("parse(%s): %v", text, ds)
		} else if got := cfg.Pools[0].Health.SeparatePort; got != c.want {
			t.Errorf("SeparatePort = %v, want %v in:\n%s", got, c.want, text)
		}
	}
}

// Every setting of the full example gets a URL with a password in turn.
func TestNoSettingShowsThePasswordOfAURL(t *testing.T) {
	full, err := os.ReadFile("../../examples/full.yaml")
	if err != nil {
		t.Fatal(err)
	}
	w := testSystem(t)
	seen := map[string]bool{}
	for _, at := range regexp.MustCompile(`(?m)^[^#\n]*?(\w+): +([^\s\[{"#,]+|"[^"\n]*")`).FindAllSubmatchIndex(full, -1) {
		name := string(full[at[2]:at[3]])
		if seen[name] {
			continue
		}
		seen[name] = true
		_, ds := parse("roost.yaml", []byte(string(full[:at[4]])+`"http://admin:hush@h:15672/api"`+string(full[at[5]:])), w)
		var b bytes.Buffer
		ds.Text(&b)
		if strings.Contains(b.String(), "hush") {
			t.Errorf("%s: the diagnostics reveal the password:\n%s", name, strings.Join(regexp.MustCompile(`.*hush.*`).FindAllString(b.String(), 3), "\n"))
		}
	}
}

func TestProbeWrittenAsAURLIsRejectedWithoutItsPassword(t *testing.T) {
	for _, probe := range []string{"http://admin:hush@h/api", "admin:hush@h/api", "amqp://admin:" + strings.Repeat("hush", 20) + "@h", "http://h/?token=hush", "${PROBE}"} {
		w := testSystem(t)
		w.env = func(string) (string, bool) { return "http://u:pw@h/hush", true }
		_, ds := parse("roost.yaml", []byte("pools: { p: { nodes: [ a:1 ], health: { probe: '"+probe+"' } } }"), w)
		var b bytes.Buffer
		ds.Text(&b)
		ds.JSON(&b)
		if !strings.Contains(b.String(), "is not tcp") || strings.Contains(b.String(), "hush") {
			t.Errorf("probe %s: want an error that omits the secret, got:\n%s", probe, &b)
		}
	}
}
