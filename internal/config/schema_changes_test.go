package config

import (
	"crypto/sha256"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v4"
)

// TestSchemaAgreesWithDecoderOnEverySetting changes the full example, one setting at a time. The
// decoder must reject each value that the schema rejects, and the schema each misspelled name.
func TestSchemaAgreesWithDecoderOnEverySetting(t *testing.T) {
	t.Parallel()
	dir := filepath.Dir(examples(t)[0])
	text, err := os.ReadFile(filepath.Join(dir, "full.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	compiler, err := schemaCompiler()
	if err != nil {
		t.Fatal(err)
	}
	c := &exampleChanger{t: t, compiler: compiler, system: realSystem(dir), root: yamlRoot(t, string(text)),
		shapes: collectDeclarations().shapes, seen: map[string]bool{}}
	if !c.decoderAccepts() {
		t.Fatal("the decoder rejects the unchanged example")
	}
	c.visit(&c.root, "", enclosing{schemaURL, &c.root})
	for _, s := range settings() {
		if !c.seen[s.name] && s.name != "pools.NAME.service" { // the example cannot have it
			t.Errorf("setting %s was not tested; add it to examples/full.yaml", s.name)
		}
	}
}

// exampleChanger changes the first value at each path of a valid file, and then restores it.
type exampleChanger struct {
	t        *testing.T
	compiler *jsonschema.Compiler
	system   system
	root     *yaml.Node
	shapes   map[string]*shape
	seen     map[string]bool
}

// enclosing is the innermost setting around a change. Validating only its value saves time.
type enclosing struct {
	schemaURL string
	value     **yaml.Node
}

func (c *exampleChanger) visit(slot **yaml.Node, path string, in enclosing) {
	if path != "" && !c.seen[path] {
		c.seen[path] = true
		c.changeValue(slot, path, in)
	}
	n := *slot
	sh := c.shapes[path]
	for i := 0; sh != nil && i < len(n.Content); i++ {
		child := &n.Content[i]
		switch {
		case n.Kind == yaml.SequenceNode && sh.repeated:
			c.visit(child, path, in)
		case n.Kind == yaml.SequenceNode && sh.items != "":
			c.visit(child, sh.items, in)
		case n.Kind == yaml.SequenceNode || i%2 == 0:
		case sh.entries != "":
			c.visit(child, sh.entries, in)
		case sh.settings != nil:
			key := n.Content[i-1]
			member := join(path, key.Value)
			if !c.seen[member] {
				c.changeName(key, member, in)
			}
			c.visit(child, member, enclosing{schemaURL + "#/definitions/" + definitionName(member), child})
		}
	}
}

// changeValue tries other types and forms of a value.
func (c *exampleChanger) changeValue(slot **yaml.Node, path string, in enclosing) {
	n := *slot
	others := yamlRoot(c.t, "[ ~, {}, [], a, 0, 1, true, false, NONE ]").Content
	others = append(others, &yaml.Node{Kind: yaml.SequenceNode, Content: []*yaml.Node{n}})
	switch {
	case n.Kind == yaml.ScalarNode:
		others = append(others, textNode("${ROOST_UNSET:-"+n.Value+"}"), textNode(strings.ToUpper(n.Value)))
	case n.Kind == yaml.SequenceNode && len(n.Content) > 0:
		others = append(others, n.Content[0])
	case len(n.Content) > 0: // the first setting of a block may be its short form
		others = append(others, n.Content[1])
	}
	for _, other := range others {
		*slot = other
		if err := c.validate(in); err != nil && c.decoderAccepts() {
			c.t.Errorf("%s: the schema rejects the valid value %v: %v", path, jsonValue(other), err)
		}
	}
	*slot = n
}

// changeName tries another spelling of a setting's name, and a misspelling.
func (c *exampleChanger) changeName(key *yaml.Node, path string, in enclosing) {
	name := key.Value
	key.Value = strings.ToUpper(strings.ReplaceAll(name, "_", "-"))
	if err := c.validate(in); err != nil {
		c.t.Errorf("%s: the schema rejects the spelling %s: %v", path, key.Value, err)
	}
	key.Value = name + "x"
	if c.validate(in) == nil {
		c.t.Errorf("%s: the schema accepts the misspelling %s", path, key.Value)
	}
	key.Value = name
}

func (c *exampleChanger) validate(in enclosing) error {
	schema, err := c.compiler.Compile(in.schemaURL)
	if err != nil {
		c.t.Fatal(err)
	}
	return schema.Validate(jsonValue(*in.value))
}

func (c *exampleChanger) decoderAccepts() bool {
	d := &decoder{system: c.system, valuesLeft: maxValues, bytesLeft: maxText, digest: sha256.New()}
	cfg, _ := d.decode(c.root)
	return cfg != nil
}
