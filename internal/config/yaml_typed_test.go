package config

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

// typedFiles maps each section of testdata/typed.txt to the file in which its cases are embedded.
var typedFiles = map[string]string{
	"route":    "routes: [ { %s } ]\npools: { app: { keeps: cache, nodes: [ \"z:1\" ] } }",
	"listener": "listeners: { web: { %s } }\npools: { app: { nodes: [ \"z:1\" ] } }",
	"node":     "pools: { app: { nodes: [ %s ] } }",
	"pool":     "pools: { app: { nodes: [ \"z:1\" ], %s } }",
	"service":  "listeners: { web: { service: a } }\nservices: { a: { %s } }",
	"file":     "%s\npools: { app: { nodes: [ \"z:1\" ] } }",
}

// typedFlag returns the flags of roost serve for one --name=value.
func typedFlag(t *testing.T, typed string) Flags {
	f := Flags{Nodes: []string{"z:1"}, Keeps: "cache"}
	name, text, _ := strings.Cut(strings.TrimPrefix(typed, "--"), "=")
	texts := map[string]*string{"key": &f.Key, "on-missing-key": &f.OnMissing, "keeps": &f.Keeps, "health": &f.Health, "protocol": &f.Protocol,
		"state": &f.State, "store": &f.Store, "admin": &f.Admin, "admin-socket": &f.Socket, "access-log": &f.Access, "log-level": &f.LogLevel,
		"log-format": &f.LogFormat, "tracing": &f.Tracing, "acme": &f.ACME, "tls-cert": &f.TLSCert, "advertise": &f.Advertise, "member": &f.Member}
	lists := map[string]*[]string{"listen": &f.Listen, "nodes": &f.Nodes, "join": &f.Join}
	switch {
	case texts[name] != nil:
		*texts[name] = text
	case lists[name] != nil:
		*lists[name] = []string{text}
	default:
		t.Fatalf("unknown flag in %s", typed)
	}
	return f
}

// loadTyped returns the outcome of a case, which is ok, warning or error, and the text that describes
// it: the effective configuration on one line, or else the diagnostics.
func loadTyped(t *testing.T, w system, section, typed string) (outcome, text string) {
	var cfg *core.Config
	var ds Diagnostics
	if section == "flag" {
		w.env = nil
		cfg, ds = fromFlags(typedFlag(t, typed), w)
	} else {
		cfg, ds = parse("roost.yaml", fmt.Appendf(nil, typedFiles[section], typed), w)
	}
	for _, g := range ds {
		if g.Code != CodeUnusedPool {
			text += g.Message + "; " + g.Fix + "\n"
		}
	}
	switch {
	case cfg == nil:
		return "error", text
	case text != "":
		return "warning", text
	}
	return "ok", strings.Join(strings.Fields(string(cfg.Effective)), " ")
}

func TestSyntaxOfOtherProxiesIsUnderstoodOrReported(t *testing.T) {
	data, err := os.ReadFile("testdata/typed.txt")
	if err != nil {
		t.Fatal(err)
	}
	w := testSystem(t)
	var section, typed string
	cases := 0
	for i, line := range strings.Split(string(data), "\n") {
		switch {
		case line == "" || line[0] == '#':
		case line[0] == '[':
			section = strings.Trim(line, "[]")
		case line[0] != '\t':
			typed = line
		default:
			cases++
			want, part, _ := strings.Cut(line[1:], ": ")
			if got, text := loadTyped(t, w, section, typed); got != want || !strings.Contains(text, part) {
				t.Errorf("typed.txt:%d: %s\ngot  %s: %s\nwant %s: %s", i+1, typed, got, text, want, part)
			}
		}
	}
	if cases == 0 {
		t.Error("typed.txt has no cases")
	}
}

func TestBarsAndSlashesSeparateMethods(t *testing.T) {
	for typed, want := range map[string][]string{
		"POST|PUT|DELETE":     {"POST", "PUT", "DELETE"},
		"post | put":          {"POST", "PUT"},
		"[ get/post, PURGE ]": {"GET", "POST", "PURGE"},
		"TRACE|TRACK|CONNECT": {"TRACE", "TRACK"},
		"CONNECT|*":           {"CONNECT|*"}, // must not become an empty list, which matches all
	} {
		cfg := read(t, fmt.Sprintf(typedFiles["route"], "match: { methods: "+typed+" }"))
		if got := cfg.Routes[0].Match.Methods; !slices.Equal(got, want) {
			t.Errorf("methods: %s gives %q, want %q", typed, got, want)
		}
	}
}

func TestUpgradesOffAllowsNoProtocol(t *testing.T) {
	for _, typed := range []string{"off", "false", "none"} {
		cfg := read(t, fmt.Sprintf(typedFiles["listener"], "upgrades: "+typed))
		if got := cfg.Listeners[0].Settings.Upgrades; len(got) != 0 {
			t.Errorf("upgrades: %s allows %q, want no protocol", typed, got)
		}
	}
}

func TestWarningsDoNotDependOnSecretsInVariables(t *testing.T) {
	w := testSystem(t)
	w.env = func(string) (string, bool) { return "^a*$uri|b $HOME always", true }
	_, ds := parse("roost.yaml", []byte(`
routes:
  - match: { headers: { X-Token: "${SECRET}" }, query: { token: "${SECRET}" } }
    request_headers: { X-Token: "${SECRET}" }
pools: { app: { nodes: [ "z:1" ] } }
`), w)
	if len(ds) > 0 {
		var b bytes.Buffer
		ds.Text(&b)
		t.Errorf("want no diagnostics about the values of variables, got:\n%s", &b)
	}
}

func TestWarningsAboutPathsOmitVariables(t *testing.T) {
	w := testSystem(t)
	w.env = func(string) (string, bool) { return "hunter2", true }
	_, ds := parse("roost.yaml", []byte(`
routes:
  - match: { path: [ /x, "/hook/${SECRET}/" ] }
  - { match: { path: /a/* }, rewrite: "/b/${SECRET}/" }
pools: { app: { nodes: [ "z:1" ] } }
`), w)
	var b bytes.Buffer
	ds.Text(&b)
	if len(ds) != 2 || strings.Contains(b.String(), "hunter2") {
		t.Errorf("want 2 diagnostics without the variable's value, got:\n%s", &b)
	}
}

func TestCommaWarningPointsAtTheRestOfTheValue(t *testing.T) {
	_, ds := parse("roost.yaml", []byte(`routes:
  - response_headers: { X-A: a,
      Cache-Control: no-cache,
      no-store, Server : , Vary: "a, b" }
pools: { app: { nodes: [ "z:1" ] } }
`), testSystem(t))
	if len(ds) != 1 || ds[0].Line != 4 || ds[0].Col != 7 || !strings.Contains(ds[0].Fix, `Cache-Control: "no-cache, no-store",`) {
		t.Errorf("diagnostics %+v, want one at 4:7 whose fix quotes the Cache-Control value", ds)
	}
}
