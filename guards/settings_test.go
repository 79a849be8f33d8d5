//go:build !race

package guards

// These tests guard against settings that render or explain overlooks. Each changes every field of core.Config in turn and
// expects a different output. Fields that a consumer ignores on purpose are listed in settings_exempt_test.go, with the reason.

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/admin/explain"
	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
	"roost/internal/plan/control"
	"roost/internal/render"
)

func TestSettingsAreRenderedOrDeclined(t *testing.T) {
	t.Parallel()
	const fix = "write it or a note that declines it in internal/render"
	machine := render.Machine{Automatic: render.Automatic{Dir: "/state",
		Certificates: map[string][]render.AutomaticCertificate{"secure": {{Name: "auto.example.com", File: "/state/auto.pem"}}}}}
	consumer{
		name:   "the file for nginx",
		fix:    fix,
		exempt: notInNginx(),
		extend: func(cfg *core.Config) { addBasicAuth(cfg); announcePools(cfg) },
		output: func(cfg *core.Config) (string, error) {
			return renderedOrRefused(render.Nginx(cfg, machine)), nil
		},
	}.check(t)
	consumer{
		name:   "the file for HAProxy",
		fix:    fix,
		exempt: notInHAProxy(),
		extend: announcePools,
		output: func(cfg *core.Config) (string, error) {
			return renderedOrRefused(render.HAProxy(cfg, machine)), nil
		},
	}.check(t)
}

// announcePools makes the programs decline keys and matches with a note. Otherwise they would refuse the whole file.
func announcePools(cfg *core.Config) {
	for i := range cfg.Pools {
		cfg.Pools[i].Announced = true
	}
}

// addBasicAuth gives one route a rule that only nginx can enforce.
func addBasicAuth(cfg *core.Config) {
	for _, l := range cfg.Listeners {
		for _, r := range slices.Concat(cfg.Routes, l.Routes) {
			if r.Name == "orgs" {
				r.Auth = &core.Auth{Users: "/users", Realm: "Staff"}
			}
		}
	}
}

// renderedOrRefused returns the file, or the error for a rule that it cannot enforce. Both are effects of a setting.
func renderedOrRefused(out *render.Output, err error) string {
	if err != nil {
		return refusedPrefix + err.Error()
	}
	return string(out.Text)
}

const refusedPrefix = "cannot render: "

func TestSettingsAreExplainedOrDeclined(t *testing.T) {
	t.Parallel()
	consumer{
		name:   "the output of explain",
		fix:    "use it or add a note in internal/admin/explain, with a request in explainRequests that shows it",
		exempt: notInExplain(),
		extend: addUnrenderedRules,
		output: explainRequests,
	}.check(t)
}

// addUnrenderedRules gives all routes a rate limit, authentication, and a condition that requests without a body meet. testdata/settings.yaml
// cannot have these, because it must be rendered.
func addUnrenderedRules(cfg *core.Config) {
	for _, l := range cfg.Listeners {
		for _, r := range slices.Concat(cfg.Routes, l.Routes) {
			r.Rates = []core.Rate{{Count: 12, Per: time.Second, Burst: 12}}
			r.Auth = &core.Auth{PoolID: "web", Path: "/check", Copy: []string{"X-User"}, Timeout: time.Second}
			if r.Name == "orgs" {
				r.Auth = &core.Auth{Users: "/users", Realm: "Staff"}
				r.Reserved = []string{"X-User"}
			}
			r.Match.JSON = []core.MemberMatch{{Path: "model", Values: []string{"big"}, Absent: true}}
		}
	}
}

// A consumer turns a configuration into text.
type consumer struct {
	name, fix string
	exempt    []exemption
	extend    func(*core.Config) // if set, changes the configuration that the variants are made from
	output    func(*core.Config) (string, error)
}

// An exemption lists fields that have no effect on a consumer.
type exemption struct {
	reason string
	paths  string // separated by spaces; "A.*" is every field below A
}

func (c consumer) check(t *testing.T) {
	t.Helper()
	base := guardedConfig(t)
	m := newMutator(t)
	if c.extend != nil {
		c.extend(base)
	}
	first, err := c.output(base)
	if again, _ := c.output(copyConfig(base)); err != nil || again != first || strings.HasPrefix(first, refusedPrefix) {
		t.Fatalf("%s must exist, and be the same for equal configurations: error %v, outputs\n%s\nand\n%s", c.name, err, first, again)
	}
	exempt := map[string]exemption{}
	unused := map[string]bool{}
	for _, e := range c.exempt {
		for _, path := range strings.Fields(e.paths) {
			if unused[path] || e.reason == "" {
				t.Errorf("the exemption of %s from %s is a duplicate or has no reason", path, c.name)
			}
			exempt[path], unused[path] = e, true
		}
	}
	for _, f := range configFields(t, "", reflect.TypeFor[core.Config]()) {
		entry := exemptionFor(f.path, exempt)
		delete(unused, entry)
		before, after := m.variants(base, f)
		if strings.HasSuffix(entry, ".*") {
			after = after[len(after)-1:] // one variant is enough for a section that is exempt as a whole, and much faster
		}
		output := first
		if before != base {
			var ok bool
			if output, ok = c.try(before); !ok {
				after = nil
			}
		}
		hasEffect := slices.ContainsFunc(after, func(cfg *core.Config) bool {
			text, ok := c.try(cfg)
			return ok && text != output
		})
		switch {
		case entry == "" && !hasEffect:
			t.Errorf("Config.%s has no effect on %s: %s, or exempt it in settings_exempt_test.go", f.path, c.name, c.fix)
		case entry != "" && hasEffect:
			t.Errorf("Config.%s changes %s, which contradicts the exemption of %s: %q", f.path, c.name, entry, exempt[entry].reason)
		}
	}
	for path := range unused {
		t.Errorf("the exemption of %s from %s matches no field of Config: remove it", path, c.name)
	}
}

