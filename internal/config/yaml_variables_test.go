package config

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"roost/internal/config/changes"
	"roost/internal/core"
)

// withVariable returns w with the variable V.
func withVariable(w system, value string) system {
	env := w.env
	w.env = func(name string) (string, bool) {
		if name == "V" {
			return value, true
		}
		return env(name)
	}
	return w
}

// filesWithVariable returns one minimal file for each declared setting, with ${V} as its value.
func filesWithVariable() map[string]string {
	files := map[string]string{}
	for path := range collectDeclarations().shapes {
		text := `"${V}"`
		names := strings.Split(path, ".")
		for i := len(names) - 1; i >= 0; i-- {
			name := names[i]
			for strings.HasSuffix(name, "[]") {
				name = strings.TrimSuffix(name, "[]")
				text = "[ " + text + " ]"
			}
			text = fmt.Sprintf("{ %q: %s }", name, text)
		}
		files[path] = text
	}
	return files
}

func TestNoSettingRevealsAVariableInMessages(t *testing.T) {
	t.Parallel()
	w := testSystem(t)
	files := filesWithVariable()
	if len(files) < 200 {
		t.Fatalf("found %d declared settings, want at least 200", len(files))
	}
	for _, value := range []string{"Hush4711x", "a, Hush4711x b", "/a{Hush4711x}", "{header:Hush4711x", "x://u:p@Hush4711x/%zz", "Hush4711x:Hush4711x=1",
		"(Hush4711x", "$Hush4711x", "Hush4711x\n\"é", strings.Repeat("Hush4711x", 20)} {
		for path, text := range files {
			cfg, ds := parse("roost.yaml", []byte(text), withVariable(w, value))
			var shown bytes.Buffer
			ds.Text(&shown)
			if cfg != nil {
				shown.Write(cfg.Effective)
			}
			if containsFold(shown.String(), "hush47") {
				t.Errorf("setting %s reveals the variable's value %q:\n%s", path, value, lineWith(shown.String(), "hush47"))
			}
		}
	}
}

func lineWith(text, part string) string {
	for line := range strings.Lines(text) {
		if containsFold(line, part) {
			return line
		}
	}
	return ""
}

// Each value of the example with all settings is moved into a variable in turn, first unchanged and
// then with a secret at its end.
func TestNoSettingRevealsAVariableInTheEffectiveConfiguration(t *testing.T) {
	t.Parallel()
	var name string
	for _, example := range examples(t) {
		if strings.HasSuffix(example, "/full.yaml") {
			name = example
		}
	}
	text, err := os.ReadFile(name)
	var doc yaml.Node
	if err != nil || yaml.Load(text, &doc) != nil {
		t.Fatal("cannot read the example:", err)
	}
	w := realSystem(strings.TrimSuffix(name, "/full.yaml"))
	before, _ := parse(name, text, w)
	decode := func(value string) (*core.Config, Diagnostics) {
		d := &decoder{system: withVariable(w, value), file: name, valuesLeft: maxValues, bytesLeft: maxText, digest: sha256.New()}
		return d.decode(doc.Content[0])
	}
	tried := 0
	eachScalar(&doc, func(n *yaml.Node) {
		if n.Value == "" || isNull(n) || strings.Contains(n.Value, "${") {
			return
		}
		written := *n
		*n = *textNode("${V}")
		defer func() { *n = written }()
		if cfg, _ := decode(written.Value); cfg != nil {
			tried++
			if !bytes.Contains(cfg.Effective, []byte("${V}")) {
				t.Errorf("line %d: the effective configuration lacks the variable for %q", written.Line, written.Value)
			}
		}
		cfg, ds := decode(written.Value + "hush4711")
		var shown bytes.Buffer
		ds.Text(&shown)
		if cfg != nil {
			shown.Write(cfg.Effective)
			for _, line := range changes.Between(before, cfg) {
				if !strings.HasSuffix(line, ": added") { // the names of nodes and routes are in every status
					fmt.Fprintln(&shown, line)
				}
			}
		}
		if line := lineWith(shown.String(), "hush47"); line != "" {
			t.Errorf("a variable in line %d of full.yaml is revealed: %s", written.Line, line)
		}
	})
	if tried < 200 {
		t.Errorf("%d values could be moved into a variable, want at least 200", tried)
	}
}

func TestVariablesAreShownByName(t *testing.T) {
	const text = `
routes:
  - { match: { headers: { X-Key: "${V}" }, host: [ a.test, "${HOSTS}" ] }, rewrite: "/${UNSET:-d}/${V}" }
pools: { app: { nodes: [ "a:1" ] } }
store: "postgres://roost:literal@${HOST}/db"
`
	load := func(value string) *core.Config {
		w := testSystem(t)
		w.env = func(name string) (string, bool) {
			v, ok := map[string]string{"V": value, "HOSTS": "b.test, c.test", "HOST": "db.test", "STORE_PASSWORD": "literal"}[name]
			return v, ok
		}
		cfg, ds := parse("roost.yaml", []byte(text), w)
		if cfg == nil {
			t.Fatalf("the configuration is rejected: %v", ds)
		}
		if diff := roundTrip(cfg, w); diff != "" {
			t.Errorf("round trip: %s", diff)
		}
		return cfg
	}
	was, now := load("4711"), load("4712")
	shown := string(now.Effective) + strings.Join(changes.Between(was, now), "\n")
	for _, want := range []string{"X-Key: ${V}", "- ${HOSTS}", "/d/${V}", "roost:${STORE_PASSWORD}@${HOST}/db", "[x-key=${V}] has a new value"} {
		if !strings.Contains(shown, want) {
			t.Errorf("the effective configuration and the list of changes lack %q:\n%s", want, shown)
		}
	}
	for _, secret := range []string{"471", "b.test", "db.test", "literal"} {
		if line := lineWith(shown, secret); line != "" {
			t.Errorf("the secret value %q is revealed: %s", secret, line)
		}
	}
}
