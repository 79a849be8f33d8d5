package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v4"

	"roost/internal/format/textfile"
)

// schemaCompiler returns a compiler that has the schema under the name schemaURL.
func schemaCompiler() (*jsonschema.Compiler, error) {
	doc, err := jsonschema.UnmarshalJSON(bytes.NewReader(Schema()))
	if err != nil {
		return nil, err
	}
	c := jsonschema.NewCompiler()
	return c, c.AddResource(schemaURL, doc)
}

const schemaURL = "roost.schema.json"

// compiledSchema compiles the schema once. Compiling also validates it against its draft.
var compiledSchema = sync.OnceValues(func() (*jsonschema.Schema, error) {
	c, err := schemaCompiler()
	if err != nil {
		return nil, err
	}
	return c.Compile(schemaURL)
})

// validate returns the schema's verdict on a YAML document.
func validate(t testing.TB, root *yaml.Node) error {
	t.Helper()
	schema, err := compiledSchema()
	if err != nil {
		t.Fatal(err)
	}
	return schema.Validate(jsonValue(root))
}

// jsonValue converts YAML as an editor does, which reads YAML 1.2.
func jsonValue(n *yaml.Node) any {
	switch n.Kind {
	case yaml.AliasNode:
		return jsonValue(n.Alias)
	case yaml.MappingNode:
		members := map[string]any{}
		for pair := range slices.Chunk(n.Content, 2) {
			members[pair[0].Value] = jsonValue(pair[1])
		}
		return members
	case yaml.SequenceNode:
		items := []any{}
		for _, item := range n.Content {
			items = append(items, jsonValue(item))
		}
		return items
	}
	switch n.ShortTag() {
	case "!!null":
		return nil
	case "!!bool":
		return isOn(n.Value)
	case "!!int", "!!float":
		if f, err := strconv.ParseFloat(n.Value, 64); err == nil && !math.IsInf(f, 0) {
			return f
		}
	}
	return n.Value
}

func yamlRoot(t testing.TB, text string) *yaml.Node {
	t.Helper()
	d := &decoder{}
	root := d.load(textfile.Convert([]byte(text)))
	if root == nil {
		t.Fatalf("invalid YAML: %v\n%s", d.found, text)
	}
	return root
}

// expectSchemaAccepts fails the test if the schema rejects text. The helpers read and outcome and
// FuzzParse call it for every file that the decoder accepts.
func expectSchemaAccepts(t testing.TB, text string) {
	t.Helper()
	if err := validate(t, yamlRoot(t, text)); err != nil {
		t.Errorf("the schema rejects a valid file: %v\n%s", err, text)
	}
}

func TestSchemaAcceptsExamples(t *testing.T) {
	names := []string{"../../packaging/linux/roost.yaml"}
	err := filepath.WalkDir("../../examples", func(name string, _ fs.DirEntry, err error) error {
		if filepath.Ext(name) == ".yaml" && !strings.HasSuffix(name, "compose.yaml") {
			names = append(names, name)
		}
		return err
	})
	if err != nil || len(names) < 20 {
		t.Fatalf("found %d examples (error %v), want at least 20", len(names), err)
	}
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Contains(text, []byte("apiVersion:")) { // not a Kubernetes manifest
			expectSchemaAccepts(t, string(text))
		}
	}
}

func TestSchemaAcceptsValidFilesInDocs(t *testing.T) {
	names, err := filepath.Glob("../../docs/*/*.md")
	if err != nil {
		t.Fatal(err)
	}
	w := testSystem(t)
	valid := 0
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, block := range regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllSubmatch(text, -1) {
			if cfg, _ := parse("roost.yaml", block[1], w); cfg != nil {
				expectSchemaAccepts(t, string(block[1]))
				valid++
			}
		}
	}
	if valid < 10 {
		t.Errorf("%d YAML blocks in the docs are valid configurations, want at least 10", valid)
	}
}