// exemptionFor returns the narrowest entry that covers a path, or "".
func exemptionFor(path string, exempt map[string]exemption) string {
	if _, ok := exempt[path]; ok {
		return path
	}
	for i := strings.LastIndexByte(path, '.'); i >= 0; i = strings.LastIndexByte(path[:i], '.') {
		if _, ok := exempt[path[:i]+".*"]; ok {
			return path[:i] + ".*"
		}
	}
	return ""
}

// try reports whether the consumer accepts cfg. A mutation can give a value that the parser would refuse, such as an index out of range,
// so neither an error nor a panic counts as an effect.
func (c consumer) try(cfg *core.Config) (text string, ok bool) {
	defer func() { recover() }()
	text, err := c.output(cfg)
	return text, err == nil
}

// explainRequests explains requests that reach the routes of testdata/settings.yaml, as "roost explain -c" does.
func explainRequests(cfg *core.Config) (string, error) {
	snap, err := control.Assemble(cfg)
	if err != nil {
		return "", err
	}
	encode := base64.RawURLEncoding.EncodeToString
	jwt := encode([]byte(`{"alg":"HS256"}`)) + "." + encode([]byte(`{"org":"acme"}`)) + "." + encode([]byte("signature"))
	requests := []api.Request{
		{Listener: "web", URL: "http://a.example.com/rooms/lobby/x", Fields: []string{"X-Tier: gold"}},
		{Listener: "web", URL: "http://b.example.com/rooms/pinned/x", Fields: []string{"X-Tier: gold"}},
		{Listener: "web", URL: "/orgs", Fields: []string{"X-Org: acme"}},
		{Listener: "web", URL: "/orgs?org=wide"},
		{Listener: "web", URL: "/orgs"},
		{Listener: "web", URL: "/token", Fields: []string{"Cookie: session=" + jwt}},
		{Listener: "web", URL: "/devices/m1"},
		{Listener: "web", URL: "/asked/m1"},
		{Listener: "web", URL: "/secure"},
		{Listener: "web", URL: "/lost"},
		{Listener: "web", URL: "/lost.json"},
		{Listener: "web", URL: "/visit"},
		{Listener: "web", URL: "/login", Fields: []string{"Cookie: sid=1"}},
		{Listener: "web", URL: "/moved/a/b?c"},
		{Listener: "web", URL: "/within/A%20a/b/c", Fields: []string{"X-Forwarded-For: 10.1.1.1"}, Client: "10.0.0.9"},
		{Listener: "web", URL: "/inner/a/b"},
		{Listener: "web", URL: "/search?q=all"},
		{Listener: "web", URL: "/orgs", Body: &api.Body{Members: []api.BodyMember{{Path: "model", Kind: "text", Text: "big"}}}},
		{Listener: "web", URL: "/orgs", Body: &api.Body{Members: []api.BodyMember{{Path: "model", Kind: "text", Text: "small"}}}},
		{Listener: "plain", URL: "/orgs?org=acme"},
		{Listener: "plain", URL: "/orgs?org=acme", Fields: []string{"X-Forwarded-Proto: https"}, Client: "10.0.0.9"},
		{Listener: "raw", URL: "tcp://raw.example.com", Given: []string{"bytes[0:4]=abcd"}},
	}
	var out bytes.Buffer
	for i, q := range append(requests, requests[0]) {
		if i == len(requests) { // limits show only under load
			setInFlight(snap, 2)
		}
		a, err := explain.Explain(snap, q, nil)
		if err != nil {
			fmt.Fprintln(&out, "refused:", err)
			continue
		}
		explain.AddConfigNotes(a, cfg)
		a.Digest, a.Epoch = "", "" // these change with any input of the table, and explain nothing
		if err := json.NewEncoder(&out).Encode(a); err != nil {
			return "", err
		}
	}
	return out.String(), nil
}

func setInFlight(snap *core.Snapshot, perNode int64) {
	for _, p := range snap.Pools {
		for _, n := range p.Nodes {
			n.Live.InFlight.Add(perNode)
			p.Live.InFlight.Add(perNode)
		}
	}
}

// guardedConfig loads testdata/settings.yaml beside the files that it names.
func guardedConfig(t *testing.T) *core.Config {
	t.Helper()
	text, err := os.ReadFile("guards/testdata/settings.yaml")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	ca := pkitest.New(t, "ca")
	leaf := ca.Issue(t, nil, "example.com")
	for name, content := range map[string][]byte{
		"roost.yaml": text, "ca.pem": ca.PEM, "cert.pem": leaf.PEM, "key.pem": leaf.KeyPEM, "groups.csv": []byte("m1,acme\n"),
		"secret": []byte(base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{1}, 32))), "template": []byte("text"),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cfg, diags, err := config.Load(filepath.Join(dir, "roost.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	if diags.Failed() {
		var report bytes.Buffer
		diags.Text(&report)
		t.Fatal(report.String())
	}
	return cfg
}