func TestSchemaAcceptsAlternativeForms(t *testing.T) {
	for _, text := range []string{
		`{ Pools: { fn: { NODES: "a:1, b:1", Allow-Link-Local: Yes, sendProxy: no, Relay: " Always" } } }`,
		`{ pools: { fn: { nodes: [ { ADDRESS: "a:1" } ], homes: "${TWO}", spread: "${X:-on}", keeps: "${X:-cache}" }, rooms: { hold_for: 0, keeps: rooms } }, routes: [ { pool: fn } ] }`,
		`{ listeners: { web: { trusted_proxies: 10.0.0.0/8, limits: ~, forwarded: false, debug_header: 1 } }, pools: { fn: } }`,
		`{ pools: { a: &pool { nodes: &nodes [ "a:1" ] }, b: *pool, c: { nodes: *nodes } }, routes: [ { pool: a } ] }`,
		`{ pools: { fn: }, routes: [ { key: [ path, { from: host } ], rate: [ 5/s, { limit: 9/s, by: key } ] } ] }`,
		`{ pools: { fn: { homes: 3.0, limits: { in_flight: 1e+06 }, queue: { length: 1_000 } } } }`,
	} {
		read(t, text) // checks the schema too
	}
}

func TestSchemaRejectsMistakes(t *testing.T) {
	w := testSystem(t)
	for _, c := range []struct{ text, want string }{
		{`pool: { fn: }`, "'pool' not allowed"},
		{`pools: { fn: { helth: {} } }`, "'helth' not allowed"},
		{`pools: { fn: { Health: { intervall: 1s } } }`, "'intervall' not allowed"},
		{`pools: { fn: { nodes: [ { address: "a:1", wieght: 2 } ] } }`, "'wieght' not allowed"},
		{`{ pools: { fn: }, routes: [ { key: [ { from: path, regexp: a } ] } ] }`, "'regexp' not allowed"},
		{`announced: { domains: "*", pool: { home: 1 } }`, "'home' not allowed"},
		{`pools: { fn: { nodes: [ { name: a } ] } }`, "missing property 'address'"},
		{`pools: { fn: { keeps: session } }`, "/pools/fn/keeps"},
		{`pools: { fn: { relay: true } }`, "/pools/fn/relay"},
		{`pools: { fn: { protocol: 2 } }`, "/pools/fn/protocol"},
		{`pools: { fn: { spread: maybe } }`, "/pools/fn/spread"},
		{`pools: { fn: { homes: 5 } }`, "/pools/fn/homes"},
		{`pools: { fn: { homes: [ 1 ] } }`, "/pools/fn/homes"},
		{`pools: { fn: { remember: 30 } }`, "/pools/fn/remember"},
		{`pools: { fn: { health: /healthz } }`, "/pools/fn/health"},
		{`pools: [ fn ]`, "/pools"},
		{`{ pools: { fn: }, routes: { pool: fn } }`, "/routes"},
	} {
		if cfg, _ := parse("roost.yaml", []byte(c.text), w); cfg != nil {
			t.Errorf("the decoder accepts %s, want an error", c.text)
		}
		if err := validate(t, yamlRoot(t, c.text)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("schema validation of %s = %v, want an error with %q", c.text, err, c.want)
		}
	}
}

func TestSchemaDescribesEverySetting(t *testing.T) {
	var schema struct {
		Definitions map[string]struct {
			Description string
			Default     any
			AnyOf       []struct{ Examples []any }
		}
	}
	if err := json.Unmarshal(Schema(), &schema); err != nil {
		t.Fatal(err)
	}
	for _, s := range settings() {
		def := schema.Definitions[definitionName(s.name)]
		if !strings.Contains(def.Description, s.kind) || strings.Contains(def.Description, "](#") {
			t.Errorf("%s: description %q, want one with %q and no link to an anchor", s.name, def.Description, s.kind)
		}
		if s.def != "" && fmt.Sprint(def.Default) != s.def {
			t.Errorf("%s: default %v, want %s", s.name, def.Default, s.def)
		}
	}
	for name, want := range map[string]string{
		"pools.NAME.keeps":              "[cache sessions conversations rooms data]",
		"pools.NAME.spread":             "[true false]",
		"pools.NAME.remember":           "[off]",
		"pools.NAME.health.min_version": "[]",
		"listeners.NAME.http2":          "[true false only]",
		"listeners.NAME.address":        "[]",
	} {
		if got := fmt.Sprint(schema.Definitions[name].AnyOf[0].Examples); got != want {
			t.Errorf("%s: suggestions %s, want %s", name, got, want)
		}
	}
}
